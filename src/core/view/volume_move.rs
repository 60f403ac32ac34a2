//! Moves of volumes to other nodes.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::open_enum::open_enum;
use crate::time::Time;

/// Moves a volume, with all that has to stay with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The node that has it.
    pub from: String,
    /// The new node.
    pub to: String,
    /// That of processes, if containers have one of the same name there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub process: bool,
    /// Bytes a second, for example `20Mi` [default: no limit].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<String>,
    /// Only check it, measure the volumes and estimate the pause.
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

/// What a move takes along.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovePlan {
    /// The ID of the move; absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// The named volumes; in a dry run, also the anonymous ones.
    pub volumes: Vec<PlannedVolume>,
    /// The jobs that are stopped for the last pass, and run on the new node afterwards.
    pub jobs: Vec<String>,
    /// In a dry run: a rough estimate of the milliseconds for which they don't run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_pause_ms: Option<u64>,
    /// What stays behind, or delays it.
    pub warnings: Vec<String>,
}

/// A volume of a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedVolume {
    /// Its name in the engine.
    pub name: String,
    /// Bytes, without holes; only measured in a dry run.
    pub size: Option<u64>,
    /// Files and directories; only counted in a dry run.
    pub files: Option<u64>,
}

/// A move that is in progress, or has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeMoveRow {
    /// Its ID.
    pub id: u64,
    /// Its project.
    pub project: String,
    /// The named volumes; the first one was requested.
    pub volumes: Vec<String>,
    /// The jobs that move with them.
    pub jobs: Vec<String>,
    /// The old node.
    pub from: String,
    /// The new node.
    pub to: String,
    /// `copying`, `stopping`, `verifying`; after the switch `starting`, `done`; without one `failed`,
    /// `cancelled`.
    pub status: VolumeMoveState,
    /// Its progress, or what it waits for, in words.
    pub message: String,
    /// Whether it can be cancelled.
    pub cancellable: bool,
    /// Whether it has ended, and no longer waits for its jobs to be ready.
    pub ended: bool,
    /// Why it has failed or was interrupted, or which job did not become ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of the current pass, from 1; 0 before the first.
    pub pass: u32,
    /// Bytes of the volumes; 0 before the first pass.
    pub size: u64,
    /// Those that this pass has compared.
    pub compared: u64,
    /// Bytes that all passes have sent.
    pub sent: u64,
    /// The limit, in bytes a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<u64>,
    /// When it began.
    pub started_at: Time,
    /// Milliseconds from the last stop of its jobs until they were ready again.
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
    }
}

/// A volume that follows a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainVolume {
    /// Its name in the engine.
    pub name: String,
    /// Its project.
    pub project: String,
    /// Its new node; absent if it can't move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Its progress, or why it can't move.
    pub message: String,
    /// In a dry run: what would move with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<MovePlan>,
}

/// The dry run of a drain.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PlanDrain {
    /// All volumes, not only those with `move: auto`.
    #[serde(default)]
    pub move_volumes: bool,
}
