//! Jobs: rows of the list, status, versions, and requests that change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::allocation::{AllocationRow, AllocationState};
use super::autoscale::AutoscaleStatus;
use super::follow::Follow;
use super::incident::IncidentRow;
use crate::alerts::anomaly::AnomalyRow;
use crate::deployments::deployment::{DeploymentRow, DeploymentState};
use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::mesos::framework::FrameworkStatus;
use crate::runs::run::{RunRow, ScheduleRow};
use crate::sources::source::{CommitRow, JobSource};

/// The summary of a job, as the list of jobs returns it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobRow {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The current version, from 1.
    pub version: u64,
    /// The job's type: `service`, `batch`, `system`, `workflow` or `framework`. A job of the type
    /// `framework` holds the tasks that an external Mesos scheduler launches.
    pub r#type: String,
    /// The job's state, whose meaning depends on the job's type.
    ///
    /// - Services and system jobs: `pending` (no replica is placed), `starting`, `updating` (old
    ///   replicas run until they are replaced), `running` (all replicas are ready and up to date),
    ///   `degraded` (some replicas are ready), `failed` (no replica is ready, and some have
    ///   failed), `exited` (all have exited with code 0, and are not restarted), `stopping`,
    ///   `stopped`.
    /// - Batch jobs: `pending`, `starting`, `running`, `complete`, `failed`, `stopping`, `stopped`.
    /// - Workflows: `running` while a run has not ended, `failed` if the last run has failed,
    ///   otherwise `waiting` (for the next run), or `stopped` after a request to stop the job.
    /// - Frameworks: `running` while connected, `degraded` while disconnected, `stopping`,
    ///   `stopped`.
    pub state: JobState,
    /// The number of replicas that the job should have. For a system job, this is the number of
    /// suitable nodes. For a workflow, this is the number of unfinished runs. For a job that holds
    /// the tasks of an external Mesos scheduler (a framework), this is the number of unfinished
    /// tasks.
    pub desired: u32,
    /// Replicas with all tasks running.
    pub running: u32,
    /// Replicas that pass their checks and receive traffic.
    pub healthy: u32,
    /// The number of the service's replicas that have exited with code 0 and will not be restarted.
    #[serde(default)]
    pub exited: u32,
    /// The number of replicas that have the job's current version, and that are healthy or have
    /// exited with code 0.
    pub up_to_date: u32,
    /// The number of failing replicas. A replica counts if it has failed. A replica that was
    /// rescheduled after a failure also counts, until it is healthy.
    pub failing: u32,
    /// The job's priority, from 1 (lowest) to 100.
    pub priority: u8,
    /// A one-line explanation of why some replicas are not ready. If there is nothing to explain,
    /// the line summarizes the job's recent failures instead. May be empty.
    pub message: String,
    /// How often a failure has caused one of the job's replicas to be restarted or rescheduled. The
    /// count starts when the job is created.
    #[serde(default)]
    pub restarts: u64,
    /// The number of out-of-memory kills in the job's tasks since the job was created.
    #[serde(default)]
    pub oom_kills: u64,
    /// A summary of the job's ongoing [incident](/ui/manual/terms#words). The summary is absent
    /// once 15 minutes have passed without a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub incident: Option<String>,
    /// The time when the job was first submitted.
    pub created_at: Time,
    /// The time of the last change by a user.
    pub changed_at: Time,
}

open_enum! {
    /// The state of a job. A service or system job is `pending` (no replica is placed), `starting`,
    /// `updating` (old replicas are being replaced), `running`, `degraded` (only some replicas are
    /// ready), `failed`, or `exited` (all replicas have exited with code 0, and are not restarted).
    /// A batch job is `complete` when it has succeeded. A workflow is `waiting` between its runs.
    /// Any job is `stopping` and then `stopped` after a request to stop it.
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

/// The response with the detailed status of one job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobStatus {
    /// The job's name, type and state, and the counts of its replicas. `GET /v1/jobs` returns the
    /// same summary.
    #[serde(flatten)]
    pub row: JobRow,
    /// One line that says what state the job is in, and why.
    #[serde(default)]
    pub sentence: String,
    /// The [release](/ui/manual/terms#words) that the job runs, or has last run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<JobRelease>,
    /// The [source](/ui/manual/terms#words) that manages the job, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<JobSource>,
    /// The job's latest deployments, newest first.
    #[serde(default)]
    pub deployments: Vec<DeploymentRow>,
    /// The definition of the job's current version, in the format of a job file. Passwords are left
    /// out.
    #[schema(value_type = Object)]
    pub spec: Value,
    /// Whether the job is being purged. Such a job was stopped, and will be deleted once all of its
    /// allocations have ended.
    pub purged: bool,
    /// A row for each replica that the job should have, and for each allocation that is still
    /// stopping. At most 1000 rows are included; list the job's allocations to get all.
    pub allocations: Vec<AllocationRow>,
    /// Why replicas are not placed; absent if all are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<Unplaced>,
    /// The last failure of each failing replica; at most 50.
    pub failures: Vec<Failure>,
    /// The job's last [incidents](/ui/manual/terms#words), newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<IncidentRow>,
    /// The job's ongoing anomalies: metrics that are currently outside their expected range.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub anomalies: Vec<AnomalyRow>,
    /// The autoscaler's last decision, which explains the job's current number of replicas. Present
    /// only if the job is autoscaled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<AutoscaleStatus>,
    /// Whether the job can be rolled back. This needs an earlier version that was healthy, and
    /// whose replicas are configured differently from the current ones. A different number of
    /// replicas is not enough.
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
    /// Only for a job that was submitted as an app or pod through orch's Marathon-compatible API.
    /// Lists the fields of the Marathon definition that orch does not apply exactly as written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmet: Vec<String>,
    /// The exact container images that the job's current version uses. Each entry says which image
    /// a name in the job file was resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
    /// The named volumes that the job's replicas use. A volume has one row for each node that holds
    /// data of the volume. At most 20 rows are included.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<crate::volumes::volume::JobVolume>,
    /// Warnings about what may not work as expected. For example, the job's image may declare a
    /// volume that the job file does not name, so that the volume's data is lost when a replica is
    /// replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The job's warnings about problems that orch can detect only after trying to start a replica,
    /// for example a missing image. Each of these warnings also appears in the field `warnings`,
    /// which lists all warnings about the job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub start_warnings: Vec<String>,
    /// A job on which this job depends, and which has a problem that an operator must fix. Until
    /// the problem is fixed, this job can't start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<BlockingJob>,
    /// The jobs that orch restarts after each update of this job, because their `depends_on` names
    /// this job with `restart: true`. Only jobs of the same project are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts_jobs: Vec<String>,
    /// The status of the Mesos [framework](/ui/manual/terms#words) that launches the job's tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub framework: Option<FrameworkStatus>,
    /// The earlier version that the current version only adjusts: if version 4 only scaled version
    /// 3, the value is 3. Adjustments are scaling, a change of CPU or memory, a changed secret or
    /// variable, and a restart after a dependency's update. Absent after other changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived_from: Option<u64>,
}

/// The [release](/ui/manual/terms#words) of a job, in the job's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct JobRelease {
    /// The release's number in its project.
    pub number: u64,
    /// The commit from which the release was submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<crate::encoding::checkout::CheckoutCommit>,
    /// Both in one line, with what differs from them: an image of another commit, or a later change.
    pub message: String,
}

/// The exact container image that a version of a job uses. The job file gives only an image name,
/// such as `nginx:1`. This object records the image to which orch resolved that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PinnedImage {
    /// The name in the job file.
    pub name: String,
    /// The image's digest in its registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// The image's IDs on the nodes. Present only if the image was not pulled, but was built or
    /// loaded directly on those nodes. At most 5 IDs are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub local_ids: Vec<String>,
    /// The digest of the image's configuration (its OCI config) for each platform. The key is the
    /// platform. Present only if the image was pushed to the project's image store in the cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pushed: BTreeMap<String, String>,
    /// Whether orch runs the health check that the image defines with `HEALTHCHECK`.
    pub checked: bool,
}

/// A dependency that prevents a job from starting, in the status of the job that waits. The
/// dependency, called the blocking job, has a problem that an operator must solve. It can be a
/// direct dependency, or a dependency of a dependency.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockingJob {
    /// The name of the blocking job, in the form that the command `orch status` accepts.
    pub job: String,
    /// Whether the blocking job exists.
    pub exists: bool,
    /// The problem of the blocking job, and the remedy.
    pub message: String,
}

/// A port that is exposed through [proxies](/ui/manual/terms#words), in the status of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExposedPort {
    /// The port's name.
    pub port: String,
    /// Where clients reach this port through the proxies. An entry is either a host name with a URL
    /// path, such as `shop.example.org/admin`, or a listening port of the proxies, such as `port
    /// 10000`.
    pub places: Vec<String>,
    /// The URLs at which the port is reached. Each key is a host name followed by a path, and the
    /// value is the corresponding full URL. A URL is listed only while a proxy serves that URL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub urls: BTreeMap<String, String>,
    /// The names of the load balancer options that the job file sets for this port, for example
    /// `auth`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// The problems of the exposed port, in words. For example, a proxy can't reach the job, has
    /// not seen the job's last change, or could not open a listening port. The list also has
    /// warnings about the load balancer options that the job file sets for the port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The proxies that have not yet confirmed the job's last change. Proxies are listed here only
    /// during the first few seconds after the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_proxies: Vec<String>,
}

/// The explanation of why no node was found for some replicas of a job. It is part of a job's
/// status or plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unplaced {
    /// Number of unplaced replicas.
    pub replicas: u32,
    /// Number of nodes that were checked.
    pub nodes: u32,
    /// Whether a replica can never be placed on the current nodes, even if nothing else ran on
    /// those nodes.
    pub never_fits: bool,
    /// The reasons why nodes can't take a replica. Each entry has one reason, and the number of
    /// nodes with that reason. The most frequent reason comes first.
    pub refusals: Vec<Refusal>,
    /// The explanation in one sentence.
    pub message: String,
    /// A short explanation of why the replicas are not placed. The explanation leaves out the
    /// reasons of individual nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
}

/// One reason why the scheduler can't place a job's replica on some nodes, with the number of these
/// nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Refusal {
    /// The reason in words, for example `not enough free memory` or `constraint attr.zone != c`.
    pub reason: String,
    /// A stable, machine-readable code for why these nodes can't take the replica. The field
    /// `reason` says the same in words. Not every reason has a code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// Number of nodes with this reason.
    pub nodes: u32,
}

/// The last failure of a replica, in the status of a job or a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failure {
    /// The ID of the allocation that failed, for example `a17`.
    pub id: String,
    /// The replica number.
    pub index: u32,
    /// The version of the job.
    #[serde(default)]
    pub version: u64,
    /// The allocation's node.
    pub node: String,
    /// The name of the task that failed.
    pub task: String,
    /// The state of the allocation.
    pub state: AllocationState,
    /// The last error.
    pub error: String,
    /// The exit code with which the task last exited. It is 128 + N if signal N ended the task.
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

/// The response to a submission of job files. Jobs of a project that are submitted together form a
/// numbered release, which can be undone as a whole. If the request also names jobs to remove, the
/// release stops them once the submitted jobs are up. If the server can't create a release, for
/// example because the jobs together are too large, it submits the jobs one by one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmitReply {
    /// The jobs, one per document of the job file, in order.
    pub jobs: Vec<SubmittedJob>,
    /// The releases that the submission has created, at most one per project. The list is empty if
    /// the submission has only one job, or if the submission needs no changes. The list is also
    /// empty if the server had to submit the jobs one by one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<crate::deployments::release::SubmittedRelease>,
    /// The jobs that the request asked to remove, and that the server has already stopped. This
    /// list is filled only if the submission created no release. If there is a release, the jobs
    /// are stopped later, as part of the release.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stopped: Vec<String>,
    /// The jobs that still run because an earlier release, which was asked to remove them, ended
    /// before it had stopped them. Each entry is `PROJECT/JOB`. The server checks only releases
    /// that include one of this request's jobs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left_undone: Vec<String>,
    /// The names of the pushed images that the request has set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<crate::images::PushedImageView>,
    /// The secrets that the request has changed, each as `PROJECT/NAME`, or as `NAME` for the
    /// project `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// What to send to `POST /v1/progress`, to wait for the outcome.
    #[serde(default, skip_serializing_if = "Follow::is_empty")]
    pub follow: Follow,
}

/// The result for one job, in the response to a submission of job files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmittedJob {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The job's current version.
    pub version: u64,
    /// Whether the submission changed or created the job, and so made a new version of the job.
    pub changed: bool,
    /// Whether it is unchanged, but restarts for a job that it depends on, or for a secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restarted: bool,
    /// Warnings, for example that no node fits the job.
    pub warnings: Vec<String>,
    /// The job's named volumes that are new to the cluster. Such a volume starts empty, unless the
    /// job's node already has a volume of that name that orch does not know about. The job then
    /// uses that volume and its data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_volumes: Vec<String>,
    /// The image names that now refer to a different image than before, for example because a tag
    /// points to a newer image. Each entry has the old and the new value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_changes: Vec<FieldChange>,
    /// The fields in which the new version differs from the one before, with their values hidden.
    /// Empty for a new job, and for a caller that may not read the job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<FieldChange>,
}

/// The response to a request that changes one job, for example to scale or stop it.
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
    /// Warnings about side effects of the change. A warning can be about the job's volumes, or
    /// about other jobs of the same release. A warning can also be about a batch job that must
    /// succeed before this job starts, such as a database migration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// What to send to `POST /v1/progress`, to wait for the outcome.
    #[serde(default, skip_serializing_if = "Follow::is_empty")]
    pub follow: Follow,
}

/// A request to change the number of replicas of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScaleRequest {
    /// The new number of replicas.
    pub replicas: u32,
    /// How long an autoscaled service keeps the requested number of replicas before autoscaling
    /// resumes, for example `2h` [default: 1h].
    #[serde(rename = "for", default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,
}

/// One version in a job's history. Each change of a job creates a new version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobVersionRow {
    /// The version's number, from 1.
    pub version: u64,
    /// The time when the version was created.
    pub at: Time,
    /// The change that created the version: `created`, `updated`, `scaled`, `reverted` (after a
    /// failed deployment), `rolled back`, `restarted`, `configured` (a variable that the job uses
    /// has changed), `secret changed`, `image changed`, `dependency changed` (restarted after the
    /// update of a job that it depends on), `resized` (only CPU or memory has changed).
    pub change: String,
    /// Whether this is the current version.
    pub current: bool,
    /// Whether this version has ever had all replicas ready. If so, a rollback may choose this
    /// version.
    #[serde(default)]
    pub was_healthy: bool,
    /// Whether this version is the default target of a rollback. The default applies when a
    /// rollback request names no version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rollback_target: bool,
    /// The risks of rolling back to this version. One risk is that the version belongs to a release
    /// that was undone. The other is that the version never ran successfully, and would start
    /// without waiting for a batch job that it depends on, such as a database migration.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollback_warnings: Vec<String>,
    /// The Git commit from which the version was deployed. Set only if the cluster itself deployed
    /// this version from a Git repository (GitOps).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The earliest version whose replicas are configured exactly like the replicas of this
    /// version. The number of replicas may differ. For example, if version 4 only scaled version 3,
    /// then version 4 has the value 3. Not set if there is no such earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_as: Option<u64>,
    /// The deployment that rolled out this version. Absent for batch jobs. Also absent once the
    /// record of the deployment has expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<VersionDeployment>,
    /// The changes since the previous version; empty for the oldest version that the cluster still
    /// stores.
    pub changes: Vec<FieldChange>,
    /// The images that the version's image names resolved to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PinnedImage>,
}

/// The deployment that rolled out one version of a job, in the job's history of versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VersionDeployment {
    /// The deployment's ID, for example `d17`.
    pub id: String,
    /// The deployment's status.
    pub status: DeploymentState,
    /// The reason for the status; may be empty.
    pub reason: String,
}

/// A field of a job file that differs between two versions of the job, with its old and new value.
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

/// A request to stop several jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StopRequest {
    /// The jobs, each as `PROJECT/JOB`, or as `JOB` for the project `default`.
    pub jobs: Vec<String>,
    /// Whether each job is deleted with its history when its replicas have stopped.
    #[serde(default)]
    pub purge: bool,
}

/// The response to a request to stop several jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopReply {
    /// The jobs, in the order in which they were stopped.
    pub jobs: Vec<JobChanged>,
    /// What to send to `POST /v1/progress`, to wait for the outcome.
    #[serde(default, skip_serializing_if = "Follow::is_empty")]
    pub follow: Follow,
}
