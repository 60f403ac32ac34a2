//! Decides when jobs that leave are stopped, for releases and for sources: when their successors are
//! up, or when one of those can't start beside them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use super::predecessors;
use crate::dependencies::{waits_for, waits_for_dependency};
use crate::deployments::{DeploymentMode, mode};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::deployments::release::RemovalCause;
use crate::model::jobs::job::{JobKind, JobSpec, NetworkMode, Protocol, VolumeSource};
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::model::values::work::WorkMeter;
use crate::model::volumes::writers::{CopyDirectory, WriterPolicy};
use crate::replicas::system_nodes;
use crate::scheduler::{Fleet, NodeRefusal, NodeRefusals, PlacementRequest, PreparedNodes};
use crate::state::{Job, State};

/// The `leaving` jobs that have to stop now, each with the cause.
pub fn due_removals(
    state: &State,
    now: Timestamp,
    leaving: &[JobId],
    successors: &[JobId],
) -> BTreeMap<JobId, RemovalCause> {
    let known = leaving.iter().filter_map(|id| Some((id, &**state.job(id)?)));
    let remaining = Vec::from_iter(known.filter(|(_, job)| !job.stopped));
    if remaining.is_empty() {
        return BTreeMap::new();
    }
    if successors.iter().all(|id| state.is_up(id)) {
        return remaining.iter().map(|(id, _)| ((*id).clone(), RemovalCause::Replaced)).collect();
    }
    let known = successors.iter().filter_map(|id| Some((id, &**state.job(id)?)));
    let starting = Vec::from_iter(known.filter(|(_, job)| is_starting(state, job)));
    let needs = Vec::from_iter(starting.iter().map(|(_, job)| (*job, new_claims(job))));
    let mut due = BTreeMap::new();
    for (id, old) in &remaining {
        let held = claims(old.spec());
        let cause = needs.iter().find_map(|(new, needed)| conflict(old, &held, new, needed));
        due.extend(cause.map(|cause| ((*id).clone(), cause)));
    }
    let is_stopping =
        |id: &JobId| state.job(id).is_some_and(|job| job.stopped) && has_replicas(state, id);
    // What is being freed may be enough.
    if !due.is_empty() || leaving.iter().any(is_stopping) {
        return due;
    }
    let mut holders = remaining;
    holders.retain(|(id, _)| state.live_count(id) > 0);
    // Those with routes are the first that may stay.
    holders.sort_by_key(|(_, job)| job.spec().expose.is_empty());
    let holders = Vec::from_iter(holders.into_iter().map(|(id, _)| id));
    due_for_capacity(state, now, &holders, &starting)
}

/// Why a job can't start while one of `leaving` has replicas, as a clause of [`waits_for`].
pub(super) fn awaited_removal(state: &State, job: &Job, leaving: &[JobId]) -> Option<String> {
    let mut holders = leaving.iter().filter(|id| has_replicas(state, id)).peekable();
    holders.peek()?;
    // A renamed migration would change the schema beside its earlier self.
    if matches!(job.kind(), JobKind::Batch { .. }) && state.first_placed_at(job).is_none() {
        let meter = WorkMeter::unlimited();
        let mut all = leaving.iter();
        if let Some(id) = all.find(|id| state.migration_runs(id, &meter).next().is_some()) {
            return Some(format!("the migration {} is still running", id.name));
        }
    }
    let needed = new_claims(job);
    let mut live = state.live_of(&job.spec().id());
    if needed.is_empty() || live.any(|alloc| alloc.is_active() && job.runs_current(alloc.version)) {
        return None;
    }
    holders.find_map(|id| {
        let old = state.job(id)?;
        let cause = conflict(old, &claims(old.spec()), job, &needed)?;
        Some(format!("{} has to stop first, because {}", id.name, cause.in_words()))
    })
}

/// A lost node may never report the end of its replicas, so they don't count.
fn has_replicas(state: &State, id: &JobId) -> bool {
    state.live_of(id).any(|alloc| alloc.disconnected_at.is_none())
}

/// Whether only jobs that leave may keep the current version of a job from starting. Until then, for
/// example during a migration that may fail, they keep serving.
fn is_starting(state: &State, job: &Job) -> bool {
    let latest = state.latest_deployment(job);
    job.active()
        && (!job.spec().is_long_running()
            || latest.is_some_and(|latest| latest.status == DeploymentStatus::Running))
        && state.inactive_block(&job.spec().project).is_none()
        && waits_for_dependency(state, job).is_none()
        && unreplaced_predecessor(state, job).is_none()
}

/// A system job among the [`predecessors`] of another that still serves, while that one has neither
/// a replica nor a node for one. Its deployment would succeed, and leave the nodes with neither job.
pub(crate) fn unreplaced_predecessor(state: &State, job: &Job) -> Option<JobId> {
    if job.spec().kind != JobKind::System || state.live_of(&job.spec().id()).next().is_some() {
        return None;
    }
    let serves = |id: &JobId| {
        state.job(id).is_some_and(|old| old.active() && old.spec().kind == JobKind::System)
            && state.totals_of(id).available > 0
    };
    let old = predecessors(state, job).into_iter().find(serves)?;
    system_nodes(state, job).next().is_none().then_some(old)
}

/// What two jobs may be unable to use at the same time.
#[derive(PartialEq)]
enum HostClaim<'s> {
    Port(u16, Protocol),
    /// A Compose service on the host's network does not declare its ports.
    AnyPort,
    Address(IpAddr),
    Volume(CopyDirectory, WriterPolicy),
    WritablePath(&'s Path),
    Device(&'s str),
}

/// A batch job has none: it may write beside a service, and the scheduler keeps their ports apart.
fn claims(spec: &JobSpec) -> Vec<HostClaim<'_>> {
    let mut claims = Vec::new();
    if !spec.is_long_running() {
        return claims;
    }
    claims.extend(spec.ports().filter_map(|port| Some(HostClaim::Port(port.host?, port.protocol))));
    let mounts = spec.write_mounts(None).into_iter();
    claims.extend(mounts.map(|mount| HostClaim::Volume(mount.directory, mount.policy)));
    for task in &spec.tasks {
        if task.is_compose() && task.options.network == NetworkMode::Host {
            claims.push(HostClaim::AnyPort);
        }
        let addresses = task.options.networks.values().filter_map(|network| network.address);
        claims.extend(addresses.map(HostClaim::Address));
        claims.extend(task.options.devices.iter().map(|device| HostClaim::Device(&device.source)));
        for mount in task.volumes.iter().filter(|mount| !mount.read_only) {
            if let VolumeSource::Path(path) = &mount.source {
                claims.push(HostClaim::WritablePath(Path::new(path)));
            }
        }
    }
    claims
}

/// The claims of a job without those of its last healthy version, which has run beside the others.
fn new_claims(job: &Job) -> Vec<HostClaim<'_>> {
    let had = job.stable.map(|stable| claims(job.spec_of(stable))).unwrap_or_default();
    let mut needed = claims(job.spec());
    needed.retain(|claim| !had.contains(claim));
    needed
}

fn conflict(
    old: &Job,
    held: &[HostClaim<'_>],
    new: &Job,
    needed: &[HostClaim<'_>],
) -> Option<RemovalCause> {
    let mut pairs = held.iter().flat_map(|one| needed.iter().map(move |other| (one, other)));
    pairs.find_map(|pair| match pair {
        (HostClaim::Volume(one, policy), HostClaim::Volume(other, wanted)) => {
            one.shared_with(other)?;
            let may_share = match (*policy).max(*wanted) {
                // The successor replaces the job as it would replace a version of its own.
                WriterPolicy::One => new.allows_overlap() && !old.must_stop_first(),
                WriterPolicy::Many => true,
                WriterPolicy::Exclusive => false,
            };
            (!may_share).then_some(RemovalCause::Volume)
        }
        (HostClaim::WritablePath(one), HostClaim::WritablePath(other)) => {
            (one.starts_with(other) || other.starts_with(one)).then_some(RemovalCause::HostPath)
        }
        (HostClaim::Device(one), HostClaim::Device(other)) => {
            (one == other).then_some(RemovalCause::Device)
        }
        (one, other) => (one == other).then_some(RemovalCause::Port),
    })
}

/// The fewest `holders` whose end lets the next replica of a successor be placed.
fn due_for_capacity<'s>(
    state: &'s State,
    now: Timestamp,
    holders: &[&JobId],
    successors: &[(&'s JobId, &'s Job)],
) -> BTreeMap<JobId, RemovalCause> {
    if holders.is_empty() {
        return BTreeMap::new();
    }
    let mut fleet = None;
    for &(id, job) in successors {
        let Some(request) = next_replica(state, now, id, job) else { continue };
        let fleet = fleet.get_or_insert_with(|| Fleet::new(state));
        let Err(refusals) = place(fleet, job, &request) else { continue };
        let fits_without =
            |jobs: &[&JobId]| place(&mut Fleet::without(state, jobs), job, &request).is_ok();
        if fleet.free_capacity(&request).is_some() || !fits_without(holders) {
            continue;
        }
        let mut due = holders.to_vec();
        for holder in holders {
            let others = Vec::from_iter(due.iter().copied().filter(|other| other != holder));
            if fits_without(&others) {
                due = others;
            }
        }
        let cause = match refusals.most_frequent() {
            Some(NodeRefusal::Project(_)) => RemovalCause::Quota,
            Some(NodeRefusal::PortTaken { .. }) => RemovalCause::Port,
            _ => RemovalCause::Capacity,
        };
        return due.into_iter().map(|holder| (holder.clone(), cause)).collect();
    }
    BTreeMap::new()
}

fn place<'s>(
    fleet: &mut Fleet<'s>,
    job: &Job,
    request: &PlacementRequest<'s>,
) -> Result<(), NodeRefusals> {
    let placed =
        if job.allows_overlap() { fleet.place(request) } else { fleet.place_after(request) };
    placed.map(drop)
}

/// The next replica of a job's current version, once those that are placed are ready to take over.
/// The deployment of a system job leaves out the nodes that are full, so it waits for none.
fn next_replica<'s>(
    state: &'s State,
    now: Timestamp,
    id: &'s JobId,
    job: &'s Job,
) -> Option<PlacementRequest<'s>> {
    let wanted = match job.spec().kind {
        JobKind::Batch { .. } if state.live_count(id) == 0 && waits_for(state, job).is_none() => 1,
        JobKind::Service { .. } => {
            match mode(state, job, state.latest_deployment(job).map(|latest| &**latest)) {
                DeploymentMode::Roll => job.replicas(),
                DeploymentMode::Beside(count) => count,
                DeploymentMode::Keep | DeploymentMode::Switched { .. } => return None,
            }
        }
        _ => return None,
    };
    let mut placed = BTreeSet::new();
    for alloc in state.live_of(id).filter(|alloc| alloc.disconnected_at.is_none()) {
        let is_new = job.runs_current(alloc.version);
        if !alloc.is_active() || (is_new && !alloc.available()) {
            return None;
        }
        placed.extend(is_new.then_some(alloc.index));
    }
    if placed.len() >= wanted as usize {
        return None;
    }
    let index = (0..job.replicas()).find(|index| !placed.contains(index))?;
    Some(PlacementRequest {
        id,
        version: job.current().version,
        spec: job.spec(),
        index,
        node: None,
        previous: state.live_in(id, index).find(|alloc| alloc.is_active()).map(|alloc| &**alloc),
        failed: None,
        refused: None,
        prepared: PreparedNodes::default(),
        now,
        step: None,
    })
}
