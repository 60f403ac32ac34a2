//! Moves of volumes to other nodes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::open_enum::open_enum;
use crate::time::Time;

/// A request to move a volume, with all that has to stay with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The node that has the volume.
    pub from: String,
    /// The new node.
    pub to: String,
    /// Whether the volume of processes is meant, if containers have one of the same name on the
    /// node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// The bandwidth limit in bytes a second, for example `20Mi` [default: no limit].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// Whether to write into the outdated copies on the new node. That needs no space beside them,
    /// but they are lost if the move fails.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub overwrite: bool,
    /// Whether to only check the move, measure the volumes and estimate the pause.
    #[serde(default)]
    pub dry_run: bool,
}

/// The project of a move.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MoveProject {
    /// The volume's project [default: default; in a list, all].
    pub project: Option<String>,
}

/// The volumes and jobs that a move takes along.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovePlan {
    /// The ID of the move; absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The requested volume and the named ones; in a dry run, also all anonymous ones.
    pub volumes: Vec<PlannedVolume>,
    /// The jobs that are stopped for the last pass, and run on the new node afterwards.
    pub jobs: Vec<String>,
    /// Why each named volume and job but the requested one has to move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reasons: Vec<String>,
    /// A rough estimate of the milliseconds for which the jobs don't run; only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_pause_ms: Option<u64>,
    /// Warnings about what stays behind, or delays the move.
    pub warnings: Vec<String>,
}

/// A volume of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedVolume {
    /// The volume's name in the engine.
    pub name: String,
    /// The volume's size in bytes, without holes; only measured in a dry run.
    pub size: Option<u64>,
    /// The number of files and directories; only counted in a dry run.
    pub files: Option<u64>,
}

/// A move that is in progress, or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeMoveRow {
    /// The move's ID.
    pub id: u64,
    /// The move's project.
    pub project: String,
    /// The requested volume, and then the other named ones.
    pub volumes: Vec<String>,
    /// The jobs that move with the volumes.
    pub jobs: Vec<String>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The move's state. `starting` and `done` come after the switch; a move that is `failed` or
    /// `cancelled` has not switched, and one that is `undone` has switched back.
    pub status: VolumeMoveState,
    /// The move's progress, or what it waits for, in words.
    pub message: String,
    /// Whether the move can be cancelled.
    pub cancellable: bool,
    /// Whether the move has ended, and no longer waits for its jobs to be ready.
    pub ended: bool,
    /// The reason why the move has failed or was interrupted, or which job did not become ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of the current pass, from 1; 0 before the first.
    pub pass: u32,
    /// Bytes of the volumes; 0 before the first pass.
    pub size: u64,
    /// Bytes of the volumes that the current pass has compared.
    pub compared: u64,
    /// Bytes that all passes have sent.
    pub sent: u64,
    /// The bandwidth limit, in bytes a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// The time when the move began.
    pub started_at: Time,
    /// Milliseconds from the last stop of the move's jobs until they were ready again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
}

open_enum! {
    /// The state of a move of volumes.
    VolumeMoveState {
        Copying = "copying",
        Stopping = "stopping",
        Verifying = "verifying",
        /// The move has switched to the new copies, and has not ended yet.
        Starting = "starting",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
        /// No task could start on the new node, and the old copies are the current ones again.
        Undone = "undone",
    }
}

/// A volume that follows a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainVolume {
    /// The volume's name in the engine; `REPLICA:PATH` for one that ends with its container, and
    /// `(anonymous)` for all that have not been checked.
    pub name: String,
    /// The volume's project.
    pub project: String,
    /// The volume's new node, or the draining one while it is checked; absent if it can't move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// The volume's progress, or why it can't move.
    pub message: String,
    /// The volumes and jobs that would move with this volume; only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<MovePlan>,
}

/// The dry run of a drain.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PlanDrain {
    /// Whether to move all volumes, not only those with `move: auto`.
    #[serde(default)]
    pub move_volumes: bool,
}
