//! Rules on jobs, their deployments and their runs. A job has at most one alert of each failure.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::condition::{Condition, RuleInput, full_name};
use crate::limits::INCIDENT_QUIET_MS;
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::{AllocStatus, Allocation, TaskState};
use crate::model::jobs::incident::TaskFailure;
use crate::model::jobs::job::{JobKind, UpdateStrategy};
use crate::model::name::{JobId, NodeName};
use crate::model::reason::Reason;
use crate::model::runs::run::{RunId, RunStatus};
use crate::model::time::Millis;
use crate::model::values::expression::Value;
use crate::model::volumes::moves::MovePhase;
use crate::planner::dependencies::waits_for;
use crate::planner::progress::{awaited_set_size, progress};
use crate::planner::sources::is_failing_successor;
use crate::planner::{PlanInputs, PlanScope, desired_replicas, unplaced_in_order};
use crate::series::names::{INSTANCE, REPLICA};
use crate::state::projects::PlacementBlock;
use crate::state::runs::Run;
use crate::state::volumes::VolumeWait;
use crate::state::{Job, State};
use crate::view::alerts::anomaly;
use crate::view::reason::Render as _;

/// A crash loop is this number of failures of one replica within `LOOP_WINDOW`.
const LOOP_FAILURES: usize = 3;
const LOOP_WINDOW: Millis = Millis::from_secs(600);
/// The time without progress after which a move has an alert, and for which a failed one has it.
const MOVE_STALLED: Millis = Millis::from_secs(900);
const MOVE_FAILURE_SHOWN: Millis = Millis::from_secs(3600);
/// The time without a failure after which a crash loop can be over.
const LOOP_QUIET: Millis = Millis::from_secs(300);
/// How long a replica of a failing job has to be ready to count, since each restart is for a moment.
const STABLE_AFTER: Millis = Millis::from_secs(30);

fn is_long_running(job: &Job) -> bool {
    matches!(job.kind(), JobKind::Service { replicas: 1.. } | JobKind::System)
}

fn is_stable(input: &RuleInput, alloc: &Allocation) -> bool {
    alloc.available() && input.now.since(alloc.ready_since) >= STABLE_AFTER
}

/// A failure on `node`. Another label would be another alert, so one that fires keeps its node when
/// the replica is rescheduled, unless the loss of that node would hide failures elsewhere.
fn failure_on(input: &RuleInput, id: &JobId, node: &NodeName) -> Condition {
    let first = input.firing_for(id).and_then(|one| one.label(INSTANCE).parse::<NodeName>().ok());
    let first = first.filter(|first| !input.state.is_node_lost(first));
    Condition::of_job(id).with(INSTANCE, first.as_ref().unwrap_or(node).as_str())
}

/// A lack of replicas, with the lost node that has caused it, if one has.
fn shortage(input: &RuleInput, id: &JobId) -> Condition {
    let state = &*input.state;
    let began_before = input.firing_for(id).is_some_and(|one| one.label(INSTANCE).is_empty());
    let lost = state.allocs_of(id).find(|alloc| {
        !began_before
            && (alloc.status == AllocStatus::Lost || alloc.disconnected_at.is_some())
            && state.is_node_lost(&alloc.node)
            && state
                .newest_of(id)
                .find(|other| other.index == alloc.index)
                .is_some_and(|newest| newest.id == alloc.id)
    });
    Condition::of_job(id).with(INSTANCE, lost.map_or("", |alloc| alloc.node.as_str()))
}

/// The failures of the same replica and version in the window up to `last`, over all placements.
fn recent_failures(state: &State, id: &JobId, job: &Job, last: &TaskFailure) -> usize {
    let from = last.at - LOOP_WINDOW;
    let count = |task: &TaskState| match &task.exits {
        Some(exits) => exits.last.iter().filter(|exit| exit.failed && exit.at >= from).count(),
        // Agents of release 0.2.0 list no exits.
        None => task.restarts as usize,
    };
    state
        .allocs_of(id)
        .filter(|alloc| alloc.index == last.index && job.runs_alike(alloc.version, last.version))
        .filter_map(|alloc| alloc.tasks.get(&last.task))
        .map(count)
        .sum()
}

pub(super) fn crash_loops(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    input.each_job(&|id, job| {
        if !is_long_running(job) {
            return None;
        }
        let incident = job.ongoing_incident(input.now)?;
        let (reported_at, last) = incident.last_exit()?;
        let is_in_use = job.runs_current(last.version)
            || state.alloc(last.alloc).is_some_and(|alloc| alloc.is_active());
        let is_recent = input.now.since(reported_at) < LOOP_QUIET;
        let loops = if input.firing_for(id).is_some() {
            is_recent || !state.live_in(id, last.index).any(|alloc| is_stable(input, alloc))
        } else {
            is_recent && recent_failures(state, id, job, last) >= LOOP_FAILURES
        };
        (loops && is_in_use).then(|| {
            failure_on(input, id, &last.node).describe(
                &format!("{id} is in a crash loop: {}", last.reason),
                "Read its last output, then fix the job or roll it back",
                &format!("orch logs {} --all --tail 20", full_name(id)),
            )
        })
    })
}

pub(super) fn oom_kills(input: &RuleInput) -> Vec<Condition> {
    let was_killed =
        |task: &TaskState| task.exits.as_ref().map_or(task.oom_killed, |exits| exits.oom_kills > 0);
    input.each_job(&|id, job| {
        job.failures.as_ref().filter(|history| history.oom_kills > 0)?;
        // A workflow has no incidents.
        let is_workflow = job.spec().kind == JobKind::Workflow;
        if !is_workflow {
            job.incidents().next().filter(|one| one.oom_kills > 0 && one.is_ongoing(input.now))?;
        }
        let killed = input.state.newest_of(id).find(|alloc| {
            (!is_workflow || input.now.since(alloc.changed_at) < Millis(INCIDENT_QUIET_MS))
                && alloc.tasks.values().any(was_killed)
                && (alloc.is_active() || job.runs_current(alloc.version))
        })?;
        let has_survived = killed
            .tasks
            .values()
            .any(|task| task.exits.as_ref().is_some_and(|exits| exits.survived.is_some()));
        let what = if has_survived { "a process" } else { "a task" };
        let remedy = match job.spec().kind {
            JobKind::Framework => "Raise mem in the framework's tasks, or find the leak",
            _ => "Raise resources.memory in the job file, or find the leak",
        };
        Some(failure_on(input, id, &killed.node).describe(
            &format!("{what} of {id} was killed: out of memory"),
            remedy,
            &format!("orch status {}", full_name(id)),
        ))
    })
}

/// Whether a replica is starting for the first time, or after a stop, and still within its deadline.
fn is_first_start(input: &RuleInput, job: &Job, alloc: &Allocation) -> bool {
    let previous = alloc.previous.and_then(|previous| input.state.alloc(previous));
    previous.is_none_or(|previous| previous.status == AllocStatus::Stopped)
        && !alloc.was_ready()
        && alloc.restarts() == 0
        && input.now.since(alloc.created_at) < job.spec().update.deadline
}

/// Whether a replica stops as it was asked to, for an update or a move, and has time left for that.
fn is_stopping_orderly(input: &RuleInput, job: &Job, alloc: &Allocation) -> bool {
    let spec = job.spec_of(alloc.version);
    let grace = spec.tasks.iter().map(|task| task.stop_grace).max().unwrap_or_default();
    let order = alloc.notes.iter().rfind(|note| matches!(note.text, Reason::Stopping { .. }));
    !alloc.is_active()
        && alloc.was_ready()
        && alloc.disconnected_at.is_none()
        && alloc.failures == 0
        && order.is_some_and(|it| input.now < it.at + spec.shutdown_delay + grace + STABLE_AFTER)
}

fn is_starting(input: &RuleInput, id: &JobId, job: &Job) -> bool {
    let state = &*input.state;
    (job.stable.is_none() && state.latest_deployment(job).is_some_and(|first| first.active()))
        || state.live_of(id).any(|alloc| {
            is_first_start(input, job, alloc) || is_stopping_orderly(input, job, alloc)
        })
        || waits_for(state, job).is_some()
}

pub(super) fn down(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    input.each_job(&|id, job| {
        let is_firing = input.firing_for(id).is_some();
        let is_failing = is_firing && job.ongoing_incident(input.now).is_some();
        let is_up =
            |alloc: &Arc<Allocation>| alloc.available() && (!is_failing || is_stable(input, alloc));
        let is_fine = !is_long_running(job)
            || (state.totals_of(id).available > 0 && state.live_of(id).any(is_up))
            || state.newest_of(id).next().is_some_and(|last| last.status == AllocStatus::Complete)
            || (!is_firing
                && is_starting(input, id, job)
                && !is_failing_successor(state, id, input.now))
            || desired_replicas(state, job) == 0;
        (!is_fine).then(|| {
            shortage(input, id).describe(
                &format!("{id} is down: no replica is ready"),
                "Check why its replicas fail, are unplaced or don't pass their checks",
                &format!("orch status {}", full_name(id)),
            )
        })
    })
}

/// Without the replicas that wait for a node, which have their own rule.
pub(super) fn degraded(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    input.each_job(&|id, job| {
        if !is_long_running(job) || state.totals_of(id).available == 0 || state.is_steady(id, job) {
            return None;
        }
        let mut newest = BTreeMap::new();
        for alloc in state.allocs_of(id).filter(|alloc| !alloc.was_rejected()) {
            newest.insert(alloc.index, alloc);
        }
        let is_failing =
            input.firing_for(id).is_some() && job.ongoing_incident(input.now).is_some();
        let is_up =
            |alloc: &Arc<Allocation>| alloc.available() && (!is_failing || is_stable(input, alloc));
        let unready = newest.into_values().filter(|alloc| {
            (job.spec().kind == JobKind::System || alloc.index < job.replicas())
                && (alloc.is_active() || alloc.status == AllocStatus::Failed)
                && !is_first_start(input, job, alloc)
                && !state.live_in(id, alloc.index).any(is_up)
        });
        let unready = unready.count();
        (unready > 0 && 3 * unready >= desired_replicas(state, job) as usize).then(|| {
            shortage(input, id).describe(
                &format!("{id} is degraded: a third or more of its replicas are not ready"),
                "Check why they fail or don't pass their checks",
                &format!("orch status {}", full_name(id)),
            )
        })
    })
}

/// What keeps the project of a service from placing a replica that is missing.
pub(super) fn project_block(state: &State, id: &JobId, job: &Job) -> Option<PlacementBlock> {
    let JobKind::Service { .. } = job.spec().kind else { return None };
    let held = state.projects().held(&id.project);
    let block = state.placement_block(&id.project, held, job.spec().reserved())?;
    (state.live_count(id) < job.replicas() as usize).then_some(block)
}

/// Jobs are planned in groups with about so many missing replicas, each of which takes 400 bytes.
const PLANNED_REPLICAS: usize = 20_000;

pub(super) fn unplaced(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    let mut jobs = Vec::new();
    for (id, job) in state.jobs().filter(|(_, job)| job.active()) {
        // Batch work normally waits for the capacity that its own tasks use.
        let is_idle = || state.live_of(id).next().is_none();
        let may_wait = match job.spec().kind {
            JobKind::Service { .. } => {
                !state.is_steady(id, job) && project_block(state, id, job).is_none()
            }
            JobKind::System => state.live_of(id).count() < desired_replicas(state, job) as usize,
            JobKind::Batch { .. } => is_idle(),
            JobKind::Workflow => state.runs().ready(id).next().is_some() && is_idle(),
            JobKind::Framework => false,
        };
        if may_wait && input.is_watched(id, job) && waits_for(state, job).is_none() {
            jobs.push((id, job));
        }
    }
    // Earlier groups get the capacity, as in the placement queue.
    jobs.sort_by_key(|(_, job)| (Reverse(job.spec().priority), job.current().at));
    let mut scopes = BTreeMap::<usize, PlanScope>::new();
    let mut missing = 0;
    for (id, job) in jobs {
        scopes.entry(missing / PLANNED_REPLICAS).or_default().jobs.insert(id.clone());
        missing += (job.replicas() as usize).saturating_sub(state.live_count(id));
    }
    let inputs = PlanInputs { now: input.now, ..PlanInputs::default() };
    let Some(waiting) = unplaced_in_order(state, &inputs, scopes.into_values()) else {
        return input.firing.clone();
    };
    waiting
        .iter()
        .map(|(id, unplaced)| {
            let why = unplaced.refusals.most_frequent().map(|why| format!(": {why}"));
            shortage(input, id).describe(
                &format!("{id} has unplaced replicas{}", why.unwrap_or_default()),
                "Add a node, or lower the job's resources or constraints",
                &format!("orch status {}", full_name(id)),
            )
        })
        .collect()
}

pub(super) fn stuck_deployments(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    input.each_job(&|id, job| {
        let deployment = state.latest_deployment(job)?;
        let problem = match deployment.status {
            // After a revert, the latest deployment is the one that reverts.
            DeploymentStatus::Failed => {
                if matches!(deployment.reason.code(), Some("aborted" | "marathon_cancelled")) {
                    return None;
                }
                format!("has failed: {}", deployment.reason.sentence())
            }
            DeploymentStatus::Running => {
                let update = &job.spec().update;
                let resumed = state.projects().get(&id.project).map(|own| own.state_since);
                let since = resumed.max(deployment.promoted_at).unwrap_or_default();
                if input.now
                    < since.max(deployment.progress_at) + update.min_healthy + update.deadline
                {
                    return None;
                }
                let report = progress(state, input.now, job, deployment);
                let is_unpromoted = update.strategy != UpdateStrategy::Rolling
                    && deployment.from.is_some()
                    && deployment.promoted_at.is_none();
                let wanted =
                    if is_unpromoted { awaited_set_size(state, job) } else { report.wanted };
                if report.ready >= wanted {
                    return None;
                }
                let wait = report.waits?;
                format!("is stuck, waiting for {}", wait.what)
            }
            _ => return None,
        };
        is_long_running(job).then(|| {
            shortage(input, id).describe(
                &format!("deployment {} of {id} {problem}", deployment.id),
                "Fix what it waits for, submit a working version, or roll back",
                &format!("orch deploy status {}", full_name(id)),
            )
        })
    })
}

fn has_active_schedule(state: &State, id: &JobId, job: &Job) -> bool {
    job.spec().workflow.as_ref().is_some_and(|workflow| workflow.schedules().next().is_some())
        && state.runs().workflow_state(id).is_some_and(|workflow| !workflow.paused)
}

fn is_scheduled(run: &Run) -> bool {
    matches!(run.trigger.get("kind"), Some(Value::Text(kind)) if kind == "schedule")
}

pub(super) fn failed_runs(input: &RuleInput) -> Vec<Condition> {
    input.each_job(&|id, job| {
        if !has_active_schedule(&input.state, id, job) {
            return None;
        }
        let last = input.state.runs().of(id).rfind(|run| {
            run.status == RunStatus::Succeeded
                || (run.status == RunStatus::Failed && is_scheduled(run))
        })?;
        let is_paused = input.state.first_trigger_pause(id).is_some();
        (last.status == RunStatus::Failed && !is_paused).then(|| {
            let mut why = last.reason.sentence();
            crate::known_inputs(last).replace_in(&mut why);
            Condition::of_job(id).describe(
                &format!("scheduled run {} has failed: {why}", last.id),
                "Fix the cause, then retry the run or start a new one",
                &format!("orch runs status {}.{}", full_name(id), last.id.number),
            )
        })
    })
}

pub(super) fn paused_triggers(input: &RuleInput) -> Vec<Condition> {
    input.each_job(&|id, job| {
        job.spec().workflow.as_ref()?;
        let why = input.state.first_trigger_pause(id)?;
        Some(Condition::of_job(id).describe(
            &format!("{id}: {}", why.sentence()),
            "Fix the cause, then start a run; its success resumes the trigger",
            &format!("orch runs {}", full_name(id)),
        ))
    })
}

pub(super) fn missed_runs(input: &RuleInput) -> Vec<Condition> {
    let runs = input.state.runs();
    input.each_job(&|id, job| {
        if !has_active_schedule(&input.state, id, job) {
            return None;
        }
        let workflow = runs.workflow_state(id)?;
        let summary = if let Some(at) = workflow.missed {
            format!("{id} has missed its run of {}", at.to_rfc3339())
        } else {
            let newest = runs.get(&RunId { job: id.clone(), number: workflow.last });
            newest.filter(|run| run.status == RunStatus::Queued && is_scheduled(run))?;
            format!("a scheduled run of {id} waits for an earlier run")
        };
        Some(Condition::of_job(id).describe(
            &summary,
            "Cancel an earlier run that hangs, or start the missed one",
            &format!("orch runs {}", full_name(id)),
        ))
    })
}

pub(super) fn anomalies(input: &RuleInput) -> Vec<Condition> {
    let state = &*input.state;
    let mut found = Vec::new();
    for one in state.anomalies().ongoing() {
        let id = &one.job;
        if state.job(id).is_some_and(|job| input.is_watched(id, job)) {
            let replica = one.replica.map(|index| index.to_string()).unwrap_or_default();
            let subject = Condition::of_job(id).with("signal", one.signal.as_str());
            found.push(subject.with(REPLICA, &replica).describe(
                &anomaly::sentence(one),
                "Compare it with the job's last deployment and its traffic",
                &format!("orch top {} --since 1h", full_name(id)),
            ));
        }
    }
    found
}

pub(super) fn failed_moves(input: &RuleInput) -> Vec<Condition> {
    let all = input.state.volumes().moves();
    let latest: BTreeMap<_, _> =
        all.map(|one| ((&one.order.volume.name, &one.order.from), one)).collect();
    let each = latest.into_iter().filter_map(|((name, from), one)| {
        let what = match (one.phase, input.now.since(one.changed_at)) {
            (MovePhase::Failed, age) if age < MOVE_FAILURE_SHOWN => "has failed",
            (phase, age) if phase.is_open() && age > MOVE_STALLED => "makes no progress",
            _ => return None,
        };
        let why = one.error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        let condition = Condition::of_project(&one.order.project).with("volume", name);
        Some(condition.with("from", from.as_str()).describe(
            &format!("the move of volume {name} from {from} to {} {what}{why}", one.order.to),
            "The data is still on the old node; remove the cause, or choose another node",
            &format!("orch volume moves --project {}", one.order.project),
        ))
    });
    each.collect()
}

pub(super) fn missing_volumes(input: &RuleInput) -> Vec<Condition> {
    input.each_job(&|id, job| {
        let mut waits = input.state.volume_waits(id, job).into_iter();
        let wait = waits.find(|wait| {
            matches!(
                wait,
                VolumeWait::Missing { .. }
                    | VolumeWait::RolledBack { .. }
                    | VolumeWait::Unconfirmed
            )
        });
        let Some(wait) = wait else {
            let alloc = input.state.awaiting_mount(id)?;
            return Some(Condition::of_job(id).describe(
                &format!("{id}: a host path or an anonymous volume on {} lacks its data", alloc.node),
                "Mount the disk with that data, restore it from a backup, or reset it",
                &format!("orch status {}", full_name(id)),
            ));
        };
        let remedy = if matches!(wait, VolumeWait::Unconfirmed) {
            "Start the agents that the cluster has forgotten, then run orch volume confirm"
        } else if matches!(wait, VolumeWait::RolledBack { saved_at: Some(_), .. }) {
            "Bring back the newer disk, or continue with the last backup: orch volume recover"
        } else if matches!(wait, VolumeWait::RolledBack { .. }) {
            "Bring back the newer data directory of the agent, or reset the volume to continue with \
             the files that are there"
        } else {
            "Mount the disk of the volume if it is not mounted, bring it back with orch volume \
             recover, or reset it to start without its data"
        };
        Some(Condition::of_job(id).describe(
            &format!("{id}: {wait}"),
            remedy,
            &format!("orch status {}", full_name(id)),
        ))
    })
}
