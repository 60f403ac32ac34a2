//! Jobs: rows of the list, status, versions, and requests that change them.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::allocation::{AllocationRow, AllocationState};
use super::anomaly::AnomalyRow;
use super::autoscale::AutoscaleStatus;
use super::deployment::{DeploymentRow, DeploymentState};
use super::framework::FrameworkStatus;
use super::incident::IncidentRow;
use super::open_enum::open_enum;
use super::run::{RunRow, ScheduleRow};
use super::source::{CommitRow, JobSource};
use super::time::Time;

/// A job in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobRow {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// The current version, from 1.
    pub version: u64,
    /// `service`, `batch`, `system`, `workflow` or `framework`.
    pub r#type: String,
    /// Services and system jobs: `pending` (no replica is placed), `starting`, `updating` (old
    /// replicas run until they are replaced), `running` (all replicas are ready and up to date),
    /// `degraded` (some replicas are ready), `failed` (no replica is ready, and some have failed),
    /// `stopping`, `stopped`. Batch jobs: `pending`, `starting`, `running`, `complete`, `failed`,
    /// `stopping`, `stopped`. Workflows: `running` while a run has not ended, then `failed` or `waiting`
    /// by how the last one has ended; `stopped`. Frameworks: `running` while connected, `degraded`
    /// while disconnected, `stopping`, `stopped`.
    pub state: JobState,
    /// Desired replicas; for a system job, the number of suitable nodes; for a workflow, the number of
    /// runs that have not ended; for a framework, that of such tasks.
    pub desired: u32,
    /// Replicas with all tasks running.
    pub running: u32,
    /// Replicas that pass their checks and receive traffic.
    pub healthy: u32,
    /// Healthy replicas of the current version.
    pub up_to_date: u32,
    /// Replicas that failed, or were rescheduled after a failure and are not healthy yet.
    pub failing: u32,
    /// 1 (lowest) to 100.
    pub priority: u8,
    /// Why some replicas are not ready, or else `incident`, in one line; may be empty.
    pub message: String,
    /// Restarts and reschedules after failures, since the job was created.
    #[serde(default)]
    pub restarts: u64,
    /// Kills for memory since the job was created.
    #[serde(default)]
    pub oom_kills: u64,
    /// The summary of its recent failures, until it has been quiet for a while.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// When it was first submitted.
    pub created_at: Time,
    /// The last change by a user.
    pub changed_at: Time,
}

open_enum! {
    /// The state of a job. Which states occur depends on the type of the job.
    JobState {
        Pending = "pending",
        Starting = "starting",
        Updating = "updating",
        Running = "running",
        Degraded = "degraded",
        Waiting = "waiting",
        Complete = "complete",
        Failed = "failed",
        Stopping = "stopping",
        Stopped = "stopped",
    }
}

/// The status of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobStatus {
    /// The row of the list.
    #[serde(flatten)]
    pub row: JobRow,
    /// A one-line summary of its state and the reason.
    #[serde(default)]
    pub sentence: String,
    /// The source that owns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<JobSource>,
    /// Its latest deployments, newest first.
    #[serde(default)]
    pub deployments: Vec<DeploymentRow>,
    /// The current version as a job file, without passwords.
    #[schema(value_type = Object)]
    pub spec: Value,
    /// Whether it is deleted once its allocations have ended.
    pub purged: bool,
    /// Each desired replica, and those still stopping. At most 1000; the list of allocations has
    /// all.
    pub allocations: Vec<AllocationRow>,
    /// Why replicas are not placed; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<Unplaced>,
    /// The last failure of each failing replica; at most 50.
    pub failures: Vec<Failure>,
    /// Its last incidents, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<IncidentRow>,
    /// Its ongoing anomalies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anomalies: Vec<AnomalyRow>,
    /// Why it has its number of replicas, if it is autoscaled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<AutoscaleStatus>,
    /// Whether an earlier version was healthy and runs something else.
    #[serde(default)]
    pub can_roll_back: bool,
    /// How its ports are reached through proxies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<ExposedPort>,
    /// The last runs of a workflow, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<RunRow>,
    /// When a workflow runs next.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<ScheduleRow>,
    /// Fields of its app or pod in Marathon's API that are not honoured as they were sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet: Vec<String>,
    /// The images that the image names of its current version resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
    /// The copies of named volumes that its replicas have; at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<super::volume::JobVolume>,
    /// What may not work as expected, for example a volume that is not kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The job that keeps it from starting until an operator acts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<BlockingJob>,
    /// The jobs of its project that are restarted after each of its updates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts_jobs: Vec<String>,
    /// The Mesos framework that launches its tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framework: Option<FrameworkStatus>,
}

/// The image that an image name resolved to in a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PinnedImage {
    /// The name in the job file.
    pub name: String,
    /// The digest in its registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The IDs of images that were built or loaded on nodes; at most 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_ids: Vec<String>,
    /// Whether its `HEALTHCHECK` is run.
    pub checked: bool,
}

/// A job that another one depends on, directly or not, and that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockingJob {
    /// The job, as `orch status` takes it.
    pub job: String,
    /// Whether it exists.
    pub exists: bool,
    /// What is wrong with it, and the remedy.
    pub message: String,
}

/// A port that is exposed through proxies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposedPort {
    /// The port's name.
    pub port: String,
    /// Where it is exposed: a host name with a path, or `port 10000`.
    pub places: Vec<String>,
    /// The keys of the rules that apply to it, such as `auth`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// Proxies on which a port for it is not open, and warnings about its rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// Why replicas of a job are not placed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unplaced {
    /// Number of unplaced replicas.
    pub replicas: u32,
    /// Number of nodes that were checked.
    pub nodes: u32,
    /// Whether it would fit on no node even if all were empty.
    pub never_fits: bool,
    /// The reasons with their number of nodes, most frequent first.
    pub refusals: Vec<Refusal>,
    /// The explanation in one sentence.
    pub message: String,
    /// `message` without the list of refusals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

/// A reason why nodes can't take a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// For example `not enough free memory` or `constraint attr.zone != c`.
    pub reason: String,
    /// A stable code for `reason`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// Number of nodes with this reason.
    pub nodes: u32,
}

/// The last failure of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failure {
    /// The allocation.
    pub id: String,
    /// The replica number.
    pub index: u32,
    /// The version of the job.
    #[serde(default)]
    pub version: u64,
    /// Its node.
    pub node: String,
    /// The task.
    pub task: String,
    /// The state of the allocation.
    pub state: AllocationState,
    /// The last error.
    pub error: String,
    /// The exit code of the last run; 128 + N for signal N.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<i32>,
    /// Killed because it ran out of memory.
    pub oom_killed: bool,
    /// Number of restarts.
    pub restarts: u32,
    /// The last exit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The last lines of output; may be empty.
    pub output_tail: String,
}

/// The submitted jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmitReply {
    /// One per document of the job file, in order.
    pub jobs: Vec<SubmittedJob>,
}

/// A submitted job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmittedJob {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// Its current version.
    pub version: u64,
    /// Whether the submission created this version.
    pub changed: bool,
    /// Warnings, for example that no node fits the job.
    pub warnings: Vec<String>,
}

/// The result of a change to a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobChanged {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// Its current version.
    pub version: u64,
    /// Whether anything changed.
    pub changed: bool,
    /// What a new number of replicas means for its volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Changes the number of replicas of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// The new number of replicas.
    pub replicas: u32,
    /// How long an autoscaled service keeps it, for example `2h` [default: 1h].
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
}

/// A version of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobVersionRow {
    /// Numbered from 1.
    pub version: u64,
    /// When it was created.
    pub at: Time,
    /// What created it: `created`, `updated`, `scaled`, `reverted`, `rolled back`, `restarted`,
    /// `configured`, `secret changed`, `image changed`, `dependency changed`, `resized`.
    pub change: String,
    /// Whether it is the current version.
    pub current: bool,
    /// Whether all its replicas were ready once, so that a rollback may choose it.
    #[serde(default)]
    pub was_healthy: bool,
    /// The commit, if a source has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The first version that runs identical replicas, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_as: Option<u64>,
    /// Its deployment; absent for batch jobs, and after it has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<VersionDeployment>,
    /// The changes since the previous version; empty for the oldest version kept.
    pub changes: Vec<FieldChange>,
    /// The images that its image names resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
}

/// The deployment of a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VersionDeployment {
    /// For example `d17`.
    pub id: String,
    /// `running`, `paused`, `successful`, `failed` or `superseded`.
    pub status: DeploymentState,
    /// The reason for the status; may be empty.
    pub reason: String,
}

/// A changed field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FieldChange {
    /// Its path in the job file, for example `tasks.web.environment.MODE`.
    pub field: String,
    /// The old value; absent if the field was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value; absent if the field was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}
