//! The one state of a copy, and whether it lets a replica start.

use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::moves::InactiveStatus;
use crate::model::volumes::volume::VolumeId;
use crate::state::State;
use crate::state::volumes::binding::{Replica, VolumeWait};
use crate::state::volumes::table::{CopyId, CopyStatus, Volume, VolumeCopy};

/// The state of a copy; see the head of this folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CopyState {
    New,
    Current,
    Gone(CopyLoss),
    Aside(AsideCause),
    Incoming,
    Left,
    Discarded,
}

/// How the data of a copy is known to be gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyLoss {
    /// Its node no longer has it.
    Missing,
    /// Its node was removed from the cluster.
    NodeRemoved,
    /// Its node has another volume of the same name, or a directory without its stamp.
    Replaced,
    /// Its node has an older state of it, or a fork.
    Older,
}

/// Why a copy is aside. All but the last withhold it until an operator chooses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AsideCause {
    /// It is back after its replicas have continued without it.
    Returned,
    /// A move had left it behind before the servers were restored or recovered.
    Outdated,
    /// A move whose outcome the servers lack has sent it to another node.
    Sent,
    /// The replicas have other copies. One that has none may take it.
    Unused,
}

impl From<&InactiveStatus> for CopyState {
    fn from(status: &InactiveStatus) -> Self {
        match status {
            InactiveStatus::Incomplete(_) | InactiveStatus::Outdated { is_partial: true, .. } => {
                Self::Incoming
            }
            InactiveStatus::Outdated { .. } => Self::Left,
            InactiveStatus::Discarded => Self::Discarded,
        }
    }
}

impl Volume {
    fn withheld_as(&self, id: &CopyId) -> Option<AsideCause> {
        let known = self.copies.get(id).filter(|known| !known.is_disposable)?;
        if known.has_returned && !self.is_assigned(id) {
            Some(AsideCause::Returned)
        } else if self.outdated_since(id).is_some() {
            Some(AsideCause::Outdated)
        } else {
            known.may_be_outdated().then_some(AsideCause::Sent)
        }
    }
}

impl State {
    /// The state of the copy that a node has under a name; none without a record.
    pub fn state_of_copy(&self, node: &NodeName, named: &VolumeId) -> Option<CopyState> {
        if let Some(inactive) = self.volumes.inactive_copy(node, named) {
            return Some(CopyState::from(&inactive.status));
        }
        let (id, copy) = CopyId::parse(named, node);
        let volume = self.volumes.get(&id).filter(|volume| volume.copies.contains_key(&copy))?;
        Some(self.copy_state(volume, &copy))
    }

    /// The state of one of the copies in the record of a volume.
    pub fn copy_state(&self, volume: &Volume, copy: &CopyId) -> CopyState {
        if let Some(loss) = self.copy_loss(volume, copy) {
            return CopyState::Gone(loss);
        }
        if volume.copies.get(copy).is_none_or(|known| known.status == CopyStatus::New) {
            return CopyState::New;
        }
        let unused = || volume.is_unused(copy).then_some(AsideCause::Unused);
        volume.withheld_as(copy).or_else(unused).map_or(CopyState::Current, CopyState::Aside)
    }

    /// The loss of a copy that is [gone](CopyState::Gone), without a look at all replicas.
    pub fn copy_loss(&self, volume: &Volume, copy: &CopyId) -> Option<CopyLoss> {
        if self.node(&copy.node).is_none() {
            return Some(CopyLoss::NodeRemoved);
        }
        let known = volume.copies.get(copy)?;
        match known.status {
            CopyStatus::New | CopyStatus::Present => None,
            CopyStatus::Missing => Some(CopyLoss::Missing),
            CopyStatus::Replaced if known.is_rolled_back() => Some(CopyLoss::Older),
            CopyStatus::Replaced => Some(CopyLoss::Replaced),
        }
    }

    pub fn is_gone(&self, volume: &Volume, copy: &CopyId) -> bool {
        self.copy_loss(volume, copy).is_some()
    }

    /// Whether a copy may still be on a node that is not ready.
    pub fn is_unreachable(&self, volume: &Volume, copy: &CopyId) -> bool {
        !self.is_gone(volume, copy)
            && self.node(&copy.node).is_some_and(|node| node.state != NodeState::Ready)
    }

    /// Whether a copy has data on a node that is ready.
    pub fn is_at_hand(&self, volume: &Volume, copy: &CopyId) -> bool {
        volume.copies.get(copy).is_some_and(|known| known.status == CopyStatus::Present)
            && self.node(&copy.node).is_some_and(|node| node.state == NodeState::Ready)
    }

    /// Why the replicas of a copy wait, if it is gone.
    pub(in crate::volumes) fn gone_wait(
        &self,
        id: &VolumeId,
        copy: &CopyId,
        project: &ProjectName,
    ) -> Option<VolumeWait> {
        let record = self.volumes.get(id)?;
        let loss = self.copy_loss(record, copy)?;
        let known = record.copies.get(copy);
        let volume = id.copy_name(copy.number);
        let project = project.clone();
        let node = copy.node.clone();
        if loss != CopyLoss::Older {
            return Some(VolumeWait::Missing { volume, project, node, loss });
        }
        let gap = known.and_then(VolumeCopy::stamp_gap);
        let saved_at = known.and_then(VolumeCopy::newer_backup);
        Some(VolumeWait::RolledBack { volume, project, node, gap, saved_at })
    }

    /// Why a replica may not start on a copy that is there.
    pub(in crate::volumes) fn copy_wait(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        copy: &CopyId,
    ) -> Option<VolumeWait> {
        let volume = self.volumes.get(id)?;
        match volume.withheld_as(copy) {
            Some(AsideCause::Returned | AsideCause::Outdated) => Some(VolumeWait::Withheld {
                volume: id.copy_name(copy.number),
                copy: volume.describe(copy, &replica.job.project),
                // Only a format that has the command withholds copies.
                command: self.command_to_use(id, copy).unwrap_or_default(),
            }),
            _ if volume.copies.get(copy)?.is_disposable => None,
            _ => self.handover_wait(replica.spec, id, copy),
        }
    }
}
