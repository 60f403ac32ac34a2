//! What a job waits for before its current version starts: the jobs that it depends on.

use std::collections::BTreeSet;

use super::Pass;
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Health};
use crate::model::jobs::dependency::{Dependency, DependencyCondition};
use crate::model::jobs::job::{JobKind, JobSpec, UpdateStrategy};
use crate::model::name::JobId;
use crate::model::sources::source::ItemKey;
use crate::model::time::Timestamp;
use crate::state::{Command, Job, JobOutcome, State};

/// Why a job has to wait for another one, as a clause: `db is not healthy yet (1 of 3 replicas
/// ready)`. None if it may start, or has started: then it continues whatever happens to the others.
/// A job of a rehearsal's snapshot also waits until it is resumed.
pub fn waits_for(state: &State, job: &Job) -> Option<String> {
    if let Some(why) = state.rehearsal_wait(job) {
        return Some(why.to_owned());
    }
    let id = job.spec().id();
    if let Some(run) = super::batch::finishing_runs(state, &id, job).first() {
        return Some(format!(
            "the migration of version {} is still running, and only orch stop {id} would end it early",
            run.version
        ));
    }
    waits_for_dependency(state, job).or_else(|| super::releases::awaited_predecessor(state, job))
}

/// The same without the jobs that have to stop before it starts.
pub(super) fn waits_for_dependency(state: &State, job: &Job) -> Option<String> {
    if state.awaits_withdrawal(job) {
        return Some("a batch job was undone, and this version is being withdrawn".to_owned());
    }
    let held =
        || hold_end(state, job).map(|_| "a migration may follow in the next file".to_owned());
    pending(state, job).next().map(|(_, why)| why).or_else(held)
}

/// The end of the hold that keeps the current version from starting.
fn hold_end(state: &State, job: &Job) -> Option<Timestamp> {
    let end = state.held_until(job)?;
    (state.stamp().at < end && state.first_placed_at(job).is_none()).then_some(end)
}

/// Plans a held job again when its hold ends. The state sees that with its next log entry.
pub(super) fn plan_hold_end(pass: &mut Pass<'_>, job: &Job) {
    let Some(end) = hold_end(pass.state, job) else { return };
    if end <= pass.inputs.now && !pass.plan.commands.contains(&Command::Continue) {
        pass.plan.commands.push(Command::Continue);
    }
    pass.plan.schedule_replan(end.max(pass.inputs.now));
}

/// The dependencies that a job waits for, each with the reason.
fn pending<'s>(state: &'s State, job: &'s Job) -> impl Iterator<Item = (&'s Dependency, String)> {
    let spec = job.spec();
    // Dependencies only order the start of a version, so that the failure of one job does not keep
    // the replicas of others from being replaced.
    let may_wait = !spec.depends_on.is_empty() && state.first_placed_at(job).is_none();
    let all = if may_wait { spec.depends_on.as_slice() } else { &[] };
    let all = all.iter().filter(move |needed| applies(state, job, needed));
    all.filter_map(|needed| Some((needed, unmet_reason(state, spec, needed)?)))
}

/// Whether a dependency holds for the job's current version.
fn applies(state: &State, job: &Job, needed: &Dependency) -> bool {
    if needed.until == DependencyCondition::Completed && job.current().skips_migrations {
        // Otherwise a failed migration would block the way back.
        return false;
    }
    if outlives(state, job, needed) {
        return false;
    }
    match job.plan() {
        // In Marathon, dependencies ordered only what one deployment changed.
        Some(plan) if needed.optional => state.marathon().holder(&needed.job) == Some(plan),
        _ => true,
    }
}

/// Whether a service that is pruned last needs a batch job or workflow that is gone or has ended.
/// It still has to restart, but a definition that was never up must not start for this reason.
fn outlives(state: &State, job: &Job, needed: &Dependency) -> bool {
    let stable = job.stable.and_then(|stable| job.version(stable));
    state.job(&needed.job).is_none_or(|other| !other.active() && !other.spec().is_long_running())
        && stable.is_some_and(|stable| stable.submitted_as() == job.definition())
        && state.sources().is_leaving(&job.spec().id())
}

/// Why a dependency will not be met without an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blocker {
    /// There is no such job.
    Missing,
    /// The job is stopped.
    Stopped,
    /// It has no replicas.
    ScaledToZero,
    /// The job or its deployment has failed.
    Failed,
    /// It has to complete, but is not a batch job.
    NeverCompletes,
}

/// The job that keeps this one from starting until an operator acts, directly or through others. A
/// missing one comes last, since it may be submitted in a moment.
pub fn blocked_by<'s>(state: &'s State, job: &'s Job) -> Option<(&'s JobId, Blocker)> {
    let mut seen = BTreeSet::new();
    let mut open = vec![job];
    let mut missing = None;
    while let Some(job) = open.pop() {
        for (needed, _) in pending(state, job) {
            let Some(other) = state.job(&needed.job) else {
                missing.get_or_insert((&needed.job, Blocker::Missing));
                continue;
            };
            if let Some(blocker) = blocker(state, other, needed.until) {
                return Some((&needed.job, blocker));
            }
            // What the jobs of another project depend on is not shown to this one.
            if needed.job.project == job.spec().project && seen.insert(&needed.job) {
                open.push(other);
            }
        }
    }
    missing
}

fn blocker(state: &State, job: &Job, until: DependencyCondition) -> Option<Blocker> {
    if job.outcome == Some(JobOutcome::Failed) {
        return Some(Blocker::Failed);
    }
    if job.stopped {
        return Some(Blocker::Stopped);
    }
    if matches!(job.kind(), JobKind::Batch { .. }) {
        // It can still meet any condition by completing.
        return None;
    }
    if until == DependencyCondition::Completed {
        return Some(Blocker::NeverCompletes);
    }
    if matches!(job.kind(), JobKind::Service { replicas: 0 }) {
        return Some(Blocker::ScaledToZero);
    }
    // The failed deployment of another version says nothing about the current one.
    let latest = state.latest_deployment(job)?;
    let has_failed = latest.status == DeploymentStatus::Failed && job.runs_current(latest.version);
    has_failed.then_some(Blocker::Failed)
}

/// Whether a batch job of a source has completed, and expired since. A sync does not run it again.
fn has_expired_complete(state: &State, id: &JobId) -> bool {
    let owner = state.sources().owner(&id.project, &ItemKey::Job(id.name.clone()));
    owner.is_some_and(|(_, item)| !item.has_failed && !item.orphaned && item.drift.is_none())
}

/// Since when the current version could start; none if it depends on no job.
pub(super) fn unblocked_since(state: &State, job: &Job) -> Option<Timestamp> {
    let spec = job.spec();
    if spec.depends_on.is_empty() {
        return None;
    }
    let changed = |needed: &Dependency| {
        let allocs = state.allocs_of(&needed.job);
        allocs.map(|alloc| alloc.ready_since.max(alloc.changed_at)).max()
    };
    let last_change = || spec.depends_on.iter().filter_map(changed).max();
    state.first_placed_at(job).or_else(|| last_change().max(state.held_until(job)))
}

/// Whether `spec` finds `needed` on a cluster network by a name that has only ready replicas.
fn is_named_when_ready(state: &State, spec: &JobSpec, needed: &JobSpec) -> bool {
    let Some((own, other)) = spec.cluster_task().zip(needed.cluster_task()) else { return false };
    let is_shared = |name| other.cluster_networks().any(|(known, _)| known == name);
    let id = needed.id();
    let has_address = state.live_of(&id).filter(|alloc| alloc.is_active()).all(|alloc| {
        let number = needed.service_address_number(alloc.index);
        number.is_some_and(|number| state.networks().has_service(&id, number))
    });
    !has_address
        && spec.project == needed.project
        && own.cluster_networks().any(|(name, _)| is_shared(name))
}

/// Why a dependency is not met.
pub fn unmet_reason(state: &State, spec: &JobSpec, needed: &Dependency) -> Option<String> {
    let name = needed.job.relative_to(&spec.project);
    let Some(job) = state.job(&needed.job) else {
        if needed.optional {
            // The job declares that it can run without the other.
            return None;
        }
        if needed.until == DependencyCondition::Completed
            && has_expired_complete(state, &needed.job)
        {
            return None;
        }
        return Some(format!("there is no job {name} yet"));
    };
    match (job.outcome, needed.until) {
        // A run that has succeeded was also started and healthy.
        (Some(JobOutcome::Complete), _) => return None,
        (Some(JobOutcome::Failed), _) => return Some(format!("{name} has failed")),
        (None, _) if job.stopped => return Some(format!("{name} is stopped")),
        (None, DependencyCondition::Completed) => {
            return Some(match job.spec().kind {
                JobKind::Batch { .. } => format!("{name} has not completed yet"),
                _ => format!("{name} is no batch job, and never completes: use healthy"),
            });
        }
        // A request starts it, and that request may have to come from the waiting job.
        (None, _) if job.replicas() == 0 && job.starts_on_demand() => return None,
        (None, DependencyCondition::Started | DependencyCondition::Healthy) => {}
    }
    // A job that restarts to learn the new addresses must not find old ones.
    let is_old =
        |alloc: &Allocation| !job.runs_current(alloc.version) && alloc.disconnected_at.is_none();
    let is_active = state.latest_deployment(job).is_some_and(|latest| latest.active());
    // Without an active deployment, an old replica that is not stopping may stay for good.
    let is_leaving = |alloc: &Allocation| is_old(alloc) && (is_active || !alloc.is_active());
    if needed.restart && state.live_of(&needed.job).any(|alloc| is_leaving(alloc)) {
        return Some(format!("{name} is being updated"));
    }
    // While it is updated, its old replicas are about to stop. Not so with a canary, whose
    // promotion may take days.
    let rolls = job.spec().update.strategy == UpdateStrategy::Rolling;
    let is_updated = state
        .latest_deployment(job)
        .is_some_and(|latest| latest.status == DeploymentStatus::Running && rolls);
    let stays = |alloc: &Allocation| !is_updated || job.runs_current(alloc.version);
    let live = || state.live_of(&needed.job).filter(|alloc| alloc.is_active() && stays(alloc));
    if needed.until == DependencyCondition::Started {
        let runs = live().any(|alloc| alloc.status == AllocStatus::Running);
        if !runs {
            return Some(format!("{name} has not started yet"));
        }
        if !is_named_when_ready(state, spec, job.spec()) {
            // It runs, and this job needs no ready replica to resolve its name.
            return None;
        }
        // A check that has failed may be waiting for this job, so that both would wait forever.
        if live().any(|alloc| state.serves(job, alloc) || alloc.health == Health::Unhealthy) {
            return None;
        }
        return Some(format!("the name of {name} has no ready replica yet"));
    }
    let ready = live().filter(|alloc| state.serves(job, alloc)).count();
    let wanted = match job.spec().kind {
        JobKind::System => super::replicas::system_nodes(state, job).count(),
        _ => job.replicas() as usize,
    };
    // Once all were ready, it does its work with fewer too.
    let was_complete = job.stable.is_some_and(|stable| job.runs_current(stable));
    let is_met = ready >= wanted || (was_complete && ready > 0);
    if is_met {
        return None;
    }
    Some(format!("{name} is not healthy yet ({ready} of {wanted} replicas ready)"))
}
