//! Whether a release has succeeded: the worst of its jobs, its removals, and its automatic undo.

use super::{ProgressReader, READ, WaitTarget, parse, worst};
use crate::control::Problem;
use crate::model::deployments::release::{Release, ReleaseId};
use crate::model::name::JobId;
use crate::query::deployments::release;
use crate::state::Rejected;
use crate::state::deployments::releases::{ReleasedJobStatus, UndoRefusal};
use crate::view::deployments::progress::{JobProgress, ReleaseProgress, WaitOutcome};
use crate::view::deployments::release::{ReleaseRow, ReleaseState, RemovalState};
use crate::view::jobs::follow::{FollowedRelease, VersionGoal};

impl<'s> ProgressReader<'s> {
    pub(super) fn find_release(
        &self,
        followed: &FollowedRelease,
    ) -> Result<(&'s Release, ReleaseRow), Problem> {
        let project = parse("releases.project", &followed.project)?;
        if !self.caller.may_some(READ, Some(&project)) {
            self.caller.needs(READ, Some(&project))?;
        }
        let id = ReleaseId { project, number: followed.number };
        self.with_row(&id).ok_or_else(|| Rejected::from(UndoRefusal::NotFound(id)).into())
    }

    fn with_row(&self, id: &ReleaseId) -> Option<(&'s Release, ReleaseRow)> {
        let known = self.state.releases().get(id)?;
        let may_read = |job: &JobId| self.may_read(job);
        Some((known, release::row(self.state, self.now, known, &may_read, &self.redactor)?))
    }

    /// The jobs that a release deploys. An undo runs no batch job, but one may still run from
    /// before; a deferred job has its version only when others are up.
    pub(super) fn release_targets(&self, release: &Release) -> Vec<WaitTarget> {
        let statuses = self.state.released_jobs(release).zip(release.jobs.values());
        let targets = statuses.filter_map(|((name, status), entry)| {
            let id = release.id.job(name);
            let job = self.state.job(&id)?;
            let is_awaited = job.spec().is_long_running() || status == ReleasedJobStatus::Deploying;
            let own = job.versions.iter().rfind(|known| known.submitted_as() == entry.after);
            let version = own.map_or(entry.after, |own| own.version);
            (is_awaited && self.may_read(&id) && !release.deferred.contains_key(name))
                .then_some(WaitTarget { id, version, goal: VersionGoal::Up })
        });
        targets.collect()
    }

    /// An undo, or a removal that is left undone, also changes the verdicts of its `jobs`.
    pub(super) fn release(
        &self,
        release: &Release,
        row: ReleaseRow,
        jobs: &mut [JobProgress],
    ) -> ReleaseProgress {
        let is_undone = row.undoing || row.undone_by.is_some();
        let left = row.removals.iter().find(|one| one.state == RemovalState::LeftUndone);
        let mut own = Vec::new();
        for job in jobs {
            let Ok(id) = job.job.parse::<JobId>() else { continue };
            let entry = row.jobs.iter().find(|entry| entry.job == id.name.as_str());
            let Some(entry) = entry else { continue };
            if id.project != release.id.project {
                continue;
            }
            if is_undone && release.ended_by.as_ref() == Some(&id.name) {
                // The undo replaces a failed batch job at once, and with it the status of its run.
                if entry.r#type.as_deref() == Some("batch") && !entry.message.is_empty() {
                    job.message.clone_from(&entry.message);
                    job.see_logs = job.failures.is_empty();
                }
            } else if is_undone && (row.undone_by.is_some() || job.outcome != WaitOutcome::Failed) {
                let message = format!("undone with release {}", row.number);
                let undone =
                    JobProgress::new(job.job.clone(), job.version, WaitOutcome::Failed, message);
                *job = JobProgress {
                    is_consequence: release.ended_by.is_some() || row.undoing,
                    ..undone
                };
            } else if let Some(left) = left
                && job.outcome == WaitOutcome::Waiting
                && self.state.live_of(&id).all(|alloc| alloc.version < job.version)
            {
                // It may need the port or the volume of that job, and would wait for ever.
                job.outcome = WaitOutcome::Failed;
                job.message = format!(
                    "not started, and release {} has ended without stopping {}",
                    row.number, left.job
                );
            }
            own.push(&*job);
        }
        let mut outcome = outcome_of(&row, worst(own));
        let undo = row.undone_by.and_then(|number| {
            self.with_row(&ReleaseId { project: release.id.project.clone(), number })
        });
        let (undo, undo_jobs) = match undo {
            Some((undo, row)) => {
                let jobs = self.versions(&self.release_targets(undo));
                outcome = outcome.max(outcome_of(&row, worst(&jobs)));
                (Some(row), jobs)
            }
            None => (None, Vec::new()),
        };
        ReleaseProgress { outcome, release: row, undo, undo_jobs }
    }
}

/// The outcome of a release whose jobs have the outcome `of_jobs`.
fn outcome_of(row: &ReleaseRow, of_jobs: WaitOutcome) -> WaitOutcome {
    let is_left_undone = row.removals.iter().any(|one| one.state == RemovalState::LeftUndone);
    let own = match row.state {
        _ if row.undoing => WaitOutcome::Waiting,
        _ if row.undone_by.is_some() || is_left_undone => WaitOutcome::Failed,
        // It is about to end, or to give a deferred job its version.
        ReleaseState::Deploying if of_jobs == WaitOutcome::Up => WaitOutcome::Waiting,
        ReleaseState::Blocked if of_jobs == WaitOutcome::Up => WaitOutcome::Failed,
        ReleaseState::Superseded if row.undoes.is_some() => WaitOutcome::Failed,
        ReleaseState::Failed => WaitOutcome::Failed,
        _ => WaitOutcome::Up,
    };
    own.max(of_jobs)
}
