//! The progress of a deployment: what it is waiting for, since when, and until when. Planners and
//! users get the same answer.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use super::dependencies::{unblocked_since, waits_for};
use super::releases::predecessors_stopped_at;
use super::scheduler::explain_replica;
use crate::model::deployments::deployment::{Deployment, DeploymentStatus};
use crate::model::jobs::allocation::{AllocStatus, Allocation};
use crate::model::jobs::job::{JobKind, Promotion, UpdateOrder, UpdateStrategy};
use crate::model::name::{JobId, NodeName};
use crate::model::reason::stored_text;
use crate::model::time::{Millis, Timestamp};
use crate::state::{Job, State};

/// The progress of a deployment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgressReport {
    /// Replicas that will run the version in the end.
    pub wanted: u32,
    /// Replicas that already run the version, ready or not.
    pub updated: u32,
    /// Replicas that have been ready for `min_healthy`.
    pub ready: u32,
    /// Replicas of other versions that keep running for now.
    pub old: u32,
    /// What it is waiting for; none if it is finished.
    pub waits: Option<PendingCondition>,
}

/// What a deployment is waiting for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingCondition {
    /// A phrase that fits after "waiting for": `web.3 to become ready`.
    pub what: String,
    /// When the wait began.
    pub since: Timestamp,
    /// When the wait ends by itself.
    pub until: Option<Timestamp>,
    /// What happens then; empty without `until`.
    pub then: String,
}

/// The current progress of a deployment.
pub fn progress(
    state: &State,
    now: Timestamp,
    job: &Job,
    deployment: &Deployment,
) -> ProgressReport {
    let id = &deployment.job;
    let wanted = super::desired_replicas(state, job);
    let mut progress = ProgressReport { wanted, updated: 0, ready: 0, old: 0, waits: None };
    if deployment.status == DeploymentStatus::Successful
        && state.is_steady(id, job)
        && SettledReplicas::new(state, now, job).is_proven(id, job.current().version)
    {
        return ProgressReport { updated: job.replicas(), ready: job.replicas(), ..progress };
    }
    let is_service = matches!(job.spec().kind, JobKind::Service { .. });
    let is_surplus =
        |alloc: &Allocation| is_service && alloc.index >= wanted && job.runs_current(alloc.version);
    let mut coming: Option<&Allocation> = None;
    for alloc in state.allocs_of(id).filter(|alloc| alloc.is_active() && !is_surplus(alloc)) {
        if !job.runs_current(alloc.version) {
            progress.old += 1;
        } else if has_passed_min_healthy(job, alloc, now) {
            progress.updated += 1;
            progress.ready += 1;
        } else {
            progress.updated += 1;
            coming = coming.or(Some(alloc));
        }
    }
    if deployment.active() {
        progress.waits = Some(current_wait(state, now, job, deployment, &progress, coming));
    }
    progress
}

/// Whether a replica has been ready for `min_healthy`. Only those count for the success or the
/// promotion of a deployment.
pub(super) fn has_passed_min_healthy(job: &Job, alloc: &Allocation, now: Timestamp) -> bool {
    alloc.available() && now.since(alloc.ready_since) >= job.spec().update.min_healthy
}

/// Maximum number of other replicas that are checked for one that has passed `min_healthy`.
/// Internal.
const PROVEN_BY_MAX: usize = 100;

/// Decides which replicas may take the place of others: those that have passed `min_healthy`. If the
/// job has no check, that time only detects containers that exit at once. After one replica of a
/// version has passed it, the update waits only for those that have crashed.
pub(super) struct SettledReplicas<'s> {
    state: &'s State,
    now: Timestamp,
    job: &'s Job,
    /// The versions of which a replica has passed it.
    proven: OnceCell<BTreeSet<u64>>,
}

impl<'s> SettledReplicas<'s> {
    pub(super) fn new(state: &'s State, now: Timestamp, job: &'s Job) -> Self {
        Self { state, now, job, proven: OnceCell::new() }
    }

    pub(super) fn contains(&self, alloc: &Allocation) -> bool {
        let has_crashed = || alloc.failures > 0 || alloc.restarts() > 0;
        self.has_passed(alloc)
            || (alloc.available() && !has_crashed() && self.is_proven(&alloc.job, alloc.version))
    }

    fn has_passed(&self, alloc: &Allocation) -> bool {
        has_passed_min_healthy(self.job, alloc, self.now)
    }

    /// Whether `min_healthy` has its default, and a replica of a version has passed it.
    fn is_proven(&self, id: &JobId, version: u64) -> bool {
        let spec = self.job.spec();
        if spec.update.min_healthy != spec.min_healthy_default() {
            return false;
        }
        let proven = self.proven.get_or_init(|| {
            let active = self.state.newest_of(id).filter(|alloc| alloc.is_active());
            let passed = active.take(PROVEN_BY_MAX).filter(|alloc| self.has_passed(alloc));
            passed.map(|alloc| alloc.version).collect()
        });
        proven.iter().any(|other| self.job.runs_alike(*other, version))
    }
}

/// How long an old replica that was ready may be unready before it can be stopped without loss. If
/// all replicas wait for the same thing (a database that changes its leader), a deployment must not
/// stop them all at once.
const UNREADY_GRACE_PERIOD: Millis = Millis::from_secs(30);

/// When an old replica can be stopped without loss because it receives no traffic; none if it does.
pub(super) fn expendable_at(alloc: &Allocation) -> Option<Timestamp> {
    if alloc.available() {
        return None;
    }
    if !alloc.is_active() || alloc.status != AllocStatus::Running || !alloc.was_ready() {
        return Some(Timestamp(0));
    }
    Some(alloc.disconnected_at.unwrap_or(alloc.ready_since) + UNREADY_GRACE_PERIOD)
}

/// Whether it is a canary or blue-green deployment that is not promoted yet.
pub(super) fn is_unpromoted(job: &Job, deployment: &Deployment) -> bool {
    let has_places = job.replicas() > 0 || job.spec().kind == JobKind::System;
    job.spec().update.strategy != UpdateStrategy::Rolling
        && replaces_healthy_version(job, deployment)
        && deployment.promoted_at.is_none()
        && has_places
}

/// Whether there was a healthy version that differs.
pub(super) fn replaces_healthy_version(job: &Job, deployment: &Deployment) -> bool {
    deployment.from.is_some_and(|from| !job.runs_current(from))
}

fn current_wait(
    state: &State,
    now: Timestamp,
    job: &Job,
    deployment: &Deployment,
    progress: &ProgressReport,
    coming: Option<&Allocation>,
) -> PendingCondition {
    let spec = job.spec();
    let name = &deployment.job.name;
    if deployment.status == DeploymentStatus::Paused {
        let what = format!("an operator to resume it: orch deploy resume {name}");
        return PendingCondition {
            what,
            since: deployment.changed_at,
            until: None,
            then: String::new(),
        };
    }
    if let Some(why) = state.inactive_block(&spec.project) {
        let what = format!("its project: {why}");
        let since = deployment.started_at;
        return PendingCondition { what, since, until: None, then: String::new() };
    }
    if let Some(why) = waits_for(state, job) {
        let other = if state.is_service_paused(job) { "an operator" } else { "another job" };
        let what = format!("{other}: {why}");
        let since = deployment.started_at;
        return PendingCondition { what, since, until: None, then: String::new() };
    }
    let set = awaited_set_size(state, job);
    let waiting = is_unpromoted(job, deployment);
    if waiting && progress.ready >= set {
        if let Some(steps) = deployment.running_steps() {
            return super::analysis::step_wait(deployment, steps, now);
        }
        return promotion_wait(state, now, job, deployment);
    }
    let (until, then) = deadline(state, job, deployment);
    let (what, since) = match coming {
        Some(alloc) if alloc.available() => {
            let left = spec.update.min_healthy;
            let what = format!("{name}.{} to stay ready for {left}", alloc.index);
            let until = alloc.ready_since + left;
            let then = "the replica counts as healthy".to_owned();
            return PendingCondition { what, since: alloc.ready_since, until: Some(until), then };
        }
        Some(alloc) => {
            let message = match stored_text::of(&alloc.message).as_str() {
                "" => String::new(),
                message => format!(" ({message})"),
            };
            (format!("{name}.{} to become ready{message}", alloc.index), alloc.created_at)
        }
        None if progress.updated < progress.wanted.min(if waiting { set } else { u32::MAX }) => {
            let (first, previous) = first_missing(state, job, deployment);
            let explanation = explain_replica(state, spec, first, previous);
            let what = if state.live_in(&deployment.job, first).any(|old| !old.is_active()) {
                format!("the old {name}.{first} to stop")
            } else if explanation.fits.is_empty() {
                format!("a node that can take another replica ({})", explanation.refusals)
            } else if previous.is_some() && job.order() == UpdateOrder::StopFirst {
                let has_files = spec.tasks.iter().any(|task| !task.options.fetch.is_empty());
                let what = if has_files { "files are" } else { "image is" };
                format!("{name}.{first} to make way: its successor's {what} fetched first")
            } else {
                "the next replica to be placed".to_owned()
            };
            (what, deployment.progress_at)
        }
        None => match (spec.update.strategy, deployment.promoted_at) {
            (UpdateStrategy::BlueGreen { keep_old, .. }, Some(at)) if progress.old > 0 => {
                let what = "keep_old to pass before the old replicas stop".to_owned();
                let then = "the old replicas are stopped".to_owned();
                return PendingCondition { what, since: at, until: Some(at + keep_old), then };
            }
            _ if let Some(node) = skipped_nodes(state, job).first() => (
                format!("node {node} to take new work: orch node status {node}"),
                deployment.progress_at,
            ),
            _ => {
                let what = if progress.old > 0 {
                    "old replicas to stop"
                } else {
                    "the deployment to complete"
                };
                (what.to_owned(), deployment.progress_at)
            }
        },
    };
    PendingCondition { what, since, until, then }
}

/// The nodes that keep an old version of a system job because they take no new work.
pub fn skipped_nodes<'s>(state: &'s State, job: &Job) -> Vec<&'s NodeName> {
    let id = job.spec().id();
    let all =
        (job.spec().kind == JobKind::System).then(|| state.live_of(&id)).into_iter().flatten();
    let old = all.filter(|alloc| alloc.is_active() && !job.runs_current(alloc.version));
    let nodes = old.filter_map(|alloc| state.node(&alloc.node));
    nodes.filter(|node| !node.is_schedulable()).map(|node| &node.name).collect()
}

/// The first replica that is not updated, and its current allocation.
fn first_missing<'s>(
    state: &'s State,
    job: &Job,
    deployment: &Deployment,
) -> (u32, Option<&'s Allocation>) {
    let wanted = || state.allocs_of(&deployment.job).filter(|alloc| alloc.is_active());
    let new: BTreeSet<u32> =
        wanted().filter(|alloc| job.runs_current(alloc.version)).map(|alloc| alloc.index).collect();
    let first = (0..job.replicas()).find(|index| !new.contains(index)).unwrap_or(u32::MAX);
    (first, wanted().find(|alloc| alloc.index == first).map(|alloc| &**alloc))
}

/// Whether a job's deployment was started through Marathon's API. Its clients take a deployment that
/// is no longer listed for a success, and cancel one that takes too long themselves.
pub(super) fn never_fails(state: &State, id: &JobId) -> bool {
    state.marathon().holder(id).is_some() || state.job(id).is_some_and(|job| job.plan().is_some())
}

/// The ready replicas of a service beyond its number, which serve until those that stay are ready.
pub fn surplus_replicas<'s>(state: &'s State, job: &Job) -> Vec<&'s Allocation> {
    if !matches!(job.spec().kind, JobKind::Service { .. }) {
        return Vec::new();
    }
    let id = job.spec().id();
    let wanted = state.running_replicas(job);
    let surplus = state.live_of(&id).filter(|alloc| alloc.index >= wanted && alloc.available());
    surplus.map(|alloc| &**alloc).collect()
}

/// Whether a lower number is all that is left to deploy, so that a failure stops nothing else.
fn is_scaling_down(state: &State, job: &Job, id: &JobId) -> bool {
    job.scaling.is_none()
        && !surplus_replicas(state, job).is_empty()
        && state.live_of(id).all(|alloc| job.runs_current(alloc.version))
}

/// When a deployment without progress fails, and what happens then.
pub(super) fn deadline(
    state: &State,
    job: &Job,
    deployment: &Deployment,
) -> (Option<Timestamp>, String) {
    let update = &job.spec().update;
    let same = deployment.from.is_some_and(|from| job.runs_current(from));
    let project = &deployment.job.project;
    let waits = || waits_for(state, job).is_some() || state.inactive_block(project).is_some();
    if (same && !is_scaling_down(state, job, &deployment.job))
        || deployment.status != DeploymentStatus::Running
        || waits()
        || never_fails(state, &deployment.job)
    {
        return (None, String::new());
    }
    let then = match deployment.from {
        Some(from) if update.auto_revert && !same => {
            format!("the deployment fails and reverts to version {from}")
        }
        _ => "the deployment fails".to_owned(),
    };
    // If a replica of a complete set fails after hours, the deadline starts again.
    let stumbled = match update.strategy {
        _ if same => Some(job.current().at),
        UpdateStrategy::Rolling => None,
        _ => state
            .allocs_of(&deployment.job)
            .filter(|alloc| job.runs_current(alloc.version))
            .map(|alloc| last_activity_at(state, alloc))
            // There may be more to do since then.
            .chain([job.current().at])
            .max(),
    };
    let since = deployment.progress_at.max(stumbled.unwrap_or_default());
    let since = since.max(unblocked_since(state, job).unwrap_or_default());
    let since = since.max(predecessors_stopped_at(state, job).unwrap_or_default());
    // Nothing is known about a new replica on a lost node. Its replacement gets more time, but
    // only one more deadline, since the version may be what takes nodes down.
    let new = state.allocs_of(&deployment.job).filter(|alloc| job.runs_current(alloc.version));
    let lost_at = new.filter_map(|alloc| match alloc.status {
        AllocStatus::Lost => Some(alloc.changed_at),
        _ if alloc.disconnected_at.is_some() && alloc.is_active() => Some(Timestamp(u64::MAX)),
        _ => None,
    });
    let since = match lost_at.max() {
        Some(Timestamp(u64::MAX)) => return (None, String::new()),
        lost_at => since.max(lost_at.unwrap_or_default().min(since + update.deadline)),
    };
    let since = state.projects().get(project).map_or(since, |own| since.max(own.state_since));
    // The next replica is only replaced when the last one has been ready for `min_healthy`.
    let turn =
        if deployment.progress_at > deployment.started_at { update.min_healthy } else { Millis(0) };
    // With stop-first, the old replica has to stop first.
    let stops = match deployment.from {
        Some(from) if !job.allows_overlap() => {
            let old = job.policies_of(from);
            let grace = old.tasks.iter().map(|task| task.stop_grace).max().unwrap_or_default();
            Millis(old.shutdown_delay.0.saturating_add(grace.0))
        }
        _ => Millis(0),
    };
    (Some(since + turn + stops + update.deadline), then)
}

/// When a replica of a complete set was last placed, stopped or disconnected. Failures don't count.
fn last_activity_at(state: &State, alloc: &Allocation) -> Timestamp {
    match alloc.status {
        AllocStatus::Failed => Timestamp(0),
        _ if alloc.was_rejected() => Timestamp(0),
        _ if alloc.ended() => alloc.changed_at,
        _ if !alloc.is_active() => state.stamp().at,
        _ => alloc.ready_since.max(alloc.disconnected_at.unwrap_or_default()),
    }
}

fn promotion_wait(
    state: &State,
    now: Timestamp,
    job: &Job,
    deployment: &Deployment,
) -> PendingCondition {
    let name = &deployment.job.name;
    let since = promotable_since(state, now, job, deployment).unwrap_or(deployment.progress_at);
    let (until, then) = match job.spec().update.strategy.promotion() {
        Some(Promotion::After(after)) => {
            (Some(since + after), "the deployment is promoted automatically".to_owned())
        }
        _ => (None, String::new()),
    };
    let what = format!("promotion: orch deploy promote {name}");
    PendingCondition { what, since, until, then }
}

/// The canaries, or replicas of a second set, that a deployment waits for. Canaries that a share
/// adds are left out while no node can take them; the others then get less traffic.
pub fn awaited_set_size(state: &State, job: &Job) -> u32 {
    let size = state.set_size(job);
    let least = state.least_set_size(job);
    if size == least {
        return size;
    }
    let id = job.spec().id();
    let new = state.live_of(&id).filter(|one| one.is_active() && job.runs_current(one.version));
    let placed = new.count() as u32;
    let lacks_capacity =
        placed < size && explain_replica(state, job.spec(), placed, None).fits.is_empty();
    if lacks_capacity { placed.max(least) } else { size }
}

/// Since when all replicas of a canary or second set count.
pub(super) fn promotable_since(
    state: &State,
    now: Timestamp,
    job: &Job,
    deployment: &Deployment,
) -> Option<Timestamp> {
    let mut ready: BTreeMap<u32, Timestamp> = BTreeMap::new();
    // Replicas beyond the desired number are being stopped.
    let has_place = |index: u32| job.spec().kind == JobKind::System || index < job.replicas();
    for alloc in state.allocs_of(&deployment.job).filter(|alloc| has_place(alloc.index)) {
        if job.runs_current(alloc.version) && has_passed_min_healthy(job, alloc, now) {
            let at = now.min(alloc.ready_since + job.spec().update.min_healthy);
            let first = ready.entry(alloc.index).or_insert(at);
            *first = at.min(*first);
        }
    }
    let complete = ready.len() as u32 >= awaited_set_size(state, job);
    if complete { ready.into_values().max() } else { None }
}
