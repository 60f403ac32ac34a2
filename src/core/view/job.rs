//! Jobs: rows of the list, status, versions, and requests that change them.

use std::collections::BTreeMap;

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
    /// The job's name in its project.
    pub job: String,
    /// The current version, from 1.
    pub version: u64,
    /// The job's type: `service`, `batch`, `system`, `workflow` or `framework`.
    pub r#type: String,
    /// The job's state, whose meaning depends on the job's type.
    ///
    /// - Services and system jobs: `pending` (no replica is placed), `starting`, `updating` (old
    ///   replicas run until they are replaced), `running` (all replicas are ready and up to date),
    ///   `degraded` (some replicas are ready), `failed` (no replica is ready, and some have
    ///   failed), `exited` (all have exited with code 0, and are not restarted), `stopping`,
    ///   `stopped`.
    /// - Batch jobs: `pending`, `starting`, `running`, `complete`, `failed`, `stopping`, `stopped`.
    /// - Workflows: `running` while a run has not ended, then `failed` or `waiting` by how the last
    ///   one has ended; `stopped`.
    /// - Frameworks: `running` while connected, `degraded` while disconnected, `stopping`,
    ///   `stopped`.
    pub state: JobState,
    /// Desired replicas; for a system job, the number of suitable nodes; for a workflow, the number of
    /// runs that have not ended; for a framework, that of such tasks.
    pub desired: u32,
    /// Replicas with all tasks running.
    pub running: u32,
    /// Replicas that pass their checks and receive traffic.
    pub healthy: u32,
    /// Replicas of a service that have exited with code 0, and are not restarted.
    #[serde(default)]
    pub exited: u32,
    /// Healthy or exited replicas of the current version.
    pub up_to_date: u32,
    /// Replicas that failed, or were rescheduled after a failure and are not healthy yet.
    pub failing: u32,
    /// The job's priority, from 1 (lowest) to 100.
    pub priority: u8,
    /// Why some replicas are not ready, or else `incident`, in one line; may be empty.
    pub message: String,
    /// Restarts and reschedules after failures, since the job was created.
    #[serde(default)]
    pub restarts: u64,
    /// Kills for memory since the job was created.
    #[serde(default)]
    pub oom_kills: u64,
    /// The summary of the job's recent failures, until it has been quiet for a while.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// The time when the job was first submitted.
    pub created_at: Time,
    /// The time of the last change by a user.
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
        Exited = "exited",
        Failed = "failed",
        Stopping = "stopping",
        Stopped = "stopped",
    }
}

/// The status of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobStatus {
    /// The job's row in the list of jobs.
    #[serde(flatten)]
    pub row: JobRow,
    /// A one-line summary of the job's state and the reason.
    #[serde(default)]
    pub sentence: String,
    /// The source that owns the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<JobSource>,
    /// The job's latest deployments, newest first.
    #[serde(default)]
    pub deployments: Vec<DeploymentRow>,
    /// The current version as a job file, without passwords.
    #[schema(value_type = Object)]
    pub spec: Value,
    /// Whether the job is deleted once its allocations have ended.
    pub purged: bool,
    /// Each desired replica, and those still stopping. At most 1000; the list of allocations has
    /// all.
    pub allocations: Vec<AllocationRow>,
    /// Why replicas are not placed; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<Unplaced>,
    /// The last failure of each failing replica; at most 50.
    pub failures: Vec<Failure>,
    /// The job's last incidents, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<IncidentRow>,
    /// The job's ongoing anomalies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anomalies: Vec<AnomalyRow>,
    /// The reason why the job has its number of replicas, if it is autoscaled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<AutoscaleStatus>,
    /// Whether an earlier version was healthy and runs something else.
    #[serde(default)]
    pub can_roll_back: bool,
    /// The job's ports that are exposed through proxies, and how they are reached.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<ExposedPort>,
    /// The last runs of a workflow, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runs: Vec<RunRow>,
    /// The schedules of a workflow, with the times when it runs next.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub schedules: Vec<ScheduleRow>,
    /// Fields of the job's app or pod in Marathon's API that are not honoured as they were sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet: Vec<String>,
    /// The images that the image names of the job's current version resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
    /// The copies of named volumes that the job's replicas have; at most 20.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<super::volume::JobVolume>,
    /// Warnings about what may not work as expected, for example a volume that is not kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Those of the warnings that are only known once a replica has started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub start_warnings: Vec<String>,
    /// The job that keeps this one from starting until an operator acts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<BlockingJob>,
    /// The jobs of the same project that are restarted after each update of this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts_jobs: Vec<String>,
    /// The Mesos framework that launches the job's tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framework: Option<FrameworkStatus>,
    /// The earlier version that the current one continues, if only replicas, resources, secrets,
    /// variables or dependencies have changed since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived_from: Option<u64>,
}

/// The image that an image name resolved to in a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PinnedImage {
    /// The name in the job file.
    pub name: String,
    /// The image's digest in its registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The IDs of images that were built or loaded on nodes; at most 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_ids: Vec<String>,
    /// For an image that was pushed to the project, the digest of its config for each platform.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pushed: BTreeMap<String, String>,
    /// Whether the image's `HEALTHCHECK` is run.
    pub checked: bool,
}

/// A job that another one depends on, directly or not, and that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockingJob {
    /// The job, as `orch status` takes it.
    pub job: String,
    /// Whether the job exists.
    pub exists: bool,
    /// The problem of the blocking job, and the remedy.
    pub message: String,
}

/// A port that is exposed through proxies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposedPort {
    /// The port's name.
    pub port: String,
    /// The places where the port is exposed: a host name with a path, or `port 10000`.
    pub places: Vec<String>,
    /// The URLs of the places that have a host name, by place, while a proxy serves them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub urls: BTreeMap<String, String>,
    /// The keys of the rules that apply to the port, such as `auth`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// Problems of the exposed port: proxies that can't reach the job, have not seen its last
    /// change or could not open a port for it, and warnings about its rules.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The proxies that have not yet confirmed the job's last change, which is a few seconds old.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_proxies: Vec<String>,
}

/// Why replicas of a job are not placed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unplaced {
    /// Number of unplaced replicas.
    pub replicas: u32,
    /// Number of nodes that were checked.
    pub nodes: u32,
    /// Whether a replica would fit on no node even if all were empty.
    pub never_fits: bool,
    /// The reasons with their number of nodes, most frequent first.
    pub refusals: Vec<Refusal>,
    /// The explanation in one sentence.
    pub message: String,
    /// The text of `message` without the list of refusals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

/// A reason why nodes can't take a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// The reason in words, for example `not enough free memory` or `constraint attr.zone != c`.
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
    /// The allocation's node.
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
    /// Whether the task was killed because it ran out of memory.
    pub oom_killed: bool,
    /// Number of restarts.
    pub restarts: u32,
    /// The time of the task's last exit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished_at: Option<Time>,
    /// The last lines of output; may be empty.
    pub output_tail: String,
}

/// The submitted jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmitReply {
    /// The jobs, one per document of the job file, in order.
    pub jobs: Vec<SubmittedJob>,
    /// The release of each project. There is none for a single job, if nothing is left to do, or if
    /// the jobs were submitted one by one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<super::release::SubmittedRelease>,
    /// The jobs that leave and were stopped at once, since the others were submitted one by one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
    /// The jobs, as `PROJECT/JOB`, that were to leave with an earlier release of these jobs, and keep
    /// running since that has ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_undone: Vec<String>,
}

/// A submitted job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmittedJob {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The job's current version.
    pub version: u64,
    /// Whether the submission created this version.
    pub changed: bool,
    /// Warnings, for example that no node fits the job.
    pub warnings: Vec<String>,
    /// The job's named volumes that the cluster has no record of, and that start empty unless their
    /// node has them already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_volumes: Vec<String>,
    /// The image names that stand for another image in this version, as in a plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_changes: Vec<FieldChange>,
}

/// The result of a change to a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobChanged {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The job's current version.
    pub version: u64,
    /// Whether anything changed.
    pub changed: bool,
    /// Warnings about what the change means for the job's volumes, its migrations, and the other
    /// jobs of its release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A request to change the number of replicas of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// The new number of replicas.
    pub replicas: u32,
    /// How long an autoscaled service keeps this number, for example `2h` [default: 1h].
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
}

/// A version of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobVersionRow {
    /// The version's number, from 1.
    pub version: u64,
    /// The time when the version was created.
    pub at: Time,
    /// The change that created the version: `created`, `updated`, `scaled`, `reverted`,
    /// `rolled back`, `restarted`, `configured`, `secret changed`, `image changed`,
    /// `dependency changed`, `resized`.
    pub change: String,
    /// Whether this is the current version.
    pub current: bool,
    /// Whether all replicas of the version were ready once, so that a rollback may choose it.
    #[serde(default)]
    pub was_healthy: bool,
    /// Whether a rollback that names no version goes to this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rollback_target: bool,
    /// What speaks against a rollback to it: its release was undone, or its migration may not have
    /// run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollback_warnings: Vec<String>,
    /// The commit, if a source has created the version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The first version that runs identical replicas, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_as: Option<u64>,
    /// The version's deployment; absent for batch jobs, and after it has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<VersionDeployment>,
    /// The changes since the previous version; empty for the oldest version kept.
    pub changes: Vec<FieldChange>,
    /// The images that the version's image names resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
}

/// The deployment of a version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VersionDeployment {
    /// The deployment's ID, for example `d17`.
    pub id: String,
    /// The deployment's status.
    pub status: DeploymentState,
    /// The reason for the status; may be empty.
    pub reason: String,
}

/// A changed field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldChange {
    /// The field's path in the job file, for example `tasks.web.environment.MODE`.
    pub field: String,
    /// The old value; absent if the field was added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The new value; absent if the field was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}
