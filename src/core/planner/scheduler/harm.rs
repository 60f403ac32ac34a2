//! What it costs to preempt an allocation: its priority, and then the harm to its job.

use std::collections::BTreeMap;

use super::fleet::Fleet;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName};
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
    spec.kind == JobKind::System
        || spec.placement.gang
        || state.stays_with_data(id, spec)
        || state.data_homes(job).next().is_some()
}

/// The harm that is usual for an allocation's job, whichever replicas are ready.
pub(super) fn usual_harm(state: &State, alloc: &Allocation) -> Harm {
    match state.job(&alloc.job) {
        Some(job) if is_stranded(state, &alloc.job, job) => Harm::Stranded,
        Some(job) if matches!(job.spec().kind, JobKind::Service { .. }) => Harm::BelowMinimum,
        _ => Harm::None,
    }
}

/// An active allocation, with all that its cost depends on.
#[derive(Clone, Copy)]
pub(super) struct Preemptible<'s> {
    pub(super) alloc: &'s Allocation,
    pub(super) priority: u8,
    harm: Harm,
    /// If it serves, its service decides the harm: its position in [`VictimCosts::services`].
    service: Option<usize>,
}

struct ReadyReplicas {
    /// Without the victims of this pass.
    count: i64,
    minimum: i64,
}

/// What a pass has read about possible victims. It examines a node again after each preemption.
#[derive(Default)]
pub(super) struct VictimCosts<'s> {
    services: Vec<ReadyReplicas>,
    positions: BTreeMap<&'s JobId, usize>,
    /// Without the victims of this pass.
    nodes: BTreeMap<&'s NodeName, Vec<Preemptible<'s>>>,
}

impl<'s> VictimCosts<'s> {
    pub(super) fn read(&mut self, state: &'s State, alloc: &'s Allocation) -> Preemptible<'s> {
        let (harm, service) = match (usual_harm(state, alloc), state.job(&alloc.job)) {
            (Harm::BelowMinimum, Some(job)) if state.serves(job, alloc) => {
                let position = self.positions.entry(&alloc.job).or_insert_with(|| {
                    let count = state.serving_count(&alloc.job, job).into();
                    self.services
                        .push(ReadyReplicas { count, minimum: job.min_available().into() });
                    self.services.len() - 1
                });
                (Harm::None, Some(*position))
            }
            (Harm::BelowMinimum, _) => (Harm::None, None),
            (harm, _) => (harm, None),
        };
        Preemptible { alloc, priority: state.priority_of(alloc), harm, service }
    }

    /// The cost of each allocation if they stop from the newest to the oldest; the cheapest first.
    /// `allocs` has the oldest first.
    pub(super) fn of(&mut self, allocs: &[Preemptible<'s>]) -> Vec<(VictimCost, &'s Allocation)> {
        let costs = allocs.iter().rev().map(|one| {
            let harm = one.service.map_or(one.harm, |service| {
                let ready = &mut self.services[service];
                ready.count -= 1;
                match ready.count {
                    ..=0 => Harm::LastReady,
                    left if left < ready.minimum => Harm::BelowMinimum,
                    _ => Harm::None,
                }
            });
            ((one.priority, harm), one.alloc)
        });
        let mut costs: Vec<_> = costs.collect();
        allocs.iter().filter_map(|one| one.service).for_each(|at| self.services[at].count += 1);
        costs.sort_by_key(|(cost, _)| *cost);
        costs
    }
}

impl<'s> Fleet<'s> {
    /// The allocations of a node that this pass can still preempt, oldest first.
    pub(super) fn preemptible_on(&mut self, node: &'s NodeName) -> Vec<Preemptible<'s>> {
        let costs = &mut self.preemption.costs;
        let victims = &self.preemption.victims;
        if let Some(known) = costs.nodes.get(node) {
            return known.clone();
        }
        let active = self
            .state
            .allocs_on(node)
            .filter(|alloc| alloc.is_active() && !victims.contains(&alloc.id));
        let all: Vec<_> = active.map(|alloc| costs.read(self.state, alloc)).collect();
        costs.nodes.insert(node, all.clone());
        all
    }

    /// Counts a victim of this pass, or with -1 takes that back.
    pub(super) fn count_victim(&mut self, alloc: &'s Allocation, by: i64) {
        let costs = &mut self.preemption.costs;
        if let Some(service) = costs.read(self.state, alloc).service {
            costs.services[service].count -= by;
        }
        match costs.nodes.get_mut(&alloc.node) {
            Some(known) if by > 0 => known.retain(|one| !std::ptr::eq(one.alloc, alloc)),
            _ => drop(costs.nodes.remove(&alloc.node)),
        }
    }
}
