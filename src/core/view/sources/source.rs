//! Sources: their settings, status, history and diff.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::preview::{PreviewRow, PreviewSettings};
use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::jobs::job::FieldChange;
use crate::model::sources::source::{ItemKey, SourceCommit, SyncProblem, SyncState};

/// The settings of a [source](/ui/manual/terms#words). An omitted setting has its default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PutSource {
    /// The URL of the repository: HTTPS, HTTP or SSH, without a password.
    pub git: String,
    /// The Git reference to follow: a branch, a tag or a full ref name. The default is HEAD. If the
    /// setting `after` names another source, the default is instead the reference that the other
    /// source follows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#ref: Option<String>,
    /// The directory in the repository that has the files to apply [default: the whole repository].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// How often orch checks the repository for new commits [default: 1m].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Whether a sync cleans up objects that the repository no longer defines. If true, such jobs
    /// are stopped, and such variables, policies and alert rules are removed.
    #[serde(default)]
    pub prune: bool,
    /// Whether to sync only on request.
    #[serde(default)]
    pub manual: bool,
    /// The name of the secret with the credentials for the Git repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// The CA certificates of the Git server, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The text of an SSH allowed signers file. If set, a commit is refused unless it is signed by
    /// one of the keys in that text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_by: Option<String>,
    /// Another source, such as that of a staging project, as `NAME` or `PROJECT/NAME`. If set, this
    /// source applies a commit only after the other source has deployed that commit, and the result
    /// was healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// How long a commit must have run healthily in another source, such as that of a staging
    /// project, before this source applies the commit. The setting `after` names the other source
    /// [default: 0s].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub soak: Option<String>,
    /// The name of a secret that contains a URL. The result of each sync is posted to that URL as
    /// JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify: Option<String>,
    /// Whether the orch servers may connect to their own loopback addresses, such as 127.0.0.1, for
    /// this source. For example, a `notify` URL with such an address needs this setting. If the
    /// repository's URL has a loopback address, you need not set this.
    #[serde(default)]
    pub local: bool,
    /// How long a sync waits for running work to end. A sync waits before it replaces or removes a
    /// running batch job, and before it removes a workflow with active runs. After this time, the
    /// sync stops the batch job or cancels the runs [default: 1h].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace: Option<String>,
    /// Whether each directory with a Compose file is a separate application. If true, the names of
    /// an application's jobs, volumes and networks begin with the application's name. Otherwise all
    /// Compose files form one application.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate: bool,
    /// The settings of [previews](/ui/manual/terms#words). A name pattern selects the branches that
    /// get a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews: Option<PreviewSettings>,
}

/// A request to sync a [source](/ui/manual/terms#words) now.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SyncSource {
    /// The expected commit, as a full or abbreviated ID. If given, the sync applies a commit only
    /// if the commit's ID begins with this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// Whether to clean up objects that the repository no longer defines. This also confirms a
    /// large [cleanup](/ui/manual/terms#words).
    #[serde(default)]
    pub prune: bool,
    /// Whether to apply a commit that empties a variable of a running job, for example by deleting
    /// `.env`. With the setting `separate`, also one that gives jobs new, empty volumes in place of
    /// their data, for example by renaming a Compose file's directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// A request to suspend a [source](/ui/manual/terms#words). A suspended source applies no commits,
/// and does not undo manual changes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspendSource {
    /// The suspension's duration [default: until the source is resumed].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r#for: Option<String>,
}

/// A request to return a [source](/ui/manual/terms#words) to a commit that it applied earlier.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RollbackSource {
    /// The commit to return to, as a full or abbreviated ID. The source must have applied this
    /// commit before [default: the most recent earlier commit whose jobs were healthy].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Whether to clean up objects that the earlier commit does not define. This also confirms a
    /// large [cleanup](/ui/manual/terms#words).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Whether to apply a commit that empties a variable of a running job, for example by deleting
    /// `.env`. With the setting `separate`, also one that gives jobs new, empty volumes in place of
    /// their data, for example by renaming a Compose file's directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_empty: bool,
}

/// A commit of a Git repository from which orch deploys jobs, in a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct CommitRow {
    /// The commit's full ID.
    pub id: String,
    /// The author, as `NAME <ADDRESS>`; empty if the commit could not be fetched.
    pub author: String,
    /// The first line of the commit's message.
    pub subject: String,
    /// The name of the commit's signer, as it appears in the configured list of allowed SSH
    /// signers. Present only if orch has verified the commit's signature.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
}

/// A [source](/ui/manual/terms#words), in a response that lists sources.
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
    /// The directory in the repository that has the files to apply; empty for the whole repository.
    pub path: String,
    /// The source's state.
    pub state: SourceRowState,
    /// The reason for the source's current state, and what to do about it.
    pub message: String,
    /// Whether the cluster fully matches the commit that the source should deploy. This requires
    /// that the commit is applied, and that the commit's batch jobs and workflow runs have
    /// succeeded. The value is false if an object was changed by hand, or a deployment was rolled
    /// back. The value is also false while the removal of objects waits for a confirmation.
    pub in_sync: bool,
    /// The health of the source's jobs and runs: `healthy`, `progressing` or `degraded`; `unknown`
    /// before the first sync.
    pub health: String,
    /// The last commit that was applied completely.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// The ID of the commit that the source should deploy. That commit may not be applied yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The number of the source's jobs.
    pub jobs: u32,
    /// The time of the source's last sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub synced_at: Option<Time>,
    /// The sequence number of the source's last sync; 0 if there has been no sync.
    pub last_sync: u64,
    /// Whether a caller has requested a sync or a rollback that is not finished yet.
    pub requested: bool,
    /// Why the last request for a sync or rollback was not carried out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declined: Option<String>,
    /// Whether batch jobs or workflow runs of the last applied commit are in progress. A workflow
    /// run that only waits at a step such as an approval does not count.
    #[serde(default)]
    pub working: bool,
    /// The reason for the failure of a batch job or workflow run. Only batch jobs and workflow runs
    /// of the last applied commit count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work_error: Option<String>,
}

open_enum! {
    /// The state of a [source](/ui/manual/terms#words) or of a [preview](/ui/manual/terms#words),
    /// in a response. `out_of_sync`: a commit is not applied yet, because the source syncs only on
    /// request, or because another source (such as staging) must deploy the commit first.
    /// `drifted`: something was changed by hand. `reverted`: a job's deployment was undone. `held`:
    /// the source stays at an older commit after a rollback. `blocked`: a confirmation is needed to
    /// remove objects that the repository no longer defines. `unreachable`: requests to the Git
    /// server fail, or the branch or tag does not exist. The following three states apply only to
    /// previews. `waiting`: the preview is yet to be created. `refused`: the preview could not be
    /// created. `ended`: the preview has expired or was deleted.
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

/// A response that describes a [source](/ui/manual/terms#words), with the objects that it manages
/// and its history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceStatus {
    /// A summary of the source: its name, repository, state and last applied commit.
    #[serde(flatten)]
    pub row: SourceRow,
    /// The source's settings.
    pub settings: PutSource,
    /// A number that changes with the source's settings. To change the settings only if nobody else
    /// has changed them since, send this number as `if_revision`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The caller that last wrote the source's settings. The source never has more permissions than
    /// this caller had.
    pub put_by: String,
    /// A warning that the caller who last saved the source's settings has since lost access, for
    /// example by a revoked token. Someone responsible for the source must save them again. Present
    /// only if an older version of orch saved them; otherwise orch suspends the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put_by_warning: Option<String>,
    /// The access roles that the source has, such as `developer`. These roles decide what the
    /// source may deploy.
    pub roles: Vec<String>,
    /// Whether a webhook secret is set up for the source. With a webhook, the Git server tells orch
    /// about a push, so that orch need not wait for its next poll.
    pub hook: bool,
    /// Whether the source is suspended, so that it applies no commits.
    pub suspended: bool,
    /// The time when the source resumes by itself, if it is suspended for a limited time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_until: Option<Time>,
    /// The time since which the jobs of the last applied commit have been healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_since: Option<Time>,
    /// A source can post the result of each sync to a URL (the setting `notify`). This is the
    /// reason why the last result could not be posted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notify_error: Option<String>,
    /// The reasons why the commit that the source should deploy can't be applied, such as errors in
    /// its files.
    pub problems: Vec<SourceProblem>,
    /// The jobs, variables, policies and alert rules that the source manages.
    pub items: Vec<SourceItemRow>,
    /// The source's syncs, newest first.
    pub history: Vec<SyncRow>,
    /// The source's [previews](/ui/manual/terms#words). Each branch that matches the source's
    /// pattern for previews is listed.
    pub previews: Vec<PreviewRow>,
    /// The problem that orch had when it last listed the repository's branches for
    /// [previews](/ui/manual/terms#words). While this field is present, the list of previews may be
    /// outdated or incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previews_error: Option<String>,
    /// The source that created this one, as `PROJECT/NAME`. Present only if this source was created
    /// for a [preview](/ui/manual/terms#words).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_of: Option<String>,
}

/// An object that a [source](/ui/manual/terms#words) manages, in a response: a job, a variable, a
/// policy or a set of alert rules.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceItemRow {
    /// What the item is, for example a `job` or a `variable`.
    pub kind: SourceItemKind,
    /// The item's name; `JOB:PATH` for a variable of a job.
    pub name: String,
    /// The item's state; `orphaned` if it is no longer in the repository.
    pub state: SourceItemState,
    /// The health of a job: `healthy`, `progressing` or `degraded`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    /// The caller that has changed the object by hand, instead of through the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The time when the object was changed by hand, instead of through the repository.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Time>,
}

open_enum! {
    /// The kind of an object that a [source](/ui/manual/terms#words) defines. `rules` are alert
    /// rules.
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
    /// The state of an object, such as a job, that orch deploys from a Git repository. `synced`:
    /// the object matches its definition in the repository. `drifted`: the object was changed by
    /// hand. `reverted`: the job's deployment was undone. `orphaned`: the object is no longer in
    /// the repository.
    SourceItemState {
        Synced = "synced",
        /// The object was changed by hand, instead of through the repository.
        Drifted = "drifted",
        Reverted = "reverted",
        /// The repository no longer defines the object, but the object is still in the cluster.
        Orphaned = "orphaned",
    }
}

/// A reason why orch can't deploy a commit of a Git repository, in a response. An example is an
/// error in a job file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceProblem {
    /// The path of the affected file in the repository; empty if the problem concerns no file.
    pub file: String,
    /// The line, from 1; 0 if unknown.
    pub line: u32,
    /// The column, from 1; 0 if unknown.
    pub column: u32,
    /// The problem in words.
    pub message: String,
    /// The problem as one line of text: the position in the file, followed by the explanation.
    pub text: String,
}

/// One [sync](/ui/manual/terms#words) of a [source](/ui/manual/terms#words), in a response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SyncRow {
    /// The sync's number, from 1.
    pub number: u64,
    /// The commit.
    pub commit: CommitRow,
    /// The cause of the sync: `commit` (a new commit), `drift` (the sync undoes a manual change in
    /// the cluster), `request` (a caller asked for the sync) or `rollback` (a return to an earlier
    /// commit).
    pub cause: String,
    /// The caller that has asked for the sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The sync's state. `blocked` means that the commit is applied, but a confirmation is needed
    /// to remove objects that the repository no longer defines.
    pub state: SyncRowState,
    /// The time of the last change of the sync's state.
    pub at: Time,
    /// The number of changes that the sync has planned to make in the cluster.
    pub changed: u32,
    /// The first few of the changes that the sync has planned to make in the cluster, for example
    /// `update job web`.
    pub changes: Vec<String>,
    /// The reasons why the sync has failed.
    pub problems: Vec<SourceProblem>,
    /// Warnings about the commit's files.
    pub warnings: Vec<String>,
}

open_enum! {
    /// The state of a [sync](/ui/manual/terms#words), in a response. `blocked` means that the
    /// commit is applied, but a confirmation is needed to remove objects that the repository no
    /// longer defines. `superseded` means that the sync was abandoned before its end, for example
    /// for a newer sync.
    SyncRowState {
        Running = "running",
        Applied = "applied",
        /// The commit is applied, but a confirmation is needed to remove objects that the
        /// repository no longer defines.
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

/// A response that shows what a sync of a [source](/ui/manual/terms#words) would change now.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceDiff {
    /// The commit that the sync would apply.
    pub commit: CommitRow,
    /// The changes that the sync would make, in order.
    pub items: Vec<SourceDiffRow>,
    /// Whether the sync would remove so many objects from the cluster that it needs a confirmation.
    /// To confirm, send a sync request with `prune`.
    pub blocked: bool,
    /// The reasons why the commit would be refused.
    pub problems: Vec<SourceProblem>,
    /// Warnings about the commit's files.
    pub warnings: Vec<String>,
}

/// A change that a [sync](/ui/manual/terms#words) would make to one object, such as a job, in a
/// response.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SourceDiffRow {
    /// What the item is, for example a `job` or a `variable`.
    pub kind: SourceItemKind,
    /// The item's name.
    pub name: String,
    /// What the sync does with the object: `create`, `update`, `start`, `adopt`, `prune` or
    /// `orphan`. `start`: the sync starts a stopped job again. `adopt`: the object already exists
    /// and matches the repository, so the sync only takes over its management. `prune`: the
    /// repository no longer defines the object, so the sync stops or removes it. `orphan`: the
    /// repository no longer defines the object, but the sync leaves it in the cluster.
    pub action: String,
    /// The file that defines the item; empty if none does.
    pub file: String,
    /// The caller that has changed the object by hand, if the sync would undo that change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed_by: Option<String>,
    /// The fields that would change; only if the caller may read objects of this kind.
    pub changes: Vec<FieldChange>,
}

/// The [source](/ui/manual/terms#words) that manages a job, in a response about the job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobSource {
    /// The source's name in the job's project.
    pub name: String,
    /// The commit that has last changed the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<CommitRow>,
    /// Whether the source would currently undo a manual change of the job, by applying the
    /// repository's definition again.
    pub undoes_changes: bool,
    /// A warning about what happens if the job is changed by hand, instead of through the
    /// repository.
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

impl SourceRow {
    /// Its name, state and message in one line.
    pub fn summary(&self) -> String {
        let Self { project, name, state, message, .. } = self;
        if crate::model::reason::search::begins_with_state(message, state.as_str()) {
            format!("source {project}/{name} {message}")
        } else {
            format!("source {project}/{name} {state}: {message}")
        }
    }
}
