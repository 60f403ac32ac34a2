//! Converts jobs to the API's JSON types: counts replicas, derives the state, explains failures.

mod summary_state;

use std::collections::{BTreeMap, BTreeSet};

use self::summary_state::state_of;
use crate::jobfile::warnings as variables_in;
use crate::limits::{API_FAILURES_SHOWN_MAX, API_PAGE_ROWS_MAX};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Health, TaskState};
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::projects::quota::{Measure, QuotaUsage};
use crate::model::runs::run::RunStatus;
use crate::model::time::Timestamp;
use crate::planner::dependencies::{Blocker, blocked_by, waits_for};
use crate::planner::progress::surplus_replicas;
use crate::planner::scheduler::{
    PlacementExplanation, certainly_fits, explain, explain_replica, refusal_when_empty,
};
use crate::query::access::values;
use crate::query::access::values::ReportRedactor;
use crate::query::allocations::allocation::{AllocationEntry, RowBuilder};
use crate::query::allocations::unplaced::{companion_warning, placement_warnings, port_owner};
use crate::query::allocations::{allocation, incident};
use crate::query::deployments::deployment;
use crate::query::images::image;
use crate::query::jobs::sentence::SummaryInput;
use crate::query::mesos::framework;
use crate::query::runs::run;
use crate::state::{Job, JobOutcome, State};
use crate::view::jobs::job::{
    BlockingJob, ExposedPort, Failure, JobRow, JobStatus, Refusal, Unplaced,
};

/// Runs in the status of a workflow.
const RUNS_SHOWN: usize = 5;
/// Maximum number of nodes in a warning.
const NODES_NAMED: usize = 3;

/// The replicas of a job, counted by state.
#[derive(Debug, Default)]
pub struct ReplicaCounts {
    pub desired: u32,
    /// Desired replicas that are placed and have not ended.
    live: u32,
    pub running: u32,
    /// Ready replicas.
    pub healthy: u32,
    pub up_to_date: u32,
    /// Successful runs of a batch job.
    pub complete: u32,
    /// Those of `running` and `healthy` that have exited with code 0.
    pub exited: u32,
    failing: u32,
    unhealthy: u32,
    pub stopping: u32,
    trouble: Option<String>,
    scrape_warning: Option<String>,
}

/// The runs of a workflow that have not ended.
fn count_runs(state: &State, id: &JobId, redactor: &ReportRedactor) -> ReplicaCounts {
    let desired = state.runs().active_of(id).len() as u32;
    let last = state.runs().of(id).next_back();
    let failed = last.filter(|run| run.status == RunStatus::Failed);
    ReplicaCounts {
        desired,
        live: desired,
        running: desired,
        healthy: desired,
        up_to_date: desired,
        failing: u32::from(failed.is_some()),
        trouble: failed.map(|run| format!("{}: {}", run.id, run::reason(run, redactor))),
        ..ReplicaCounts::default()
    }
}

/// The tasks of a framework that have not ended, without reading them.
fn count_tasks(state: &State, id: &JobId, job: &Job) -> ReplicaCounts {
    let totals = state.totals_of(id);
    let live = state.live_count(id) as u32;
    if !job.active() {
        return ReplicaCounts { stopping: live, ..ReplicaCounts::default() };
    }
    ReplicaCounts {
        desired: live,
        live,
        running: totals.count(AllocStatus::Running),
        healthy: totals.available,
        up_to_date: totals.available,
        trouble: framework::disconnection(state, id),
        ..ReplicaCounts::default()
    }
}

/// The counts of a service whose replicas are all ready, without reading them; none for other jobs.
fn count_steady(state: &State, id: &JobId, job: &Job) -> Option<ReplicaCounts> {
    let totals = state.totals_of(id);
    let desired = job.replicas();
    let is_steady = matches!(job.spec().kind, JobKind::Service { .. })
        && job.active()
        && job.versions.iter().all(|known| !known.spec.restart.until_success)
        && totals.with_warning == 0
        && totals.count(AllocStatus::Failed) == 0
        && totals.count(AllocStatus::Complete) == 0
        && state.is_steady(id, job);
    is_steady.then(|| ReplicaCounts {
        desired,
        live: desired,
        running: desired,
        healthy: desired,
        up_to_date: desired,
        trouble: waits_for(state, job),
        ..ReplicaCounts::default()
    })
}

fn count(state: &State, id: &JobId, job: &Job, redactor: &ReportRedactor) -> ReplicaCounts {
    if job.spec().kind == JobKind::Workflow {
        return count_runs(state, id, redactor);
    }
    if job.spec().kind == JobKind::Framework {
        return count_tasks(state, id, job);
    }
    if let Some(counts) = count_steady(state, id, job) {
        return counts;
    }
    let desired = match job.spec().kind {
        JobKind::System => allocation::target_nodes(state, job).count() as u32,
        _ => state.running_replicas(job),
    };
    let mut counts = ReplicaCounts { desired, ..ReplicaCounts::default() };
    let has_error = |alloc: &Allocation| {
        alloc.health == Health::Unhealthy || alloc.tasks.values().any(|task| !task.error.is_empty())
    };
    let mut has_scrape_error = false;
    let mut may_fail = false;
    let mut with_error = None::<&Allocation>;
    let mut with_message = None::<&Allocation>;
    for alloc in state.allocs_of(id).map(|alloc| &**alloc) {
        may_fail = may_fail
            || (allocation::gave_up(job, alloc) && state.live_in(id, alloc.index).next().is_none())
            || (alloc.is_active() && !alloc.available() && alloc.failures > 0);
        if with_error.is_none() && is_restarting(alloc) {
            if has_error(alloc) {
                with_error = Some(alloc);
            } else if with_message.is_none() && !allocation::message(alloc).is_empty() {
                with_message = Some(alloc);
            }
        }
        if !alloc.ended() && (!alloc.is_active() || job.stopped) {
            counts.stopping += 1;
        }
        let is_complete = alloc.status == AllocStatus::Complete;
        counts.complete += u32::from(is_complete && job.runs_current(alloc.version));
        if !alloc.is_active() {
            continue;
        }
        has_scrape_error |= alloc.tasks.values().any(|task| !task.scrape_error.is_empty());
        // Replicas on nodes that accept no new work don't count as desired.
        let counts_here = || state.node(&alloc.node).is_some_and(|node| node.is_schedulable());
        if job.spec().kind == JobKind::System && !counts_here() {
            continue;
        }
        counts.live += 1;
        counts.running += u32::from(alloc.status == AllocStatus::Running);
        // One that was ready before is unhealthy, not starting.
        let stumbled = alloc.status == AllocStatus::Running
            && !alloc.available()
            && (alloc.ready_since > alloc.created_at || alloc.disconnected_at.is_some());
        counts.unhealthy += u32::from(alloc.health == Health::Unhealthy || stumbled);
        counts.exited += u32::from(alloc.has_exited());
        counts.healthy += u32::from(alloc.available());
        counts.up_to_date += u32::from(alloc.available() && job.runs_current(alloc.version));
    }
    // A deployment does not count the replicas that are going to stop.
    if state.latest_deployment(job).is_some_and(|own| own.status != DeploymentStatus::Successful) {
        let surplus = surplus_replicas(state, job);
        let current = surplus.iter().filter(|alloc| job.runs_current(alloc.version));
        counts.up_to_date = counts.up_to_date.saturating_sub(current.count() as u32);
    }
    if has_scrape_error {
        counts.scrape_warning = incident::scrape_warning(state, id, redactor);
    }
    let failing: Vec<&Allocation> =
        if may_fail { failing(state, id, job).collect() } else { Vec::new() };
    counts.failing = failing.len() as u32;
    let worst = failing.first().copied();
    counts.trouble = worst
        .or(with_error)
        .or(with_message)
        .map(|alloc| format!("{}.{}: {}", id.name, alloc.index, trouble(alloc, redactor)))
        .or_else(|| if job.active() { waits_for(state, job) } else { None });
    counts
}

fn trouble(alloc: &Allocation, redactor: &ReportRedactor) -> String {
    let error = alloc.tasks.values().map(|task| &task.error).find(|error| !error.is_empty());
    match (allocation::shown_message(alloc, redactor), error) {
        (message, Some(error)) if message.is_empty() => redactor.shown(&alloc.job, error),
        (message, None) if message.is_empty() => alloc.status.as_str().to_owned(),
        (message, _) => message,
    }
}

/// For each failing replica, the allocation with the most useful error.
fn failing<'s>(
    state: &'s State,
    id: &JobId,
    job: &'s Job,
) -> impl Iterator<Item = &'s Allocation> + use<'s> {
    let newest = allocation::newest(state, id);
    newest.into_values().filter_map(move |alloc| {
        if allocation::gave_up(job, alloc) {
            return Some(alloc);
        }
        let is_steady = allocation::is_steady(state, job, alloc);
        if !alloc.is_active() || alloc.available() || alloc.failures == 0 || is_steady {
            return None;
        }
        // The new attempt may have no error yet.
        let silent = alloc.tasks.values().all(|task| task.error.is_empty());
        let previous = alloc.previous.and_then(|id| state.alloc(id)).map(|alloc| &**alloc);
        Some(if silent { previous.unwrap_or(alloc) } else { alloc })
    })
}

/// A job as a row.
pub fn row(
    state: &State,
    now: Timestamp,
    id: &JobId,
    job: &Job,
    redactor: &ReportRedactor,
) -> JobRow {
    row_of(state, now, id, job, &count(state, id, job, redactor), redactor)
}

fn row_of(
    state: &State,
    now: Timestamp,
    id: &JobId,
    job: &Job,
    counts: &ReplicaCounts,
    redactor: &ReportRedactor,
) -> JobRow {
    let batch = matches!(job.spec().kind, JobKind::Batch { .. } | JobKind::Workflow);
    let missing = counts.desired.saturating_sub(counts.live);
    let incident = job.ongoing_incident(now).map(|one| incident::summary(job, one, redactor));
    let outdated = state.outdated_value(id, job).map(|value| value.to_string());
    let notice = outdated.or_else(|| incident.clone()).or_else(|| counts.scrape_warning.clone());
    let message = match &counts.trouble {
        Some(trouble) => trouble.clone(),
        None if missing > 0 && !batch => {
            let desired = counts.desired;
            format!("{missing} of {desired} replicas not placed; see: orch status {id}")
        }
        None => notice.unwrap_or_default(),
    };
    JobRow {
        project: id.project.to_string(),
        job: id.name.to_string(),
        version: job.current().version,
        r#type: job.spec().kind.as_str().to_owned(),
        state: state_of(job, counts),
        desired: counts.desired,
        running: counts.running - counts.exited,
        healthy: counts.healthy - counts.exited,
        exited: counts.exited,
        up_to_date: counts.up_to_date,
        failing: counts.failing,
        priority: job.spec().priority,
        message,
        restarts: job.failures.as_ref().map_or(0, |history| history.restarts),
        oom_kills: job.failures.as_ref().map_or(0, |history| history.oom_kills),
        incident,
        created_at: job.created_at.into(),
        changed_at: job.changed_at.into(),
    }
}

/// The summary of a job.
pub fn sentence(
    state: &State,
    now: Timestamp,
    id: &JobId,
    job: &Job,
    redactor: &ReportRedactor,
) -> String {
    let counts = &count(state, id, job, redactor);
    let missing = &missing(state, id, job);
    SummaryInput { state, now, id, job, counts, missing, redactor }.sentence()
}

/// The status of a job, without the values in its file.
pub fn status(
    state: &State,
    now: Timestamp,
    id: &JobId,
    job: &Job,
    redactor: &ReportRedactor,
) -> JobStatus {
    let entries = allocation::entries(state, id, job, false);
    let missing = missing_of(state, id, job, &entries);
    let unplaced = (!missing.is_empty()).then(|| unplaced(state, job.spec(), missing.len() as u32));
    let mut rows = RowBuilder::new(state, redactor);
    let counts = count(state, id, job, redactor);
    let subject =
        SummaryInput { state, now, id, job, counts: &counts, missing: &missing, redactor };
    let is_workflow = job.spec().kind == JobKind::Workflow;
    let runs = if is_workflow {
        state
            .runs()
            .of(id)
            .rev()
            .take(RUNS_SHOWN)
            .map(|one| run::row(state, now, one, redactor))
            .collect()
    } else {
        Vec::new()
    };
    // The runs of a workflow say what has failed.
    let failures = if is_workflow {
        Vec::new()
    } else {
        failing(state, id, job)
            .chain(restarting(state, id).filter(|a| !allocation::is_steady(state, job, a)))
            .chain(of_failed_batch(state, id, job))
            .flat_map(|alloc| failures_of(state, alloc, redactor))
            .take(API_FAILURES_SHOWN_MAX)
            .collect()
    };
    let anomalies = state.anomalies().of(id).iter().filter(|one| one.is_ongoing());
    let scaling =
        if job.active() { job.spec().autoscale.as_ref().zip(job.scaling.as_ref()) } else { None };
    let autoscale = scaling.map(|(policy, scaling)| {
        let blocked = unplaced.as_ref().and_then(Option::as_ref);
        crate::view::jobs::autoscale::status(
            policy,
            scaling,
            blocked.map(|why| why.message.as_str()),
        )
    });
    let (volumes, volume_warnings) = crate::volumes::records::of_job(state, id, job);
    JobStatus {
        derived_from: job.derived_from(),
        volumes: [volumes, crate::backups::mounts_of(state, id)].concat(),
        row: row_of(state, now, id, job, &counts, redactor),
        sentence: match state.topic_problem(job.spec()) {
            Some(why) if job.active() => {
                format!("{}; {why}", subject.sentence().trim_end_matches('.'))
            }
            _ => subject.sentence(),
        },
        release: crate::deployments::members::of_job(state, id),
        source: crate::sources::source::of_job(state, now, id),
        deployments: deployment::latest(state, now, job, redactor),
        spec: values::hidden_file(job.spec()),
        purged: job.purged,
        allocations: entries
            .iter()
            .filter_map(|entry| rows.row(entry))
            .take(API_PAGE_ROWS_MAX)
            .collect(),
        unplaced: unplaced.flatten(),
        failures,
        incidents: job.incidents().map(|one| incident::row(now, id, job, one, redactor)).collect(),
        anomalies: anomalies.map(|one| crate::view::alerts::anomaly::row(one)).collect(),
        autoscale,
        can_roll_back: state.rollback_target(job, None).is_some(),
        exposed: exposed(state, job),
        runs,
        schedules: run::schedules(state, now, id, job, redactor),
        unmet: job.current().marathon.as_ref().map(|known| known.unmet.clone()).unwrap_or_default(),
        images: image::pinned(job, job.current().version),
        warnings: image::warnings(state, job, redactor)
            .into_iter()
            .chain(crate::volumes::losses::of_job(state, id, job))
            .chain(volume_warnings)
            .chain(crate::volumes::held::home_warning(state, id, job))
            .chain(crate::volumes::held::read_only_warnings(state, job.spec()))
            .chain(standby(state, id, job))
            .chain(crate::deployments::release::warnings(state, id))
            .chain(outdated_nodes(state, job))
            .chain(companion_warning(state, id, job))
            .chain(crate::networks::of_replicas(state, job.spec()))
            .chain(incident::scrape_warning(state, id, redactor))
            .collect(),
        start_warnings: image::start_warnings(state, job, redactor),
        framework: framework::status(state, id, job),
        blocked_by: blocking_job(state, job),
        restarts_jobs: state
            .restarted_after(id)
            .filter(|other| other.project == id.project)
            .map(|other| other.name.to_string())
            .collect(),
    }
}

pub(crate) fn blocking_job(state: &State, job: &Job) -> Option<BlockingJob> {
    if !job.active() {
        return None;
    }
    let (id, blocker) = blocked_by(state, job)?;
    let name = id.relative_to(&job.spec().project);
    let message = match blocker {
        Blocker::Missing => format!("there is no job {name}; submit it with: orch run FILE"),
        Blocker::Stopped => format!("{name} is stopped; start it with: orch start {id}"),
        Blocker::ScaledToZero => {
            format!("{name} has no replicas; start one with: orch scale {id}=1")
        }
        Blocker::Failed => format!("{name} has failed; see: orch status {id}"),
        Blocker::NeverCompletes => {
            format!("{name} is not a batch job and never completes; wait for healthy instead")
        }
    };
    Some(BlockingJob { job: id.to_string(), exists: blocker != Blocker::Missing, message })
}

/// Where proxies expose the ports of a job.
fn exposed(state: &State, job: &Job) -> Vec<ExposedPort> {
    if !job.active() {
        return Vec::new();
    }
    let spec = state.running_spec(job);
    let ports = spec.expose.iter();
    ports.map(|(name, exposed)| crate::proxies::port(state, spec, name, exposed)).collect()
}

/// Unplaced replicas that could be placed now, by number.
pub fn missing(state: &State, id: &JobId, job: &Job) -> Vec<u32> {
    if job.spec().kind == JobKind::Framework {
        return Vec::new();
    }
    if matches!(job.spec().kind, JobKind::Service { .. }) {
        if !job.active() || state.is_steady(id, job) {
            return Vec::new();
        }
        if state.allocs_of(id).next().is_none() {
            return (0..job.replicas()).collect();
        }
    }
    let mut live: Vec<u32> = state.live_keys(id).map(|(index, ..)| index).collect();
    live.dedup();
    // The usual case, decided without listing all replicas.
    if job.spec().kind != JobKind::System && live.len() as u32 >= job.replicas() {
        return Vec::new();
    }
    missing_of(state, id, job, &allocation::entries(state, id, job, false))
}

fn missing_of(state: &State, id: &JobId, job: &Job, entries: &[AllocationEntry]) -> Vec<u32> {
    let missing = entries.iter().filter(|entry| state.alloc(entry.key.alloc).is_none());
    missing.map(|entry| entry.key.index).take(allocation::placeable_now(state, id, job)).collect()
}

/// Replicas that are not ready and have not been rescheduled yet.
fn restarting<'s>(state: &'s State, id: &JobId) -> impl Iterator<Item = &'s Allocation> + use<'s> {
    state.allocs_of(id).map(|alloc| &**alloc).filter(|alloc| is_restarting(alloc))
}

fn is_restarting(alloc: &Allocation) -> bool {
    alloc.is_active() && !alloc.available() && alloc.failures == 0
}

/// The last allocations of a failed batch job.
fn of_failed_batch<'s>(
    state: &'s State,
    id: &JobId,
    job: &Job,
) -> impl Iterator<Item = &'s Allocation> + use<'s> {
    let failed = job.outcome == Some(JobOutcome::Failed);
    let newest = allocation::newest(state, id);
    // One that gave up is already among the failing ones.
    let gave_up: Vec<_> = newest.values().map(|alloc| allocation::gave_up(job, alloc)).collect();
    newest
        .into_values()
        .zip(gave_up)
        .filter(move |(_, gave_up)| failed && !gave_up)
        .map(|(alloc, _)| alloc)
}

/// The last failure of each replica that ran a version and did not work.
pub(crate) fn failures_of_version(
    state: &State,
    id: &JobId,
    job: &Job,
    version: u64,
    redactor: &ReportRedactor,
) -> Vec<Failure> {
    let mut last = BTreeMap::new();
    for alloc in state.allocs_of(id).filter(|alloc| allocation::runs_version(job, alloc, version)) {
        let has_diagnostics =
            |task: &TaskState| !task.error.is_empty() || !task.output_tail.is_empty();
        if alloc.status == AllocStatus::Failed || alloc.tasks.values().any(has_diagnostics) {
            last.insert(alloc.index, alloc);
        }
    }
    last.into_values().flat_map(|alloc| failures_of(state, alloc, redactor)).collect()
}

fn failures_of(state: &State, alloc: &Allocation, redactor: &ReportRedactor) -> Vec<Failure> {
    let wrong = |task: &TaskState| {
        !task.error.is_empty()
            || !task.output_tail.is_empty()
            || task.exit_code.is_some_and(|code| code != 0)
            || task.oom_killed
    };
    // Its exit code is that of the stop, not of a failure.
    let asked = |task: &TaskState| {
        task.error.is_empty() && !task.oom_killed && alloc.status == AllocStatus::Stopped
    };
    let failure = |task: &str, state: &TaskState| Failure {
        id: alloc.id.to_string(),
        index: alloc.index,
        version: alloc.version,
        node: alloc.node.to_string(),
        task: task.to_owned(),
        state: allocation::state_of(alloc),
        error: state.error.clone(),
        exit_code: if asked(state) { None } else { state.exit_code },
        oom_killed: state.oom_killed,
        restarts: state.restarts,
        finished_at: state.finished_at.map(Into::into),
        output_tail: state.output_tail.to_string(),
    };
    let mut failures: Vec<Failure> = allocation::ordered_tasks(state, alloc)
        .filter(|(_, task)| wrong(task))
        .map(|(name, task)| failure(name.as_str(), task))
        .collect();
    if failures.is_empty() && (alloc.ended() || alloc.health == Health::Unhealthy) {
        failures.push(failure("", &Default::default()));
    }
    let texts = failures.iter_mut().flat_map(|one| [&mut one.error, &mut one.output_tail]);
    redactor.hide(&alloc.job, texts);
    for failure in failures.iter_mut().filter(|one| one.error.is_empty()) {
        failure.error = allocation::shown_message(alloc, redactor);
    }
    failures
}

/// Why replicas are not placed; none if they are about to be.
pub fn unplaced(state: &State, spec: &JobSpec, replicas: u32) -> Option<Unplaced> {
    if certainly_fits(state, spec) {
        return None;
    }
    let (index, explanation) = why_unplaced(state, spec);
    if let Some(index) = index {
        let mut unplaced = of_explanation(state, &explanation, replicas);
        let name = &spec.name;
        let why = &explanation.refusals;
        unplaced.message =
            format!("{} not placed; {name}.{index}: {why}", format_replicas(replicas));
        unplaced.summary = Some(unplaced.message.clone());
        return Some(unplaced);
    }
    let waits = !explanation.fits.is_empty() && spec.kind != JobKind::System;
    (!waits).then(|| of_explanation(state, &explanation, replicas))
}

/// Why nodes refuse a job's replicas: the first one that can't run where its data is, else any.
pub fn why_unplaced(state: &State, spec: &JobSpec) -> (Option<u32>, PlacementExplanation) {
    match blocked_by_data(state, spec) {
        Some((index, explanation)) => (Some(index), explanation),
        None => (None, explain(state, spec)),
    }
}

/// The first replica that can't run on the node with its data.
fn blocked_by_data(state: &State, spec: &JobSpec) -> Option<(u32, PlacementExplanation)> {
    let id = spec.id();
    let job = state.job(&id).filter(|job| spec.has_local_data() || job.may_have_data())?;
    let live: BTreeSet<u32> =
        state.allocs_of(&id).filter(|alloc| !alloc.ended()).map(|alloc| alloc.index).collect();
    let missing =
        (0..job.replicas()).filter(|index| state.data_node(&id, spec, *index) != Ok(None));
    missing
        .filter(|index| !live.contains(index))
        .map(|index| (index, explain_replica(state, spec, index, None)))
        .find(|(_, explanation)| explanation.fits.is_empty())
}

fn format_replicas(count: u32) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}

fn of_explanation(state: &State, explanation: &PlacementExplanation, replicas: u32) -> Unplaced {
    let nodes = state.node_count() as u32;
    let refusals = &explanation.refusals;
    let never_fits = explanation.never && nodes > 0;
    let what = format_replicas(replicas);
    let whole = refusals.most_frequent().is_some_and(|refusal| refusal.applies_to_all_nodes());
    let never = if never_fits { ", not even an empty one" } else { "" };
    let summary = match nodes {
        0 => format!("{what} not placed: the cluster has no nodes"),
        _ if whole => format!("{what} not placed: {refusals}"),
        _ => format!("{what} not placed: no node can take another replica{never}"),
    };
    Unplaced {
        replicas,
        nodes,
        never_fits,
        refusals: refusals
            .counts()
            .into_iter()
            .map(|(refusal, nodes)| Refusal {
                reason: refusal.to_string(),
                reason_code: Some(refusal.code().to_owned()),
                nodes,
            })
            .collect(),
        message: if nodes == 0 || whole {
            summary.clone()
        } else {
            format!("{summary} ({refusals}){}", port_owner(state, refusals))
        },
        summary: Some(summary),
    }
}

/// Warnings for ports whose proxy route is held by another job.
fn standby(state: &State, id: &JobId, job: &Job) -> Vec<String> {
    let waiting = job.spec().expose.iter().filter(|(_, how)| job.active() && how.standby.is_some());
    let sentences = waiting.filter_map(|(port, how)| {
        how.route_keys().find_map(|place| {
            let other = state.jobs_ahead(id, how, &place).next()?;
            let port = port.label();
            Some(format!("port {port} waits for {place} on the proxies, which job {other} has"))
        })
    });
    sentences.collect()
}

fn outdated_nodes(state: &State, job: &Job) -> Option<String> {
    let nodes = crate::planner::progress::skipped_nodes(state, job);
    let first = nodes.first()?;
    let count = nodes.len();
    Some(format!(
        "{count} of its nodes take no new work, and keep an old version; see orch node status {first}"
    ))
}

/// Warnings for the user when a job is submitted.
pub fn warnings(state: &State, spec: &JobSpec) -> Vec<String> {
    // In a Compose file, they were filled in.
    let is_filled = spec.labels.contains_key(COMPOSE_SERVICE_LABEL);
    let mut warnings = if is_filled { Vec::new() } else { variables_in(spec) };
    warnings.extend(crate::deployments::deployment::step_warnings(state, spec));
    warnings.extend(never_fits(state, spec));
    warnings.extend(placement_warnings(state, spec));
    warnings.extend(state.inactive_block(&spec.project).map(|why| why.to_string()));
    warnings.extend(above_quota(state, spec));
    warnings.extend(crate::projects::project::limited_disk(state, spec));
    // The runs of a gang talk to each other.
    if matches!(spec.kind, JobKind::Batch { .. })
        && !is_filled
        && !spec.placement.gang
        && spec.tasks.iter().any(|task| !task.ports.is_empty())
    {
        let what = "has ports, but is a batch job, which runs until it exits";
        warnings.push(format!("job {} {what}; for a service, add replicas: 1", spec.id()));
    }
    warnings
}

/// A warning if the project's maximum is too low for all replicas of a job beside the other jobs.
fn above_quota(state: &State, spec: &JobSpec) -> Option<String> {
    let project = &spec.project;
    let id = spec.id();
    let settings =
        &state.projects().get(project).filter(|one| one.settings.max.limits_jobs())?.settings;
    let mut spec = spec.clone();
    settings.apply_defaults(&mut spec);
    let replicas = match spec.kind {
        JobKind::Service { replicas } => replicas,
        JobKind::Batch { completions, .. } if spec.placement.gang => completions,
        JobKind::Batch { .. } | JobKind::System | JobKind::Workflow | JobKind::Framework => 1,
    };
    let own = state.live_of(&id).map(|alloc| QuotaUsage::one(alloc.reserved));
    let others = own.fold(state.projects().held(project), QuotaUsage::minus);
    let all = QuotaUsage { resources: spec.reserved().times(replicas), replicas: replicas.into() };
    let (measure, max) = settings.max.exceeded(others, all)?;
    let max = measure.format_amount(max);
    let [needs, others] = [all, others].map(|usage| match measure {
        Measure::Gpu => usage.resources.gpu_amount().to_string(),
        _ => measure.format_amount(usage.of(measure)),
    });
    Some(format!(
        "the quota of project {project} is max {measure}={max}: the job needs {needs}, and others have \
         {others}; what exceeds it waits"
    ))
}

/// Why not even an empty node fits a job, or one of its steps.
pub(crate) fn never_fits(state: &State, spec: &JobSpec) -> Option<String> {
    spec.parts().find_map(|part| part_never_fits(state, part))
}

fn part_never_fits(state: &State, spec: &JobSpec) -> Option<String> {
    if state.nodes().next().is_none() {
        let text = "the cluster has no nodes yet; the job stays pending until one registers";
        return Some(text.to_owned());
    }
    // Usually the first node decides it, whereas an explanation reads all.
    let fits = state.nodes().any(|node| refusal_when_empty(state, spec, node).is_none());
    if fits || !explain(state, spec).never {
        return None;
    }
    let nodes = state.node_count();
    let mut said: Vec<String> = state
        .nodes()
        .filter_map(|node| {
            Some(format!("{}: {}", node.name, refusal_when_empty(state, spec, node)?))
        })
        .take(NODES_NAMED)
        .collect();
    if nodes > NODES_NAMED {
        said.push(format!("and {} more", nodes - NODES_NAMED));
    }
    let said = said.join(", ");
    Some(format!("no node fits this job, not even an empty one ({said})"))
}
