//! The response of `POST /v1/progress`.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::release::ReleaseRow;
use crate::jobs::job::{Failure, Unplaced};
use crate::sources::source::SourceProblem;

/// Parameters of `POST /v1/progress`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(default)]
pub struct ProgressQuery {
    /// How long the response may be delayed while the outcome is `waiting`, for example `10s`; at
    /// most 30s.
    pub wait: Option<String>,
}

/// Where a write, or a part of it, stands. `needs_promotion`: an operator has to continue a
/// deployment. `up` also stands for a batch job that has completed, and for a job that has stopped
/// as it was asked to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum WaitOutcome {
    // The outcome of several parts is the greatest of theirs.
    Up,
    NeedsPromotion,
    Failed,
    Waiting,
}

impl WaitOutcome {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::NeedsPromotion => "needs_promotion",
            Self::Failed => "failed",
            Self::Waiting => "waiting",
        }
    }
}

/// The verdict on what a client follows after a write.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Progress {
    /// `waiting` as long as any part may get further without an operator; then the worst outcome of
    /// the parts.
    pub outcome: WaitOutcome,
    /// The versions that were asked for, followed by those of the releases and of the sync, and by
    /// the jobs that restart after them.
    pub jobs: Vec<JobProgress>,
    /// The jobs that are to stop.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops: Vec<JobProgress>,
    /// The releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub releases: Vec<ReleaseProgress>,
    /// The sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync: Option<SyncProgress>,
    /// Remarks for the user, for example on a job that is not waited for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// The verdict on one job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobProgress {
    /// The job, as `PROJECT/JOB`, or as `JOB` for the project `default`.
    pub job: String,
    /// The version that was asked for; 0 for a stop.
    pub version: u64,
    /// Where the job stands.
    pub outcome: WaitOutcome,
    /// The same in words, which may have several lines.
    pub message: String,
    /// Whether the outcome is `failed` only because of another job, which has failed itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_consequence: bool,
    /// The replicas that have failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Failure>,
    /// Why replicas are not placed, if that is the reason of a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<Unplaced>,
    /// Whether the version's logs explain a failure, since `failures` has none of its output.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub see_logs: bool,
    /// The URLs at which proxies serve a job that is up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
    /// Problems that don't change the outcome.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The commands that an operator can run next.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next: Vec<String>,
}

impl JobProgress {
    /// A row without details.
    pub fn new(job: String, version: u64, outcome: WaitOutcome, message: String) -> Self {
        Self {
            job,
            version,
            outcome,
            message,
            is_consequence: false,
            failures: Vec::new(),
            unplaced: None,
            see_logs: false,
            urls: Vec::new(),
            warnings: Vec::new(),
            next: Vec::new(),
        }
    }
}

/// The verdict on a [release](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseProgress {
    /// Where the release stands, with its jobs, its removals and its automatic undo.
    pub outcome: WaitOutcome,
    /// The release itself.
    pub release: ReleaseRow,
    /// The release that undoes it, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<ReleaseRow>,
    /// The verdicts on the jobs of that undo.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo_jobs: Vec<JobProgress>,
}

/// The verdict on the sync of a source, without that on its jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SyncProgress {
    /// Where the sync stands, with the batch jobs and runs of its commit.
    pub outcome: WaitOutcome,
    /// The same in words.
    pub message: String,
    /// The sync's number in the history of the source, if the write has caused one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// Why the commit is refused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<SourceProblem>,
    /// Whether a sync with `accept_empty` would solve all of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_consent: bool,
    /// The command that an operator can run next; may be empty.
    #[serde(default)]
    pub next: String,
}
