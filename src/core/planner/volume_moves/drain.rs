//! The volumes that follow a drain, and where to.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::fit::{check_fit, check_suitable};
use crate::limits::DRAIN_MOVE_ATTEMPTS_MAX;
use crate::model::name::{JobId, ProjectName};
use crate::model::nodes::node::Node;
use crate::model::volumes::moves::{MoveMembers, MoveOrder, MovePhase, VolumeMove};
use crate::model::volumes::survey::{SurveyedVolume, VolumeContents, VolumeLifetime};
use crate::model::volumes::volume::VolumeId;
use crate::state::State;

/// Suitable nodes on which the replicas are placed on trial. Internal.
const TRIALS_MAX: usize = 16;

/// A volume that has to leave a node, with all that goes with it.
#[derive(Debug)]
pub struct DrainedVolume<'s> {
    pub volume: VolumeId,
    /// The replica that the volume belongs to, if it is anonymous.
    pub replica: Option<(JobId, u32)>,
    pub project: &'s ProjectName,
    pub members: MoveMembers,
    /// Its move, if that has begun.
    pub current: Option<&'s VolumeMove>,
    /// Where it goes, or why it can't.
    pub order: Result<MoveOrder, String>,
}

/// Those that are moving, and those with `move: auto`; with `all`, each one that has data and
/// lacks `move: manual`.
pub fn drained_volumes<'s>(
    state: &'s State,
    node: &'s Node,
    all: bool,
) -> impl Iterator<Item = DrainedVolume<'s>> {
    let surveyed = state.drain_survey(&node.name).map_or(&[][..], |survey| &survey.volumes);
    surveyed_volumes(state, node, all, surveyed)
}

/// The same with the anonymous volumes of a survey that need not be in the state.
pub fn surveyed_volumes<'s>(
    state: &'s State,
    node: &'s Node,
    all: bool,
    surveyed: &'s [SurveyedVolume],
) -> impl Iterator<Item = DrainedVolume<'s>> {
    let moving = state.volumes().moves().filter(|one| {
        let is_down = || {
            node.drain.as_ref().is_some_and(|drain| drain.since <= one.started_at)
                && one.error.is_some()
                && state.unready_member(one).is_some()
        };
        one.order.from == node.name
            && (one.phase.is_open()
                || (one.phase == MovePhase::Switched && (one.is_active() || is_down())))
    });
    let moving = Vec::from_iter(moving.map(|one| DrainedVolume {
        volume: one.order.volume.clone(),
        replica: one.order.replica.clone(),
        project: &one.order.project,
        members: one.members.clone(),
        current: Some(one),
        order: match &one.error {
            Some(error) if !one.is_active() => Err(error.clone()),
            _ => Ok(one.order.clone()),
        },
    }));
    let mut seen: BTreeSet<_> = moving.iter().flat_map(|one| one.members.volumes.clone()).collect();
    let mut seen_replicas: BTreeSet<_> =
        moving.iter().flat_map(|one| one.members.replicas.clone()).collect();
    let following = state.volumes().on(&node.name).filter(move |(id, volume)| {
        let jobs = volume.users.keys().filter_map(|job| state.job(job));
        let mut mounts = jobs.flat_map(|job| state.mounts_of(job.spec(), id)).flatten();
        if all { !mounts.any(|how| how.manual_move) } else { mounts.any(|how| how.auto_move) }
    });
    let copies = following.flat_map(|(id, volume)| {
        let here =
            volume.kept_copies().filter(|(at, copy)| at.node == node.name && !copy.is_gone());
        here.map(move |(copy, _)| (id.copy(copy.number), None::<(JobId, u32)>, &volume.project))
    });
    // These come last, since most of them move as members of a named one's move.
    let anonymous = surveyed.iter().filter_map(move |one| {
        let VolumeLifetime::Replica { name } = &one.lifetime else { return None };
        let volume = VolumeId { name: name.clone(), is_process: false };
        let has_to_move = one.contents != VolumeContents::Empty
            && state.has_anonymous_on(&one.job, one.index, &node.name)
            && state.volumes().inactive_copy(&node.name, &volume).is_none();
        has_to_move.then(|| (volume, Some((one.job.clone(), one.index)), &one.job.project))
    });
    let waiting = copies.chain(anonymous).filter_map(move |(volume, replica, project)| {
        if seen.contains(&volume) || replica.as_ref().is_some_and(|it| seen_replicas.contains(it)) {
            return None;
        }
        let (order, members) =
            match state.move_members(&volume, replica.as_ref(), &node.name, project) {
                Ok(members) => (
                    choose_node(state, node, &volume, replica.as_ref(), project, &members),
                    members,
                ),
                Err(why) => (Err(why), MoveMembers::default()),
            };
        seen.extend(members.volumes.clone());
        seen_replicas.extend(members.replicas.clone());
        Some(DrainedVolume { volume, replica, project, members, current: None, order })
    });
    moving.into_iter().chain(waiting)
}

/// The state does not know how full disks are, so that a failed move is followed by another node.
fn choose_node(
    state: &State,
    from: &Node,
    volume: &VolumeId,
    replica: Option<&(JobId, u32)>,
    project: &ProjectName,
    members: &MoveMembers,
) -> Result<MoveOrder, String> {
    let ended = state.volumes().moves().filter(|one| {
        one.order.from == from.name
            && one.order.is_for_drain
            && (one.members.volumes.contains(volume) || one.order.volume == *volume)
            && from.drain.as_ref().is_some_and(|drain| drain.since <= one.started_at)
    });
    let ended: Vec<_> = ended.collect();
    let mut why = ended.last().map(|last| {
        let outcome =
            last.error.as_ref().map_or("was cancelled".into(), |why| format!("failed: {why}"));
        format!("its move to {} {outcome}", last.order.to)
    });
    let goes_on = ended.len() < DRAIN_MOVE_ATTEMPTS_MAX
        && ended.iter().all(|one| one.phase != MovePhase::Cancelled);
    let mut nodes = Vec::from_iter(state.nodes().filter(|node| {
        goes_on
            && node.is_schedulable()
            && node.name != from.name
            && ended.iter().all(|one| one.order.to != node.name)
    }));
    // Replicas of a job have their own copies to survive the loss of a node.
    let jobs = members.jobs().into_iter();
    let taken: BTreeSet<_> = jobs.flat_map(|id| state.live_of(id)).map(|one| &one.node).collect();
    nodes.sort_by_cached_key(|node| {
        let free = node.resources.minus(state.node_use(&node.name).resources);
        (taken.contains(&node.name), Reverse((free.memory, free.cpu_milli)))
    });
    let mut trials = 0;
    for node in nodes {
        let order = MoveOrder {
            project: project.clone(),
            volume: volume.clone(),
            from: from.name.clone(),
            to: node.name.clone(),
            bandwidth: None,
            is_for_drain: true,
            overwrite: false,
            replica: replica.cloned(),
        };
        if let Err(error) = check_suitable(state, &order, members) {
            // Only the first reason is shown, and its links take a further search.
            why = why.or_else(|| Some(error.explained(state, &order)));
            continue;
        }
        let checked = state.check_move(&order, None).and_then(|_| {
            trials += 1;
            check_fit(state, &order, members).map_err(|error| error.explained(state, &order))
        });
        match checked {
            Ok(()) => return Ok(order),
            Err(error) => why = why.or(Some(error)),
        }
        if trials == TRIALS_MAX {
            break;
        }
    }
    Err(why.unwrap_or_else(|| "no other node is eligible for new work".to_owned()))
}
