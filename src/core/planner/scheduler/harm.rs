//! What it costs to preempt an allocation: its priority, and then the harm to its job.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::fleet::Fleet;
use crate::model::allocation::Allocation;
use crate::model::job::JobKind;
use crate::model::name::JobId;
use crate::state::{Job, State};

/// From the least to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Harm {
    None,
    /// Its service falls below its minimum of ready replicas.
    BelowMinimum,
    LastReady,
    /// It can't run on another node, or the other runs of its gang would wait for it.
    Stranded,
}

/// The priority and the harm of a victim.
pub(super) type VictimCost = (u8, Harm);

fn is_stranded(state: &State, id: &JobId, job: &Job) -> bool {
    let spec = job.spec();
    spec.kind == JobKind::System || spec.placement.gang || state.stays_with_data(id, spec)
}

/// The harm that is usual for an allocation's job, whichever replicas are ready.
pub(super) fn usual_harm(state: &State, alloc: &Allocation) -> Harm {
    match state.job(&alloc.job) {
        Some(job) if is_stranded(state, &alloc.job, job) => Harm::Stranded,
        Some(job) if matches!(job.spec().kind, JobKind::Service { .. }) => Harm::BelowMinimum,
        _ => Harm::None,
    }
}

impl<'s> Fleet<'s> {
    /// The cost of each allocation if they stop from the newest to the oldest; the cheapest first.
    pub(super) fn victim_costs(
        &mut self,
        mut allocs: Vec<&'s Allocation>,
    ) -> Vec<(VictimCost, &'s Allocation)> {
        let (state, mut ready) = (self.state, BTreeMap::new());
        allocs.sort_unstable_by_key(|alloc| Reverse(alloc.id));
        let mut harm =
            |alloc: &'s Allocation| match (usual_harm(state, alloc), state.job(&alloc.job)) {
                (Harm::BelowMinimum, Some(job)) if state.serves(job, alloc) => {
                    let left = ready
                        .entry(&alloc.job)
                        .or_insert_with(|| self.ready_count(&alloc.job, job));
                    *left = left.saturating_sub(1);
                    match *left {
                        0 => Harm::LastReady,
                        left if left < job.min_available() => Harm::BelowMinimum,
                        _ => Harm::None,
                    }
                }
                (Harm::BelowMinimum, _) => Harm::None,
                (harm, _) => harm,
            };
        let costs =
            allocs.into_iter().map(|alloc| ((state.priority_of(alloc), harm(alloc)), alloc));
        let mut costs: Vec<_> = costs.collect();
        costs.sort_by_key(|(cost, _)| *cost);
        costs
    }

    /// The ready replicas of a service that this pass has not preempted.
    fn ready_count(&mut self, id: &'s JobId, job: &Job) -> u32 {
        let (state, cache) = (self.state, &mut self.preemption);
        let count = || {
            if state.is_steady(id, job) {
                return job.replicas();
            }
            state.live_of(id).filter(|alloc| state.serves(job, alloc)).count() as u32
        };
        let taken = cache.ready_victims.get(id).copied().unwrap_or(0);
        cache.ready.entry(id).or_insert_with(count).saturating_sub(taken)
    }

    /// Counts a victim of this pass, or with -1 takes that back.
    pub(super) fn count_victim(&mut self, alloc: &'s Allocation, by: i32) {
        if self.state.job(&alloc.job).is_some_and(|job| self.state.serves(job, alloc)) {
            let taken = self.preemption.ready_victims.entry(&alloc.job).or_default();
            *taken = taken.saturating_add_signed(by);
        }
    }
}
