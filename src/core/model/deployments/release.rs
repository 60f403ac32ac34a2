//! Releases: one submission of several jobs of a project. A record names versions, and has no
//! specifications.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::images::pushed::PushedImage;
use crate::name::{JobId, JobName, ProjectName};
use crate::time::Timestamp;
use crate::values::checkout::Checkout;

/// The ID of a release. Each project counts its own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReleaseId {
    pub project: ProjectName,
    pub number: u64,
}

impl ReleaseId {
    /// The job of its project with this name.
    pub fn job(&self, name: &JobName) -> JobId {
        JobId { project: self.project.clone(), name: name.clone() }
    }
}

impl fmt::Display for ReleaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of project {}", self.number, self.project)
    }
}

/// The record of a release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    pub id: ReleaseId,
    pub at: Timestamp,
    /// The caller that has made it.
    pub by: String,
    /// Whether the failure of one job undoes the others.
    pub atomic: bool,
    /// The number of the release that it undoes.
    pub undoes: Option<u64>,
    /// The jobs that it has changed, and the unchanged ones that were not up yet.
    pub jobs: BTreeMap<JobName, ReleasedJob>,
    /// The jobs that leave with it.
    pub removes: BTreeMap<JobName, JobRemoval>,
    /// Of an undo: the jobs that have yet to return, each with its version. They keep their routes
    /// until the jobs that get those are up.
    pub deferred: BTreeMap<JobName, u64>,
    /// The jobs that were deleted since. A new job of such a name has other versions.
    pub deleted: BTreeMap<JobName, JobDeletion>,
    /// None while it is open.
    pub end: Option<ReleaseEnd>,
    /// The job because of which it has failed, or was superseded.
    pub ended_by: Option<JobName>,
    /// The number of the last release that has undone it.
    pub undone_by: Option<u64>,
    /// Why it was not undone, although it is atomic and has failed; or why a deferred job has not
    /// returned.
    pub undo_refusal: Option<String>,
    /// All jobs of the application, also the unchanged ones. This and what follows are empty below
    /// format 6.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub members: BTreeMap<JobName, ReleaseMember>,
    /// Of an undo: that of the release to which it returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Checkout>,
    /// The names that it has pointed at images, in their normalized form.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub built: BTreeMap<String, PushedImage>,
    /// Why it is not atomic, although its caller has left that to the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_undo: Option<NoUndo>,
    /// Of an undo: the release to which it returns, if its caller has named one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<u64>,
    /// Of an undo: what stays of the undone release.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub remains: BTreeMap<JobName, Remainder>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Timestamp>,
}

/// A job of a release's application.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseMember {
    pub version: u64,
    /// A batch job expires, and is not missed then.
    pub is_batch: bool,
}

/// Why the cluster does not undo a failed release by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoUndo {
    FirstRelease,
    SeveralProjects,
    ChangedNetwork,
    /// One of its jobs has `auto_revert: false`.
    NoAutoRevert,
    /// One of its deployments was aborted without a revert.
    Aborted,
}

impl NoUndo {
    /// As a clause after "because".
    pub fn in_words(self) -> &'static str {
        match self {
            Self::FirstRelease => "no earlier release runs",
            Self::SeveralProjects => "its jobs came with those of another project",
            Self::ChangedNetwork => "it changes a network",
            Self::NoAutoRevert => "one of its jobs has auto_revert: false",
            Self::Aborted => "a deployment was aborted with --no-revert",
        }
    }
}

/// What an undo leaves of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remainder {
    /// It is a migration, and has completed.
    Schema,
    /// It keeps its version, since its new image may have upgraded its data.
    Image,
}

impl Release {
    /// A release without jobs.
    pub fn new(id: ReleaseId, at: Timestamp, by: &str) -> Self {
        Self {
            id,
            at,
            by: by.to_owned(),
            atomic: false,
            undoes: None,
            jobs: BTreeMap::new(),
            removes: BTreeMap::new(),
            deferred: BTreeMap::new(),
            deleted: BTreeMap::new(),
            end: None,
            ended_by: None,
            undone_by: None,
            undo_refusal: None,
            members: BTreeMap::new(),
            checkout: None,
            built: BTreeMap::new(),
            no_undo: None,
            returns_to: None,
            remains: BTreeMap::new(),
            ended_at: None,
        }
    }

    pub fn has_succeeded(&self) -> bool {
        self.end == Some(ReleaseEnd::Succeeded)
    }

    /// Whether it returns jobs to earlier versions.
    pub fn is_undo(&self) -> bool {
        self.undoes.is_some() || self.returns_to.is_some()
    }

    /// The names of its jobs, and of those that leave.
    pub fn names(&self) -> impl Iterator<Item = &JobName> {
        self.jobs.keys().chain(self.removes.keys())
    }

    /// The version to which an undo returns a job; none if it stops the job.
    pub fn before(&self, name: &JobName) -> Option<u64> {
        match self.jobs.get(name) {
            Some(job) => job.before,
            None => self.removes.get(name)?.before,
        }
    }

    /// Each job that an undo may change, whatever happens until it is applied, with the version to
    /// which it would return; none for a stop.
    pub fn undo_scope(&self, except: &BTreeSet<JobName>) -> Vec<(JobId, Option<u64>)> {
        let names = self.names().filter(|name| !except.contains(*name));
        let existing = names.filter(|name| !self.deleted.contains_key(*name));
        existing.map(|name| (self.id.job(name), self.before(name))).collect()
    }

    /// Why it stops a job, as a clause after "because". An undo may have no successors.
    pub fn removal_reason(&self, cause: RemovalCause) -> String {
        match (self.undoes, cause) {
            (Some(undone), RemovalCause::Replaced) => format!("release {undone} had added it"),
            _ => cause.in_words().to_owned(),
        }
    }

    /// The jobs that it has yet to stop. Once it has ended, it never will.
    pub fn pending_removals(&self) -> impl Iterator<Item = &JobName> {
        self.removes.iter().filter(|(_, removal)| removal.is_pending()).map(|(name, _)| name)
    }
}

/// What a release does to one of its jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedJob {
    /// The last version that was healthy or had completed; none if the job was new or stopped.
    pub before: Option<u64>,
    /// The `submitted_as` of the release's version.
    pub after: u64,
    /// It is unchanged, and was failing already. The release does not fail because of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_failing: bool,
}

/// A job that leaves with a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRemoval {
    /// The last version that was healthy or had completed.
    pub before: Option<u64>,
    /// The `submitted_as` of the version that is stopped.
    pub definition: u64,
    pub status: RemovalStatus,
}

impl JobRemoval {
    pub fn is_pending(&self) -> bool {
        self.status == RemovalStatus::Pending
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RemovalStatus {
    /// The job was not stopped.
    Pending,
    /// The release has stopped the job.
    Stopped(RemovalCause),
    /// The job was submitted again or stopped by other means, or the release was undone.
    Cancelled,
}

/// Why a job that leaves is stopped now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RemovalCause {
    /// Its successors are up.
    Replaced,
    /// It was never up, and must not start now.
    NeverUp,
    /// A successor needs its host port or its fixed address.
    Port,
    Volume,
    HostPath,
    Device,
    /// Only one of it and a successor has `mode: tls` for a host name.
    HostName,
    Quota,
    Capacity,
}

impl RemovalCause {
    /// As a clause after "because".
    pub fn in_words(self) -> &'static str {
        match self {
            Self::Replaced => "its successors are up",
            Self::NeverUp => "it was never up",
            Self::Port => "a successor needs its port or address",
            Self::Volume => "a successor needs its volume",
            Self::HostPath => "a successor needs its writable host path",
            Self::Device => "a successor needs its device",
            Self::HostName => "a successor needs its host name in another mode",
            Self::Quota => "a successor needs its part of the project's quota",
            Self::Capacity => "a successor needs its capacity",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobDeletion {
    Purged,
    /// A batch job had ended long ago.
    Expired,
}

/// How a release has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ReleaseEnd {
    /// All its jobs were up, and those that leave are stopped.
    Succeeded,
    /// One of its jobs was reverted or stopped, or it was undone after a failure.
    Failed,
    /// One of its jobs was redefined, or it was undone or restored before its end.
    Superseded,
}

/// A change of a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReleaseEvent {
    Started,
    /// It has stopped a job.
    Removed,
    Ended(ReleaseEnd),
}

impl ReleaseEvent {
    /// The change in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Removed => "removed",
            Self::Ended(end) => end.into(),
        }
    }
}
