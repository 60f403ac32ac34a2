//! Keeps the desired number of replicas running; each job type has its own planner.

use std::sync::Arc;

use super::scheduler::refusal_when_empty;
use super::{Pass, batch, service, system, workflow};
use crate::model::allocation::{AllocStatus, Allocation, Desired, StopReason};
use crate::model::job::JobKind;
use crate::model::name::JobId;
use crate::model::node::Node;
use crate::model::time::{Millis, Timestamp};
use crate::state::{Job, State};

pub(super) fn look<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    if !job.active() {
        if pass.state.ends_after(id).is_some() {
            return;
        }
        let left: Vec<_> = pass.state.allocs_of(id).filter(|alloc| alloc.wanted()).collect();
        for alloc in left {
            pass.stop(alloc.id, StopReason::JobStopped);
        }
        return;
    }
    if waits_for_group(pass, id, job) {
        return;
    }
    match job.spec().kind {
        JobKind::System => system::look(pass, id, job),
        JobKind::Service { .. } => service::look(pass, id, job),
        JobKind::Batch { .. } => batch::look(pass, id, job),
        JobKind::Workflow => workflow::look(pass, id, job),
    }
}

/// Time after the last job of a group was submitted until the first is placed: a file has all of them,
/// and they need room on one node.
pub const GROUP_WAIT: Millis = Millis(250);

/// Whether more jobs of its group may follow, before any of them runs.
fn waits_for_group(pass: &mut Pass<'_>, id: &JobId, job: &Job) -> bool {
    let spec = job.spec();
    let Some(group) = &spec.placement.together else { return false };
    if pass.state.group_node(id, spec).is_some() {
        return false;
    }
    let submitted = pass.state.group(&id.project, group).map(|(_, job)| job.current().at).max();
    let next = submitted.map(|at| at + GROUP_WAIT).filter(|at| *at > pass.inputs.now);
    if let Some(at) = next {
        pass.plan.look_at(at);
    }
    next.is_some()
}

/// The shortest and the longest delay after an agent has refused a placement because something else
/// uses the port.
const NEXT_TRY: Millis = Millis::from_secs(1);
/// Internal.
const NEXT_TRY_MAX: Millis = Millis::from_secs(60);
/// So many ports are tried one after the other before the delay grows.
const TRIED_AT_ONCE: u64 = 64;

/// Whether a replica has to wait because its last placement was refused.
pub(super) fn rests(pass: &mut Pass<'_>, turned_down: Option<&Allocation>) -> bool {
    let next = turned_down.map(|tried| tried.created_at + pause_after(pass.state, tried));
    let next = next.filter(|at| *at > pass.inputs.now);
    if let Some(at) = next {
        pass.plan.look_at(at);
    }
    next.is_some()
}

/// Grows with the time for which nothing but refusals came, once every port had its turn.
fn pause_after(state: &State, tried: &Allocation) -> Millis {
    let range = state.node(&tried.node).map_or(1, |node| {
        let (first, last) = node.port_range;
        u64::from(last.saturating_sub(first)) + 1
    });
    let others = state.allocs_of(&tried.job).filter(|alloc| alloc.index == tried.index);
    let ran = others.filter(|alloc| !alloc.turned_down()).map(|alloc| alloc.changed_at);
    let asked = state.job(&tried.job).map(|job| job.current().at);
    let since = ran.chain(asked).max().unwrap_or(tried.created_at);
    let in_vain = tried.created_at.since(since).0;
    let first_round = NEXT_TRY.0 * range.min(TRIED_AT_ONCE);
    Millis(in_vain.saturating_sub(first_round) / 2).clamp(NEXT_TRY, NEXT_TRY_MAX)
}

/// When an ended allocation may be replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Again {
    /// Immediately.
    Now,
    /// At this time, after failures.
    At(Timestamp),
    /// Not at all, with the reason.
    Never(String),
}

/// When an ended allocation may be replaced by an identical one.
pub fn again(job: &Job, last: &Allocation) -> Again {
    if last.status != AllocStatus::Failed || job.forgives(last) {
        return Again::Now;
    }
    let policy = &job.policies_of(last.version).reschedule;
    let batch = matches!(job.spec().kind, JobKind::Batch { .. });
    if let Some(attempts) = policy.attempts
        && !batch
        && last.failures >= attempts
    {
        let tries = match attempts {
            0 => "1 attempt".to_owned(),
            more => format!("{} attempts within {}", u64::from(more) + 1, policy.within),
        };
        return Again::Never(format!("gave up after {tries}; restart the job to retry"));
    }
    let factor = policy.factor.map_or(2.0, |factor| f64::from(factor) / 1000.0);
    let grown = policy.delay_min.0 as f64 * factor.powf(f64::from(last.failures));
    let delay = (grown as u64).min(policy.delay_max.0);
    // Up to a tenth is added, so that replicas that failed together are not rescheduled together.
    let jitter = last.id.0.wrapping_mul(2_654_435_761) % (delay / 10 + 1);
    Again::At(last.changed_at + Millis(delay + jitter))
}

/// Whether it was stopped for another version.
pub(super) fn made_way(last: &Allocation) -> bool {
    matches!(last.desired, Desired::Stop(StopReason::Updated | StopReason::Reverted))
}

/// The nodes that have, or should have, a replica of a system job.
pub(super) fn system_nodes<'s>(
    state: &'s State,
    job: &'s Job,
) -> impl Iterator<Item = &'s Arc<Node>> {
    state.nodes().filter(move |node| {
        node.takes_work() && refusal_when_empty(state, job.spec(), node).is_none()
    })
}
