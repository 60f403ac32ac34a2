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
    /// The Git reference: a branch, a tag or a full name [default: HEAD, or that of `after`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#ref: Option<String>,
    /// The directory with the files [default: the whole repository].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The interval of polls [default: 1m].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Whether to stop jobs, and remove other things, that are no longer in the repository.
    #[serde(default)]
    pub prune: bool,
    /// Whether to sync only on request.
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
    /// Another source, as `NAME` or `PROJECT/NAME`; only commits that it has run healthy are taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// How long a commit must have been healthy in the source `after` [default: 0s].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// The name of the secret with the URL that results are posted to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify: Option<String>,
    /// Whether to allow a server's loopback interface; implied if `git` names it.
    #[serde(default)]
    pub local: bool,
    /// How long a sync waits for the batch jobs and runs that it would stop [default: 1h].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<String>,
    /// Whether the names of each Compose application's jobs, volumes and networks begin with the
    /// application's name.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// The settings of previews, which give each matching branch a project of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<PreviewSettings>,
}

/// A request for a sync.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SyncSource {
    /// The prefix that the ID of the commit to apply must have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether to prune, however much would be removed.
    #[serde(default)]
    pub prune: bool,
    /// Whether a source with `separate` may give jobs empty volumes in place of those with data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// A request to suspend a source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspendSource {
    /// The suspension's duration [default: until it is resumed].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#for: Option<String>,
}

/// A request to roll a source back.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackSource {
    /// The start of the ID of an applied commit [default: the previous healthy release].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Whether to prune what that commit does not have, however much would be removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Whether a source with `separate` may give jobs empty volumes in place of those with data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// A commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CommitRow {
    /// The commit's full ID.
    pub id: String,
    /// The author, as `NAME <ADDRESS>`; empty if the commit could not be fetched.
    pub author: String,
    /// The first line of the commit's message.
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
    /// The source's name in its project.
    pub name: String,
    /// The URL of the repository.
    pub git: String,
    /// The branch or tag.
    pub r#ref: String,
    /// The directory; empty for the whole repository.
    pub path: String,
    /// The source's state.
    pub state: SourceRowState,
    /// The reason for the state, and what to do.
    pub message: String,
    /// Whether `target` is applied and its work has succeeded, without drift, reverts or blocked pruning.
    pub in_sync: bool,
    /// The health of the source's jobs and runs: `healthy`, `progressing` or `degraded`; `unknown`
    /// before the first sync.
    pub health: String,
    /// The last commit that was applied completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The ID of the commit that the source should run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The number of the source's jobs.
    pub jobs: u32,
    /// The time of the source's last sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synced_at: Option<Time>,
    /// The number of the last sync; 0 without one.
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
    /// The source's row in the list of sources.
    #[serde(flatten)]
    pub row: SourceRow,
    /// The source's settings.
    pub settings: PutSource,
    /// The caller that has last put the source, and whose permissions it can't exceed.
    pub put_by: String,
    /// A warning about the access that `put_by` has lost since it put the source, if the source is
    /// not suspended for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put_by_warning: Option<String>,
    /// The roles that are bound to the source.
    pub roles: Vec<String>,
    /// Whether the source has a secret for webhooks.
    pub hook: bool,
    /// Whether the source is suspended.
    pub suspended: bool,
    /// The end of the suspension, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_until: Option<Time>,
    /// The time since which `commit` is healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_since: Option<Time>,
    /// Why the last result was not delivered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_error: Option<String>,
    /// The reasons why `target` is refused.
    pub problems: Vec<SourceProblem>,
    /// The items that the source owns.
    pub items: Vec<SourceItemRow>,
    /// The source's syncs, newest first.
    pub history: Vec<SyncRow>,
    /// The branches that match the source's pattern of previews.
    pub previews: Vec<PreviewRow>,
    /// The reason why `previews` is outdated or incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews_error: Option<String>,
    /// The source whose preview this one is, as `PROJECT/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_of: Option<String>,
}

/// Something that a source owns.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceItemRow {
    /// The kind of the item.
    pub kind: SourceItemKind,
    /// The item's name; `JOB:PATH` for a variable of a job.
    pub name: String,
    /// The item's state; `orphaned` if it is no longer in the repository.
    pub state: SourceItemState,
    /// The health of a job: `healthy`, `progressing` or `degraded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// The caller that has changed the item by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The time of the change by hand.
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
    /// The line, from 1; 0 if unknown.
    pub line: u32,
    /// The column, from 1; 0 if unknown.
    pub column: u32,
    /// The problem in words.
    pub message: String,
    /// The position and the message as one line.
    pub text: String,
}

/// One attempt to apply a commit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SyncRow {
    /// The sync's number, from 1.
    pub number: u64,
    /// The commit.
    pub commit: CommitRow,
    /// The cause of the sync: `commit`, `drift`, `request` or `rollback`.
    pub cause: String,
    /// The caller that has asked for the sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The sync's state; `blocked`: applied without pruning.
    pub state: SyncRowState,
    /// The time of the last change of the sync's state.
    pub at: Time,
    /// The number of planned changes.
    pub changed: u32,
    /// The first planned changes, for example `update job web`.
    pub changes: Vec<String>,
    /// The reasons why the sync has failed.
    pub problems: Vec<SourceProblem>,
    /// Warnings about the commit's files.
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
    /// The commit that the sync would apply.
    pub commit: CommitRow,
    /// The changes, in their order.
    pub items: Vec<SourceDiffRow>,
    /// Whether pruning needs a confirmation.
    pub blocked: bool,
    /// The reasons why the commit would be refused.
    pub problems: Vec<SourceProblem>,
    /// Warnings about the commit's files.
    pub warnings: Vec<String>,
}

/// One change of a sync.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceDiffRow {
    /// The kind of the item.
    pub kind: SourceItemKind,
    /// The item's name.
    pub name: String,
    /// The action on the item: `create`, `update`, `start`, `adopt` (it exists as defined),
    /// `prune`, or `orphan` (it is no longer in the repository, and stays).
    pub action: String,
    /// The file that defines the item; empty if none does.
    pub file: String,
    /// The caller whose change by hand the sync undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The changed fields, if the caller may read this kind.
    pub changes: Vec<FieldChange>,
}

/// The source that owns a job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobSource {
    /// The source's name in the job's project.
    pub name: String,
    /// The commit that has last changed the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// Whether the source undoes a change by hand now.
    pub undoes_changes: bool,
    /// A warning about what happens to a change by hand.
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
