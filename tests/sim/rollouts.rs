//! Whether everything has come to what was asked, and what a person would do about what can't
//! get there alone.

use std::sync::Arc;

use orch::limits::MISSED_RUNS_MAX;
use orch::model::allocation::{AllocStatus, Allocation};
use orch::model::deployment::DeploymentStatus;
use orch::model::name::JobId;
use orch::model::run::RunStatus;
use orch::model::time::Millis;
use orch::state::runs::Run;
use orch::state::{Job, JobOutcome, State};

use super::agents::{HOSTS, host_name};
use super::user::{self, BATCH, FLOW, JOBS, SYSTEM, Wish, job_id, resume, version};
use super::{releases, tenants};

/// Why it has not.
pub enum Missing {
    /// It may come by itself.
    Waits(String),
    /// It does not; this helps.
    Help(Wish),
}

/// Whether every job is what was asked for; what is missing, if not.
pub fn converged(state: &State) -> Result<(), Missing> {
    // What the user still asked for in the storm may have come later than that nodes take work again.
    for host in 0..HOSTS {
        let node = state.node(&host_name(host));
        if node.is_some_and(|node| !node.eligible || node.drain.is_some()) {
            return Err(Missing::Help(user::eligible(host)));
        }
    }
    tenants::gone(state)?;
    for number in 0..JOBS {
        if let Some(help) = help(state, number) {
            return Err(Missing::Help(help));
        }
        missing(state, number).map_err(Missing::Waits)?;
    }
    let (Some(batch), Some(system)) = (job(state, BATCH), job(state, SYSTEM)) else {
        let absent = if job(state, BATCH).is_none() { user::batch() } else { user::system() };
        return Err(Missing::Help(absent));
    };
    match batch.outcome {
        Some(JobOutcome::Complete) => {}
        // All its runs failed; chance has it that they don't any more.
        Some(JobOutcome::Failed) => return Err(Missing::Help(user::batch())),
        None => return Err(Missing::Waits(format!("{BATCH} is not done: {batch:#?}"))),
    }
    releases::ended(state)?;
    ran(state)?;
    let rollout = state.latest_deployment(system);
    match rollout.map(|latest| (latest.id, latest.status)) {
        Some((id, DeploymentStatus::Paused)) => Err(Missing::Help(resume(id))),
        // Chance had too many of its runs fail.
        Some((_, DeploymentStatus::Failed)) => Err(Missing::Help(user::system())),
        _ => everywhere(state, system).map_err(|why| Missing::Waits(format!("{why} {rollout:#?}"))),
    }
}

/// All runs of the workflow have succeeded; from then on there are no more.
fn ran(state: &State) -> Result<(), Missing> {
    let Some(flow) = job(state, FLOW) else { return Err(Missing::Help(user::flow())) };
    // The clock has leapt, and there are more runs than the nodes can do in time.
    let id = flow.spec().id();
    if !flow.stopped
        && state.runs().of(&id).filter(|run| run.active()).count() > MISSED_RUNS_MAX / 2
    {
        return Err(Missing::Help(user::stop_flow()));
    }
    // Its schedule starts others all the while.
    let young = |run: &Run| state.stamp().at.since(run.created_at) < Millis::from_secs(60);
    let mut runs = state.runs().of(&id).filter(|run| !young(run));
    if let Some(run) = runs.find(|run| run.status != RunStatus::Succeeded && !flow.stopped) {
        assert!(run.active(), "a run has failed, whose steps had retries left: {run:#?}");
        return Err(Missing::Waits(format!("{} has not ended: {run:#?}", run.id)));
    }
    match (state.runs().of(&id).next(), flow.stopped) {
        (None, _) => Err(Missing::Waits("its schedule has started nothing".to_owned())),
        (_, false) => Err(Missing::Help(user::stop_flow())),
        (_, true) => Ok(()),
    }
}

fn job<'s>(state: &'s State, name: &str) -> Option<&'s Arc<Job>> {
    state.job(&name.parse().unwrap())
}

/// A system job runs once on every node that takes work and has room for it.
fn everywhere(state: &State, job: &Job) -> Result<(), String> {
    let id: JobId = SYSTEM.parse().unwrap();
    for node in state.nodes().filter(|node| node.takes_work()) {
        let on = |alloc: &&Arc<Allocation>| alloc.node == node.name && !alloc.ended();
        let live: Vec<_> = state.allocs_of(&id).filter(on).collect();
        let right = |alloc: &&Arc<Allocation>| {
            alloc.status == AllocStatus::Running && job.runs_current(alloc.version)
        };
        let free = node.resources.minus(state.node_use(&node.name).resources);
        let has_no_room = live.is_empty() && free.lacks(job.spec().reserved()).is_some();
        if !has_no_room && (live.len() != 1 || !live.iter().all(right)) {
            return Err(format!("{id} on {node:#?}, where {free:#?} are free: {live:#?}"));
        }
    }
    Ok(())
}

/// What a person would do about a job that waits for one.
fn help(state: &State, number: u64) -> Option<Wish> {
    let Some(job) = state.job(&job_id(number)) else {
        // The storm was too short for it.
        return Some(version(number, true));
    };
    if !job.active() {
        // It was stopped.
        return Some(version(number, true));
    }
    let latest = state.latest_deployment(job)?;
    let reverts = job.spec().update.auto_revert;
    let has_way_back = latest.from.is_some_and(|from| !job.runs_current(from));
    match latest.status {
        DeploymentStatus::Paused => Some(resume(latest.id)),
        // Somebody gave it up for good, or there is nothing to go back to.
        DeploymentStatus::Failed => {
            let aborted = latest.reason.starts_with("aborted");
            assert!(
                aborted || !reverts || !has_way_back,
                "web{number} should have gone back: {latest:#?}"
            );
            Some(version(number, true))
        }
        _ => None,
    }
}

fn missing(state: &State, number: u64) -> Result<(), String> {
    let id = job_id(number);
    let job = state.job(&id).ok_or("it was never submitted")?;
    let latest = state.latest_deployment(job).ok_or("it has no deployment")?;
    let live: Vec<_> = state.allocs_of(&id).filter(|alloc| !alloc.ended()).collect();
    if latest.status != DeploymentStatus::Successful {
        let ended = state
            .allocs_of(&id)
            .filter(|alloc| alloc.ended() && alloc.version == job.current().version);
        return Err(format!(
            "at {:?} {latest:#?} of {job:#?}; live: {live:#?}; ended of its version: {:#?}; nodes: {:#?}",
            state.stamp().at,
            ended.collect::<Vec<_>>(),
            state.nodes().collect::<Vec<_>>(),
        ));
    }
    let right = |alloc: &&&Arc<Allocation>| {
        alloc.available() && job.runs_current(alloc.version) && alloc.index < job.replicas()
    };
    let (all, well) = (live.len(), live.iter().filter(right).count());
    if all == well && all as u32 == job.replicas() {
        return Ok(());
    }
    let known: Vec<_> = state.allocs_of(&id).collect();
    Err(format!("{well} of {} are well: {known:#?} of {job:#?}", job.replicas()))
}
