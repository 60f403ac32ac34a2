//! Warnings about a workflow at submission that depend on other jobs, variables and the cluster.

use crate::limits::CHECK_WORK_MS;
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::{JobId, JobName};
use crate::model::schedule::Schedule;
use crate::model::source::SourceId;
use crate::model::work::{MILLISECOND, WorkMeter};
use crate::model::workflow::budget::COST;
use crate::model::workflow::{Gate, GateCondition, JobEvent, StepAction, TriggerEvent, Workflow};
use crate::query::prices::prices;
use crate::state::State;
use crate::state::runs::check_set;

/// Number of warnings of each kind.
const WARNINGS_SHOWN: usize = 10;

/// The warnings for a job's workflow and topics. The jobs of its `file` count as submitted.
pub fn warnings(state: &State, spec: &JobSpec, file: &[JobSpec]) -> Vec<String> {
    let of_topic = state.topic_problem(spec).map(|why| format!("job {}: {why}", spec.id()));
    let Some(workflow) = &spec.workflow else { return of_topic.into_iter().collect() };
    let find = |name: &JobName| {
        let id = JobId { project: spec.project.clone(), name: name.clone() };
        let of_state = || state.job(&id).filter(|job| !job.purged).map(|job| &**job.spec());
        file.iter().find(|job| job.id() == id).or_else(of_state)
    };
    let (id, meter) = (spec.id(), WorkMeter::new(CHECK_WORK_MS * MILLISECOND));
    let missing = state.layers().missing_in(&id, workflow, &meter).map(|(.., why)| why);
    let mut found = workflow.warnings();
    found.extend(missing.take(WARNINGS_SHOWN));
    let has_ended = |(.., schedule): (_, _, &Schedule)| schedule.next(state.stamp().at).is_none();
    if workflow.schedules().any(has_ended) {
        found.push("trigger.until has passed, so that the schedule starts no run".to_owned());
    }
    let mut budgets =
        workflow.budgets.iter().flat_map(|all| all.run.iter().chain(all.steps.values()));
    if budgets.any(|budget| budget.limits.0.contains_key(COST)) && prices(state).is_none() {
        let text = "budget.cost counts only what steps report; set orch/prices to count resources";
        found.push(text.to_owned());
    }
    found.extend(of_steps(state, workflow, &find).take(WARNINGS_SHOWN));
    for name in workflow.push_sources() {
        let source = SourceId { project: spec.project.clone(), name: name.clone() };
        if state.sources().get(&source).is_none() {
            found.push(format!("trigger.push: there is no source {source} yet; put it"));
        }
    }
    found.extend(missing_output(workflow, &find));
    found.extend(of_triggers(workflow, &find).take(WARNINGS_SHOWN));
    found.into_iter().map(|text| format!("job {id}: {text}")).chain(of_topic).collect()
}

type JobLookup<'f> = &'f dyn Fn(&JobName) -> Option<&'f JobSpec>;

fn of_steps<'f>(
    state: &'f State,
    workflow: &'f Workflow,
    find: JobLookup<'f>,
) -> impl Iterator<Item = String> {
    workflow.steps.iter().filter_map(move |step| {
        let why = match &step.action {
            StepAction::Job(starts) => match find(&starts.job) {
                Some(target) if step.repeats_job() && target.workflow.is_none() => {
                    format!("job: {} is no workflow; remove matrix and retry", starts.job)
                }
                Some(target) => check_set(starts, target).err()?,
                None => format!("job: there is no job {} yet; submit it before a run", starts.job),
            },
            StepAction::Gate(Gate { awaits: GateCondition::Approve { from, .. }, .. })
                if !from.is_empty() && state.access().signer().is_none() =>
            {
                "from: this cluster has no tokens, so that anybody can approve".to_owned()
            }
            StepAction::Gate(_) | StepAction::Task(_) | StepAction::Publish(_) => return None,
        };
        Some(format!("{}{why}", workflow.path_of(step)))
    })
}

/// The first output that a step reads of a job that does not have it.
fn missing_output(workflow: &Workflow, find: JobLookup<'_>) -> Option<String> {
    let missing = |path: &[&str]| {
        let ["steps", name, output, ..] = *path else { return None };
        let StepAction::Job(starts) = &workflow.step(name)?.1.action else { return None };
        let target = find(&starts.job)?.workflow.as_ref();
        let exists =
            output == "status" || target.is_some_and(|one| one.outputs.contains_key(output));
        (!exists).then(|| format!("reads {output} of {}, which has no such output", starts.job))
    };
    workflow.steps.iter().find_map(|step| {
        step.expressions().into_iter().find_map(|(field, found)| {
            let found = found.ok()?;
            let why =
                found.iter().flat_map(|one| one.references()).find_map(|path| missing(&path))?;
            Some(format!("{}{field} {why}", workflow.path_of(step)))
        })
    })
}

fn of_triggers<'f>(workflow: &'f Workflow, find: JobLookup<'f>) -> impl Iterator<Item = String> {
    workflow.triggers.iter().filter_map(move |trigger| {
        let TriggerEvent::Job { job, event } = &trigger.on else { return None };
        let Some(kind) = find(job).map(|job| job.kind) else {
            return Some(format!("trigger.job: there is no job {job} yet; check its name"));
        };
        let is_deployed = matches!(kind, JobKind::Service { .. } | JobKind::System);
        let other = match event {
            JobEvent::Completed if is_deployed => JobEvent::Deployed,
            JobEvent::Deployed if !is_deployed => JobEvent::Completed,
            _ => {
                // Only a workflow has runs, and only other jobs report a version.
                let absent = if kind == JobKind::Workflow { "version" } else { "run" };
                return trigger.reads(absent).then(|| {
                    format!(
                        "trigger.inputs reads trigger.{absent}, which the {kind} job {job} lacks"
                    )
                });
            }
        };
        Some(format!(
            "trigger.event: the {kind} job {job} is never {}; use {}",
            event.as_str(),
            other.as_str()
        ))
    })
}
