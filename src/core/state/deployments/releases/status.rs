//! Derives the progress of a release from its jobs.

use std::collections::BTreeMap;

use crate::model::deployments::release::{Release, ReleaseEnd};
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, JobName};
use crate::model::values::work::WorkMeter;
use crate::state::deployments::verdict::Verdict;
use crate::state::{Job, JobChange, State};

/// Where a job stands with the definition that a release has given it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleasedJobStatus {
    /// It is deployed and has a ready replica, or has completed.
    Up,
    Deploying,
    /// Its deployment or its run has failed. A retry may still succeed.
    Failed,
    /// It was reverted to an earlier definition.
    Reverted,
    /// It was stopped or deleted.
    Stopped,
    /// A caller has given it another definition.
    Redefined,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseStatus {
    Deploying,
    /// It is open, and one of its jobs has failed. An atomic one is about to be undone.
    Blocked,
    Ended(ReleaseEnd),
}

impl From<Verdict> for ReleasedJobStatus {
    fn from(verdict: Verdict) -> Self {
        match verdict {
            Verdict::Up => Self::Up,
            Verdict::Waiting => Self::Deploying,
            Verdict::Stopped => Self::Stopped,
            Verdict::RunFailed | Verdict::DeploymentFailed(_) => Self::Failed,
            Verdict::Superseded => Self::Redefined,
        }
    }
}

impl ReleaseStatus {
    /// The status in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deploying => "deploying",
            Self::Blocked => "blocked",
            Self::Ended(end) => end.into(),
        }
    }
}

/// What follows for an open release from the state of its jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReleaseDecision {
    /// It stays open.
    Continue,
    /// It is undone as soon as none of its batch jobs runs.
    AwaitRuns,
    /// It is undone, since this job has failed.
    Undo(JobName),
    /// It ends, because of this job unless it has succeeded.
    End(ReleaseEnd, Option<JobName>),
}

impl Job {
    /// The `submitted_as` of its current version.
    pub fn definition(&self) -> u64 {
        self.current().submitted_as()
    }

    pub fn is_batch(&self) -> bool {
        matches!(self.spec().kind, JobKind::Batch { .. })
    }

    /// Whether a revert has given it its definition.
    fn was_reverted(&self) -> bool {
        let definition = self.definition();
        let same = self.versions.iter().rev().take_while(|one| one.submitted_as() == definition);
        same.last().is_some_and(|first| first.change == JobChange::Reverted)
    }
}

impl State {
    /// Where a job stands that a release has given `definition`.
    fn status_of(&self, release: &Release, name: &JobName, definition: u64) -> ReleasedJobStatus {
        let id = release.id.job(name);
        match self.job(&id) {
            None => ReleasedJobStatus::Stopped,
            Some(_) if release.deleted.contains_key(name) => ReleasedJobStatus::Stopped,
            Some(job) if job.definition() == definition => match release.end {
                _ if job.stopped || !release.deferred.contains_key(name) => {
                    self.current_verdict(&id).into()
                }
                None => ReleasedJobStatus::Deploying,
                Some(_) => ReleasedJobStatus::Failed,
            },
            Some(job) if job.was_reverted() => ReleasedJobStatus::Reverted,
            Some(_) => ReleasedJobStatus::Redefined,
        }
    }

    /// Where each job of a release stands now, also after its end.
    pub fn released_jobs<'s>(
        &'s self,
        release: &'s Release,
    ) -> impl Iterator<Item = (&'s JobName, ReleasedJobStatus)> {
        release.jobs.iter().map(move |(name, job)| (name, self.status_of(release, name, job.after)))
    }

    /// The first job of a release that has failed, or was reverted.
    pub(super) fn failed_job(&self, release: &Release) -> Option<JobName> {
        let found = self.released_jobs(release).find(|(name, status)| {
            matches!(status, ReleasedJobStatus::Failed | ReleasedJobStatus::Reverted)
                && !release.jobs[*name].was_failing
        });
        found.map(|(name, _)| name.clone())
    }

    pub fn release_status(&self, release: &Release) -> ReleaseStatus {
        match release.end {
            Some(end) => ReleaseStatus::Ended(end),
            None if self.failed_job(release).is_some() => ReleaseStatus::Blocked,
            None => ReleaseStatus::Deploying,
        }
    }

    /// What follows for an open release.
    pub fn release_decision(&self, release: &Release) -> ReleaseDecision {
        let jobs = Vec::from_iter(self.released_jobs(release));
        let first = |wanted: ReleasedJobStatus| {
            jobs.iter().find(|(_, status)| *status == wanted).map(|(name, _)| (*name).clone())
        };
        let redefined = first(ReleasedJobStatus::Redefined).or_else(|| {
            let found = release.removes.iter().find(|(name, removal)| {
                removal.is_pending()
                    && self.status_of(release, name, removal.definition)
                        == ReleasedJobStatus::Redefined
            });
            found.map(|(name, _)| name.clone())
        });
        if redefined.is_some() {
            return ReleaseDecision::End(ReleaseEnd::Superseded, redefined);
        }
        if release.atomic
            && let Some(failed) = self.failed_job(release)
        {
            let has_runs = release.jobs.keys().any(|name| self.has_runs(&release.id.job(name)));
            return if has_runs {
                ReleaseDecision::AwaitRuns
            } else {
                ReleaseDecision::Undo(failed)
            };
        }
        let lost = first(ReleasedJobStatus::Reverted).or_else(|| first(ReleasedJobStatus::Stopped));
        // A job that was failing may be the successor of one that leaves.
        let is_done = |(name, status): &(&JobName, _)| {
            *status == ReleasedJobStatus::Up
                || (release.jobs[*name].was_failing && release.pending_removals().next().is_none())
        };
        if lost.is_some() {
            ReleaseDecision::End(ReleaseEnd::Failed, lost)
        } else if jobs.iter().all(is_done) {
            ReleaseDecision::End(ReleaseEnd::Succeeded, None)
        } else {
            ReleaseDecision::Continue
        }
    }

    /// Whether it is a batch job with a run that has not ended.
    pub(super) fn has_runs(&self, id: &JobId) -> bool {
        self.job(id).is_some_and(|job| job.is_batch()) && self.live_count(id) > 0
    }

    /// The jobs that a release has not stopped before its end, and that are still there.
    pub fn removals_left_undone(&self, release: &Release) -> Vec<JobId> {
        if release.end.is_none() {
            return Vec::new();
        }
        self.unstopped(release)
    }

    /// The same for all releases that name one of `jobs`, each job with the number of its release.
    /// A release counts as soon as its end is certain.
    pub fn removals_left_beside(&self, jobs: &[JobId]) -> Vec<(JobId, u64)> {
        let named = jobs.iter().flat_map(|id| self.releases.of_job(id));
        let releases = BTreeMap::from_iter(named.map(|release| (&release.id, release)));
        let mut left = Vec::new();
        for release in releases.into_values() {
            let is_over = release.end.is_some()
                || matches!(self.release_decision(release), ReleaseDecision::End(_, Some(_)));
            if is_over {
                left.extend(self.unstopped(release).into_iter().map(|id| (id, release.id.number)));
            }
        }
        left
    }

    fn unstopped(&self, release: &Release) -> Vec<JobId> {
        let pending = release.pending_removals().map(|name| release.id.job(name));
        let left = pending.filter(|id| {
            self.job(id).is_some_and(|job| !job.stopped)
                && self.releases.of_job(id).next().is_some_and(|newest| newest.id == release.id)
        });
        left.collect()
    }

    /// The last version of a job that was healthy or has completed; none if the job is stopped.
    pub(super) fn last_good_version(&self, id: &JobId) -> Option<u64> {
        let job = self.job(id).filter(|job| !job.stopped)?;
        if self.is_up(id) {
            return Some(self.version_for_runs(job, &WorkMeter::unlimited()).version);
        }
        if job.is_batch() {
            return job.last_completed().map(|known| known.version);
        }
        // A service that has never had all its replicas may have served with fewer.
        job.stable.or_else(|| {
            let serving = self.live_of(id).find(|alloc| alloc.available());
            serving.map(|alloc| alloc.version)
        })
    }
}
