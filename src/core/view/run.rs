//! Runs of workflows: rows of the list, the tree of a run, its ledger, and requests that change it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::backfill::BackfillStatus;
use super::budget::Spending;
use super::cache::CacheStatus;
use super::time::Time;
use crate::model::run::RunStatus as ModelRunStatus;
use crate::model::run::StepStatus;
use crate::model::workflow::{GateCondition, ValueKind};
use crate::open_enum::open_enum;

/// A run in a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunRow {
    /// The owning project.
    pub project: String,
    /// The workflow.
    pub job: String,
    /// The run's number, from 1.
    pub run: u32,
    /// The run's ID in the project, for example `release.12`.
    pub id: String,
    /// The version of the workflow.
    pub version: u64,
    /// The run's state.
    pub state: RunState,
    /// Whether the run is paused, so that no step starts.
    pub paused: bool,
    /// The reason why the run is in its state, or what it waits for; may be empty.
    pub message: String,
    /// A stable code for `message`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The text of `message` without the command that lets the run continue, if it ends with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The trigger that started the run: `hand`, `schedule`, `webhook`, `run`, `variable`,
    /// `completed`, `failed`, `deployed`, `push` or `backfill`.
    pub trigger: String,
    /// The ID of the Git commit that the run is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The scheduled time that the run is for, with the offset of the schedule's zone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The number of the run's steps.
    pub steps: u32,
    /// The number of steps that have ended.
    pub steps_ended: u32,
    /// The time when the run was created.
    pub created_at: Time,
    /// The time when the run's first step could start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// The time when the run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
}

open_enum! {
    /// The state of a run.
    RunState {
        Queued = "queued",
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}

impl From<ModelRunStatus> for RunState {
    fn from(status: ModelRunStatus) -> Self {
        match status {
            ModelRunStatus::Queued => Self::Queued,
            ModelRunStatus::Running => Self::Running,
            ModelRunStatus::Succeeded => Self::Succeeded,
            ModelRunStatus::Failed => Self::Failed,
            ModelRunStatus::Cancelled => Self::Cancelled,
        }
    }
}

/// A run with its steps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RunStatus {
    /// The run's row in the list of runs.
    #[serde(flatten)]
    pub row: RunRow,
    /// The run's inputs.
    #[schema(value_type = Object)]
    pub inputs: BTreeMap<String, Value>,
    /// The run's outputs, once it has succeeded.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub outputs: BTreeMap<String, Value>,
    /// The run's steps, in the order of the job file.
    pub tree: Vec<StepRow>,
    /// The amounts that the run and its steps have spent, with their budgets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spending: Vec<Spending>,
    /// The hash of the run's ledger so far.
    pub ledger: String,
}

/// A step of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct StepRow {
    /// The step's name.
    pub step: String,
    /// The kind of the step.
    pub kind: StepKind,
    /// The step's state.
    pub state: StepRowState,
    /// The reason why the step is in its state, or what it waits for; may be empty.
    pub message: String,
    /// A stable code for `message`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The text of `message` without the command that lets the run continue, if it ends with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The command that lets the step continue, if `message` suggests one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The text of `message` without the time until the next attempt; only while the step is
    /// retrying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// The steps that this one needs.
    pub needs: Vec<String>,
    /// The values that an approval or signal must provide, with their types.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub answers: BTreeMap<String, String>,
    /// The number of the step's cells; 1 without a matrix.
    pub cells: u32,
    /// The number of cells that have ended.
    pub cells_ended: u32,
    /// The number of cells that have failed.
    pub cells_failed: u32,
    /// The step's cells; those that have not succeeded come first, and at most 200 are shown.
    /// Without a matrix, the only one.
    pub shown: Vec<CellRow>,
    /// The time when the step first could start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Time>,
    /// The time when the step ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
}

open_enum! {
    /// What a step of a workflow does.
    StepKind {
        Task = "task",
        Job = "job",
        Publish = "publish",
        Approve = "approve",
        Signal = "signal",
        Sleep = "sleep",
        Check = "check",
    }
}

impl From<&GateCondition> for StepKind {
    fn from(condition: &GateCondition) -> Self {
        match condition {
            GateCondition::Approve { .. } => Self::Approve,
            GateCondition::Signal { .. } => Self::Signal,
            GateCondition::Sleep => Self::Sleep,
            GateCondition::Check { .. } => Self::Check,
        }
    }
}

open_enum! {
    /// The state of a step of a run, or of one cell of its matrix.
    StepRowState {
        Pending = "pending",
        Queued = "queued",
        Running = "running",
        Retrying = "retrying",
        Waiting = "waiting",
        Succeeded = "succeeded",
        Failed = "failed",
        Skipped = "skipped",
        Cancelled = "cancelled",
    }
}

impl From<StepStatus> for StepRowState {
    fn from(status: StepStatus) -> Self {
        match status {
            StepStatus::Pending => Self::Pending,
            StepStatus::Queued => Self::Queued,
            StepStatus::Running => Self::Running,
            StepStatus::Retrying => Self::Retrying,
            StepStatus::Waiting => Self::Waiting,
            StepStatus::Succeeded => Self::Succeeded,
            StepStatus::Failed => Self::Failed,
            StepStatus::Skipped | StepStatus::Unneeded => Self::Skipped,
            StepStatus::Cancelled => Self::Cancelled,
        }
    }
}

/// A cell of a step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CellRow {
    /// The cell's number, from 0.
    pub cell: u32,
    /// The values of the matrix.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub matrix: BTreeMap<String, Value>,
    /// The cell's state, as that of a step.
    pub state: StepRowState,
    /// The reason why the cell is in its state, or what it waits for; may be empty.
    pub message: String,
    /// A stable code for `message`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The text of `message` without the command that lets the run continue, if it ends with one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// The question that the cell asks while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub question: Option<QuestionRow>,
    /// The number of the cell's last attempt; 0 before the first.
    pub attempt: u32,
    /// The allocation of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allocation: Option<String>,
    /// The node of the last attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The outcome of the cell's cache lookup, if its step has `cache`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheStatus>,
    /// The job or run that the cell has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The cell's outputs, for later steps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub outputs: BTreeMap<String, Value>,
}

/// The ledger of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Ledger {
    /// The entries, oldest first.
    pub entries: Vec<LedgerRow>,
    /// The hash of the last entry, which covers all before it.
    pub hash: String,
    /// The server that answers.
    pub server: String,
}

/// An entry of a ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LedgerRow {
    /// The time of the entry.
    pub at: Time,
    /// The step, with its cell; empty: the whole run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// The kind of the entry: what happened, in one word.
    pub what: String,
    /// The actor: who or what caused the entry; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Details; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
    /// A stable code for `text`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The SHA-256 digest of the previous entry's hash and of this entry.
    pub hash: String,
}

/// A request to start a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartRun {
    /// The workflow.
    pub job: String,
    /// Whether cached steps run too, also those of the workflows that the run starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_cache: bool,
    /// Values for the workflow's inputs.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub inputs: BTreeMap<String, Value>,
}

/// A request to answer a gate of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AnswerRequest {
    /// The step.
    pub step: String,
    /// Whether the run may continue.
    pub yes: bool,
    /// The values that the gate requires.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub answers: BTreeMap<String, Value>,
}

/// An open question of a running step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct QuestionRow {
    /// The `step` to send with the answer: with a matrix, for example `test.2`.
    pub step: String,
    /// The name of the value in `answers`.
    pub name: String,
    /// The type of the answer's value.
    #[serde(rename = "type")]
    pub kind: AnswerType,
    /// The text of the question.
    pub text: String,
    /// The answer that applies after the timeout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<String>,
    /// The time when the question times out.
    pub until: Time,
}

open_enum! {
    /// The type of the value that answers a question.
    AnswerType {
        String = "string",
        Number = "number",
        Boolean = "boolean",
        Json = "json",
    }
}

impl From<ValueKind> for AnswerType {
    fn from(kind: ValueKind) -> Self {
        match kind {
            ValueKind::String => Self::String,
            ValueKind::Number => Self::Number,
            ValueKind::Boolean => Self::Boolean,
            ValueKind::Json => Self::Json,
        }
    }
}

/// A request to pause, resume or cancel runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ControlRuns {
    /// The action: `pause`, `resume` or `cancel`.
    pub action: String,
    /// Only the runs of this workflow; without it, those of all in the project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The number of the only run of `job` to change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u32>,
    /// Whether cleanup steps don't run, and those that do are stopped; only with `cancel`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub now: bool,
}

/// The reply to a call of a webhook that has started no run, because of `overlap: skip`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunSkipped {
    /// The run's state; always `skipped`.
    pub state: RunSkippedState,
    /// The reason why no run was started.
    pub message: String,
}

open_enum! {
    /// The state of a run that was not started.
    RunSkippedState {
        Skipped = "skipped",
    }
}

/// How many runs were changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunsChanged {
    /// The number of changed runs.
    pub changed: u32,
}

/// A request to run steps again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RetryRequest {
    /// The step from which to run again; without it, all steps that have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
}

/// The secret with which programs start runs of a workflow. It is never shown again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HookCreated {
    /// The path to which programs send a POST request.
    pub path: String,
    /// The secret.
    pub secret: String,
}

/// A schedule of a workflow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScheduleRow {
    /// The owning project.
    pub project: String,
    /// The workflow.
    pub job: String,
    /// The schedule's times, for example `30 2 * * * (Europe/Berlin)`.
    pub schedule: String,
    /// The time of the next run; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Time>,
    /// Whether the schedule is paused, so that it starts no runs.
    pub paused: bool,
    /// The current or last backfill of the workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backfill: Option<BackfillStatus>,
    /// The last run of the workflow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<RunRow>,
}
