//! The move of volumes from one node to another, with the replicas that use them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::name::{AllocId, JobId, NodeName, ProjectName};
use super::time::{Millis, Timestamp};
use super::volume::{VolumeId, VolumeIdentity};

/// What an operator or a drain asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveOrder {
    pub project: ProjectName,
    /// With the name that its copy has on `from`, as all volumes of a move.
    pub volume: VolumeId,
    pub from: NodeName,
    pub to: NodeName,
    /// Bytes a second.
    pub bandwidth: Option<u64>,
    pub is_for_drain: bool,
}

/// What has to stay together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveMembers {
    /// The named ones.
    pub volumes: BTreeSet<VolumeId>,
    /// Also of stopped and purged jobs.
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
    /// That of an anonymous volume.
    pub replica: Option<(JobId, u32)>,
}

/// A volume on both nodes, which may have different numbers for its copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedVolume {
    pub source: VolumeId,
    pub source_identity: VolumeIdentity,
    pub target: VolumeId,
    pub target_identity: VolumeIdentity,
    /// That of an anonymous volume.
    pub replica: Option<(JobId, u32)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum MovePhase {
    /// The replicas run on the old node.
    Copying,
    Stopping,
    /// They have ended, and the rest is copied.
    Verifying,
    /// The copies on the new node are the current ones.
    Switched,
    Failed,
    Cancelled,
}

impl MovePhase {
    /// Whether it is before the switch, and goes on.
    pub fn is_open(self) -> bool {
        self == Self::Copying || self.is_paused()
    }

    /// Whether the replicas may run nowhere.
    pub fn is_paused(self) -> bool {
        matches!(self, Self::Stopping | Self::Verifying)
    }
}

/// Bytes, over all volumes of a move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveProgress {
    /// From 1.
    pub pass: u32,
    pub size: u64,
    /// In this pass.
    pub compared: u64,
    /// In all passes.
    pub sent: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMove {
    pub id: u64,
    pub order: MoveOrder,
    pub members: MoveMembers,
    /// Those of the last attempt, with the anonymous volumes of the replicas.
    pub copies: Vec<MovedVolume>,
    pub phase: MovePhase,
    /// Increases with each attempt and each interruption, and fences the steps of earlier ones.
    pub epoch: u64,
    pub progress: MoveProgress,
    /// Why it has failed, or was last interrupted.
    pub error: Option<String>,
    pub started_at: Timestamp,
    /// When its phase or progress last changed.
    pub changed_at: Timestamp,
    /// Set from the stop of the replicas until they are ready again, on either node.
    pub stopped_at: Option<Timestamp>,
    /// How often they were stopped.
    pub stops: u32,
    /// The time for which they were not ready, the last time.
    pub pause: Option<Millis>,
}

impl VolumeMove {
    /// The node with the current copies.
    pub fn data_node(&self) -> &NodeName {
        if self.phase == MovePhase::Switched { &self.order.to } else { &self.order.from }
    }

    /// Whether it is open, or waits for its replicas to be ready.
    pub fn is_active(&self) -> bool {
        self.phase.is_open() || self.stopped_at.is_some()
    }

    /// The copy whose record shows whether another is there: that one, unless it is anonymous.
    pub fn recorded<'m>(&'m self, copy: &'m MovedVolume) -> &'m MovedVolume {
        if copy.replica.is_none() {
            return copy;
        }
        self.copies.iter().find(|other| other.source == self.order.volume).unwrap_or(copy)
    }

    /// Whether it is open, and reads this volume of a node.
    pub fn reads(&self, node: &NodeName, volume: &VolumeId) -> bool {
        self.phase.is_open()
            && self.order.from == *node
            && (self.members.volumes.contains(volume)
                || self.copies.iter().any(|copy| copy.source == *volume))
    }
}

/// A volume on a node that no replica may mount, and that is none of the copies in its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InactiveCopy {
    pub identity: VolumeIdentity,
    pub status: InactiveStatus,
    /// Of an anonymous volume: its replica, and the last allocation for which it may have been made.
    pub replica: Option<((JobId, u32), AllocId)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum InactiveStatus {
    /// The move with this ID writes it.
    Incomplete(u64),
    /// A move has left it behind. The rest identifies the copy that has the data now; for an anonymous
    /// volume, which has no record, the named one that it has moved with.
    Outdated {
        since: Timestamp,
        node: NodeName,
        volume: VolumeId,
        current: VolumeIdentity,
        /// The move wrote it, and has ended without a switch.
        is_partial: bool,
    },
    /// Its agent may be removing it, so that no move can use it again.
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
