//! Finds the node on which the cheapest allocations have to stop, for each of a job's
//! replicas. Nodes are examined in the order of a lower bound, until none can be better.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::PlacementRequest;
use super::fleet::{Fleet, FleetJobView};
use super::harm::Harm;
use super::node_table::NodeIndex;
use super::occupants::VictimBound;
use super::victims::{VictimSearch, VictimSet};
use crate::model::name::AllocId;

/// Among nodes whose victims have the same priority, this many are compared exactly.
const COMPARED_NODES: usize = 32;

/// A job's nodes by the cost of preemption.
#[derive(Default)]
pub(super) struct VictimRanking {
    /// May have a node several times.
    unexamined: BinaryHeap<Reverse<(VictimBound, NodeIndex)>>,
    examined: BTreeMap<NodeIndex, VictimSet>,
    by_cost: BTreeSet<(VictimSet, NodeIndex)>,
    /// How many of the fleet's changes are included; none at first.
    seen: Option<usize>,
}

impl VictimRanking {
    fn remove(&mut self, at: NodeIndex) {
        if let Some(victims) = self.examined.remove(&at) {
            self.by_cost.remove(&(victims, at));
        }
    }

    /// The next node that could be better than the best so far.
    fn next_to_examine(&mut self) -> Option<NodeIndex> {
        let Reverse(((cost, count, _), at)) = *self.unexamined.peek()?;
        let is_promising = self.by_cost.first().is_none_or(|(best, _)| {
            let Some(highest @ (priority, harm)) = best.costs.first().copied() else {
                return false;
            };
            // A bound does not know which replica is the last.
            let harm = if harm == Harm::LastReady { Harm::BelowMinimum } else { harm };
            let best_count = best.costs.iter().take_while(|one| **one == highest).count();
            (cost, count) < ((priority, harm), best_count)
                || (cost.0 == priority && self.examined.len() < COMPARED_NODES)
        });
        is_promising.then(|| self.unexamined.pop()).map(|_| at)
    }
}

impl<'s> Fleet<'s> {
    /// Preempts the cheapest allocations of lower priority.
    pub(super) fn preempt_by_priority(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
    ) -> Option<(NodeIndex, Vec<AllocId>)> {
        let state = self.state;
        let priority = request.spec.priority;
        if !self.view.census(state).has_priority_below(priority) {
            return None;
        }
        if request.only_node(state).is_some() {
            let at = self.nodes_for(job, request).pop()?;
            return Some((at, self.victims_on(job, request, at)?.victims));
        }
        let mut ranking = std::mem::take(&mut job.searches.victims);
        let mut changed = match ranking.seen.replace(self.changes.len()) {
            Some(seen) => self.changes[seen..].to_vec(),
            None => job.suitable.iter().collect(),
        };
        changed.dedup();
        for at in changed.into_iter().filter(|at| job.suitable.contains(*at)) {
            ranking.remove(at);
            let missing = self.missing(job, at);
            let bound = self.view.occupants(state, at).victim_bound(priority, missing);
            ranking.unexamined.extend(bound.map(|bound| Reverse((bound, at))));
        }
        let found = loop {
            while let Some(at) = ranking.next_to_examine() {
                self.examine(job, request, at, &mut ranking);
            }
            let Some((best, at)) = ranking.by_cost.first() else { break None };
            // Replicas on other nodes may have used up a limit, the guarantee or spare replicas since.
            let victims = best.victims.iter().filter_map(|id| Some(&**state.alloc(*id)?));
            let costs = &mut self.preemption.costs;
            let victims: Vec<_> = victims.map(|alloc| costs.read(state, alloc)).collect();
            let at = *at;
            let victims = costs.of(&victims);
            if job.spread.refusal(request, at, &self.view.nodes[at]).is_none()
                && victims.iter().all(|(_, alloc)| self.accounts.outranks(request, alloc))
                && victims.iter().rev().map(|(cost, _)| cost).le(&best.costs)
            {
                break Some((at, best.victims.clone()));
            }
            self.examine(job, request, at, &mut ranking);
        };
        job.searches.victims = ranking;
        found
    }

    fn examine(
        &mut self,
        job: &FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        at: NodeIndex,
        ranking: &mut VictimRanking,
    ) {
        ranking.remove(at);
        if let Some(victims) = self.victims_on(job, request, at) {
            ranking.by_cost.insert((victims.clone(), at));
            ranking.examined.insert(at, victims);
        }
    }

    /// The best choice among the allocations of a node that the replica outranks.
    fn victims_on(
        &mut self,
        job: &FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        at: NodeIndex,
    ) -> Option<VictimSet> {
        let node = self.state.node(&self.view.nodes[at].name)?;
        if job.spread.refusal(request, at, node).is_some() {
            return None;
        }
        let mut weaker = self.preemptible_on(&node.name);
        weaker.retain(|one| {
            one.priority < request.spec.priority && self.accounts.outranks(request, one.alloc)
        });
        let weaker = self.preemption.costs.of(&weaker);
        let used = self.projected_use(at);
        let mut empty = (*used).clone();
        weaker.iter().for_each(|(_, alloc)| empty.release(alloc));
        if weaker.is_empty() || !self.fits(job, request, at, &empty) {
            return None;
        }
        VictimSearch::new(request, node, &used, &weaker).run()
    }
}
