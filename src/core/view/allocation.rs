//! Allocations: rows of the list, details, log lines, and exec messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Resources;
use super::time::Time;
use crate::model::allocation::{AllocStatus, TaskPhase};
use crate::open_enum::open_enum;

/// An allocation, or an unplaced replica (without ID and node).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AllocationRow {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// The replica number: `web.0` is the first.
    pub index: u32,
    /// For example `a17`; absent if it is not placed.
    pub id: Option<String>,
    /// Its task ID, if a Mesos framework has launched it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesos_task_id: Option<String>,
    /// The node; absent if it is not placed.
    pub node: Option<String>,
    /// The version of the job.
    pub version: u64,
    /// `pending`, `starting`, `running`, `stopping`, `stopped`, `complete`, `failed`, `lost`.
    pub state: AllocationState,
    /// `healthy`, `unhealthy` or `unknown`.
    pub health: String,
    /// Whether it receives traffic.
    #[serde(default)]
    pub ready: bool,
    /// It failed and will not be rescheduled.
    #[serde(default)]
    pub gave_up: bool,
    /// Why it moves to another node once its replacement is ready; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<String>,
    /// The latest check results; empty before the first ones, and without checks.
    #[serde(default)]
    pub checks: Vec<CheckRow>,
    /// The container ID of its first task, or `pid:N` for a process.
    pub container_id: Option<String>,
    /// The host port of each named port; the container's, if it is only on cluster networks.
    pub ports: BTreeMap<String, u16>,
    /// The node's address, at which its ports are published.
    pub address: Option<String>,
    /// Its own address on cluster networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_address: Option<String>,
    /// The addresses of ports that are reached at another one than the node's, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub port_addresses: BTreeMap<String, String>,
    /// Total restarts of all its tasks.
    pub restarts: u32,
    /// Restarts and reschedules of its replica in this version; absent if the same as `restarts`,
    /// and once it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica_restarts: Option<u32>,
    /// When the last of its tasks started; absent until all have.
    pub started_at: Option<Time>,
    /// When it was placed.
    pub created_at: Option<Time>,
    /// Its current activity or error, or why it is not placed; may be empty.
    pub message: String,
    /// A stable code for `message`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
}

open_enum! {
    /// The state of an allocation.
    AllocationState {
        Pending = "pending",
        Starting = "starting",
        Running = "running",
        /// It has the order to stop, and has not ended yet.
        Stopping = "stopping",
        Stopped = "stopped",
        Complete = "complete",
        Failed = "failed",
        Lost = "lost",
    }
}

impl From<AllocStatus> for AllocationState {
    fn from(status: AllocStatus) -> Self {
        match status {
            AllocStatus::Pending => Self::Pending,
            AllocStatus::Starting => Self::Starting,
            AllocStatus::Running => Self::Running,
            AllocStatus::Stopped => Self::Stopped,
            AllocStatus::Complete => Self::Complete,
            AllocStatus::Failed => Self::Failed,
            AllocStatus::Lost => Self::Lost,
        }
    }
}

/// The details of an allocation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct AllocationStatus {
    /// The row of the list.
    #[serde(flatten)]
    pub row: AllocationRow,
    /// Its tasks, in the order of the job file.
    pub tasks: Vec<TaskRow>,
    /// Resources reserved on its node.
    pub reserved: Resources,
    /// GPU numbers.
    pub gpus: Vec<u32>,
    /// Why it is being stopped; absent if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_reason: Option<String>,
    /// The allocation that it replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    /// Consecutive failed allocations of the same replica before it.
    pub failures: u32,
    /// The last change of its state.
    pub changed_at: Time,
    /// The last change of its health.
    pub health_since: Time,
    /// Its history, oldest first.
    pub notes: Vec<NoteRow>,
}

/// One task of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TaskRow {
    /// Its name in the job.
    pub task: String,
    /// `pending`, `pulling`, `starting`, `running`, `waiting`, `ended`.
    pub state: TaskRowState,
    /// The container ID, or `pid:N` for a process.
    pub container_id: Option<String>,
    /// The last start.
    pub started_at: Option<Time>,
    /// The last exit.
    pub finished_at: Option<Time>,
    /// The exit code of the last run; 128 + N for signal N.
    pub exit_code: Option<i32>,
    /// Killed because it ran out of memory.
    pub oom_killed: bool,
    /// Restarts since it was placed.
    pub restarts: u32,
    /// The last error; may be empty.
    pub error: String,
    /// The last lines of output before the last failure; may be empty.
    pub output_tail: String,
}

open_enum! {
    /// The state of one task of an allocation.
    TaskRowState {
        Pending = "pending",
        Pulling = "pulling",
        Starting = "starting",
        Running = "running",
        Waiting = "waiting",
        Ended = "ended",
    }
}

impl From<TaskPhase> for TaskRowState {
    fn from(phase: TaskPhase) -> Self {
        match phase {
            TaskPhase::Pending => Self::Pending,
            TaskPhase::Pulling => Self::Pulling,
            TaskPhase::Starting => Self::Starting,
            TaskPhase::Running => Self::Running,
            TaskPhase::Waiting => Self::Waiting,
            TaskPhase::Ended => Self::Ended,
        }
    }
}

/// The latest result of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CheckRow {
    /// The task.
    pub task: String,
    /// `health` (restarts the task when it fails) or `readiness` (stops traffic while it fails).
    pub kind: CheckRowKind,
    /// Whether it passes.
    pub passing: bool,
    /// The result, for example `GET /health answered 503`; may be empty when it passes.
    pub message: String,
    /// Since when it has this result.
    pub since: Time,
}

open_enum! {
    /// The kind of a check of a task.
    CheckRowKind {
        /// The task is restarted when it fails.
        Health = "health",
        /// The task receives no traffic while it fails.
        Readiness = "readiness",
    }
}

/// An entry in the history of an allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NoteRow {
    /// When.
    pub at: Time,
    /// What happened.
    pub text: String,
    /// A stable code for `text`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
}

/// A log line, sent as one line of `application/x-ndjson`. The output of an allocation that can't be
/// read, or not to its end, ends with a line that contains `error` instead of text. If its log no
/// longer exists, that line comes after those that the servers keep of its end, without `at` and
/// `stream`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// Its timestamp: RFC 3339 with nanoseconds.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub at: String,
    /// The replica number.
    #[serde(default)]
    pub index: u32,
    /// The allocation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The task.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub task: String,
    /// `stdout` or `stderr`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stream: String,
    /// The text without its line ending; invalid UTF-8 is replaced.
    #[serde(default)]
    pub line: String,
    /// The line has more than 64 KiB, and continues in the next one of the same task and stream.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
    /// The project.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub project: String,
    /// The job's name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub job: String,
    /// The node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// `trace`, `debug`, `info`, `warn`, `error` or `fatal`, if the line has a level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<String>,
    /// With `before` or `after`: it is near a match, and does not match itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub context: bool,
    /// With `before` or `after`: lines of its task were skipped before it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gap: bool,
    /// With `note`: `earlier` or `later` lines were left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<String>,
    /// With `note` or `error`: the output no longer exists, so that another attempt does not help.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gone: bool,
    /// Why the stream ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// A notice instead of output, for example that the replica is unreachable for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// The first byte of the binary messages of an exec connection.
pub mod exec_channel {
    /// Standard input; an empty message ends it.
    pub const STDIN: u8 = 0;
    /// Standard output.
    pub const STDOUT: u8 = 1;
    /// Standard error.
    pub const STDERR: u8 = 2;
    /// From the client: an [`super::ExecControl`] as JSON.
    pub const CONTROL: u8 = 3;
    /// The last message: an [`super::ExecExit`] as JSON.
    pub const EXIT: u8 = 4;
}

/// A message on the control channel of an exec connection.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ExecControl {
    /// The new size of the terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resize: Option<TerminalSize>,
    /// The number of a signal to send to the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signal: Option<i32>,
}

/// A terminal's size in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct TerminalSize {
    /// Characters per line.
    pub columns: u32,
    /// Lines.
    pub rows: u32,
}

/// The result of an exec: either an exit code or an error.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct ExecExit {
    /// The process's exit code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    /// Why it could not run, or that the agent was lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
