//! Replicas that have to run on the nodes of another job (`placement.with`), or of their group.
//!
//! Following is a planned move: a replica stays until it can be placed, and with its data for good.
//! Only a preemption of its companion, which keeps no minimum either, stops it without a new node.

use std::collections::BTreeSet;

use crate::model::allocation::{Allocation, Desired, StopReason};
use crate::model::job::JobSpec;
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::state::State;

/// The time in which a preempted companion can be placed again, and its followers can move.
const FOLLOW_TIMEOUT: Millis = Millis::from_secs(30);

/// Whether a job has to run with another, directly or through further jobs. It can't preempt that
/// one, since it would then have to leave the node too.
pub(super) fn follows(state: &State, spec: &JobSpec, other: &JobId) -> bool {
    let mut seen = BTreeSet::new();
    let mut next = Vec::from_iter(&spec.placement.with);
    while let Some(id) = next.pop() {
        if seen.insert(id) {
            next.extend(state.job(id).into_iter().flat_map(|job| &job.spec().placement.with));
        }
    }
    seen.contains(other)
}

/// Whether a job with which it has to run, or its group, is on other nodes now.
pub(crate) fn is_separated(state: &State, spec: &JobSpec, alloc: &Allocation) -> bool {
    if state.group_node(&alloc.job, spec).is_some_and(|node| *node != alloc.node) {
        return true;
    }
    spec.placement.with.iter().any(|other| {
        let nodes = || state.live_of(other).filter(|other| other.is_active());
        nodes().next().is_some() && nodes().all(|other| other.node != alloc.node)
    })
}

/// When it has to stop, because the last replica of a companion was preempted from its node.
pub(crate) fn stop_deadline(
    state: &State,
    spec: &JobSpec,
    alloc: &Allocation,
) -> Option<Timestamp> {
    let preempted_at = |other: &JobId| {
        let here = state.allocs_on(&alloc.node).filter(|one| one.job == *other);
        let last = here.max_by_key(|one| (!one.ended(), one.changed_at))?;
        let was_preempted =
            matches!(last.desired, Desired::Stop(StopReason::Preempted | StopReason::Reclaimed));
        (was_preempted && last.ended() && last.changed_at >= alloc.created_at)
            .then_some(last.changed_at)
    };
    Some(spec.placement.with.iter().filter_map(preempted_at).min()? + FOLLOW_TIMEOUT)
}
