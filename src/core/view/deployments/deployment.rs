//! Deployments: the change of a job from one version to the next.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::checks::DeploymentSteps;
use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::jobs::job::Failure;
use crate::model::deployments::deployment::DeploymentStatus;

/// A [deployment](/ui/manual/terms#words), as the API returns it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentRow {
    /// The deployment's ID, for example `d17`; never reused.
    pub id: String,
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The new version.
    pub version: u64,
    /// The job's last healthy version before this deployment. Absent if the job had no healthy
    /// version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The strategy: `rolling`, `canary` or `blue-green`.
    pub strategy: String,
    /// The deployment's status.
    pub status: DeploymentState,
    /// The reason why the deployment is in this status; may be empty.
    pub reason: String,
    /// A stable, machine-readable code for why the deployment is in its status. The field `reason`
    /// says the same in words. Not every reason has a code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The reason why the deployment failed. Present only if the job was then reverted to an
    /// earlier version. It is the text of the field `reason` without the part about the revert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The deployment's progress, counted in replicas. Absent if the job has a newer deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<DeploymentProgress>,
    /// What the deployment is waiting for; absent if it is finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<DeploymentWait>,
    /// Whether the deployment is waiting to be promoted. Promotion is the approval to replace the
    /// remaining old replicas. A canary deployment waits for this approval once its first few new
    /// replicas (the canaries) are ready. A blue-green deployment waits once all of its new
    /// replicas are ready.
    pub needs_promotion: bool,
    /// The steps of a canary deployment, with the measurements that compare the old and the new
    /// version. Absent if the deployment has no steps or skips them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<DeploymentSteps>,
    /// The time when the deployment was promoted. Promotion lets a canary or blue-green deployment
    /// replace the remaining old replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_at: Option<Time>,
    /// The ID of the failed deployment that this deployment undoes. Present only if this deployment
    /// returns the job to an earlier version after such a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// If this deployment failed and was reverted, the ID of the deployment that returns the job to
    /// the earlier version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverted_by: Option<String>,
    /// The failures of replicas, if the deployment has failed. At most 3 replicas are listed. Each
    /// entry has the replica's last failure and last lines of output. This field is left out in
    /// lists of deployments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// When the version was submitted.
    pub started_at: Time,
    /// The time of the last change of the deployment's status.
    pub changed_at: Time,
}

open_enum! {
    /// The state of a [deployment](/ui/manual/terms#words). `running`: the deployment is in
    /// progress, or waits for promotion. `paused`: the deployment waits to be resumed.
    /// `successful`: all replicas run the new version and are ready. `failed`: the deployment has
    /// failed or was aborted. `superseded`: the deployment has ended because the job got a newer
    /// version or was stopped.
    DeploymentState {
        Running = "running",
        Paused = "paused",
        Successful = "successful",
        Failed = "failed",
        Superseded = "superseded",
    }
}

impl From<DeploymentStatus> for DeploymentState {
    fn from(status: DeploymentStatus) -> Self {
        match status {
            DeploymentStatus::Running => Self::Running,
            DeploymentStatus::Paused => Self::Paused,
            DeploymentStatus::Successful => Self::Successful,
            DeploymentStatus::Failed => Self::Failed,
            DeploymentStatus::Superseded => Self::Superseded,
        }
    }
}

/// The progress of a [deployment](/ui/manual/terms#words), counted in replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentProgress {
    /// Replicas that will run the new version in the end.
    pub wanted: u32,
    /// Replicas that already run the new version, ready or not.
    pub updated: u32,
    /// The number of replicas that run the new version, and have been ready for at least the time
    /// that the job file sets as `min_healthy`.
    pub ready: u32,
    /// Replicas of older versions that keep running for now.
    pub old: u32,
}

/// What an unfinished [deployment](/ui/manual/terms#words) is waiting for, in the deployment's
/// status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentWait {
    /// What the deployment is waiting for, as a phrase that can follow "waiting for", for example
    /// `web.3 to become ready`.
    pub what: String,
    /// The time when the wait began.
    pub since: Time,
    /// The time at which the deployment stops waiting automatically. Absent if the wait has no
    /// fixed end time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// A text that says what happens when the waiting time is over. For example, a replica may
    /// count as healthy from then on. Empty if the wait has no fixed end time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub then: String,
}

/// A request to abort a [deployment](/ui/manual/terms#words) that is in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AbortRequest {
    /// Whether to revert to the last healthy version [default: true].
    #[serde(default = "yes")]
    pub revert: bool,
}

fn yes() -> bool {
    true
}

impl Default for AbortRequest {
    fn default() -> Self {
        Self { revert: true }
    }
}

/// A request to roll a job back to an earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The version to roll back to [default: the last healthy version that differs from the current
    /// one]. The default skips versions from a release (a set of jobs submitted together) that
    /// failed and was undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Accepts that a job starts without the data that it has now, for example on an empty volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}
