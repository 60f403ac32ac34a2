//! Classifies waiting jobs. If one job of a shape can't be placed, the others can't either.

use std::cmp::Reverse;

use xxhash_rust::xxh3::xxh3_128;

use crate::limits::OVERDUE_MS;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::JobId;
use crate::model::time::{Millis, Timestamp};
use crate::model::values::resources::Resources;
use crate::state::{Job, State};

/// Identifies the jobs that the scheduler treats alike.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ShapeKey {
    /// Jobs without allocations, by the hash of their requirements.
    Shared(u128),
    /// A job whose placement depends on its allocations, or on other jobs.
    Single(JobId),
}

impl ShapeKey {
    pub(super) fn of(state: &State, id: &JobId, job: &Job) -> Self {
        let spec = job.spec();
        if !is_independent(state, id, spec)
            || !spec.depends_on.is_empty()
            || job.may_have_data()
            || !job.homes.is_empty()
            || job.versions.len() > 1
            || state.allocs_of(id).next().is_some()
        {
            return Self::Single(id.clone());
        }
        let task = |task: &TaskSpec| {
            let TaskSpec { resources, ports, volumes, options, .. } = task;
            format!("{:?}", (task.runtime.as_str(), resources, ports, volumes, options))
        };
        let gang = spec.placement.gang.then(|| job.replicas());
        let is_app = spec.is_from_marathon();
        let mut text = format!("{:?}", (&id.project, spec.priority, &spec.placement, gang, is_app));
        text.push_str(&format!("{:?}", job.image_needs(job.current().version)));
        text.extend(spec.tasks.iter().map(task));
        // Its proxies may not resolve every node.
        text.extend(spec.expose.values().map(|exposed| format!("{:?}", exposed.groups)));
        Self::Shared(xxh3_128(text.as_bytes()))
    }
}

fn is_independent(state: &State, id: &JobId, spec: &JobSpec) -> bool {
    matches!(spec.kind, JobKind::Service { .. } | JobKind::Batch { .. })
        && !spec.placement.has_companions()
        && state.avoid_rules(id).next().is_none()
}

/// What a changed node must offer to be of use to a job; none if any change may help.
pub(super) fn needs(state: &State, id: &JobId, job: &Job) -> Option<Resources> {
    let spec = job.spec();
    let is_local = is_independent(state, id, spec)
        && !state.projects().has_quota(&id.project)
        && spec.cluster_task().is_none()
        && !job.may_have_data()
        && job.versions.iter().all(|known| job.runs_current(known.version));
    is_local.then(|| spec.reserved())
}

/// An estimate of a job's missing replicas, from counters.
pub(super) fn demand(state: &State, id: &JobId, job: &Job) -> usize {
    let wanted = match job.spec().kind {
        JobKind::Batch { parallelism, .. } => job.replicas().min(parallelism),
        _ => state.running_replicas(job),
    };
    (wanted as usize).saturating_sub(state.live_count(id))
}

/// The earliest position that a job's replicas can have in its project's queue.
pub(super) fn rank(
    state: &State,
    id: &JobId,
    job: &Job,
    now: Timestamp,
) -> (Reverse<u8>, bool, Timestamp) {
    let since = job.current().at;
    let placed = state.newest_of(id).next().map_or(since, |alloc| alloc.created_at.max(since));
    let may_be_ahead = placed + Millis(OVERDUE_MS) <= now
        || job.spec().kind == JobKind::System
        || job.may_have_data()
        || (job.spec().placement.gang && state.live_count(id) > 0)
        || (job.versions.len() > 1 && state.ended_count(id) > 0);
    (Reverse(job.spec().priority), !may_be_ahead, since)
}
