//! Releases: one submission of several jobs, its progress, and its undo.
//!
//! | route | query | request | reply |
//! |---|---|---|---|
//! | `POST /v1/releases` | `ProjectWrite` | [`ReleaseRequest`] | `SubmitReply` |
//! | `POST /v1/plan/release`, the dry run | `ProjectRead` | [`ReleaseRequest`] | [`ReleasePlan`] |
//! | `GET /v1/releases`, newest first | `ListJobs` | | a `Page` of [`ReleaseRow`] |
//! | `GET /v1/releases/{number}` | `ProjectRead` | | [`ReleaseRow`] |
//! | `POST /v1/releases/{number}/undo` | `ProjectWrite` | [`UndoRequest`] | [`UndoReply`] |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::job::BlockingJob;
use super::open_enum::open_enum;
use super::plan::JobPlan;
use super::time::Time;

/// The job files of a release, and the jobs that leave with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseRequest {
    /// The job files; at least one.
    pub files: Vec<ReleaseFile>,
    /// The jobs to stop once the others are up, as `PROJECT/JOB`, or `JOB` in the project `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removes: Vec<String>,
    /// Whether the failure of one job undoes the others.
    #[serde(default)]
    pub atomic: bool,
    /// Whether to resolve image names again, at their registry, and replace the replicas whose
    /// image has changed.
    #[serde(default)]
    pub pull: bool,
    /// For names of pushed images, the digest for each platform, as a push has returned them. The
    /// jobs of their project get exactly these, also if the name was pushed again meanwhile.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pushed: BTreeMap<String, BTreeMap<String, String>>,
    /// The version that the job must currently have; 0: the job must not exist. Requires one job,
    /// without `removes` and `atomic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
}

/// A job file of a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseFile {
    /// The file's name in messages.
    pub name: String,
    /// The file's contents.
    pub text: String,
    /// `application/yaml`, `application/json` or `application/toml` [default: detected, also a
    /// Compose file].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The variables of a Compose file, as the text of a `.env` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<String>,
}

/// The release that a submission has made or continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmittedRelease {
    /// The owning project.
    pub project: String,
    /// The release's number in its project.
    pub number: u64,
    /// Whether the submission has made it; otherwise an earlier one of the same jobs has.
    pub created: bool,
}

/// What submitting a release would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReleasePlan {
    /// The plans of the jobs, in the order of the files.
    pub jobs: Vec<JobPlan>,
    /// The jobs that would be stopped.
    pub removals: Vec<PlannedRemoval>,
}

/// A job that a release would stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedRemoval {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// Whether it would stop before the other jobs are up.
    pub early: bool,
    /// When it would stop, and why, for example `would stop when the other jobs are up`.
    pub message: String,
}

/// A release, with where its jobs stand now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseRow {
    /// The owning project.
    pub project: String,
    /// The release's number in its project.
    pub number: u64,
    /// The time of the submission.
    pub at: Time,
    /// The caller that has made it.
    pub by: String,
    /// Whether the failure of one job undoes the others.
    pub atomic: bool,
    /// `deploying` or `blocked` while it is open; then `succeeded`, `failed` or `superseded`.
    pub state: ReleaseState,
    /// The reason for the state, in one line; may be empty.
    pub message: String,
    /// Whether it is about to be undone, because it is atomic and one of its jobs has failed.
    pub undoing: bool,
    /// The number of the release that it undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<u64>,
    /// The number of its last undo, which may not have succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<u64>,
    /// The state of that release, while it is kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_state: Option<ReleaseState>,
    /// Why it was not undone, although it is atomic and has failed; of an undo, why a job could not
    /// return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_refusal: Option<String>,
    /// The jobs that it has changed, and the unchanged ones that were not up yet.
    pub jobs: Vec<ReleaseJobRow>,
    /// The jobs that leave with it.
    pub removals: Vec<RemovalRow>,
    /// The number of its jobs that are left out, since the caller may not read them.
    pub hidden: u64,
}

open_enum! {
    /// The state of a release. It is `blocked` while a job has failed or waits for an operator; a
    /// retry can still make it succeed. It is `superseded` if a job was redefined before its end.
    ReleaseState {
        Deploying = "deploying",
        Blocked = "blocked",
        Succeeded = "succeeded",
        Failed = "failed",
        Superseded = "superseded",
    }
}

/// A job of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseJobRow {
    /// The job's name in the release's project.
    pub job: String,
    /// The job's type; absent if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#type: Option<String>,
    /// The version to which an undo returns; absent if the job was new or stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
    /// The version that first had the definition which the release has given the job.
    pub after: u64,
    /// The job's current version; absent if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Where the job stands with the release's definition.
    pub state: ReleaseJobState,
    /// Whether an undo has not returned it yet, since it keeps its routes until another job is up.
    /// `version` is then still the one that is undone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deferred: bool,
    /// Healthy replicas with the release's definition.
    pub healthy_new: u32,
    /// Healthy replicas with another definition.
    pub healthy_other: u32,
    /// What the job waits for, or why it has failed, in one line; may be empty.
    pub message: String,
    /// The job that keeps this one from starting until an operator acts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<BlockingJob>,
}

open_enum! {
    /// Where a job stands with the definition of a release. A batch job is `up` once it has
    /// completed. A job is `reverted` if it has gone back by itself, and `redefined` if a caller or
    /// an undo has given it another definition.
    ReleaseJobState {
        Up = "up",
        Deploying = "deploying",
        Failed = "failed",
        Reverted = "reverted",
        Stopped = "stopped",
        Redefined = "redefined",
    }
}

/// A job that leaves with a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovalRow {
    /// The job's name in the release's project.
    pub job: String,
    /// Whether the release has stopped the job.
    pub state: RemovalState,
    /// Why it was stopped: `replaced` or `never_up`; or before its successors were up, for their
    /// `port`, `volume`, `host_path`, `device`, `host_name`, `quota` or `capacity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The state in words, with the remedy for a removal that was left undone.
    pub message: String,
}

open_enum! {
    /// The state of a removal. It is `left_undone` if the release has ended and the job still runs,
    /// and `cancelled` if the job was submitted again or stopped by other means, or after an undo.
    RemovalState {
        Pending = "pending",
        Stopped = "stopped",
        LeftUndone = "left_undone",
        Cancelled = "cancelled",
    }
}

/// A request to undo a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UndoRequest {
    /// The names of the release's jobs that stay as they are.
    pub except: Vec<String>,
    /// Whether to only return what would change.
    pub dry_run: bool,
}

/// What an undo has changed, or would change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoReply {
    /// The owning project.
    pub project: String,
    /// The number of the release that is undone.
    pub undoes: u64,
    /// The number of the new release; absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
    /// The jobs that return to an earlier version.
    pub returns: Vec<UndoReturn>,
    /// The jobs that the release has added, which stop when the others are up.
    pub stops: Vec<String>,
    /// The jobs that have their earlier definition already.
    pub unchanged: Vec<String>,
    /// Warnings, for example about a secret that has changed since.
    pub warnings: Vec<String>,
    /// What an undo does not return, in words: data and secrets.
    pub note: String,
}

/// A job that returns to an earlier version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoReturn {
    /// The job's name in the release's project.
    pub job: String,
    /// The job's type. A `batch` job gets its earlier definition without a run.
    pub r#type: String,
    /// The version to which it returns.
    pub to: u64,
    /// The new version, which has the definition of `to`; absent in a dry run, and if the job keeps
    /// its routes until another one can take them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}
