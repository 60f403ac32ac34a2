//! The move of volumes from one node to another, with the replicas that use them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::stamp::StampRecord;
use super::volume::{VolumeId, VolumeIdentity};
use crate::name::{AllocId, JobId, NodeName, ProjectName};
use crate::time::{Millis, Timestamp};

/// The request of an operator or a drain to move a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveOrder {
    pub project: ProjectName,
    /// The volume, with the name that its copy has on `from`, like all volumes of a move.
    pub volume: VolumeId,
    pub from: NodeName,
    pub to: NodeName,
    /// The bandwidth limit in bytes a second.
    pub bandwidth: Option<u64>,
    pub is_for_drain: bool,
    /// Whether the move writes into the outdated copies on `to`, which needs no space beside them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// The replica that the volume belongs to, if it is anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<(JobId, u32)>,
}

/// The volumes and replicas that have to stay together in a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveMembers {
    /// The named volumes.
    pub volumes: BTreeSet<VolumeId>,
    /// The replicas, also those of stopped and purged jobs.
    pub replicas: BTreeSet<(JobId, u32)>,
}

impl MoveMembers {
    pub fn jobs(&self) -> BTreeSet<&JobId> {
        self.replicas.iter().map(|(job, _)| job).collect()
    }
}

/// A volume that the old node has listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveSource {
    pub volume: VolumeId,
    pub identity: VolumeIdentity,
    /// The replica that the volume belongs to, if it is anonymous.
    pub replica: Option<(JobId, u32)>,
}

/// A volume on both nodes, which may have different numbers for its copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedVolume {
    pub source: VolumeId,
    pub source_identity: VolumeIdentity,
    pub target: VolumeId,
    pub target_identity: VolumeIdentity,
    /// The replica that the volume belongs to, if it is anonymous.
    pub replica: Option<(JobId, u32)>,
    /// Whether the target is an outdated copy that stays as it is until the switch. The move writes
    /// a staged copy beside it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_staged: bool,
}

/// What a move does to a whole, outdated copy on its new node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutdatedTarget {
    /// The copy stays whole until the switch.
    Kept,
    /// The move overwrites the copy, since its order says so.
    GivenUp,
    /// The move overwrites the copy, since the cluster's format has no staged copies.
    OldFormat,
    /// The move overwrites the copy, since the node's agent can't make a staged copy.
    OldAgent,
}

/// What has become of the move that has written a staged copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagedOutcome {
    /// The move may still need the staged copy.
    Open,
    /// The staged copy has to replace the contents of its volume.
    Switched,
    /// The volume keeps its contents.
    Abandoned,
    /// The state lacks the outcome of the move, so that only an operator can end it.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum MovePhase {
    /// The replicas run on the old node.
    Copying,
    Stopping,
    /// The replicas have ended, and the rest of the data is copied.
    Verifying,
    /// The copies on the new node are the current ones.
    Switched,
    Failed,
    Cancelled,
}

impl MovePhase {
    /// Whether the move is before the switch, and continues.
    pub fn is_open(self) -> bool {
        self == Self::Copying || self.is_paused()
    }

    /// Whether the replicas may run nowhere.
    pub fn is_paused(self) -> bool {
        matches!(self, Self::Stopping | Self::Verifying)
    }
}

/// The progress of a move in bytes, over all its volumes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// The number of the pass, from 1.
    pub pass: u32,
    pub size: u64,
    /// The bytes compared in this pass.
    pub compared: u64,
    /// The bytes sent in all passes.
    pub sent: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub id: u64,
    pub order: MoveOrder,
    pub members: MoveMembers,
    /// The copies of the last attempt, including the anonymous volumes of the replicas.
    pub copies: Vec<MovedVolume>,
    pub phase: MovePhase,
    /// A counter that increases with each attempt and each interruption, and fences the steps of
    /// earlier ones.
    pub epoch: u64,
    pub progress: MoveProgress,
    /// Why the move has failed, or was last interrupted.
    pub error: Option<String>,
    pub started_at: Timestamp,
    /// When the move's phase or progress last changed.
    pub changed_at: Timestamp,
    /// The time of the stop of the replicas; set until they are ready again, on either node.
    pub stopped_at: Option<Timestamp>,
    /// How often the replicas were stopped.
    pub stops: u32,
    /// The time for which the replicas were not ready after their last stop.
    pub pause: Option<Millis>,
    #[serde(default, skip_serializing_if = "MoveUndo::is_impossible")]
    pub undo: MoveUndo,
    /// The services that have not been ready on the new node since the switch; empty below format 5.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unready: BTreeSet<JobId>,
}

/// Whether a move goes back to its old copies if a start fails after the switch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveUndo {
    /// The move has not switched, or a task may have started on the new copies.
    #[default]
    Impossible,
    /// No task has started on the new copies so far.
    Possible,
    /// A start has failed, and the replicas are being stopped on the new node.
    Stopping,
    /// The old copies are the current ones again, and the move's phase is `Failed`.
    Done,
}

impl MoveUndo {
    fn is_impossible(&self) -> bool {
        *self == Self::Impossible
    }

    /// Whether the move may still go back.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Possible | Self::Stopping)
    }
}

impl VolumeMove {
    /// The node with the current copies.
    pub fn data_node(&self) -> &NodeName {
        if self.phase == MovePhase::Switched { &self.order.to } else { &self.order.from }
    }

    /// Whether the new copies have been the current ones, also if that was undone since.
    pub fn has_switched(&self) -> bool {
        self.phase == MovePhase::Switched || self.undo == MoveUndo::Done
    }

    /// Whether it is open, or waits for its replicas to be ready.
    pub fn is_active(&self) -> bool {
        self.phase.is_open() || self.stopped_at.is_some()
    }

    /// The copy whose record shows whether `copy` is there: `copy` itself, or, if that is
    /// anonymous, the copy of the order's volume.
    pub fn recorded<'m>(&'m self, copy: &'m MovedVolume) -> &'m MovedVolume {
        if copy.replica.is_none() {
            return copy;
        }
        self.copies.iter().find(|other| other.source == self.order.volume).unwrap_or(copy)
    }

    /// Whether it has made a staged copy of this volume of its new node.
    pub fn has_staged(&self, volume: &VolumeId) -> bool {
        self.copies.iter().any(|copy| copy.is_staged && copy.target == *volume)
    }

    /// Whether it is open, and its switch replaces the contents of this outdated copy.
    pub fn replaces(&self, node: &NodeName, volume: &VolumeId) -> bool {
        self.phase.is_open() && self.order.to == *node && self.has_staged(volume)
    }

    /// Whether it is open, and reads this volume of a node.
    pub fn reads(&self, node: &NodeName, volume: &VolumeId) -> bool {
        self.phase.is_open()
            && self.order.from == *node
            && (self.members.volumes.contains(volume)
                || self.order.volume == *volume
                || self.copies.iter().any(|copy| copy.source == *volume))
    }
}

/// A volume on a node that no replica may mount, and that is none of the copies in its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InactiveCopy {
    pub identity: VolumeIdentity,
    pub status: InactiveStatus,
    /// The replica of an anonymous volume, and the last allocation for which the volume may have
    /// been made.
    pub replica: Option<((JobId, u32), AllocId)>,
    /// The record that the copy had when a move left it, with which it returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Box<StampRecord>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InactiveStatus {
    /// The move with this ID writes the copy.
    Incomplete(u64),
    /// A move has left the copy behind. `node`, `volume` and `current` identify the copy that has
    /// the data now; for an anonymous volume, which has no record, the one whose move has taken
    /// it along.
    Outdated {
        since: Timestamp,
        node: NodeName,
        volume: VolumeId,
        current: VolumeIdentity,
        /// Whether the move wrote this copy, and has ended without a switch.
        is_partial: bool,
    },
    /// The agent may be removing the copy, so that no move can use it again.
    Discarded,
}

impl InactiveStatus {
    /// The status in the API.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Incomplete(_) | Self::Outdated { is_partial: true, .. } => "incomplete",
            Self::Outdated { .. } => "outdated",
            Self::Discarded => "discarded",
        }
    }
}
