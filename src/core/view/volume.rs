//! Volumes on nodes, and the queries of their routes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::model::project::ISOLATED_VOLUME;
use crate::model::volume_move::InactiveStatus;
use crate::open_enum::open_enum;
use crate::time::Time;

/// A volume on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRow {
    /// The volume's name in the engine.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The volume's node.
    pub node: String,
    /// The size of the volume's files in bytes; null if they were not measured.
    pub size: Option<u64>,
    /// The jobs that have the volume on this node, also stopped ones.
    pub used_by: Vec<String>,
    /// Whether a container mounts the volume, or a job that is not stopped needs it now.
    pub in_use: bool,
    /// Whether a scheduled job or workflow that is not stopped mounts the volume in its runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub used_by_runs: bool,
    /// A warning if a job that does not run now would miss the volume after its removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_warning: Option<String>,
    /// The number of the replica of an anonymous volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// The path of an anonymous volume in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Whether the volume is a directory of the agent, for processes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// The cluster's record of the volume; absent for anonymous volumes and those with a driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<CopyRecord>,
}

/// The record of a named volume's copy on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyRecord {
    /// The copy's state. It is `new` before its first use, and `unreachable` while its node is not
    /// connected. With `missing`, `replaced` and `node_removed`, its jobs wait for an operator. No
    /// job gets the copies of a move: `incomplete` before its switch, `outdated` after it,
    /// `discarded` until it is removed.
    pub status: VolumeCopyState,
    /// Whether no job depends on the copy.
    pub disposable: bool,
    /// Whether the volume has no other copy.
    pub only_copy: bool,
    /// The replicas that stay with the copy, also of purged jobs, for example `shop/db.0`.
    pub replicas: Vec<String>,
    /// The replica that last mounted the copy for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_writer: Option<String>,
    /// The time when the copy was last mounted for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_mounted_at: Option<Time>,
    /// The time of the copy's last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    /// A warning with what an operator should know or do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Where the copy came from; absent if it is older than format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CopyOriginRow>,
    /// Whether the copy is back after its jobs have continued without it, and awaits a choice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub returned: bool,
    /// The last copies that the volume no longer has, newest first. Only the volume's first row in
    /// a page has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_copies: Vec<FormerCopyRow>,
}

/// How and when a copy came to its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyOriginRow {
    /// How the copy came to its node.
    pub kind: VolumeCopyOrigin,
    /// The node from which the copy was moved, or the backup from which it was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The time when the copy came to its node.
    pub at: Time,
    /// The origin in words.
    pub message: String,
}

/// What was last known of a copy that its volume no longer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FormerCopyRow {
    /// The copy's name in the engine.
    pub name: String,
    /// The copy's node, which may have been removed.
    pub node: String,
    /// Why the volume no longer has the copy.
    pub status: FormerCopyState,
    /// The time since which the volume no longer has the copy.
    pub ended_at: Time,
    /// The size of the copy's files in bytes; absent if they were not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Where the copy came from; absent if it is older than format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CopyOriginRow>,
    /// The replica that last mounted the copy for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_writer: Option<String>,
    /// The time when the copy was last mounted for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_mounted_at: Option<Time>,
    /// The copy's history in words.
    pub message: String,
}

open_enum! {
    /// How a copy of a volume came to its node.
    VolumeCopyOrigin {
        /// It was created empty for a replica.
        Created = "created",
        /// It was moved from another node.
        Moved = "moved",
        /// It was restored from a file.
        File = "file",
        /// It was restored from a backup.
        Backup = "backup",
        /// Its node has listed it, and nothing else is known.
        Found = "found",
        /// It was lost, and a node has listed it again.
        Returned = "returned",
    }
}

open_enum! {
    /// Why a volume no longer has a copy.
    FormerCopyState {
        /// Its data was moved to another node.
        Moved = "moved",
        /// It was lost, and another copy has taken its place.
        Replaced = "replaced",
        /// It was lost, and was reset.
        Reset = "reset",
        /// It was lost, and its record was removed.
        Removed = "removed",
    }
}

open_enum! {
    /// The state of a copy of a volume.
    VolumeCopyState {
        /// No task has used it yet.
        New = "new",
        Present = "present",
        /// Its node is not connected.
        Unreachable = "unreachable",
        /// Its node no longer has it.
        Missing = "missing",
        /// Its node has another volume of the same name.
        Replaced = "replaced",
        /// Its node was removed from the cluster.
        NodeRemoved = "node_removed",
        /// A move has not copied all data to it.
        Incomplete = "incomplete",
        /// A move has switched to another copy.
        Outdated = "outdated",
        /// It is about to be removed.
        Discarded = "discarded",
    }
}

impl From<&InactiveStatus> for VolumeCopyState {
    fn from(status: &InactiveStatus) -> Self {
        match status {
            InactiveStatus::Incomplete(_) | InactiveStatus::Outdated { is_partial: true, .. } => {
                Self::Incomplete
            }
            InactiveStatus::Outdated { .. } => Self::Outdated,
            InactiveStatus::Discarded => Self::Discarded,
        }
    }
}

impl VolumeRow {
    /// Whether a move writes it, or has left it behind.
    pub fn is_inactive(&self) -> bool {
        let status = self.record.as_ref().map(|record| &record.status);
        matches!(
            status,
            Some(
                VolumeCopyState::Incomplete
                    | VolumeCopyState::Outdated
                    | VolumeCopyState::Discarded
            )
        )
    }

    /// Whether it is only the record of a copy that is gone.
    pub fn is_lost(&self) -> bool {
        self.record.as_ref().is_some_and(|record| {
            matches!(record.status, VolumeCopyState::Missing | VolumeCopyState::NodeRemoved)
        })
    }
}

/// The copy of a named volume that replicas of a job have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobVolume {
    /// The volume's name in the engine.
    pub name: String,
    /// The volume's node.
    pub node: String,
    /// The copy's state, as in the list of volumes.
    pub status: VolumeCopyState,
    /// The time of the copy's last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    /// The node that keeps the copy from before a move, while the job does not come up after it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<String>,
    /// The ID of the operation that is recovering the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<u64>,
}

/// The outcome of a reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeReset {
    /// The volume's name in the engine.
    pub name: String,
    /// The nodes whose copies were given up.
    pub nodes: Vec<String>,
    /// A warning if the volume's jobs may get another copy, and not an empty one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Parameters for resetting a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ResetVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The node of the copy [default: each one whose copy is gone].
    pub node: Option<String>,
}

/// A node whose volumes are missing from a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnansweredNode {
    /// The node.
    pub node: String,
    /// The reason why the node did not answer.
    pub reason: String,
    /// Whether jobs are known to have volumes there that belong in the list.
    pub has_data: bool,
}

/// The volumes of some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumePage {
    /// The volumes. A page without any need not be the last.
    pub items: Vec<VolumeRow>,
    /// The nodes of this page that did not answer.
    pub unanswered: Vec<UnansweredNode>,
    /// The `?cursor=` of the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The outcome of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRestored {
    /// The volume's name in the engine.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The volume's node.
    pub node: String,
    /// Whether the node had the volume before.
    pub replaced: bool,
    /// A warning if jobs will continue to use the volume of this name on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Parameters for listing volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVolumes {
    /// Only the volumes of this project.
    pub project: Option<String>,
    /// Only the volumes on this node.
    pub node: Option<String>,
    /// Only the volumes with this name in the engine, in a job file or in a Compose file.
    pub name: Option<String>,
    /// Whether to measure the sizes of the volumes, which can take seconds.
    pub sizes: bool,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters for removing a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Whether the volume of processes is meant, if containers have one of the same name on the
    /// node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether to answer with 202 as soon as the removal is recorded. Ignored below format 5, and
    /// for a volume that is gone; servers up to 0.4.0 refuse it with 400.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detach: bool,
}

/// Parameters for saving a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SaveVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Whether the volume of processes is meant, if containers have one of the same name on the
    /// node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether to save the volume without pausing the tasks that use it.
    #[serde(default)]
    pub live: bool,
}

/// Parameters for restoring a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestoreVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Whether the volume of processes is meant, if containers have one of the same name on the
    /// node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether to only check that the volume can be restored on the node; needs no body.
    #[serde(default)]
    pub dry_run: bool,
}

/// The project of a volume of an isolated project, and its name in job files.
pub fn isolated_parts(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix(ISOLATED_VOLUME)?.split_once('.')
}

/// Whether `typed` is the name of a project's volume: in the engine, in a job file, or in a Compose
/// file, where it lacks the project.
pub fn matches_name(name: &str, project: &str, typed: &str) -> bool {
    let in_job = isolated_parts(name).map_or(name, |(_, name)| name);
    let prefix = in_job.strip_suffix(typed).and_then(|rest| rest.strip_suffix('_'));
    name == typed || in_job == typed || prefix.is_some_and(|it| it.replace('_', "-") == project)
}
