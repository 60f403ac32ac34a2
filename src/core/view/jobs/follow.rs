//! What a client follows after a write, with `POST /v1/progress`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What to wait for after a write. Responses to writes have it as `follow`; send it as the body of
/// `POST /v1/progress`. Several can be merged by joining their lists.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Follow {
    /// The versions that are to be up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub jobs: Vec<FollowedVersion>,
    /// The releases that are to end, with their removals and their automatic undo.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<FollowedRelease>,
    /// The jobs that are to stop.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<FollowedStop>,
    /// The sync that is to be applied and deployed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sync: Option<FollowedSync>,
}

impl Follow {
    /// One version of a job.
    pub fn version(job: String, version: u64, goal: VersionGoal) -> Self {
        Self { jobs: vec![FollowedVersion { job, version, goal }], ..Self::default() }
    }

    /// Adds what another write has returned.
    pub fn extend(&mut self, other: Self) {
        self.jobs.extend(other.jobs);
        self.releases.extend(other.releases);
        self.stops.extend(other.stops);
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A version of a job to wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowedVersion {
    /// The job, as `PROJECT/JOB`, or as `JOB` for the project `default`.
    pub job: String,
    /// The version. Later ones with the same definition, as after scaling, continue it.
    pub version: u64,
    /// What ends the wait.
    #[serde(default)]
    pub goal: VersionGoal,
}

/// What ends the wait for a version. `up`: it is up, or needs an operator; the jobs that restart
/// after it are waited for too. `submitted`: the same, but a job that it depends on may have yet to
/// be submitted. `scaled`: it has its number of replicas, also after a failed deployment.
/// `deployed`: its deployment has ended, also one that needs a promotion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VersionGoal {
    #[default]
    Up,
    Submitted,
    Scaled,
    Deployed,
}

/// A [release](/ui/manual/terms#words) to wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowedRelease {
    /// The release's project.
    pub project: String,
    /// The release's number.
    pub number: u64,
}

/// A job whose replicas are to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowedStop {
    /// The job, as `PROJECT/JOB`, or as `JOB` for the project `default`.
    pub job: String,
    /// Whether the job has to be deleted too.
    #[serde(default)]
    pub purge: bool,
    /// The nodes on which the job had replicas at its stop. A deleted job no longer names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

/// A sync of a source to wait for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowedSync {
    /// The source's project.
    pub project: String,
    /// The source's name.
    pub source: String,
    /// After a change of the source's settings, its `last_sync` at that time. Without it, the sync
    /// or rollback that was requested last is waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<u64>,
    /// Whether the wait ends once the commit is applied, before its jobs are up.
    #[serde(default)]
    pub until_applied: bool,
}
