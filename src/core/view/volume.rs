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
    /// Its name in the engine.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its node.
    pub node: String,
    /// Bytes of its files; null if they were not measured.
    pub size: Option<u64>,
    /// The jobs that have it on this node, also stopped ones.
    pub used_by: Vec<String>,
    /// Whether a container mounts it, or a job that is not stopped needs it now.
    pub in_use: bool,
    /// Whether a scheduled job or workflow that is not stopped mounts it in its runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub used_by_runs: bool,
    /// Of an anonymous volume: the number of its replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// Of an anonymous volume: its path in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// It is a directory of the agent, for processes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// What the cluster has recorded of it; absent for anonymous volumes and those with a driver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<CopyRecord>,
}

/// The record of a named volume's copy on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyRecord {
    /// `present`; `new` before its first use; `unreachable` while its node is not connected; or, if
    /// its jobs wait for an operator: `missing`, `replaced`, `node_removed`. No job gets those of a
    /// move: `incomplete` before its switch, `outdated` after it, `discarded` until it is removed.
    pub status: VolumeCopyState,
    /// Whether no job depends on it.
    pub disposable: bool,
    /// Whether the volume has no other copy.
    pub only_copy: bool,
    /// The replicas that stay with it, also of purged jobs, for example `shop/db.0`.
    pub replicas: Vec<String>,
    /// The replica that last mounted it for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_writer: Option<String>,
    /// When it did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_mounted_at: Option<Time>,
    /// The time of its last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    /// What an operator should know or do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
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
    /// Its name in the engine.
    pub name: String,
    /// Its node.
    pub node: String,
    /// As in the list of volumes.
    pub status: VolumeCopyState,
    /// The time of its last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
}

/// The outcome of a reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeReset {
    /// The volume's name in the engine.
    pub name: String,
    /// The nodes whose copies were given up.
    pub nodes: Vec<String>,
    /// Set if its jobs may get another copy, and not an empty one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Resetting a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ResetVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// The node of the copy [default: each one whose copy is gone].
    pub node: Option<String>,
}

/// A node whose volumes are missing from a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnansweredNode {
    /// The node.
    pub node: String,
    /// Why it did not answer.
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
    /// Its project.
    pub project: String,
    /// Its node.
    pub node: String,
    /// Whether the node had the volume before.
    pub replaced: bool,
    /// Set if jobs will continue to use the volume of this name on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Listing volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVolumes {
    /// Only those of this project.
    pub project: Option<String>,
    /// Only those on this node.
    pub node: Option<String>,
    /// Only those with this name in the engine, in a job file or in a Compose file.
    pub name: Option<String>,
    /// Measure their sizes, which can take seconds.
    pub sizes: bool,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Removing a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
    /// That of processes, if containers have one of the same name there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
}

/// Saving a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SaveVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
    /// That of processes, if containers have one of the same name there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Don't pause the tasks that use it.
    #[serde(default)]
    pub live: bool,
}

/// Restoring a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestoreVolume {
    /// Its project [default: default].
    pub project: Option<String>,
    /// Its node.
    pub node: String,
    /// That of processes, if containers have one of the same name there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Only check that it can be restored there; needs no body.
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
