//! The writers that have ended since their node was last listed.
//!
//! The record of a stamp has a writer's last rise only after that listing. Until then a revert of the
//! disk would pass, so the job does not count as stopped.

use crate::model::jobs::allocation::Allocation;
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::volume::VolumeGrant;
use crate::state::machine::cost;
use crate::state::volumes::{CopyId, VolumeTable};
use crate::state::{ApplyContext, State};

impl VolumeTable {
    /// The jobs of such writers on a node, each with the log index of its last end.
    pub fn unlisted_ends_on<'t>(
        &'t self,
        node: &'t NodeName,
    ) -> impl Iterator<Item = (&'t JobId, u64)> {
        self.unlisted_ends.get(node).into_iter().flatten().map(|(job, index)| (job, *index))
    }

    /// Whether any node has one.
    pub fn has_unlisted_ends(&self) -> bool {
        !self.unlisted_ends.is_empty()
    }
}

impl State {
    /// A node that can be listed, and has yet to report the last rise of a job's data.
    pub fn node_of_unlisted_end(&self, id: &JobId) -> Option<&NodeName> {
        let own = self.volumes.unlisted_ends.iter().filter(|(_, jobs)| jobs.contains_key(id));
        let mut nodes = own.map(|(node, _)| node);
        nodes.find(|node| self.node(node).is_some_and(|node| node.state == NodeState::Ready))
    }

    fn writes_stamped_data(&self, alloc: &Allocation) -> bool {
        let is_stamped = |grant: &VolumeGrant| {
            let id = CopyId { node: alloc.node.clone(), number: grant.number };
            let copy = self.volumes.get(&grant.id).and_then(|volume| volume.copies.get(&id));
            grant.writes && copy.is_some_and(|copy| copy.stamp_record().is_some())
        };
        alloc.grant.volumes.iter().any(is_stamped) || self.stamped_mounts_of(alloc).next().is_some()
    }
}

impl ApplyContext<'_> {
    /// Follows the report of an allocation.
    pub(crate) fn record_writer_end(&mut self, before: &Allocation, alloc: &Allocation) {
        let has_ended = alloc.ended() && before.status != alloc.status && alloc.began_at.is_some();
        if has_ended && self.state.writes_stamped_data(alloc) {
            self.work.add(cost::LOOKUP);
            let jobs = self.state.volumes.unlisted_ends.entry(alloc.node.clone()).or_default();
            jobs.insert(alloc.job.clone(), self.stamp.index);
        }
    }

    /// Follows a listing that was requested after the entry `since`.
    pub(in crate::volumes) fn record_listed_ends(&mut self, node: &NodeName, since: u64) {
        let Some(mut jobs) = self.state.volumes.unlisted_ends.remove(node) else { return };
        self.work.add_each(jobs.len(), cost::SCAN);
        jobs.retain(|_, index| *index > since);
        if !jobs.is_empty() {
            self.state.volumes.unlisted_ends.insert(node.clone(), jobs);
        }
    }
}
