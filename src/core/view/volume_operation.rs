//! Restores, uploads, removals and recoveries of volumes, and all work on volumes that is in
//! progress.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enum;
use crate::time::Time;

/// A restore, upload, removal or recovery that is in progress, or has ended lately.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationRow {
    /// The operation's ID.
    pub id: u64,
    /// What the operation does.
    pub kind: VolumeWorkKind,
    /// The operation's project.
    pub project: String,
    /// The node whose volumes it changes.
    pub node: String,
    /// Whether the operation waits for that node, which is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub node_lost: bool,
    /// The caller that has requested it.
    pub by: String,
    /// The operation's volumes. Jobs get all of them or none.
    pub volumes: Vec<OperationVolumeRow>,
    /// The operation's state. Only `done` is a success, and only without `unread` paths.
    pub status: OperationState,
    /// The operation's progress, or what it waits for, in words.
    pub message: String,
    /// Whether the operation has ended.
    pub ended: bool,
    /// The reason why the operation has failed, or was last interrupted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The code of that error, if the agent has answered a removal or an upload with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_code: Option<OperationErrorCode>,
    /// Bytes that it has written.
    pub done_bytes: u64,
    /// Bytes that it has to write; absent if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// The time when the operation began.
    pub started_at: Time,
}

/// A volume of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct OperationVolumeRow {
    /// The volume's name in the engine.
    pub name: String,
    /// Where its data comes from, in words; absent in an upload or a removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The first of the paths that could not be read from a damaged snapshot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// The number of all those paths.
    #[serde(default)]
    pub unread_count: u64,
    /// Whether the operation may have changed the volume before it failed or was cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
}

/// A move, a run of a backup or an operation that is in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct InProgressRow {
    /// The kind of the work.
    pub kind: VolumeWorkKind,
    /// The ID of the move, the run or the operation.
    pub id: u64,
    /// The project of the work.
    pub project: String,
    /// The names of its volumes, or that of the backup.
    pub what: String,
    /// The node that it writes to; absent for a backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The `status` of the move, the run or the operation.
    pub phase: String,
    /// The share that is done, from 0 to 100; absent if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u8>,
    /// Its progress, or what it waits for, in words.
    pub message: String,
    /// The time when it began.
    pub started_at: Time,
}

open_enum! {
    /// A kind of work on volumes. All but `move` and `backup` are operations.
    VolumeWorkKind {
        Move = "move",
        Backup = "backup",
        Restore = "restore",
        Upload = "upload",
        Removal = "removal",
        Recovery = "recovery",
    }
}

open_enum! {
    /// An agent's error, by the `code` of the problem that a waiting request gets for it.
    OperationErrorCode {
        NotFound = "not_found",
        AgentRefused = "agent_refused",
        AgentFailed = "agent_failed",
    }
}

open_enum! {
    /// The state of an operation on volumes.
    OperationState {
        Running = "running",
        /// The operation has failed or was cancelled, and waits for its agent to stop.
        Stopping = "stopping",
        Done = "done",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}
