//! Preemption: frees capacity for an unplaced replica. Prefers capacity that is being freed anyway,
//! else reclaims guaranteed capacity that other projects have borrowed, else stops the fewest
//! allocations of lower priority.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::fleet::{Fleet, free_gpus, refusal_now};
use super::ports::choose_ports;
use super::score::ReplicaSpread;
use super::victims::{VictimSearch, VictimSet};
use super::{NodeRefusal, NodeRefusals, PlacementRequest, refusal};
use crate::limits::PREEMPTIONS_PER_PASS_MAX;
use crate::model::allocation::{Allocation, StopReason};
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::node::Node;
use crate::model::time::Timestamp;
use crate::state::projects::PlacementBlock;
use crate::state::{NodeUse, State};

/// Maximum number of nodes that are compared when borrowed capacity is reclaimed. Internal.
const RECLAIM_NODES_MAX: usize = 16;

/// Where a replica will have enough capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingCapacity {
    pub(crate) node: NodeName,
    /// The allocations to stop; none if enough capacity is being freed already.
    pub(crate) victims: Vec<AllocId>,
}

impl PendingCapacity {
    /// The reason shown to users meanwhile.
    pub(crate) fn refusals(&self) -> NodeRefusals {
        NodeRefusals::only(NodeRefusal::BeingFreed { node: self.node.clone() })
    }
}

/// Data that a pass keeps; created when needed.
#[derive(Default)]
pub(super) struct PreemptionCache<'s> {
    lowest_priority: Option<u8>,
    /// Allocations that are being stopped, by node.
    stopping: Option<BTreeMap<&'s NodeName, Vec<&'s Allocation>>>,
    /// Allocations that this pass preempts.
    victims: BTreeSet<AllocId>,
    preemptions: usize,
    /// Jobs with allocations: the lowest priority first, then the one with the youngest.
    jobs_by_priority: Option<Rc<[&'s JobId]>>,
}

fn jobs_by_priority(state: &State) -> Rc<[&JobId]> {
    let ranked = state.jobs().filter_map(|(id, job)| {
        Some((job.spec().priority, Reverse(state.newest_of(id).next()?.id), id))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., id)| id).collect()
}

fn is_stopping(alloc: &Allocation) -> bool {
    !alloc.ended() && !alloc.is_active()
}

fn stopping_by_node(state: &State) -> BTreeMap<&NodeName, Vec<&Allocation>> {
    let mut leaving: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alloc in state.allocs().filter(|alloc| is_stopping(alloc)) {
        leaving.entry(&alloc.node).or_default().push(&**alloc);
    }
    leaving
}

/// The node on which other jobs are freeing enough capacity for `request`. The job's own
/// allocations don't count, since they may have been preempted themselves.
pub(super) fn being_freed(
    state: &State,
    request: &PlacementRequest<'_>,
    replica_spread: &ReplicaSpread<'_>,
) -> Option<NodeName> {
    for (name, allocs) in stopping_by_node(state) {
        let node = state.node(name)?;
        let mut used = state.node_use(name);
        allocs
            .iter()
            .filter(|alloc| alloc.job != *request.id)
            .for_each(|alloc| used.release(alloc));
        if refusal_now(state, request, node, &used, replica_spread).is_none() {
            return Some(name.clone());
        }
    }
    None
}

impl<'s> Fleet<'s> {
    /// Finds capacity for a replica that can't be placed now, and reserves it during this pass.
    pub(crate) fn free_capacity(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> Option<PendingCapacity> {
        let state = self.state;
        let limited = match self.accounts.placement_block(request) {
            Some(PlacementBlock::State(..)) => return None,
            Some(PlacementBlock::Quota { .. }) => self.quota_victims(request, &[]).map(|_| true)?,
            None => false,
        };
        let view = self.view(request);
        let left =
            request.replaced().filter(|previous| view.replica_spread.remove(state, previous));
        let free = limited.then(|| self.find(request).ok()).flatten();
        let free =
            free.map(|node| PendingCapacity { node: node.name.clone(), victims: Vec::new() });
        let pending =
            free.or_else(|| self.find_being_freed(request)).or_else(|| self.preempt(request));
        let pending = pending.and_then(|mut pending| {
            if limited {
                pending.victims.extend(self.quota_victims(request, &pending.victims)?);
            }
            Some(pending)
        });
        match &pending {
            Some(pending) => self.reserve_pending(request, pending)?,
            None => left
                .into_iter()
                .for_each(|left| self.view(request).replica_spread.restore(state, left)),
        }
        pending
    }

    /// The further allocations that have to stop, so that the maximum of its project allows a
    /// replica.
    fn quota_victims(
        &mut self,
        request: &PlacementRequest<'s>,
        chosen: &[AllocId],
    ) -> Option<Vec<AllocId>> {
        let victims = self
            .accounts
            .quota_victims(request, chosen, |id| self.preemption.victims.contains(&id))?;
        (victims.is_empty() || self.may_preempt(request)).then_some(victims)
    }

    /// Reserves pending capacity during this pass.
    fn reserve_pending(
        &mut self,
        request: &PlacementRequest<'s>,
        pending: &PendingCapacity,
    ) -> Option<()> {
        let state = self.state;
        let node = state.node(&pending.node)?;
        self.view(request).replica_spread.add(node);
        let victims = pending.victims.iter().filter_map(|id| state.alloc(*id));
        let victims: Vec<&Allocation> = victims.map(|alloc| &**alloc).collect();
        for alloc in &victims {
            let mut used = self.projected_use(&alloc.node);
            used.release(alloc);
            self.projected.insert(&alloc.node, used);
        }
        let mut used = self.projected_use(&node.name);
        used.resources = used.resources.plus(request.spec.reserved());
        used.gpus.extend(free_gpus(request, node, &used));
        if let Ok(ports) = choose_ports(request, node, &used) {
            let ports = ports.iter().zip(request.spec.ports());
            used.ports.extend(ports.map(|(number, port)| (*number, port.protocol)));
        }
        self.projected.insert(&node.name, used);
        self.accounts.reserve(request, &victims);
        self.preemption.victims.extend(pending.victims.iter().copied());
        self.preemption.preemptions += usize::from(!pending.victims.is_empty());
        Some(())
    }

    /// Reserves a node for a replica that is overdue since `due`: one where it fits once the runs
    /// that began before that have ended. Other replicas only get the capacity that it will not
    /// need.
    pub(crate) fn reserve_node(
        &mut self,
        request: &PlacementRequest<'s>,
        due: Timestamp,
    ) -> Option<NodeName> {
        let state = self.state;
        if self.accounts.placement_block(request).is_some() {
            return None;
        }
        let ends = |alloc: &&Arc<Allocation>| {
            let is_run = |spec: &Arc<JobSpec>| matches!(spec.kind, JobKind::Batch { .. });
            alloc.is_active() && alloc.created_at < due && state.spec_of(alloc).is_some_and(is_run)
        };
        let mut best: Option<(usize, &'s Node, NodeUse)> = None;
        for node in self.nodes_for(request) {
            let mut then = self.projected_use(&node.name);
            let runs = state.allocs_on(&node.name).filter(ends);
            let runs = runs.filter(|alloc| !self.preemption.victims.contains(&alloc.id));
            let count = runs.inspect(|alloc| then.release(alloc)).count();
            if best.as_ref().is_none_or(|(fewest, ..)| count < *fewest)
                && self.fits(request, node, &then)
            {
                best = Some((count, node, then));
            }
        }
        let (_, node, then) = best?;
        let mut used = self.projected_use(&node.name);
        let then = then.resources.plus(request.spec.reserved());
        // The larger of both, in each resource.
        used.resources = used.resources.plus(then.minus(used.resources));
        self.projected.insert(&node.name, used);
        Some(node.name.clone())
    }

    /// The reserved resources of a node after all allocations that are being stopped have ended.
    fn projected_use(&mut self, name: &NodeName) -> NodeUse {
        if let Some(later) = self.projected.get(name) {
            return later.clone();
        }
        let state = self.state;
        let mut used = match self.uses.get(name) {
            Some(used) => used.clone(),
            None => state.node_use(name),
        };
        let leaving = self.preemption.stopping.get_or_insert_with(|| stopping_by_node(state));
        leaving.get(name).into_iter().flatten().for_each(|alloc| used.release(alloc));
        used
    }

    /// The nodes to examine: all that match the job, or the only possible one.
    fn nodes_for(&self, request: &PlacementRequest<'s>) -> Vec<&'s Node> {
        if let Some(only) = request.node.or_else(|| request.home(self.state)) {
            let node = self.state.node(only).map(|node| &**node);
            return node
                .filter(|node| refusal::static_refusal(self.state, request, node).is_none())
                .into_iter()
                .collect();
        }
        let view = self.jobs.get(&request.equivalence_key(self.state));
        let groups = view.into_iter().flat_map(|view| &self.suitable[view.suitable].groups);
        let mut nodes: Vec<_> = groups.flat_map(|group| group.nodes.iter().copied()).collect();
        nodes.sort_by_key(|node| &node.name);
        nodes
    }

    fn find_being_freed(&mut self, request: &PlacementRequest<'s>) -> Option<PendingCapacity> {
        let state = self.state;
        let leaving = self.preemption.stopping.get_or_insert_with(|| stopping_by_node(state));
        if leaving.is_empty() && self.projected.is_empty() {
            return None;
        }
        for node in self.nodes_for(request) {
            let known = self.projected.contains_key(&node.name)
                || self
                    .preemption
                    .stopping
                    .as_ref()
                    .is_some_and(|known| known.contains_key(&node.name));
            if !known {
                continue;
            }
            let used = self.projected_use(&node.name);
            if self.fits(request, node, &used) {
                return Some(PendingCapacity { node: node.name.clone(), victims: Vec::new() });
            }
        }
        None
    }

    fn fits(&self, request: &PlacementRequest<'s>, node: &Node, used: &NodeUse) -> bool {
        self.jobs.get(&request.equivalence_key(self.state)).is_some_and(|view| {
            refusal_now(self.state, request, node, used, &view.replica_spread).is_none()
        })
    }

    fn may_preempt(&self, request: &PlacementRequest<'s>) -> bool {
        // Moves that only improve placement preempt nothing.
        let optional = request
            .replaced()
            .and_then(|previous| previous.moving.as_ref())
            .filter(|moving| !moving.has_expired(request.now))
            .is_some_and(|moving| matches!(moving.reason, StopReason::Rebalanced));
        !optional && self.preemption.preemptions < PREEMPTIONS_PER_PASS_MAX
    }

    fn preempt(&mut self, request: &PlacementRequest<'s>) -> Option<PendingCapacity> {
        self.may_preempt(request)
            .then(|| self.reclaim(request).or_else(|| self.preempt_by_priority(request)))
            .flatten()
    }

    /// The nodes on which a replica fits without the allocations that it outranks.
    fn preemption_candidates(
        &mut self,
        request: &PlacementRequest<'s>,
    ) -> Vec<(&'s Node, VictimSearch)> {
        let (state, mut chances) = (self.state, Vec::new());
        for node in self.nodes_for(request) {
            let weaker: Vec<_> = state
                .allocs_on(&node.name)
                .filter(|alloc| alloc.is_active() && !self.preemption.victims.contains(&alloc.id))
                .map(|alloc| (state.priority_of(alloc), &**alloc))
                .filter(|(priority, alloc)| {
                    *priority < request.spec.priority && self.accounts.outranks(request, alloc)
                })
                .collect();
            if weaker.is_empty() {
                continue;
            }
            let used = self.projected_use(&node.name);
            let mut empty = used.clone();
            weaker.iter().for_each(|(_, alloc)| empty.release(alloc));
            if self.fits(request, node, &empty) {
                chances.push((node, VictimSearch::new(request, node, &used, &weaker)));
            }
        }
        chances
    }

    /// Reclaims for a guarantee the capacity that other projects have borrowed: the least important
    /// and youngest allocations first.
    fn reclaim(&mut self, request: &PlacementRequest<'s>) -> Option<PendingCapacity> {
        if !self.accounts.fits_guarantee(request) {
            return None;
        }
        let state = self.state;
        let mut left: BTreeMap<_, _> =
            self.nodes_for(request).into_iter().map(|node| (&node.name, node)).collect();
        let jobs =
            self.preemption.jobs_by_priority.get_or_insert_with(|| jobs_by_priority(state)).clone();
        let mut verdicts = Vec::new();
        for alloc in jobs.iter().flat_map(|id| state.newest_of(id)) {
            if left.is_empty() || verdicts.len() == RECLAIM_NODES_MAX {
                break;
            }
            if left.contains_key(&alloc.node)
                && self.may_reclaim(request, alloc)
                && let Some(node) = left.remove(&alloc.node)
            {
                verdicts.extend(self.reclaim_on(request, node).map(|verdict| (verdict, node)));
            }
        }
        let (verdict, node) = verdicts.into_iter().min_by(|(one, _), (other, _)| {
            (&one.priorities, Reverse(&one.victims))
                .cmp(&(&other.priorities, Reverse(&other.victims)))
        })?;
        Some(PendingCapacity { node: node.name.clone(), victims: verdict.victims })
    }

    fn may_reclaim(&mut self, request: &PlacementRequest<'s>, alloc: &'s Allocation) -> bool {
        let theirs = &alloc.job.project;
        alloc.is_active()
            && !self.preemption.victims.contains(&alloc.id)
            && *theirs != request.id.project
            && self.accounts.cover(theirs).is_borrowed(alloc.id)
    }

    /// The allocations to preempt on a node for a guarantee. Examines no further projects once they
    /// are enough.
    fn reclaim_on(&mut self, request: &PlacementRequest<'s>, node: &'s Node) -> Option<VictimSet> {
        let state = self.state;
        let all = state.allocs_on(&node.name).map(|alloc| (state.priority_of(alloc), &**alloc));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable_by_key(|(priority, alloc)| (*priority, Reverse(alloc.id)));
        let used = self.projected_use(&node.name);
        let (mut then, mut borrowed) = (used.clone(), Vec::new());
        for (priority, alloc) in all {
            if self.may_reclaim(request, alloc) {
                then.release(alloc);
                borrowed.push((priority, alloc));
                if self.fits(request, node, &then) {
                    return Some(VictimSearch::new(request, node, &used, &borrowed).greedy());
                }
            }
        }
        None
    }

    /// Preempts the fewest allocations of lower priority.
    fn preempt_by_priority(&mut self, request: &PlacementRequest<'s>) -> Option<PendingCapacity> {
        let (state, priority) = (self.state, request.spec.priority);
        let all = || state.jobs().map(|(_, job)| job.spec().priority).min().unwrap_or(u8::MAX);
        if *self.preemption.lowest_priority.get_or_insert_with(all) >= priority {
            return None;
        }
        let chances = self.preemption_candidates(request);
        let chances =
            chances.into_iter().map(|(node, search)| (search.min_victims(), node, search));
        let mut chances: Vec<_> = chances.collect();
        chances.sort_by_key(|(at_least, node, _)| (*at_least, &node.name));
        let mut best: Option<(VictimSet, &'s Node)> = None;
        for (at_least, node, search) in chances {
            let max_victims = best.as_ref().map_or(usize::MAX, |(known, _)| known.victims.len());
            if at_least > max_victims {
                break;
            }
            if let Some(found) = search.run(max_victims)
                && best.as_ref().is_none_or(|(known, _)| found.key() < known.key())
            {
                best = Some((found, node));
            }
        }
        let (verdict, node) = best?;
        Some(PendingCapacity { node: node.name.clone(), victims: verdict.victims })
    }
}
