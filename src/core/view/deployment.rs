//! Deployments: the change of a job from one version to the next.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::checks::DeploymentSteps;
use super::job::Failure;
use super::time::Time;
use crate::model::deployment::DeploymentStatus;
use crate::open_enum::open_enum;

/// The change of a service or system job from one version to the next.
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
    /// The last healthy version before the new one; absent if there was none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// The strategy: `rolling`, `canary` or `blue-green`.
    pub strategy: String,
    /// The deployment's status.
    pub status: DeploymentState,
    /// The reason why the deployment is in this status; may be empty.
    pub reason: String,
    /// A stable code for `reason`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// The text of `reason` without the revert, if the deployment was reverted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The deployment's progress; absent if there is a newer deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<DeploymentProgress>,
    /// What the deployment is waiting for; absent if it is finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<DeploymentWait>,
    /// Whether all canaries or the whole second set are ready, and the deployment is waiting for
    /// promotion.
    pub needs_promotion: bool,
    /// The deployment's steps, with the figures of both versions; absent if it has none or skips
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<DeploymentSteps>,
    /// The time when the deployment was promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_at: Option<Time>,
    /// The failed deployment that this one reverts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// The deployment that reverts this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverted_by: Option<String>,
    /// The last failure of a failed deployment's replicas, with the end of their output; at most 3.
    /// Absent in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// When the version was submitted.
    pub started_at: Time,
    /// The time of the last change of the deployment's status.
    pub changed_at: Time,
}

open_enum! {
    /// The state of a deployment.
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

/// The progress of a deployment, in replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentProgress {
    /// Replicas that will run the new version in the end.
    pub wanted: u32,
    /// Replicas that already run the new version, ready or not.
    pub updated: u32,
    /// Updated replicas that have been ready for `min_healthy`.
    pub ready: u32,
    /// Replicas of older versions that keep running for now.
    pub old: u32,
}

/// What a deployment is waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeploymentWait {
    /// A phrase that fits after "waiting for": `web.3 to become ready`.
    pub what: String,
    /// The time when the wait began.
    pub since: Time,
    /// When the wait ends by itself; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// The action at the time `until`; empty without `until`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub then: String,
}

/// A request to abort a deployment.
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
    /// The version to roll back to [default: the last healthy one that differs from the current
    /// one, and is not of a release that failed and was undone].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}
