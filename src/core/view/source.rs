//! Sources: their settings, status, history and diff.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::job::FieldChange;
use super::preview::{PreviewRow, PreviewSettings};
use super::time::Time;
use crate::model::source::{ItemKey, SourceCommit, SyncProblem, SyncState};
use crate::open_enum::open_enum;

/// The settings of a source. What is left out gets its default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutSource {
    /// The URL of the repository: HTTPS, HTTP or SSH, without a password.
    pub git: String,
    /// A branch, a tag or a full name [default: HEAD, or that of `after`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#ref: Option<String>,
    /// The directory with the files [default: the whole repository].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The interval of polls [default: 1m].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Stop jobs, and remove other things, that are no longer in the repository.
    #[serde(default)]
    pub prune: bool,
    /// Sync only on request.
    #[serde(default)]
    pub manual: bool,
    /// The name of the secret with the credentials.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// The CA certificates of the Git server, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The text of an SSH allowed signers file; other commits are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// Take only commits that this source has run healthy: `NAME` or `PROJECT/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// For how long [default: 0s].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// The name of the secret with the URL that results are posted to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify: Option<String>,
    /// Allow a server's loopback interface; implied if `git` names it.
    #[serde(default)]
    pub local: bool,
    /// How long a sync waits for the batch jobs and runs that it would stop [default: 1h].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<String>,
    /// Begin the names of each Compose application's jobs, volumes and networks with its own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// Give each matching branch a project of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<PreviewSettings>,
}

/// A request for a sync.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SyncSource {
    /// Only if the ID of the commit to apply starts with this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Prune, however much that is.
    #[serde(default)]
    pub prune: bool,
}

/// A suspension.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspendSource {
    /// Its duration [default: until it is resumed].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#for: Option<String>,
}

/// A rollback.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackSource {
    /// The start of the ID of an applied commit [default: the previous healthy release].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// A commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CommitRow {
    /// Its full ID.
    pub id: String,
    /// `NAME <ADDRESS>`; empty if it could not be fetched.
    pub author: String,
    /// The first line of its message.
    pub subject: String,
    /// The principal whose signature was verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
}

/// A source in a list.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceRow {
    /// The owning project.
    pub project: String,
    /// Its name there.
    pub name: String,
    /// The URL of the repository.
    pub git: String,
    /// The branch or tag.
    pub r#ref: String,
    /// The directory; empty for the whole repository.
    pub path: String,
    /// `pending`, `syncing`, `deploying`, `synced`, `out_of_sync`, `drifted`, `reverted`, `blocked`,
    /// `held`, `suspended`, `failed` or `unreachable`.
    pub state: SourceRowState,
    /// The reason for the state, and what to do.
    pub message: String,
    /// Whether `target` is applied and its work has succeeded, without drift, reverts or blocked pruning.
    pub in_sync: bool,
    /// Of its jobs and runs: `healthy`, `progressing` or `degraded`; `unknown` before the first sync.
    pub health: String,
    /// The last commit that was applied completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The ID of the commit that it should run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The number of its jobs.
    pub jobs: u32,
    /// The time of its last sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synced_at: Option<Time>,
    /// The number of that sync; 0 without one.
    pub last_sync: u64,
    /// Whether a requested sync or rollback has yet to end.
    pub requested: bool,
    /// Why the last request has ended without a sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declined: Option<String>,
    /// Whether batch jobs or runs of `commit` are under way, other than at a gate.
    #[serde(default)]
    pub working: bool,
    /// Why a batch job or the pipeline of `commit` has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work_error: Option<String>,
}

open_enum! {
    /// The state of a source or a preview. Only a preview without a source is `waiting`, `refused`
    /// or `ended`.
    SourceRowState {
        Pending = "pending",
        Syncing = "syncing",
        Deploying = "deploying",
        Synced = "synced",
        OutOfSync = "out_of_sync",
        Drifted = "drifted",
        Reverted = "reverted",
        Blocked = "blocked",
        Held = "held",
        Suspended = "suspended",
        Failed = "failed",
        Unreachable = "unreachable",
        Waiting = "waiting",
        Refused = "refused",
        Ended = "ended",
    }
}

/// A source with what it owns, and its history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceStatus {
    /// The row of the list.
    #[serde(flatten)]
    pub row: SourceRow,
    /// Its settings.
    pub settings: PutSource,
    /// The caller that has last put it, and whose permissions it can't exceed.
    pub put_by: String,
    /// What that caller has lost since, if the source is not suspended for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put_by_warning: Option<String>,
    /// The roles that are bound to it.
    pub roles: Vec<String>,
    /// Whether it has a secret for webhooks.
    pub hook: bool,
    /// Whether it is suspended.
    pub suspended: bool,
    /// The end of the suspension, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_until: Option<Time>,
    /// Since when `commit` is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_since: Option<Time>,
    /// Why the last result was not delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_error: Option<String>,
    /// Why `target` is refused.
    pub problems: Vec<SourceProblem>,
    /// What it owns.
    pub items: Vec<SourceItemRow>,
    /// Its syncs, newest first.
    pub history: Vec<SyncRow>,
    /// The branches that match its pattern of previews.
    pub previews: Vec<PreviewRow>,
    /// Why those are outdated or incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews_error: Option<String>,
    /// `PROJECT/NAME` of the source whose preview it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_of: Option<String>,
}

/// Something that a source owns.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceItemRow {
    /// `job`, `variable`, `policy` or `rules`.
    pub kind: SourceItemKind,
    /// Its name; `JOB:PATH` for a variable of a job.
    pub name: String,
    /// `synced`, `drifted`, `reverted`, or `orphaned` if it is no longer in the repository.
    pub state: SourceItemState,
    /// Of a job: `healthy`, `progressing` or `degraded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// The caller that has changed it by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The time of that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Time>,
}

open_enum! {
    /// The kind of an item that a source declares.
    SourceItemKind {
        Job = "job",
        Variable = "variable",
        Policy = "policy",
        Rules = "rules",
    }
}

impl From<&ItemKey> for SourceItemKind {
    fn from(key: &ItemKey) -> Self {
        match key {
            ItemKey::Job(_) => Self::Job,
            ItemKey::Variable(..) => Self::Variable,
            ItemKey::Policy(_) => Self::Policy,
            ItemKey::Rules(_) => Self::Rules,
        }
    }
}

open_enum! {
    /// Whether an item of a source is as its repository declares it.
    SourceItemState {
        Synced = "synced",
        /// It was changed outside of the source.
        Drifted = "drifted",
        Reverted = "reverted",
        /// It is no longer in the repository.
        Orphaned = "orphaned",
    }
}

/// Why a commit is refused.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceProblem {
    /// The path in the repository; empty if it concerns no file.
    pub file: String,
    /// From 1; 0 if unknown.
    pub line: u32,
    /// From 1; 0 if unknown.
    pub column: u32,
    /// What is wrong.
    pub message: String,
    /// All of it as one line.
    pub text: String,
}

/// One attempt to apply a commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SyncRow {
    /// Numbered from 1.
    pub number: u64,
    /// The commit.
    pub commit: CommitRow,
    /// `commit`, `drift`, `request` or `rollback`.
    pub cause: String,
    /// The caller that has asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// `running`, `applied`, `blocked` (applied without pruning), `failed` or `superseded`.
    pub state: SyncRowState,
    /// The last change of its state.
    pub at: Time,
    /// The number of planned changes.
    pub changed: u32,
    /// The first of them, for example `update job web`.
    pub changes: Vec<String>,
    /// Why it has failed.
    pub problems: Vec<SourceProblem>,
    /// Warnings about its files.
    pub warnings: Vec<String>,
}

open_enum! {
    /// The state of one sync of a source.
    SyncRowState {
        Running = "running",
        Applied = "applied",
        /// It is applied without pruning.
        Blocked = "blocked",
        Failed = "failed",
        Superseded = "superseded",
    }
}

impl From<SyncState> for SyncRowState {
    fn from(state: SyncState) -> Self {
        match state {
            SyncState::Running => Self::Running,
            SyncState::Applied => Self::Applied,
            SyncState::Blocked => Self::Blocked,
            SyncState::Failed => Self::Failed,
            SyncState::Superseded => Self::Superseded,
        }
    }
}

/// What a requested sync would change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceDiff {
    /// The commit that it would apply.
    pub commit: CommitRow,
    /// The changes, in their order.
    pub items: Vec<SourceDiffRow>,
    /// Whether pruning needs a confirmation.
    pub blocked: bool,
    /// Why the commit would be refused.
    pub problems: Vec<SourceProblem>,
    /// Warnings about its files.
    pub warnings: Vec<String>,
}

/// One change of a sync.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceDiffRow {
    /// `job`, `variable`, `policy` or `rules`.
    pub kind: SourceItemKind,
    /// Its name.
    pub name: String,
    /// `create`, `update`, `start`, `adopt` (it exists as defined), `prune`, or `orphan` (it is no
    /// longer in the repository, and stays).
    pub action: String,
    /// The file that defines it; empty if none does.
    pub file: String,
    /// The caller whose change by hand it undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The changed fields, if the caller may read this kind.
    pub changes: Vec<FieldChange>,
}

/// The source that owns a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobSource {
    /// Its name in the job's project.
    pub name: String,
    /// The commit that has last changed the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// Whether it undoes a change by hand now.
    pub undoes_changes: bool,
    /// What happens to a change by hand.
    pub warning: String,
}

impl From<&SourceCommit> for CommitRow {
    fn from(commit: &SourceCommit) -> Self {
        let SourceCommit { id, author, subject, signer } = commit.clone();
        Self { id, author, subject, signer }
    }
}

impl From<&SyncProblem> for SourceProblem {
    fn from(problem: &SyncProblem) -> Self {
        let SyncProblem { file, line, column, message } = problem.clone();
        Self { file, line, column, message, text: problem.to_string() }
    }
}
