//! The volumes of system jobs. Each replica uses the copy of its node, except one with another job's
//! data that may be outdated: it would serve that data, or change what an operator chooses from.

use super::binding::{Replica, VolumeWait};
use super::table::CopyId;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::volume::{VolumeGrant, VolumeId};
use crate::state::State;

impl State {
    /// The named volumes on a node to which a system job has written, and that it does not call
    /// disposable. They bind no replica, but no other node has their data.
    pub fn system_volumes_on<'s>(
        &'s self,
        node: &'s NodeName,
    ) -> impl Iterator<Item = (VolumeId, &'s JobId)> {
        self.volumes.on(node).flat_map(move |(id, volume)| {
            volume.on(node).filter_map(move |(at, copy)| {
                let writer = &copy.last_write.as_ref()?.job;
                let spec = self.job(writer).filter(|job| !job.purged)?.spec();
                let is_data = spec.kind == JobKind::System
                    && !volume.is_kept(at, copy)
                    && !copy.is_gone()
                    && self.volume_uses(spec).iter().any(|it| it.id == *id && !it.is_disposable);
                is_data.then(|| (id.copy(at.number), writer))
            })
        })
    }

    /// Why a system job may start no replica on a node.
    pub fn system_volume_wait(
        &self,
        id: &JobId,
        spec: &JobSpec,
        node: &NodeName,
    ) -> Option<VolumeWait> {
        if let Some(wait) = self.operation_wait_on(id, spec, node) {
            return Some(wait);
        }
        let replica = Replica::new(id, spec, 0);
        self.grants_on(replica, node).iter().find_map(|grant| {
            if self.returning_nodes(&grant.id).any(|other| other == node) {
                return Some(self.listing_wait(&grant.id, node));
            }
            self.system_copy_wait(replica, grant, node)
        })
    }

    /// Whether an allocation of a system job has a copy that was withheld after its start.
    pub fn has_withheld_copy(&self, alloc: &Allocation, spec: &JobSpec) -> bool {
        let replica = Replica::new(&alloc.job, spec, 0);
        alloc.grant.volumes.iter().any(|grant| {
            let wait = self.system_copy_wait(replica, grant, &alloc.node);
            matches!(wait, Some(VolumeWait::Withheld { .. }))
        })
    }

    fn system_copy_wait(
        &self,
        replica: Replica<'_>,
        grant: &VolumeGrant,
        node: &NodeName,
    ) -> Option<VolumeWait> {
        let copy = CopyId { node: node.clone(), number: grant.number };
        let volume = self.volumes.get(&grant.id)?;
        let known = volume.copies.get(&copy)?;
        let is_own = volume.users.is_empty()
            && known.last_write.as_ref().is_some_and(|last| last.job == *replica.job);
        // A copy that is gone can't be chosen, so that its wait would not end.
        if is_own || known.is_gone() { None } else { self.copy_wait(replica, &grant.id, &copy) }
    }
}
