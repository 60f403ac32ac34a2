//! Steps that start another job of the project, and wait until it has done what it should.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::start::Order;
use super::{Parent, Run};
use crate::limits::REPLICAS_MAX;
use crate::model::deployment::DeploymentStatus;
use crate::model::expression::{Scope, Value, text};
use crate::model::job::{JobKind, JobSpec, TaskRuntime};
use crate::model::name::JobId;
use crate::model::powers::over_host;
use crate::model::rules::images;
use crate::model::run::{RunId, RunStatus, StepStatus};
use crate::model::time::Millis;
use crate::model::work;
use crate::model::workflow::JobStep;
use crate::state::apply::Change;
use crate::state::backlog::FollowUp;
use crate::state::{Job, JobOutcome, Rejected, RejectedCode, Reply, State, cost};

/// How a job that a step has started is doing; none while it is at work.
type Outcome = Option<Result<(), String>>;

/// How often a step that starts a workflow looks whether its project is active again.
const PAUSED: Millis = Millis::from_secs(15);

impl State {
    /// What a step has started: the run of a workflow, or a version of another job.
    pub fn child_name(&self, id: &JobId, number: u64) -> String {
        match self.jobs.get(id).map(|job| job.spec().kind) {
            Some(JobKind::Workflow) => format!("{id}.{number}"),
            _ => format!("{id} version {number}"),
        }
    }

    /// How a version of a job, or a run of a workflow, has ended.
    fn child_outcome(&self, id: &JobId, number: u64) -> Outcome {
        let Some(job) = self.jobs.get(id) else { return Some(Err(format!("job {id} is gone"))) };
        match job.spec().kind {
            JobKind::Workflow => {
                let number = u32::try_from(number).unwrap_or_default();
                let run = self.runs.get(&RunId { job: id.clone(), number });
                match run.map(|run| (run.status, &run.reason)) {
                    None => Some(Err(format!("run {id}.{number} is gone"))),
                    Some((RunStatus::Succeeded, _)) => Some(Ok(())),
                    Some((status, reason)) if status.ended() => {
                        Some(Err(format!("run {id}.{number} was {}: {reason}", status.word())))
                    }
                    Some(_) => None,
                }
            }
            JobKind::Batch { .. } => match job.outcome {
                Some(JobOutcome::Complete) => Some(Ok(())),
                Some(JobOutcome::Failed) => Some(Err(format!("job {id} has failed"))),
                None if job.stopped => Some(Err(format!("job {id} was stopped"))),
                None => None,
            },
            JobKind::Service { .. } | JobKind::System => self.deployed(id, job, number),
        }
    }

    fn deployed(&self, id: &JobId, job: &Job, version: u64) -> Outcome {
        if job.stopped {
            return Some(Err(format!("job {id} was stopped")));
        }
        let latest = self.latest_deployment(job)?;
        if latest.active() && latest.version == version {
            return None;
        }
        let is_there = latest.status == DeploymentStatus::Successful
            && latest.version >= version
            && job.runs_alike(latest.version, version);
        if is_there {
            return Some(Ok(()));
        }
        let own = self.deployments_of(job).find(|deployment| deployment.version == version);
        let why = own
            .map_or_else(|| "another version took its place".to_owned(), |own| own.reason.clone());
        Some(Err(format!("the deployment of version {version} of {id} failed: {why}")))
    }
}

impl Change<'_> {
    /// Starts the job of a step.
    pub(super) fn start_child(
        &mut self,
        run: &mut Run,
        index: u16,
        step: &JobStep,
        timeout: Option<Millis>,
    ) {
        let child = step.id(&run.id.job);
        let is_workflow =
            self.state.job(&child).is_some_and(|job| job.spec().kind == JobKind::Workflow);
        if let Some(why) = self.state.at_rest(&child.project).filter(|_| is_workflow) {
            return self.try_later(run, (index, 0), PAUSED, why.to_string());
        }
        let started = self
            .in_scope(run, None, |scope| set(step, scope))
            .map_err(invalid)
            .and_then(|set| self.start_job(run, &child, set));
        let number = match started {
            Ok(number) => number,
            Err(Rejected { code: RejectedCode::Unchecked, message }) => {
                return self.wait_for_scanner(run, index, 0, message);
            }
            Err(Rejected { code, message }) => {
                if is_workflow && code == RejectedCode::TooLarge && self.state.is_bounded() {
                    self.abort_later(run, index, &message);
                }
                self.change_cell(run, index, 0, |_| {});
                return self.end_cell(run, index, 0, StepStatus::Failed, &message);
            }
        };
        let due = timeout.map(|timeout| self.stamp.at + timeout);
        self.change_cell(run, index, 0, |cell| {
            cell.due = due;
            cell.status = StepStatus::Running;
            cell.attempt = 1;
            cell.reason.clear();
            cell.child = Some((child.clone(), number));
        });
        let label = run.label(index, 0);
        let what = self.state.child_name(&child, number);
        self.note(run, label, "started", "", &what);
        if let Some(outcome) = self.state.child_outcome(&child, number) {
            self.child_ended(run, index, outcome);
        }
    }

    /// Ends a step whose job takes too long. A run that it has started is cancelled; other jobs go on.
    pub(super) fn child_late(&mut self, run: &mut Run, index: u16) {
        let timeout = run.workflow.steps[usize::from(index)].timeout.unwrap_or_default();
        let why = format!("took longer than its timeout of {timeout}");
        let child = run.cell(index, 0).and_then(|cell| cell.child.clone());
        self.end_cell(run, index, 0, StepStatus::Failed, &why);
        if let Some((job, number)) = child {
            let number = u32::try_from(number).unwrap_or_default();
            self.cancel(&RunId { job, number }, "", &why);
        }
    }

    fn child_ended(&mut self, run: &mut Run, index: u16, outcome: Result<(), String>) {
        match outcome {
            Ok(()) => self.end_cell(run, index, 0, StepStatus::Succeeded, ""),
            Err(why) => self.end_cell(run, index, 0, StepStatus::Failed, &why),
        }
    }

    /// Ends those of these steps whose job has ended.
    pub(crate) fn notify_parents(&mut self, child: &JobId, parents: &[Parent]) {
        let rest = |parents| FollowUp::Parents(child.clone(), parents);
        self.each(parents, rest, |change, (id, index)| {
            change.work.add(2 * cost::LOOKUP);
            let cell = change.state.runs.get(id).and_then(|run| run.cell(*index, 0));
            let number = cell.and_then(|cell| cell.child.as_ref()).map(|(_, number)| *number);
            if let Some(outcome) =
                number.and_then(|number| change.state.child_outcome(child, number))
                && let Some(mut run) = change.run(id)
            {
                change.child_ended(&mut run, *index, outcome);
                change.advance(&mut run);
                change.keep(run);
            }
        });
    }

    /// Starts a job; returns the version or run that has to succeed.
    fn start_job(
        &mut self,
        run: &Run,
        id: &JobId,
        set: BTreeMap<String, Value>,
    ) -> Result<u64, Rejected> {
        let Some(job) = self.state.jobs.get(id).cloned() else {
            return Err(invalid(format!("there is no job {id}; submit it first")));
        };
        if job.spec().kind == JobKind::Workflow {
            let trigger = [
                ("kind".to_owned(), "run".into()),
                ("run".to_owned(), Value::Text(run.id.to_string())),
            ];
            let by = run.id.to_string();
            let order = Order {
                inputs: set,
                trigger: trigger.into(),
                by,
                depth: run.depth + 1,
                overlap: None,
            };
            return match self.start_run(id, order)? {
                Reply::Run { number: Some(number) } => Ok(number.into()),
                _ => Err(invalid(format!("{id} did not start: an earlier run has not ended"))),
            };
        }
        // Who submits a workflow need not be allowed to change that job.
        let identity = job.spec().has_identity().then(|| "has an identity".to_owned());
        let is_harmless = |key: &String| key == "replicas";
        let key = set.keys().find(|key| !is_harmless(key)).cloned();
        let key = key.filter(|_| self.state.access.signer().is_some());
        let check = |what: Option<String>| match key.as_ref().zip(what) {
            Some((key, what)) => {
                Err(invalid(format!("set.{key}: job {id} {what}; only orch run can change it")))
            }
            None => Ok(()),
        };
        check(over_host(job.spec()).first().map(ToString::to_string).or(identity))?;
        let spec = Arc::new(changed(job.spec(), set).map_err(invalid)?);
        if self.state.ownership().is_active() {
            self.work.add(work::of(&spec));
            check(self.state.powers_of_new(&spec).first().map(ToString::to_string))?;
        }
        match self.submit_job(&spec, None) {
            Ok(Reply::Job { version, .. }) => Ok(version),
            Ok(_) => Err(invalid(format!("{id} was not changed"))),
            Err(rejected) => {
                if rejected.code == RejectedCode::Unchecked {
                    let known = job.active().then(|| images(job.spec()));
                    self.ask_scanners(&spec, &known.unwrap_or_default());
                }
                Err(rejected)
            }
        }
    }
}

fn invalid(why: String) -> Rejected {
    Rejected::new(RejectedCode::Invalid, why)
}

/// What a step sets, with its expressions filled in.
fn set(step: &JobStep, scope: &dyn Scope) -> Result<BTreeMap<String, Value>, String> {
    let set = step.set.iter().map(|(key, value)| {
        let value = filled(value, scope).map_err(|error| format!("set.{key} {error}"))?;
        Ok((key.clone(), value))
    });
    set.collect()
}

/// Fills in the expressions of a value.
pub(super) fn filled(value: &Value, scope: &dyn Scope) -> Result<Value, String> {
    match value {
        Value::Text(text) => text::fill(text, scope).map_err(|error| error.to_string()),
        Value::List(items) => {
            items.iter().map(|item| filled(item, scope)).collect::<Result<_, _>>().map(Value::List)
        }
        Value::Map(map) => {
            let map = map.iter().map(|(key, value)| Ok((key.clone(), filled(value, scope)?)));
            map.collect::<Result<_, String>>().map(Value::Map)
        }
        other => Ok(other.clone()),
    }
}

/// A job with some of its keys changed.
fn changed(spec: &JobSpec, set: BTreeMap<String, Value>) -> Result<JobSpec, String> {
    let mut spec = spec.clone();
    for (key, value) in set {
        if key == "replicas" {
            let replicas = match (&value, spec.kind) {
                (Value::Int(number), JobKind::Service { .. }) => u32::try_from(*number).ok(),
                _ => None,
            };
            let replicas = replicas.filter(|replicas| *replicas <= REPLICAS_MAX);
            let why = || {
                format!(
                    "set.replicas: {value} is not valid for the {} job {}",
                    spec.kind, spec.name
                )
            };
            let replicas = replicas.ok_or_else(why)?;
            spec.kind = JobKind::Service { replicas };
            continue;
        }
        let own = spec.tasks.iter().position(|task| task.name.as_str() == spec.name.as_str());
        let only = (spec.tasks.len() == 1).then_some(0);
        let Some(task) = own.or(only).and_then(|index| spec.tasks.get_mut(index)) else {
            return Err(format!(
                "set.{key}: {} has several tasks, and none with its name",
                spec.name
            ));
        };
        match (key.as_str(), value, &mut task.runtime) {
            ("image", Value::Text(new), TaskRuntime::Docker { image, .. }) => {
                crate::model::job_file::image_problem(&new).map_or(Ok(()), Err)?;
                *image = new;
            }
            ("command", Value::List(words), _) => {
                task.command = words.iter().map(ToString::to_string).collect();
            }
            ("environment", Value::Map(map), _) => {
                task.environment
                    .extend(map.iter().map(|(key, value)| (key.clone(), value.to_string())));
            }
            (key, value, _) => {
                return Err(format!("set.{key}: {} is not valid here", value.kind()));
            }
        }
    }
    Ok(spec)
}
