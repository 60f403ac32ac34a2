//! Reserves a node for a replica that has waited for long, so that small runs don't starve it.

use std::collections::BTreeMap;

use super::PlacementRequest;
use super::fleet::{Fleet, FleetJobView};
use super::node_table::NodeIndex;
use super::occupants::{is_batch_run, larger};
use super::preempt::add_expected;
use crate::model::name::NodeName;
use crate::model::time::{Millis, Timestamp};
use crate::state::NodeUse;

/// The nodes that are reserved for the runs of a gang, with their use when those have started.
pub(crate) type ReservedNodes = BTreeMap<NodeIndex, NodeUse>;

impl<'s> Fleet<'s> {
    /// Reserves a node for a replica that is overdue since `due`: one where it fits once the runs
    /// that began before that have ended. Other replicas only get the capacity that it will not
    /// need.
    pub(crate) fn reserve_node(
        &mut self,
        request: &PlacementRequest<'s>,
        due: Timestamp,
        reserved: &mut ReservedNodes,
    ) -> Option<NodeName> {
        if self.accounts.placement_block(request).is_some()
            || !self.view.census(self.state).has_batch_jobs()
        {
            return None;
        }
        self.load_stopping();
        // A gang may need all nodes, so that a single later run would end its reservation for good.
        let due = if request.spec.placement.gang { request.now + Millis(1) } else { due };
        self.with_job(request, |fleet, job| {
            let again = reserved.iter().find(|(at, then)| fleet.fits(job, request, **at, then));
            let again = again.map(|(at, then)| (*at, then.clone()));
            let (at, mut then) =
                again.or_else(|| fleet.with_fewest_runs(job, request, due, reserved))?;
            add_expected(request, &fleet.view.nodes[at], &mut then);
            let mut used = fleet.projected_use(at).into_owned();
            used.resources = larger(used.resources, then.resources);
            fleet.set_projected(at, used);
            reserved.insert(at, then);
            if request.spec.placement.gang {
                fleet.count_replica(job, request, at);
            }
            Some(fleet.view.nodes[at].name.clone())
        })
    }

    /// The node on which the fewest runs have to end, and its use afterwards.
    fn with_fewest_runs(
        &mut self,
        job: &FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        due: Timestamp,
        reserved: &ReservedNodes,
    ) -> Option<(NodeIndex, NodeUse)> {
        let state = self.state;
        let mut best: Option<(usize, NodeIndex, NodeUse)> = None;
        for at in self.nodes_for(job, request) {
            let occupants = self.view.occupants(state, at);
            let count = occupants.runs_before(due);
            let frees = occupants.run_resources;
            if count == 0
                || best.as_ref().is_some_and(|(fewest, ..)| count >= *fewest)
                || reserved.contains_key(&at)
                || frees.lacks(self.missing(job, at)).is_some()
            {
                continue;
            }
            let mut then = self.projected_use(at).into_owned();
            state
                .allocs_on(&self.view.nodes[at].name)
                .filter(|alloc| {
                    alloc.is_active() && alloc.created_at < due && is_batch_run(state, alloc)
                })
                .filter(|alloc| !self.preemption.victims.contains(&alloc.id))
                .filter(|alloc| !(request.spec.placement.gang && alloc.job == *request.id))
                .for_each(|alloc| then.release(alloc));
            if self.fits(job, request, at, &then) {
                best = Some((count, at, then));
            }
        }
        best.map(|(_, at, then)| (at, then))
    }
}
