//! Moves of volumes to other nodes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;

/// A request to move a volume's data to another node. The jobs that use the volume move too, and
/// take their other volumes along. Any job that must share a node with those jobs also moves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The node that has the volume.
    pub from: String,
    /// The new node.
    pub to: String,
    /// Selects the [volume for host processes](/ui/manual/terms#words); needed only if the node
    /// also has one for containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// The bandwidth limit in bytes a second, for example `20Mi` [default: no limit].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// Whether to overwrite an outdated copy of the volume on the new node. Such a copy exists if
    /// the volume was moved away from that node earlier. If false, the node needs disk space for
    /// both copies during the move. If true, the outdated copy is lost even if this move fails or
    /// is cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Whether to only plan the move, without changing anything. A dry run checks that the move is
    /// possible, measures the volumes, and estimates the downtime of the jobs.
    #[serde(default)]
    pub dry_run: bool,
}

/// Parameters that name the project in a request about work on volumes, such as moving them to
/// another node or recovering them.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MoveProject {
    /// The project of the volumes. If absent, a request for a list covers all projects, and any
    /// other request uses the project `default`.
    pub project: Option<String>,
}

/// The plan for moving a volume to another node, in a response. It lists all volumes and jobs that
/// have to move together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovePlan {
    /// The ID of the move; absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The volumes that move: the requested volume, and the other named volumes of the jobs that
    /// move. A dry run also lists those jobs' anonymous (unnamed) volumes.
    pub volumes: Vec<PlannedVolume>,
    /// The jobs that move. They are stopped while the last changes of the data are copied, and run
    /// on the new node afterwards.
    pub jobs: Vec<String>,
    /// Explanations of why the jobs and the other named volumes have to move together with the
    /// requested volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// A rough estimate of the milliseconds for which the jobs don't run; only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_pause_ms: Option<u64>,
    /// Warnings about data that stays on the old node, and about anything that delays the move.
    pub warnings: Vec<String>,
}

/// One volume in the plan for moving volumes to another node, in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedVolume {
    /// The volume's name in the container engine, such as Docker.
    pub name: String,
    /// The volume's size in bytes, not counting the holes of sparse files; only measured in a dry
    /// run.
    pub size: Option<u64>,
    /// The number of files and directories; only counted in a dry run.
    pub files: Option<u64>,
}

/// A response that describes a move of volumes to another node, in progress or ended. The data is
/// copied in passes while the jobs run. Then the jobs stop for a last pass, and switch to the new
/// node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeMoveRow {
    /// The move's ID.
    pub id: u64,
    /// The move's project.
    pub project: String,
    /// The names of the volumes that move: first the requested volume, then the other named volumes
    /// that have to move with it.
    pub volumes: Vec<String>,
    /// The jobs that move with the volumes.
    pub jobs: Vec<String>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The move's state. In `starting` and `done`, the jobs have switched to the new node. A move
    /// that is `failed` or `cancelled` has not switched the jobs. In `undone`, the jobs have
    /// returned to the old node.
    pub status: VolumeMoveState,
    /// The move's progress, or what it waits for, in words.
    pub message: String,
    /// Whether the move can be cancelled.
    pub cancellable: bool,
    /// Whether the move has ended. Still false after the jobs have switched to the new node, while
    /// the move waits for them to become ready.
    pub ended: bool,
    /// An error message. It says why the move has failed or was interrupted, or names a job that
    /// did not become ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of the current pass, from 1; 0 before the first.
    pub pass: u32,
    /// The total size of the volumes in bytes; 0 before the first pass.
    pub size: u64,
    /// The progress of the current pass, in bytes. Each pass compares the data on the old node with
    /// the data on the new node. This is the amount that the pass has compared so far.
    pub compared: u64,
    /// Bytes that all passes have sent.
    pub sent: u64,
    /// The bandwidth limit, in bytes a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// The time when the move began.
    pub started_at: Time,
    /// How long the moved jobs were down, in milliseconds. The time runs from when the jobs were
    /// last stopped until they were ready again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
}

open_enum! {
    /// The state of a move of volumes to another node. `copying`: the data is copied while the jobs
    /// run. `stopping`: the jobs are being stopped. `verifying`: the last changes are copied and
    /// checked. `starting`: the jobs start on the new node. `undone`: no task could start there, so
    /// the jobs have returned to the old node.
    VolumeMoveState {
        Copying = "copying",
        Stopping = "stopping",
        Verifying = "verifying",
        /// The jobs have switched to the data on the new node, and are starting there. The move has
        /// not ended yet.
        Starting = "starting",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
        /// No task could start on the new node, so the jobs use the data on the old node again.
        Undone = "undone",
    }
}

/// A volume on a node that is being drained, in a response about the drain. The volume has to move
/// to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainVolume {
    /// The volume's name in the container engine, such as Docker. An anonymous (unnamed) volume
    /// that does not move, and a path of the host, are shown as `REPLICA:PATH`. One
    /// entry named `(anonymous)` stands for all anonymous volumes that the node's agent has not yet
    /// checked for files.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The node to which the volume moves; absent if the volume can't move. Exception: the entry
    /// named `(anonymous)` stands for unnamed volumes that the agent has yet to check for files. It
    /// has the drained node here, or no value if the agent can't check them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The volume's progress, or why it can't move.
    pub message: String,
    /// The volumes and jobs that would move with this volume; only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<MovePlan>,
}

/// Parameters of a request for a dry run of draining a node. The dry run shows what would move to
/// other nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PlanDrain {
    /// Whether the drain would move all of the node's volumes, not only those that have `move:
    /// auto` in their job file [default: true].
    pub move_volumes: Option<bool>,
}
