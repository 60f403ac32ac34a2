//! Volumes on nodes, and the queries of their routes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::model::projects::project::ISOLATED_VOLUME;

/// A volume on one node, in a response that lists volumes. An anonymous volume is a volume that has
/// no name in the job. For example, a `VOLUME` instruction in a container image creates one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRow {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The volume's node.
    pub node: String,
    /// The size of the volume's files in bytes; null if they were not measured.
    pub size: Option<u64>,
    /// The jobs that use the volume on this node, including stopped jobs.
    pub used_by: Vec<String>,
    /// Whether the volume is in use: a container mounts it, or a replica needs it, for example
    /// while waiting for a restart. Stopped jobs do not count.
    pub in_use: bool,
    /// Whether the runs of a scheduled job or of a workflow mount the volume. Stopped jobs and
    /// stopped workflows do not count.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub used_by_runs: bool,
    /// A warning about how removing the volume from this node would affect a job's next run. The
    /// run would start without the data, or could get older data from another node. Present only if
    /// a job would be affected in this way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub removal_warning: Option<String>,
    /// For an anonymous volume, the number of the replica that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// The path of an anonymous volume in the container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// Whether the volume is for tasks that run as processes of the host. Such a volume is a
    /// directory that the agent manages, not a volume of the container engine.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// The cluster's record of the volume's data on this node. Absent for anonymous volumes, and
    /// for volumes that use a volume driver. The cluster keeps no record of these two kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<CopyRecord>,
}

/// What the cluster has recorded about one [copy](/ui/manual/terms#words) of a named volume, in a
/// response. Copies are not replicated or kept in sync.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CopyRecord {
    /// The copy's state. `new`: no task has used the copy yet. `unreachable`: the copy's node is
    /// not connected. `missing`, `replaced` (by another volume of the same name) and
    /// `node_removed`: the data is gone, and the jobs that need it wait for an operator. Three
    /// states come from moving the volume to another node, and jobs never use a copy in these
    /// states: `incomplete` (still being written), `outdated` (left on the old node) and
    /// `discarded` (about to be removed).
    pub status: VolumeCopyState,
    /// Whether the data is disposable, like a cache. If so, a job may start on another node without
    /// the data, instead of waiting for this copy's node.
    pub disposable: bool,
    /// Whether the volume has no other copy.
    pub only_copy: bool,
    /// The replicas that use this copy, and so have to run on its node, for example `shop/db.0`.
    /// Replicas of jobs that were deleted (purged) are included.
    pub replicas: Vec<String>,
    /// The replica that last mounted the copy for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_writer: Option<String>,
    /// The time when the copy was last mounted for writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_mounted_at: Option<Time>,
    /// The time of the last stamp that the agent has put on the copy's directory. orch notices if
    /// the copy's disk goes back to a state from before this time. Absent if the copy has no stamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamped_at: Option<Time>,
    /// The time of the copy's last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    /// A warning with what an operator should know or do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// How and when the copy came to its node. Absent if the copy was created before all servers
    /// ran orch 0.5 or later (storage format 5).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CopyOriginRow>,
    /// Whether this copy was lost, its jobs continued without it, and the copy has now come back,
    /// for example with a host that has returned. An operator then has to choose which copy the
    /// jobs use, or remove this copy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub returned: bool,
    /// The copies that the volume used to have, and that were moved away or lost. Only the most
    /// recent ones are listed, newest first. If a page of the response lists several copies of the
    /// volume, only the first of them has this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_copies: Vec<FormerCopyRow>,
}

/// How and when a [copy](/ui/manual/terms#words) of a volume came to its node, in a response.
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

/// What was last known of a former [copy](/ui/manual/terms#words) of a volume, in a response. A
/// former copy has been moved away or lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FormerCopyRow {
    /// The name that the copy had in the container engine.
    pub name: String,
    /// The copy's node, which may have been removed.
    pub node: String,
    /// Why the volume no longer has the copy.
    pub status: FormerCopyState,
    /// The time when the copy became a former copy.
    pub ended_at: Time,
    /// The size of the copy's files in bytes; absent if they were not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// How and when the copy came to its node. Absent if the copy was created before all servers
    /// ran orch 0.5 or later (storage format 5).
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
    /// How a [copy](/ui/manual/terms#words) of a volume came to its node. The copy was `created`
    /// empty, `moved` from another node, or restored from a `file` or a `backup`. `found`: the node
    /// reported the copy, and nothing else is known. `returned`: the copy was lost, and a node has
    /// reported it again.
    VolumeCopyOrigin {
        /// The copy was created empty for a replica.
        Created = "created",
        /// The copy was moved from another node.
        Moved = "moved",
        /// The copy was restored from a file.
        File = "file",
        /// The copy was restored from a backup.
        Backup = "backup",
        /// The node reported that it has the copy. Nothing else is known about the copy's origin.
        Found = "found",
        /// The copy was lost. Later, a node reported that it has the copy.
        Returned = "returned",
    }
}

open_enum! {
    /// Why a [copy](/ui/manual/terms#words) of a volume no longer exists. `moved`: the data went to
    /// another node. In the other cases, the copy was lost. `replaced`: another copy took the place
    /// of the lost one. `reset`: an operator let the volume's jobs start without the lost data.
    /// `removed`: the lost copy was removed from the cluster's records.
    FormerCopyState {
        /// The copy's data was moved to another node.
        Moved = "moved",
        /// The copy was lost. Another copy of the volume has taken the place of the lost one.
        Replaced = "replaced",
        /// The copy was lost. An operator then reset the volume, which lets the volume's jobs start
        /// without the lost data.
        Reset = "reset",
        /// The copy was lost, and was then removed from the cluster's records.
        Removed = "removed",
    }
}

open_enum! {
    /// The state of a [copy](/ui/manual/terms#words) of a volume. `new`: no task has used the copy
    /// yet. `unreachable`: the copy's node is not connected. `missing`: the node no longer has the
    /// copy. `replaced`: the node has a different volume of the same name. `incomplete`: a move to
    /// this node has not transferred all data. `outdated`: the volume has moved to another node,
    /// and this copy was left behind. `discarded`: the copy is about to be removed.
    VolumeCopyState {
        /// The copy is new: no task has used the copy yet.
        New = "new",
        Present = "present",
        /// The node that has the copy is not connected to the cluster.
        Unreachable = "unreachable",
        /// The node that had the copy no longer has the data.
        Missing = "missing",
        /// The copy's data is gone. The node still has a volume of the same name, but that volume
        /// is not the original one.
        Replaced = "replaced",
        /// The node that had the copy was removed from the cluster.
        NodeRemoved = "node_removed",
        /// The copy is the target of a move from another node, and has not received all of the
        /// data.
        Incomplete = "incomplete",
        /// The volume has moved to another node, and this copy was left behind on the old node.
        Outdated = "outdated",
        /// The copy is about to be removed.
        Discarded = "discarded",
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

/// The [copy](/ui/manual/terms#words) of a named volume that replicas of a job use, in a response
/// about the job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobVolume {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The volume's node.
    pub node: String,
    /// The copy's state, as in the list of volumes.
    pub status: VolumeCopyState,
    /// The time of the copy's last backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_backup_at: Option<Time>,
    /// The node from which the volume was moved. The old copy is still on that node. Present only
    /// after a move, and only until the job becomes ready on the new node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_from: Option<String>,
    /// If this copy's data is missing and is being recovered, for example from a backup: the ID of
    /// the background operation that recovers it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<u64>,
}

/// The response to a request to [reset](/ui/manual/terms#words) a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeReset {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The nodes on which the volume's data was lost. The jobs no longer wait for that data.
    pub nodes: Vec<String>,
    /// Present if a node still has a volume of this name. The warning names that node, and says
    /// that the jobs may start with that volume's files instead of an empty volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Parameters of a request to [reset](/ui/manual/terms#words) a volume.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ResetVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The node on which the volume is reset [default: every node on which the volume's data is
    /// gone].
    pub node: Option<String>,
}

/// A node that did not answer when volumes were listed. Its volumes are missing from the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnansweredNode {
    /// The node.
    pub node: String,
    /// The reason why the node did not answer.
    pub reason: String,
    /// Whether the cluster's records show that the node has volumes that match the request. The
    /// records cover only volumes that jobs use or that the cluster tracks, so the node can have
    /// other volumes even if this is false.
    pub has_data: bool,
}

/// A response with one page of the list of volumes. The list is split into pages by node: each page
/// has the volumes of some of the cluster's nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumePage {
    /// The volumes. More pages can follow even if this list is empty.
    pub items: Vec<VolumeRow>,
    /// The nodes that were asked for their volumes for this page, but did not answer.
    pub unanswered: Vec<UnansweredNode>,
    /// The `?cursor=` of the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The response to a request to restore a volume's files on a node from an uploaded archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeRestored {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The volume's node.
    pub node: String,
    /// Whether the node already had the volume, so that the restore replaced its contents.
    pub replaced: bool,
    /// A warning that jobs will not use the restored data. Present if the jobs keep using a volume
    /// of the same name that is on another node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// Parameters of a request for one page of the list of volumes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListVolumes {
    /// Only the volumes of this project.
    pub project: Option<String>,
    /// Only the volumes on this node.
    pub node: Option<String>,
    /// Only the volumes with this name, which may be the name in the container engine, in a job
    /// file or in a Compose file.
    pub name: Option<String>,
    /// Whether to measure the sizes of the volumes, which can take seconds.
    pub sizes: bool,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

/// Parameters of a request to delete a volume, with its data, from one node.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Selects the [volume for host processes](/ui/manual/terms#words); needed only if the node
    /// also has one for containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether to respond with status 202 as soon as the deletion is accepted, instead of waiting
    /// until the volume is deleted. This parameter has no effect if the volume's data is already
    /// gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub detach: bool,
}

/// Parameters of a request to download a volume's files from one node, as an archive.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SaveVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Selects the [volume for host processes](/ui/manual/terms#words); needed only if the node
    /// also has one for containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// By default, the tasks that use the volume are paused while their last changes are copied.
    /// If true, they keep running.
    #[serde(default)]
    pub live: bool,
}

/// Parameters of a request to restore a volume's files on one node from an uploaded archive.
#[derive(Debug, Clone, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RestoreVolume {
    /// The volume's project [default: default].
    pub project: Option<String>,
    /// The volume's node.
    pub node: String,
    /// Selects the [volume for host processes](/ui/manual/terms#words); needed only if the node
    /// also has one for containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Whether to only check that the volume can be restored on the node. If true, the request
    /// needs no archive in its body.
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
