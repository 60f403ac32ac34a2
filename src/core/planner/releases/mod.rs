//! Proposes the end of releases, and the removals that can't wait for it.

mod removals;
mod schedules;

use std::collections::{BTreeMap, BTreeSet};

use self::removals::awaited_removal;
pub use self::removals::due_removals;
pub(super) use self::removals::unreplaced_predecessor;
pub use self::schedules::holds_schedules;
pub(super) use self::schedules::is_during_release;
use super::Pass;
use crate::model::deployments::release::{Release, RemovalCause};
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::state::deployments::releases::{ReleaseChange, ReleaseDecision};
use crate::state::{Job, State};

/// Plans the open releases of `jobs`, or all of them. Returns the jobs that the commands may change,
/// whose replicas are planned on the new state.
pub(super) fn plan(
    pass: &mut Pass<'_>,
    jobs: &[(&JobId, &Job)],
    covers_cluster: bool,
) -> BTreeSet<JobId> {
    let state = pass.state;
    let table = state.releases();
    let mut changing = BTreeSet::new();
    if table.open().next().is_none() {
        return changing;
    }
    let mut open = BTreeMap::new();
    if covers_cluster {
        open.extend(table.open().map(|release| (&release.id, release)));
    } else {
        let own = jobs.iter().flat_map(|(id, _)| table.of_job(id));
        open.extend(own.filter(|one| one.end.is_none()).map(|release| (&release.id, release)));
    }
    for release in open.into_values() {
        if let Some(change) = next_change(state, pass.inputs.now, release) {
            pass.plan.commands.push(change.into());
            changing.extend(release.names().map(|name| release.id.job(name)));
        }
    }
    changing
}

fn next_change(state: &State, now: Timestamp, release: &Release) -> Option<ReleaseChange> {
    match state.release_decision(release) {
        ReleaseDecision::Undo(_) | ReleaseDecision::End(..) => {
            Some(ReleaseChange::End(release.id.clone()))
        }
        ReleaseDecision::AwaitRuns => None,
        ReleaseDecision::Continue => {
            if release.pending_removals().next().is_none() && release.deferred.is_empty() {
                return None;
            }
            let successors = Vec::from_iter(release.jobs.keys().map(|name| release.id.job(name)));
            let mut due = due_returns(state, now, release, &successors);
            if due.is_empty() {
                due = due_removals(state, now, &leaving_with(state, release), &successors);
            }
            let jobs = BTreeMap::from_iter(due.into_iter().map(|(id, cause)| (id.name, cause)));
            (!jobs.is_empty()).then(|| ReleaseChange::Remove { release: release.id.clone(), jobs })
        }
    }
}

/// The deferred jobs of an undo that return now: their routes are served without them, or another
/// job can't start until they do.
fn due_returns(
    state: &State,
    now: Timestamp,
    release: &Release,
    jobs: &[JobId],
) -> BTreeMap<JobId, RemovalCause> {
    let deferred = Vec::from_iter(release.deferred.keys().map(|name| release.id.job(name)));
    let mut others = jobs.to_vec();
    others.retain(|id| !release.deferred.contains_key(&id.name));
    let mut due = due_removals(state, now, &deferred, &others);
    // These keep no job from starting, and the earlier version may have them too.
    due.retain(|_, cause| !matches!(cause, RemovalCause::HostPath | RemovalCause::Device));
    let unneeded = deferred.into_iter().filter(|id| state.is_return_due(release, id));
    due.extend(unneeded.map(|id| (id, RemovalCause::HostName)));
    due
}

/// The jobs that a release has yet to stop, or that are stopped and have not been started since.
fn leaving_with(state: &State, release: &Release) -> Vec<JobId> {
    let mut leaving = Vec::new();
    for (name, removal) in &release.removes {
        let id = release.id.job(name);
        let is_stopped = state.job(&id).is_some_and(|job| job.stopped);
        if !release.deleted.contains_key(name) && (is_stopped || removal.is_pending()) {
            leaving.push(id);
        }
    }
    leaving
}

/// The jobs that leave with the releases of a job, or leave its source. Those of a release that has
/// ended count too, since they keep what they have until an operator stops them.
fn predecessors(state: &State, job: &Job) -> Vec<JobId> {
    let has_started = || job.stable.is_some_and(|stable| job.runs_current(stable));
    if (state.releases().is_empty() && state.sources().is_empty()) || !job.active() || has_started()
    {
        return Vec::new();
    }
    let id = job.spec().id();
    let own = state.releases().of_job(&id).filter(|release| release.jobs.contains_key(&id.name));
    let mut leaving = Vec::from_iter(own.flat_map(|release| leaving_with(state, release)));
    if let Some((owner, source)) = state.sources().pruning_owner(&id)
        && !state.sources().is_leaving(&id)
    {
        leaving.extend(source.leaving_jobs().map(|name| owner.job(name)));
    }
    leaving
}

/// Why a job waits for the end of one of its [`predecessors`].
pub(super) fn awaited_predecessor(state: &State, job: &Job) -> Option<String> {
    awaited_removal(state, job, &predecessors(state, job))
}

/// When the last of a job's [`predecessors`] was stopped.
pub(super) fn predecessors_stopped_at(state: &State, job: &Job) -> Option<Timestamp> {
    let all = predecessors(state, job);
    let stopped = all.iter().filter_map(|id| state.job(id)).filter(|other| other.stopped);
    stopped.map(|other| other.changed_at).max()
}

/// The jobs that may wait for a job that is stopped.
pub(super) fn successors(state: &State, id: &JobId) -> Vec<JobId> {
    let own = state.releases().of_job(id).filter(|release| release.removes.contains_key(&id.name));
    let own = own.flat_map(|release| release.jobs.keys().map(|name| release.id.job(name)));
    let mut waiting = Vec::from_iter(own);
    if let Some((owner, source)) = state.sources().pruning_owner(id) {
        waiting.extend(source.declared_jobs().map(|name| owner.job(name)));
    }
    waiting
}
