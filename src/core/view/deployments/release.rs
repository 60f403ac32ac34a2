//! Releases: one submission of several jobs, its progress, and its undo.
//!
//! | route | query | request | reply |
//! |---|---|---|---|
//! | `POST /v1/releases` | `ProjectWrite` | [`ReleaseRequest`] | `SubmitReply` |
//! | `POST /v1/plan/release`, the dry run | `ProjectRead` | [`ReleaseRequest`] | [`ReleasePlan`] |
//! | `GET /v1/releases`, newest first | [`ListReleases`] | | a `Page` of [`ReleaseRow`] |
//! | `GET /v1/releases/{number}` | `ProjectRead` | | [`ReleaseRow`] |
//! | `POST /v1/releases/{number}/undo` | `ProjectWrite` | [`UndoRequest`] | [`UndoReply`] |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::encoding::checkout::CheckoutCommit;
use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::jobs::follow::Follow;
use crate::jobs::job::BlockingJob;
use crate::jobs::plan::JobPlan;
use crate::query::ConsistencyChoice;

/// The `reason_code` of a refusal that `accept_empty` overrides.
pub const EMPTY_VOLUME: &str = "empty_volume";
/// The `reason_code` of a refusal that ends when the older volume is chosen.
pub const OLDER_VOLUME: &str = "older_volume";
/// The `reason_code` of a refusal that ends when the services of a network have stopped.
pub const NETWORK_IN_USE: &str = "network_in_use";

/// A request for a release: several jobs that are submitted together, and can be tracked and undone
/// as one unit. A release can also stop jobs that are no longer needed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseRequest {
    /// The job files; at least one.
    pub files: Vec<ReleaseFile>,
    /// The jobs to stop once the submitted jobs are up. Each is written as `PROJECT/JOB`, or as
    /// `JOB` for the project `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removes: Vec<String>,
    /// Whether the cluster automatically undoes the whole [release](/ui/manual/terms#words) if one
    /// of the release's jobs fails. If absent, it does wherever an undo is possible. If true, a
    /// release that can't be undone is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub atomic: Option<bool>,
    /// The commit from which the files and the `images` come.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CheckoutCommit>,
    /// Whether to check the container registries for newer images under the same names and tags. If
    /// a job's image has changed, the job's replicas are replaced.
    #[serde(default)]
    pub pull: bool,
    /// The digests of images that you have pushed to the cluster, as `{IMAGE: {PLATFORM: DIGEST}}`.
    /// The jobs then use exactly these images, even if someone has since pushed others under the
    /// same names. A digest applies only to the jobs of the project to which the image was pushed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pushed: BTreeMap<String, BTreeMap<String, String>>,
    /// Makes the request conditional: it succeeds only if the job's current version is this number.
    /// With 0, the job must not exist yet. This field is allowed only if the request submits
    /// exactly one job. It can't be combined with `removes` or `atomic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// Accepts that a job starts without the data that it has now, for example on an empty volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
    /// Secrets to write first, unless the jobs are refused. Each key is `PROJECT/NAME`, or `NAME` for
    /// the project `default`; the values are in base64.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub secrets: BTreeMap<String, String>,
    /// By project, images whose layers were uploaded. Their names are set first, unless the jobs are
    /// refused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, Vec<crate::images::ImagePush>>,
}

/// Parameters for listing [releases](/ui/manual/terms#words).
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ListReleases {
    /// Only this project [default: all].
    pub project: Option<String>,
    /// The [consistency](/ui/manual/api#requests) of the read [default: linearizable].
    pub consistency: ConsistencyChoice,
    /// Maximum number of rows.
    pub limit: Option<usize>,
    /// The `next_cursor` of the previous page.
    pub cursor: Option<String>,
    /// Whether to list only the releases that are live.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub live: bool,
}

/// A job file of a release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReleaseFile {
    /// The name by which error messages and warnings refer to the file.
    pub name: String,
    /// The file's contents.
    pub text: String,
    /// The file's format: `application/yaml`, `application/json` or `application/toml`. If absent,
    /// the format is detected from the text, which may then also be a Compose file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// The variables of a Compose file, as the text of a `.env` file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<String>,
}

/// The part of a job submission's response that identifies the [release](/ui/manual/terms#words).
/// With the release's number, you can follow and undo the jobs as one unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SubmittedRelease {
    /// The owning project.
    pub project: String,
    /// The release's number in its project.
    pub number: u64,
    /// Whether this request created a new release. If false, the same jobs were already submitted
    /// earlier, and the response identifies the release of that earlier submission.
    pub created: bool,
}

/// The response to a request to plan a release. It shows what would change if the request's jobs
/// were submitted together. Nothing is changed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReleasePlan {
    /// The plans of the jobs, in the order of the files.
    pub jobs: Vec<JobPlan>,
    /// The jobs that would be stopped.
    pub removals: Vec<PlannedRemoval>,
}

/// A job that a [release](/ui/manual/terms#words) would stop, in the response to a request to plan
/// the release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedRemoval {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// Whether this job would be stopped early. Normally, a release first waits until the submitted
    /// jobs are running successfully. This job is stopped early if a submitted job needs one of
    /// this job's resources, such as a port. This job is also stopped early if it has never run
    /// successfully.
    pub early: bool,
    /// When the job would stop, and why, for example `would stop when the other jobs are up`.
    pub message: String,
}

/// A response that describes a [release](/ui/manual/terms#words), with the current state of its
/// jobs. An undo is itself recorded as a new release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseRow {
    /// The owning project.
    pub project: String,
    /// The release's number in its project.
    pub number: u64,
    /// The time of the submission.
    pub at: Time,
    /// The caller that submitted the release.
    pub by: String,
    /// Whether the cluster automatically undoes the whole [release](/ui/manual/terms#words) if one
    /// of the release's jobs fails.
    pub atomic: bool,
    /// The release's state. A release in progress is `deploying` or `blocked`. `blocked` means that
    /// one of the release's jobs has failed or waits for an operator. An ended release is
    /// `succeeded`, `failed` or `superseded`. `superseded` means that one of the jobs was changed
    /// again before the release ended.
    pub state: ReleaseState,
    /// The reason why the release is in its current state, in one line. It may be empty.
    pub message: String,
    /// Whether this is the last successful release of its application, and that still runs.
    #[serde(default)]
    pub live: bool,
    /// The commit from which it was submitted. An undo has that of the release to which it returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CheckoutCommit>,
    /// All jobs of its application that the caller may read, also the unchanged ones. Empty for a
    /// release from before 0.6.0.
    #[serde(default)]
    pub members: Vec<ReleaseMemberRow>,
    /// Why the cluster does not undo it by itself, as a clause after "because". Absent if it does,
    /// or if the submission has asked it not to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_undo: Option<String>,
    /// The number of the release to which it returns, if it is an undo with `to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<u64>,
    /// If it is an undo: what stays of the undone release, such as a schema; a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remains: Vec<String>,
    /// Whether the cluster is about to undo this release automatically. That happens when a job of
    /// the release fails, if the release was submitted with the option `atomic`.
    pub undoing: bool,
    /// If this release is an undo, the number of the earlier release that it undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<u64>,
    /// The number of the latest release that was made to undo this one. That undo has not
    /// necessarily succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<u64>,
    /// The state of the latest release that was made to undo this one. Absent if there is no such
    /// release, or if the cluster no longer keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_state: Option<ReleaseState>,
    /// If this release has failed and has the option `atomic`: the reason why the cluster could not
    /// undo it automatically. If this release is itself an undo: the reason why one of its jobs
    /// could not return to its earlier definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_refusal: Option<String>,
    /// The jobs whose progress the release tracks. The list has every job that the release changed.
    /// A job that was submitted without a change is listed only if that job was not yet running
    /// successfully at the time.
    pub jobs: Vec<ReleaseJobRow>,
    /// The jobs that the release was asked to stop.
    pub removals: Vec<RemovalRow>,
    /// The number of the release's jobs that this response omits, because the caller may not read
    /// them.
    pub hidden: u64,
}

open_enum! {
    /// The state of a [release](/ui/manual/terms#words), in a response. The release is `blocked`
    /// while a job has failed or waits for an operator; a retry can still make it succeed. The
    /// release is `superseded` if one of its jobs was changed again before the release ended.
    ReleaseState {
        Deploying = "deploying",
        Blocked = "blocked",
        Succeeded = "succeeded",
        Failed = "failed",
        Superseded = "superseded",
    }
}

/// A job of the application of a [release](/ui/manual/terms#words), in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseMemberRow {
    /// The job's name in the release's project.
    pub job: String,
    /// The job's version in this release.
    pub version: u64,
    /// Whether the job still has the definition of that version, and is not stopped.
    pub current: bool,
    /// The images of that version; empty if it is no longer kept.
    pub images: Vec<ReleaseImage>,
}

/// An image of a job of a [release](/ui/manual/terms#words), in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseImage {
    /// The name in the job's file.
    pub name: String,
    /// The short form of the digest or ID to which the name is pinned; absent until it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The commit from which `orch run` has last built it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CheckoutCommit>,
    /// Whether the release has not built it, and it is of another commit than the release.
    #[serde(default)]
    pub other_commit: bool,
}

/// One job of a [release](/ui/manual/terms#words), in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseJobRow {
    /// The job's name in the release's project.
    pub job: String,
    /// The job's type, such as `service`. Absent if the job was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#type: Option<String>,
    /// The job's last good version before this release. A good version is one that was healthy or
    /// had completed. Undoing the release returns the job to this version. Absent if the job was
    /// new or stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<u64>,
    /// The job version that this release deploys. If the job is unchanged or the release is an
    /// undo, this is the older version whose definition is reused. For example, if an undo creates
    /// version 5 as a copy of version 3, the value is 3.
    pub after: u64,
    /// The job's current version; absent if it was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The progress of the job's deployment in this release.
    pub state: ReleaseJobState,
    /// Whether this job's return to its earlier version is postponed, in a release that is an undo.
    /// That happens if the undo moves load balancer routes from this job back to another job. This
    /// job keeps its current version and serves the routes until the other job is up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deferred: bool,
    /// The number of healthy replicas that run the definition that the release submitted.
    pub healthy_new: u32,
    /// The number of the job's healthy replicas that run a definition other than the one that the
    /// release submitted.
    pub healthy_other: u32,
    /// What the job waits for, or why it has failed, in one line; may be empty.
    pub message: String,
    /// Another job that blocks this job. An operator must act on the other job before this job can
    /// start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked_by: Option<BlockingJob>,
}

open_enum! {
    /// The progress of one job of a [release](/ui/manual/terms#words), in a response. `up`: the
    /// submitted definition is deployed, or a batch job has completed. `reverted`: the job has
    /// automatically returned to an earlier version. `redefined`: the job was changed again after
    /// this release, either by a later request or by undoing the release.
    ReleaseJobState {
        Up = "up",
        Deploying = "deploying",
        Failed = "failed",
        Reverted = "reverted",
        Stopped = "stopped",
        Redefined = "redefined",
    }
}

/// A job that a [release](/ui/manual/terms#words) was asked to stop, in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemovalRow {
    /// The job's name in the release's project.
    pub job: String,
    /// Whether the release has stopped the job.
    pub state: RemovalState,
    /// Why the release stopped this job. `replaced` is the normal case: the jobs that the release
    /// submitted are running successfully. `never_up` means that this job had never run
    /// successfully, so it was stopped early. Any other value means that this job was stopped early
    /// to free a resource for a submitted job. The value names the resource: `port`, `volume`,
    /// `host_path`, `device`, `host_name`, `quota` or `capacity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// A sentence that says whether the release has stopped the job. If the release has ended and
    /// the job still runs, the text also says what to do.
    pub message: String,
}

open_enum! {
    /// The progress of stopping a job as part of a [release](/ui/manual/terms#words). `pending`:
    /// the job will stop when the release's other jobs are up. `stopped`: the release has stopped
    /// the job. `left_undone`: the release has ended without stopping the job. `cancelled`: the
    /// release will not stop the job, because someone has submitted the job again, stopped it
    /// separately, or undone the release.
    RemovalState {
        Pending = "pending",
        Stopped = "stopped",
        LeftUndone = "left_undone",
        Cancelled = "cancelled",
    }
}

/// A request to undo a [release](/ui/manual/terms#words). The jobs that the release changed or
/// stopped return to their earlier definitions. The jobs that it added are stopped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UndoRequest {
    /// The names of the jobs to leave out of the undo. These jobs stay unchanged.
    pub except: Vec<String>,
    /// Whether to return to the release, by undoing all that has happened to its application since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub to: bool,
    /// Whether to only return what would change.
    pub dry_run: bool,
    /// Accepts that a job starts without the data that it has now, for example on an empty volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// The response to a request to undo a [release](/ui/manual/terms#words). The response lists what
/// the undo has changed, or would change in a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoReply {
    /// The owning project.
    pub project: String,
    /// The number of the release that is undone; with `to`, that of the application's newest one.
    pub undoes: u64,
    /// The number of the new release that carries out the undo; absent in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<u64>,
    /// The jobs that return to an earlier version.
    pub returns: Vec<UndoReturn>,
    /// The jobs that the undo stops, because the undone release had added them. These jobs are
    /// stopped last, after the other jobs have returned to their earlier versions and are up.
    pub stops: Vec<String>,
    /// The jobs that the undo need not change, because they already have the definition from before
    /// the release.
    pub unchanged: Vec<String>,
    /// Warnings, for example about a secret that has changed since the undone release.
    pub warnings: Vec<String>,
    /// A text to show to the user, as a reminder that an undo does not restore data or secrets.
    pub note: String,
    /// What to send to `POST /v1/progress`, to wait for the outcome.
    #[serde(default, skip_serializing_if = "Follow::is_empty")]
    pub follow: Follow,
}

/// A job that returns to an earlier version, in the response to a request to undo a
/// [release](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoReturn {
    /// The job's name in the release's project.
    pub job: String,
    /// The job's type. A `batch` job gets its earlier definition back, but does not run again.
    pub r#type: String,
    /// The earlier version whose definition the job gets back.
    pub to: u64,
    /// The number of the job's new version. The undo creates this version by copying the earlier
    /// definition. Absent in a dry run. Also absent if the undo of this job is postponed, because
    /// the job must keep serving load balancer routes until another job can take over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
}
