//! What has to wait for an open operation, and what that waits for.

use super::checks::conflict;
use super::record::{OperationKind, OperationRecord, OperationVolume};
use super::table::FenceKey;
use crate::model::backups::MountName;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::moves::{InactiveCopy, InactiveStatus, MoveMembers, MoveOrder};
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::volumes::binding::Replica;
use crate::state::volumes::{CopyId, FoundVolume, VolumeTable, VolumeWait};
use crate::state::{Rejected, State};

/// Whether a move reads or may write a copy that an operation on `node` needs.
pub(super) fn is_in_move(
    order: &MoveOrder,
    members: &MoveMembers,
    node: &NodeName,
    part: &OperationVolume,
) -> bool {
    if let Some(own) = &part.anonymous {
        return members.replicas.contains(&(own.job.clone(), own.index));
    }
    let id = part.id();
    part.copies(node).iter().any(|(at, named)| {
        (*at == order.from && members.volumes.contains(named))
            || (*at == order.to && members.volumes.iter().any(|one| CopyId::parse(one, at).0 == id))
    })
}

fn busy(one: &OperationRecord, name: &str) -> Rejected {
    conflict(format!(
        "volume {name} is part of {} {} on {}; wait for it or cancel it, see: orch status",
        one.order.kind, one.id, one.order.node
    ))
}

impl VolumeTable {
    /// Whether an operation changes a copy, so that a listing says nothing about it.
    pub(in crate::volumes) fn is_being_changed(&self, node: &NodeName, named: &VolumeId) -> bool {
        self.operation_on(node, named).is_some_and(|one| {
            one.order.node == *node && one.order.volumes.iter().any(|part| part.volume == *named)
        })
    }

    /// Whether an operation needs an inactive copy, which must not expire meanwhile.
    pub(in crate::volumes) fn is_in_operation(&self, copy: &InactiveCopy) -> bool {
        self.open_operations().any(|one| {
            let mut copies = one.order.volumes.iter().flat_map(|it| it.copies(&one.order.node));
            copies.any(|key| self.inactive.get(&key) == Some(copy))
        })
    }

    /// The open operation that has a copy, or that recovers another of its volume.
    pub(in crate::volumes) fn operation_against_choice(
        &self,
        node: &NodeName,
        named: &VolumeId,
    ) -> Option<&OperationRecord> {
        let mut all = self.operations.with(FenceKey::Volume(CopyId::parse(named, node).0));
        let recovery = all.find(|one| one.order.kind == OperationKind::Recovery);
        recovery.or_else(|| self.operation_on(node, named))
    }
}

impl State {
    /// Refuses the copy of this name on a node, while an operation has it.
    ///
    /// # Errors
    /// Which operation that is.
    pub fn check_unfenced(&self, node: &NodeName, named: &VolumeId) -> Result<(), Rejected> {
        self.volumes.operation_on(node, named).map_or(Ok(()), |one| Err(busy(one, &named.name)))
    }

    /// Whether a node has listed what a failed operation has written. As the copy of a record, a
    /// reset could give it to a replica while it is being removed.
    pub(in crate::volumes) fn is_discarded(&self, node: &NodeName, listed: &FoundVolume) -> bool {
        let known = self.volumes.inactive_copy(node, &listed.id.copy(listed.number));
        self.has(Rule::VolumeOperations)
            && known.is_some_and(|known| {
                known.status == InactiveStatus::Discarded
                    && !known.identity.differs_from(&listed.identity)
            })
    }

    /// Refuses a move that would read or write a copy which an operation has.
    pub(in crate::volumes) fn check_move_unfenced(
        &self,
        order: &MoveOrder,
        members: &MoveMembers,
    ) -> Result<(), Rejected> {
        let ids = members.volumes.iter().map(|named| CopyId::parse(named, &order.from).0);
        let jobs = members.jobs().into_iter().cloned().map(FenceKey::Job);
        let keys = ids.map(FenceKey::Volume).chain(jobs);
        for one in keys.flat_map(|key| self.volumes.operations.with(key)) {
            let mut parts = one.order.volumes.iter();
            if let Some(part) = parts.find(|it| is_in_move(order, members, &one.order.node, it)) {
                return Err(busy(one, &part.volume.name));
            }
        }
        Ok(())
    }

    /// An allocation that has to end before an operation begins to change its volumes.
    pub fn operation_holder(&self, one: &OperationRecord) -> Option<&Allocation> {
        one.order.volumes.iter().find_map(|part| self.holder_of(&one.order.node, part))
    }

    pub(super) fn holder_of(&self, node: &NodeName, part: &OperationVolume) -> Option<&Allocation> {
        if self.volumes.inactive_copy(node, &part.volume).is_some() {
            return None;
        }
        if let Some(path @ MountName::HostPath(_)) = MountName::parse(&part.volume.name) {
            return self.allocs_on(node).map(|alloc| &**alloc).find(|alloc| {
                let mut tasks = self.spec_of(alloc).into_iter().flat_map(|spec| &spec.tasks);
                !alloc.ended() && tasks.any(|task| path.is_written_by(task))
            });
        }
        let Some(own) = &part.anonymous else {
            self.recorded_copy(node, &part.volume)?;
            let (id, copy) = CopyId::parse(&part.volume, node);
            return self.holders(&id, &copy).next();
        };
        self.live_in(&own.job, own.index).map(|alloc| &**alloc).find(|alloc| {
            let spec = self.spec_of(alloc);
            alloc.node == *node
                && !alloc.ended()
                && spec.is_some_and(|spec| own.is_mounted_by(&alloc.job, alloc.index, spec))
        })
    }

    /// Why a task of a system job or a framework may not start on a node.
    pub(crate) fn operation_wait_on(
        &self,
        id: &JobId,
        spec: &JobSpec,
        node: &NodeName,
    ) -> Option<VolumeWait> {
        let wait = self.operation_wait(Replica::new(id, spec, 0), &[], &|at| at == node);
        wait.or_else(|| self.failed_recovery_wait(id, spec, node))
    }

    /// Such a task is bound to no copy, and would begin an empty one beside one that is discarded.
    fn failed_recovery_wait(
        &self,
        id: &JobId,
        spec: &JobSpec,
        node: &NodeName,
    ) -> Option<VolumeWait> {
        if !self.has(Rule::VolumeOperations) {
            return None;
        }
        self.volume_uses(spec).iter().find_map(|mount| {
            let volume = self.volumes.get(&mount.id).filter(|one| one.binds(id, spec, mount))?;
            let (copy, _) = volume.on(node).find(|(copy, known)| {
                let discarded = self.volumes.inactive_copy(node, &mount.id.copy(copy.number));
                known.is_gone() && (known.is_unrecovered || discarded.is_some())
            })?;
            Some(VolumeWait::Missing {
                volume: mount.id.copy_name(copy.number),
                project: id.project.clone(),
                node: node.clone(),
                loss: self.copy_loss(volume, copy)?,
            })
        })
    }

    /// Passes on the node of a replica that has these copies, unless it has to wait.
    pub(in crate::volumes) fn node_during_operations<'s>(
        &'s self,
        replica: Replica<'_>,
        copies: &[(VolumeId, &CopyId)],
        node: Option<&'s NodeName>,
    ) -> Result<Option<&'s NodeName>, VolumeWait> {
        if replica.spec.kind == JobKind::System {
            // Only its replica on the operation's node waits.
            return Ok(node);
        }
        // A replica that may run anywhere does not wait for a node on which it can't be placed.
        let is_possible = |at: &NodeName| match node {
            Some(node) => node == at,
            None => self.node(at).is_some_and(|at| at.state == NodeState::Ready),
        };
        self.operation_wait(replica, copies, &is_possible).map_or(Ok(node), Err)
    }

    /// The operation on a copy that a replica has, or could get on a possible node.
    pub(in crate::volumes) fn operation_wait(
        &self,
        replica: Replica<'_>,
        copies: &[(VolumeId, &CopyId)],
        is_possible: &dyn Fn(&NodeName) -> bool,
    ) -> Option<VolumeWait> {
        let table = &self.volumes.operations;
        if table.open.is_empty() {
            return None;
        }
        let mut mounted = Vec::from_iter(self.named_mounts(replica.spec).map(|(id, _)| id));
        for path in replica.spec.tasks.iter().flat_map(|task| task.host_data_paths()) {
            let name = MountName::HostPath(path).to_string();
            mounted.extend(
                [false, true].map(|is_process| VolumeId { name: name.clone(), is_process }),
            );
        }
        let waits = |one: &OperationRecord, part: &OperationVolume| {
            let node = &one.order.node;
            if let Some(own) = &part.anonymous {
                return own.is_mounted_by(replica.job, replica.slot, replica.spec)
                    && (one.order.kind == OperationKind::Recovery || is_possible(node));
            }
            let id = part.id();
            if !mounted.contains(&id) {
                return false;
            }
            let fenced = part.copies(node);
            if let Some((_, own)) = copies.iter().find(|(other, _)| *other == id) {
                return fenced.contains(&(own.node.clone(), id.copy(own.number)));
            }
            // On another node, it would begin an empty copy in place of the one that is written.
            let is_first = one.order.kind != OperationKind::Removal
                && replica.spec.kind != JobKind::System
                && self.volumes.get(&id).is_none_or(|it| it.kept_copies().next().is_none());
            is_first || fenced.iter().any(|(at, _)| is_possible(at))
        };
        let volumes = mounted.iter().cloned().map(FenceKey::Volume);
        let keys = volumes.chain([FenceKey::Job(replica.job.clone())]);
        keys.flat_map(|key| table.with(key)).find_map(|one| {
            let part = one.order.volumes.iter().find(|part| waits(one, part))?;
            Some(VolumeWait::Operation {
                volume: part.volume.name.clone(),
                node: one.order.node.clone(),
                kind: one.order.kind,
            })
        })
    }
}
