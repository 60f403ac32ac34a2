//! Keeps the desired number of replicas running; each job type has its own planner.

use std::sync::Arc;

use super::scheduler::refusal_when_empty;
use super::{Pass, batch, dependencies, runs, service, system};
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, StopReason};
use crate::model::jobs::job::JobKind;
use crate::model::name::JobId;
use crate::model::nodes::node::Node;
use crate::model::reason::Reason;
use crate::model::time::{Millis, Timestamp};
use crate::state::{Job, State};

pub(super) fn plan<'s>(pass: &mut Pass<'s>, id: &'s JobId, job: &'s Job) {
    if batch::awaits_migration(pass, id, job) {
        return;
    }
    if !job.active() {
        if pass.state.ends_after(id).is_some() {
            return;
        }
        let left: Vec<_> = pass.state.allocs_of(id).filter(|alloc| alloc.is_active()).collect();
        for alloc in left {
            pass.stop(alloc.id, StopReason::JobStopped);
        }
        return;
    }
    // A job that only waits would still get replicas of an earlier version.
    if pass.state.is_service_paused(job) {
        return;
    }
    dependencies::plan_hold_end(pass, job);
    if waits_for_group(pass, id, job) {
        return;
    }
    match job.spec().kind {
        JobKind::System => system::plan(pass, id, job),
        JobKind::Service { .. } => service::plan(pass, id, job),
        JobKind::Batch { .. } => batch::plan(pass, id, job),
        JobKind::Workflow => runs::plan(pass, id, job),
        JobKind::Framework => {}
    }
}

/// Delay from the submission of a group's last job until its first placement: the jobs of a file
/// arrive together, and all have to fit on one node.
pub const GROUP_PLACEMENT_DELAY: Millis = Millis(250);

/// Whether more jobs of its group may follow, before any of them runs.
fn waits_for_group(pass: &mut Pass<'_>, id: &JobId, job: &Job) -> bool {
    let spec = job.spec();
    let Some(group) = &spec.placement.together else { return false };
    if pass.state.group_node(id, spec).is_some() {
        return false;
    }
    let submitted = pass.state.group(&id.project, group).map(|(_, job)| job.current().at).max();
    let next = submitted.map(|at| at + GROUP_PLACEMENT_DELAY).filter(|at| *at > pass.inputs.now);
    if let Some(at) = next {
        pass.plan.schedule_replan(at);
    }
    next.is_some()
}

/// The shortest and the longest delay after an agent has refused a placement because something else
/// uses the port.
const PORT_RETRY_DELAY: Millis = Millis::from_secs(1);
/// Internal.
const PORT_RETRY_DELAY_MAX: Millis = Millis::from_secs(60);
/// The number of ports that are tried before the delay grows.
const PORT_ATTEMPTS_BEFORE_BACKOFF: u64 = 64;

/// Whether a replica has to wait because its last placement was refused.
pub(super) fn is_backing_off(pass: &mut Pass<'_>, turned_down: Option<&Allocation>) -> bool {
    let next = turned_down.map(|tried| tried.created_at + retry_delay(pass.state, tried));
    let next = next.filter(|at| *at > pass.inputs.now);
    if let Some(at) = next {
        pass.plan.schedule_replan(at);
    }
    next.is_some()
}

/// The delay after a refused placement. Once every port was tried, it grows with the time for which
/// all placements were refused.
fn retry_delay(state: &State, tried: &Allocation) -> Millis {
    let range = state.node(&tried.node).map_or(1, |node| {
        let (first, last) = node.port_range;
        u64::from(last.saturating_sub(first)) + 1
    });
    let others = state.allocs_of(&tried.job).filter(|alloc| alloc.index == tried.index);
    let ran = others.filter(|alloc| !alloc.was_rejected()).map(|alloc| alloc.changed_at);
    let asked = state.job(&tried.job).map(|job| job.current().at);
    let since = ran.chain(asked).max().unwrap_or(tried.created_at);
    let in_vain = tried.created_at.since(since).0;
    let first_round = PORT_RETRY_DELAY.0 * range.min(PORT_ATTEMPTS_BEFORE_BACKOFF);
    Millis(in_vain.saturating_sub(first_round) / 2).clamp(PORT_RETRY_DELAY, PORT_RETRY_DELAY_MAX)
}

/// When an ended allocation may be replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RescheduleTime {
    /// Immediately.
    Now,
    /// At this time, after failures.
    At(Timestamp),
    /// Not at all, with the reason.
    Never(Reason),
}

/// When an ended allocation may be replaced by an identical one.
pub fn reschedule_time(job: &Job, last: &Allocation) -> RescheduleTime {
    if last.status != AllocStatus::Failed || job.is_delay_reset(last) {
        return RescheduleTime::Now;
    }
    let policy = &job.policies_of(last.version).reschedule;
    let batch = matches!(job.spec().kind, JobKind::Batch { .. });
    if let Some(attempts) = policy.attempts
        && !batch
        && last.failures >= attempts
    {
        let attempts = u64::from(attempts) + 1;
        let within = policy.within;
        return RescheduleTime::Never(Reason::ReschedulesExhausted { attempts, within });
    }
    let factor = policy.factor.map_or(2.0, |factor| f64::from(factor) / 1000.0);
    let grown = policy.delay_min.0 as f64 * factor.powf(f64::from(last.failures));
    let delay = (grown as u64).min(policy.delay_max.0);
    // Up to a tenth is added, so that replicas that failed together are not rescheduled together.
    let jitter = last.id.0.wrapping_mul(2_654_435_761) % (delay / 10 + 1);
    RescheduleTime::At(last.changed_at + Millis(delay + jitter))
}

/// Whether it was stopped for another version.
pub(super) fn was_stopped_for_update(last: &Allocation) -> bool {
    matches!(last.desired, Desired::Stop(StopReason::Updated | StopReason::Reverted))
}

/// The number of replicas that a job should have; for a system job, that of the nodes that fit it.
pub fn desired_replicas(state: &State, job: &Job) -> u32 {
    match job.spec().kind {
        JobKind::System => system_nodes(state, job).count() as u32,
        _ => state.running_replicas(job),
    }
}

/// The nodes that have, or should have, a replica of a system job.
pub(super) fn system_nodes<'s>(
    state: &'s State,
    job: &'s Job,
) -> impl Iterator<Item = &'s Arc<Node>> {
    state.nodes().filter(move |node| {
        node.is_schedulable() && refusal_when_empty(state, job.spec(), node).is_none()
    })
}
