//! What is left on a draining node, and why.

use crate::model::jobs::allocation::{Allocation, Desired};
use crate::model::jobs::job::JobKind;
use crate::model::nodes::node::{Drain, Node};
use crate::model::time::Timestamp;
use crate::planner::scheduler::{NodeRefusal, explain_replica};
use crate::planner::volume_moves::{DrainedVolume, drained_volumes};
use crate::query::allocations::unplaced::volumes;
use crate::query::volumes::held::{left_by_drain, unmoved_volumes};
use crate::query::volumes::moves::drain_volume;
use crate::state::{Job, State};
use crate::view::nodes::node::{DrainLeft, DrainRow};
use crate::view::reason::Render as _;
use crate::volumes::moves::VOLUMES_SHOWN;

/// The progress of a drain.
pub(crate) fn row(state: &State, now: Timestamp, node: &Node, drain: &Drain) -> DrainRow {
    let deadline = drain.deadline.map(|deadline| drain.since + deadline);
    let on_it = state.allocs_on(&node.name).filter(|alloc| !alloc.ended());
    let volumes: Vec<_> =
        drained_volumes(state, node, drain.moves_volumes).take(VOLUMES_SHOWN).collect();
    let mut left: Vec<_> =
        on_it.map(|alloc| remaining_row(state, (node, drain), &volumes, alloc)).collect();
    left.sort_by_key(|left| left.moves);
    let mut rows: Vec<_> = volumes.iter().map(|one| drain_volume(state, &node.name, one)).collect();
    if let Some(survey) = state.drain_survey(&node.name) {
        rows.extend(unmoved_volumes(state, node, survey));
    }
    if volumes.len() < VOLUMES_SHOWN {
        rows.extend(left_by_drain(state, &node.name, &volumes, drain.moves_volumes));
    }
    rows.truncate(VOLUMES_SHOWN);
    DrainRow {
        since: drain.since.into(),
        deadline: deadline.map(Into::into),
        overdue: deadline.is_some_and(|deadline| deadline <= now),
        left,
        volumes: rows,
    }
}

fn remaining_row(
    state: &State,
    (node, drain): (&Node, &Drain),
    volumes: &[DrainedVolume<'_>],
    alloc: &Allocation,
) -> DrainLeft {
    let replica = (alloc.job.clone(), alloc.index);
    let with =
        volumes.iter().find(|one| one.order.is_ok() && one.members.replicas.contains(&replica));
    let (moves, what) = match (&alloc.desired, state.job(&alloc.job)) {
        (Desired::Stop(reason), _) => (true, format!("is stopping: {}", reason.sentence())),
        (Desired::Run, None) => (true, "is about to be stopped".to_owned()),
        (Desired::Run, Some(job)) => match job.spec_of(alloc.version).kind {
            JobKind::System => (true, "is a system job and stops last".to_owned()),
            JobKind::Batch { .. } | JobKind::Workflow | JobKind::Framework => (
                false,
                match drain.deadline {
                    Some(_) => "keeps running until it ends or the deadline passes".to_owned(),
                    None => "keeps running until it ends (no deadline)".to_owned(),
                },
            ),
            JobKind::Service { .. } => match with {
                Some(one) => (true, format!("moves with volume {}", one.volume.name)),
                None => of_service(state, node, job, alloc),
            },
        },
    };
    let kind = state.job(&alloc.job).map(|job| job.spec_of(alloc.version).kind);
    let name = format!("{}.{}", alloc.job, alloc.index);
    DrainLeft {
        allocation: alloc.id.to_string(),
        message: match kind {
            Some(JobKind::Batch { .. }) => format!("batch job {name} {what}"),
            Some(JobKind::Workflow) => format!("a step of {name} {what}"),
            Some(JobKind::Framework) => format!("framework task {name} {what}"),
            _ => format!("{name} {what}"),
        },
        replica: Some(name),
        moves,
        alone: matches!(kind, Some(JobKind::Service { .. })) && alloc.is_active(),
    }
}

fn of_service(state: &State, node: &Node, job: &Job, alloc: &Allocation) -> (bool, String) {
    let spec = job.spec_of(alloc.version);
    let home = state.data_home(&alloc.job, spec, alloc.index);
    if let Some(mount) = home.and_then(|home| home.mounts(spec).next()) {
        return (false, format!("stays: its data ({mount}) is on {}", node.name));
    }
    if state.stays_with_data(&alloc.job, spec) {
        return (false, format!("stays: its data ({}) is on {}", volumes(spec), node.name));
    }
    if state.stays_with_anonymous(alloc) {
        return (false, "stays while it may have files in an anonymous volume".to_owned());
    }
    let replacement = state.allocs_of(&alloc.job).find(|other| {
        other.index == alloc.index
            && other.is_active()
            && other.id > alloc.id
            && other.node != node.name
    });
    if let Some(replacement) = replacement {
        let on = &replacement.node;
        return (true, format!("moves when its replacement on {on} is ready"));
    }
    let explanation = explain_replica(state, spec, alloc.index, Some(alloc));
    if explanation.fits.iter().any(|other| *other != node.name) {
        let max_parallel = job.max_parallel(job.replicas());
        let turn =
            if max_parallel == 1 { "one moves".to_owned() } else { format!("{max_parallel} move") };
        return (true, format!("waits for its turn: {turn} at a time"));
    }
    if state.node_count() == 1 {
        return (false, "can't move: there is no other node".to_owned());
    }
    // The refusal of the draining node itself does not count.
    let own =
        |refusal: &NodeRefusal| matches!(refusal, NodeRefusal::Draining | NodeRefusal::Leaving);
    let mut mine = 1;
    let mut others = Vec::new();
    for (refusal, count) in explanation.refusals.counts() {
        let taken = if own(refusal) { std::mem::take(&mut mine).min(count) } else { 0 };
        if count > taken {
            others.push((refusal, count - taken));
        }
    }
    let why = match others.as_slice() {
        [(NodeRefusal::NoCapacity { resource }, _)] => {
            format!("no other node has enough free {resource}")
        }
        [(NodeRefusal::TooSmall { resource }, _)] => {
            format!("every other node is too small ({resource})")
        }
        others => {
            let each: Vec<_> = others
                .iter()
                .map(|(refusal, count)| match count {
                    1 => format!("1 node: {refusal}"),
                    count => format!("{count} nodes: {refusal}"),
                })
                .collect();
            format!("no other node can take it ({})", each.join(", "))
        }
    };
    (false, format!("can't move: {why}"))
}
