//! When a scheduled start waits for a release. It is the trigger that waits: a run that was created
//! would keep its version after an undo.

use crate::dependencies::{blocked_by, waits_for_dependency};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::deployments::release::Release;
use crate::model::jobs::job::UpdateStrategy;
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::model::values::work::WorkMeter;
use crate::state::deployments::releases::{ReleaseDecision, ReleasedJobStatus};
use crate::state::{Job, State};

/// Whether the schedules of a workflow wait: for a migration, for the end of a release that changes
/// the workflow and needs no operator, or for its dependencies.
pub fn holds_schedules(state: &State, id: &JobId, job: &Job) -> bool {
    let is_current = state.version_for_runs(job, &WorkMeter::unlimited()) == job.current();
    let mut open = state.releases().with_member(id).filter(|release| release.end.is_none());
    open.any(|release| is_busy(state, release, id, is_current))
        || (is_current && waits_for_dependency(state, job).is_some())
}

/// `is_current`: a run would get the workflow's current version.
fn is_busy(state: &State, release: &Release, workflow: &JobId, is_current: bool) -> bool {
    let is_changed = release.jobs.contains_key(&workflow.name);
    if is_changed && state.release_decision(release) != ReleaseDecision::Continue {
        return true;
    }
    state.released_jobs(release).any(|(name, status)| {
        let id = release.id.job(name);
        let Some(job) = state.job(&id) else { return false };
        let progresses = status == ReleasedJobStatus::Deploying && blocked_by(state, job).is_none();
        if job.is_batch() {
            let is_migration = job.spec().is_compose() || state.needed_by(&id).next().is_some();
            let lacks_schema = is_changed && is_current && status != ReleasedJobStatus::Up;
            return is_migration && (progresses || lacks_schema);
        }
        // Canaries may wait for days.
        let rolls = job.spec().update.strategy == UpdateStrategy::Rolling
            && state
                .latest_deployment(job)
                .is_some_and(|one| one.status == DeploymentStatus::Running);
        is_changed && progresses && rolls
    })
}

/// Whether a time of a workflow's schedule fell into one of its releases.
pub(crate) fn is_during_release(state: &State, id: &JobId, time: Timestamp) -> bool {
    state.releases().with_member(id).any(|release| {
        release.at <= time && (release.end.is_none() || release.ended_at >= Some(time))
    })
}
