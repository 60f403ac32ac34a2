//! Expires ended allocations, finished and purged jobs, old idempotency keys, images and lost nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::Pass;
use crate::limits::{
    ENDED_ALLOCATION_KEPT_MS, ENDED_ALLOCATIONS_KEPT_PER_JOB, ENDED_ALLOCATIONS_KEPT_PER_REPLICA,
    FRAMEWORK_ENDED_TASKS_KEPT, GONE_KEPT_MS, IDEMPOTENCY_KEPT_MS, RESTORE_TIMEOUT_MS,
    STOPS_PER_COMMAND_MAX,
};
use crate::model::jobs::allocation::AllocStatus;
use crate::model::jobs::job::JobKind;
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::project::ProjectState;
use crate::model::time::{Millis, Timestamp};
use crate::state::{Command, ImageChange, Job, State};

pub(super) fn plan(pass: &mut Pass<'_>, id: &JobId, job: &Job) {
    if job.spec().kind == JobKind::Workflow {
        // The end of a run removes what is too old.
        if job.purged && pass.state.live_of(id).next().is_none() {
            let allocs = Vec::new();
            let jobs = vec![id.clone()];
            let replies_before = oldest_kept_reply(pass);
            pass.plan.commands.push(Command::CollectGarbage { allocs, jobs, replies_before });
        }
        return;
    }
    if job.active() && pass.state.ended_count(id) == 0 {
        return;
    }
    if pass.state.active_framework(id).is_some() {
        return expire_tasks(pass, id);
    }
    let mut allocs = Vec::new();
    let mut newest: BTreeMap<u32, Vec<AllocId>> = BTreeMap::new();
    let mut turned_down = BTreeMap::new();
    let mut changed_at = job.changed_at;
    let is_batch = matches!(job.spec().kind, JobKind::Batch { .. } | JobKind::Framework);
    let has_places = !is_batch && job.spec().kind != JobKind::System;
    let live = pass.state.live_count(id);
    for alloc in pass.state.leaving_of(id).filter(|alloc| alloc.ended()) {
        changed_at = changed_at.max(alloc.changed_at);
        // Without the record, other projects could call its ports.
        if pass.state.may_run_on_lost_node(alloc) && job.has_restricted_route() {
            continue;
        }
        let unwanted = !job.active() || (has_places && alloc.index >= job.replicas());
        if unwanted && is_expired(pass, alloc.changed_at, ENDED_ALLOCATION_KEPT_MS) {
            allocs.push(alloc.id);
        } else if job.active()
            && job.runs_current(alloc.version)
            && alloc.status == AllocStatus::Complete
        {
            // Otherwise the run would be repeated.
        } else if alloc.was_rejected() {
            // It never ran, and only the last attempt is of interest.
            allocs.extend(turned_down.insert(alloc.index, alloc.id));
        } else {
            newest.entry(alloc.index).or_default().push(alloc.id);
        }
    }
    if !job.active() {
        allocs.truncate(allocs.len().saturating_sub(ENDED_ALLOCATIONS_KEPT_PER_JOB));
    }
    for ids in newest.values() {
        let surplus = ids.len().saturating_sub(ENDED_ALLOCATIONS_KEPT_PER_REPLICA);
        allocs.extend(&ids[..surplus]);
    }
    // Others may wait for its outcome when they start again.
    let is_needed = || {
        let starts = |job: &Job| {
            job.spec().update.check_job() == Some(&id.name)
                || job.spec().workflow.as_ref().is_some_and(|w| w.starts(&id.name))
        };
        pass.state.needed_by(id).next().is_some()
            || pass.state.releases().of_job(id).any(|release| release.end.is_none())
            || pass.state.jobs().any(|(other, job)| other.project == id.project && starts(job))
    };
    let may_go = is_batch && !job.active() && is_expired(pass, changed_at, GONE_KEPT_MS);
    // A completed project is there to be read.
    let is_kept = || {
        let project = pass.state.projects().get(&id.project);
        project.is_some_and(|project| project.state == ProjectState::Completed)
    };
    // Nothing else would show which node has its data.
    let has_data = || pass.state.data_homes(job).next().is_some();
    let done = may_go && !is_needed() && !is_kept() && !has_data();
    let jobs = if (job.purged || done) && live == 0 { vec![id.clone()] } else { Vec::new() };
    if allocs.is_empty() && jobs.is_empty() {
        return;
    }
    let replies_before = oldest_kept_reply(pass);
    while allocs.len() > STOPS_PER_COMMAND_MAX {
        let allocs = allocs.split_off(allocs.len() - STOPS_PER_COMMAND_MAX);
        pass.plan.commands.push(Command::CollectGarbage {
            allocs,
            jobs: Vec::new(),
            replies_before,
        });
    }
    pass.plan.commands.push(Command::CollectGarbage { allocs, jobs, replies_before });
}

/// Expires the oldest acknowledged tasks of a framework, many at a time, since that walks them all.
fn expire_tasks(pass: &mut Pass<'_>, id: &JobId) {
    let state = pass.state;
    let frameworks = pass.state.frameworks();
    let all = state.live_count(id) + state.ended_count(id);
    let surplus = all.saturating_sub(frameworks.open_tasks(id) + FRAMEWORK_ENDED_TASKS_KEPT);
    if surplus < FRAMEWORK_ENDED_TASKS_KEPT {
        return;
    }
    let closed = state.allocs_of(id).filter(|alloc| alloc.ended() && !frameworks.is_open(alloc));
    let mut closed: Vec<_> = closed.map(|alloc| (alloc.changed_at, alloc.id)).collect();
    closed.sort_unstable();
    closed.truncate(surplus);
    let replies_before = oldest_kept_reply(pass);
    for chunk in closed.chunks(STOPS_PER_COMMAND_MAX) {
        let allocs = chunk.iter().map(|(_, id)| *id).collect();
        let jobs = Vec::new();
        pass.plan.commands.push(Command::CollectGarbage { allocs, jobs, replies_before });
    }
}

fn is_expired(pass: &Pass<'_>, since: Timestamp, kept_ms: u64) -> bool {
    pass.postponed(since) + Millis(kept_ms) <= pass.inputs.now
}

/// The time before which replies to idempotency keys expire.
fn oldest_kept_reply(pass: &Pass<'_>) -> Timestamp {
    pass.state.expiry_cutoff(Millis(IDEMPOTENCY_KEPT_MS), pass.inputs.now)
}

/// Expires objects that belong to no job; part of a full pass.
pub(super) fn plan_global(pass: &mut Pass<'_>) {
    let replies_before = oldest_kept_reply(pass);
    if pass.state.has_replies_before(replies_before) {
        let allocs = Vec::new();
        let jobs = Vec::new();
        pass.plan.commands.push(Command::CollectGarbage { allocs, jobs, replies_before });
    }
    if pass.state.last_chunk_at().is_some_and(|at| is_expired(pass, at, RESTORE_TIMEOUT_MS)) {
        // A first chunk discards the others.
        pass.plan.commands.push(Command::RestoreChunk { offset: 0, bytes: Vec::new() });
    }
    expire_nodes(pass);
}

/// Expires pushed images. That reads all versions of their projects, so only sweeps do it.
pub(super) fn expire_images(state: &State, now: Timestamp, commands: &mut Vec<Command>) {
    for project in state.projects_with_expired_images(now) {
        commands.push(ImageChange::Expire { project: project.clone() }.into());
    }
}

/// Expires lost nodes, since nodes may come and go under new names.
fn expire_nodes(pass: &mut Pass<'_>) {
    let state = pass.state;
    let is_gone = |node: &&Node| {
        // An operator made it ineligible, which must still hold when it reconnects.
        let is_kept_back = !node.eligible && node.drain.is_none();
        node.state != NodeState::Ready
            && !is_kept_back
            && is_expired(pass, node.state_since, GONE_KEPT_MS)
            && state.allocs_on(&node.name).all(|alloc| alloc.ended())
    };
    let mut gone: BTreeSet<&NodeName> =
        state.nodes().map(|node| &**node).filter(is_gone).map(|node| &node.name).collect();
    if !gone.is_empty() {
        // A node that has not listed its volumes may have some.
        gone.retain(|node| {
            state.volume_on(node).is_none() && !state.volumes().awaited().contains(*node)
        });
        let jobs =
            state.jobs().filter(|(_, job)| !job.homes.is_empty() && state.keeps_homes(job.spec()));
        let homes = jobs.flat_map(|(_, job)| job.homes.values());
        let reported = state.jobs().flat_map(|(_, job)| state.data_homes(job));
        let reported = reported.chain(state.purged_homes().map(|(_, index, home)| (index, home)));
        homes.chain(reported.map(|(_, home)| &home.node)).for_each(|home| {
            gone.remove(home);
        });
    }
    let remove = |node: &NodeName| Command::RemoveNode { node: node.clone() };
    pass.plan.commands.extend(gone.into_iter().map(remove));
}
