//! Hides passwords in the texts that agents report, before they enter the log and when they are read.
//!
//! They are copied into events, incidents, deployments, runs and alerts, which need no `logs:job`.
//! Hiding them first covers what is sent to the outside. Leaders up to release 0.4.0 stored them as
//! they were, so every read hides them again, and withholds a text whose job's values are no longer
//! known. Never changes the logs of a task.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use orch_jobfile::passwords::{HIDDEN, Passwords};

use crate::limits::JOB_VERSIONS_KEPT;
use crate::model::alert::Alert;
use crate::model::allocation::{AllocReport, Allocation};
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::reason::Reason;
use crate::model::run::RunId;
use crate::model::time::Timestamp;
use crate::model::workflow::StepAction;
use crate::series::names::JOB;
use crate::state::runs::Run;
use crate::state::{Event, EventRecord, State};

fn versions<'s>(state: &'s State, id: &JobId) -> Vec<&'s JobSpec> {
    state.job(id).into_iter().flat_map(|job| &job.versions).map(|known| &*known.spec).collect()
}

/// The passwords in all versions of a job, and of the jobs of its project that it needs: a client
/// often has the password of its database only in its command.
pub fn job_passwords(state: &State, spec: &JobSpec) -> Passwords {
    let mut all = versions(state, &spec.id());
    let needs: BTreeSet<_> = all.iter().copied().chain([spec]).flat_map(JobSpec::needs).collect();
    for needed in needs.into_iter().filter(|needed| needed.project == spec.project) {
        all.extend(versions(state, needed));
    }
    Passwords::of(all)
}

/// Whether a job still has the values of a version.
fn has_version(state: &State, id: &JobId, version: u64) -> bool {
    let mut kept = state.job(id).into_iter().flat_map(|job| &job.versions);
    kept.any(|known| known.version == version || known.runs_as == version)
}

/// Whether a job still has the values that it had at a time: no new content has displaced a version.
fn has_values_since(state: &State, id: &JobId, at: Timestamp) -> bool {
    state.job(id).is_some_and(|job| {
        let mut newer = job.versions.iter().filter(|known| known.at > at);
        job.created_at <= at
            && (job.versions.len() < JOB_VERSIONS_KEPT
                || newer.all(|known| known.runs_as != known.version))
    })
}

/// Replaces a text, unless it only says how a task has ended.
fn withhold(text: &mut String) {
    const OUT_OF_MEMORY: &str = "out of memory";
    let is_code = text.strip_prefix("exit code ").is_some_and(|code| code.parse::<u8>().is_ok());
    if text.starts_with(OUT_OF_MEMORY) {
        text.truncate(OUT_OF_MEMORY.len());
    } else if !is_code && !text.is_empty() {
        HIDDEN.clone_into(text);
    }
}

/// Hides passwords in reported texts. It collects those of a job once, and only for a text that is
/// not empty, so use one for all rows of a list.
#[derive(Default)]
pub struct ReportRedactor(BTreeMap<(JobId, u64), Passwords>);

impl fmt::Debug for ReportRedactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReportRedactor")
    }
}

impl ReportRedactor {
    /// Hides the passwords of its job, and those in URLs, in the texts of a report.
    pub fn redact(&mut self, state: &State, report: &mut AllocReport) {
        if let Some(alloc) = state.alloc(report.id) {
            self.hide_of_alloc(state, alloc, texts(report));
        }
    }

    fn passwords(&mut self, state: &State, id: &JobId) -> Option<&Passwords> {
        let job = state.job(id)?;
        let key = (id.clone(), job.current().version);
        Some(self.0.entry(key).or_insert_with(|| job_passwords(state, job.spec())))
    }

    /// Hides the passwords of a job, and `more`.
    fn hide<'t>(
        &mut self,
        state: &State,
        id: &JobId,
        more: impl FnOnce() -> Passwords,
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        let mut texts = texts.into_iter().filter(|text| !text.is_empty()).peekable();
        if texts.peek().is_none() {
            return;
        }
        let Some(mut known) = self.passwords(state, id) else { return texts.for_each(withhold) };
        let mut all = more();
        if !all.is_empty() {
            all.include(known);
            known = &all;
        }
        texts.for_each(|text| known.hide_in_output(text));
    }

    /// For texts about the versions of a job that are in use.
    pub fn hide_of_job<'t>(
        &mut self,
        state: &State,
        id: &JobId,
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        self.hide(state, id, Passwords::default, texts);
    }

    /// For texts about a version, which may be gone.
    pub fn hide_of_version<'t>(
        &mut self,
        state: &State,
        id: &JobId,
        version: u64,
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        let mut texts = texts.into_iter().peekable();
        if texts.peek().is_some() && has_version(state, id, version) {
            self.hide_of_job(state, id, texts);
        } else {
            texts.for_each(withhold);
        }
    }

    /// For the texts of an allocation. The task of a step has the values of its run's inputs.
    pub fn hide_of_alloc<'t>(
        &mut self,
        state: &State,
        alloc: &Allocation,
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        match alloc.own_spec.as_deref() {
            Some(spec) => self.hide(state, &alloc.job, || Passwords::of([spec]), texts),
            None => self.hide_of_version(state, &alloc.job, alloc.version, texts),
        }
    }

    /// For the texts of a run, which keeps its version, and quotes the jobs that its steps start.
    pub fn hide_of_run<'t>(
        &mut self,
        state: &State,
        run: &Run,
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        let is_unknown = |reason: &Reason| match reason {
            Reason::ChildDeploymentFailed { job, version, .. } => {
                !has_version(state, job, *version)
            }
            Reason::ChildRunEnded { job, .. } => state.job(job).is_none(),
            _ => false,
        };
        if run.steps.iter().any(|step| is_unknown(&step.reason) && step.reason.quotes_report()) {
            return texts.into_iter().for_each(withhold);
        }
        let own = || {
            let mut specs: Vec<&JobSpec> = Vec::new();
            for step in &run.workflow.steps {
                match &step.action {
                    StepAction::Task(task) => specs.push(&task.spec),
                    StepAction::Job(child) => specs.extend(versions(state, &child.id(&run.id.job))),
                    StepAction::Gate(_) | StepAction::Publish(_) => {}
                }
            }
            let inputs = run.inputs.iter().map(|(name, value)| {
                (name.clone(), serde_json::to_value(value).unwrap_or_default())
            });
            let mut all = Passwords::hide_inputs(&mut inputs.collect());
            all.include(&Passwords::of(specs));
            all
        };
        self.hide(state, &run.id.job, own, texts);
    }

    /// For the message of an event.
    pub fn hide_of_event(&mut self, state: &State, record: &EventRecord, text: &mut String) {
        let (job, message) = match &record.event {
            Event::AllocChanged { job, message, .. }
            | Event::DeploymentChanged { job, message, .. }
            | Event::RunChanged { job, message, .. } => (Some(job), message),
            Event::PlanChanged { message, .. } => match message {
                Reason::PlanFailed { job, .. } => (Some(&**job), message),
                _ => (None, message),
            },
            _ => return,
        };
        if !message.quotes_report() {
            return;
        }
        // A job that was purged and submitted again has other values under the same numbers.
        let is_same = |id: &&JobId| state.job(id).is_some_and(|job| job.created_at <= record.at);
        let Some(id) = job.filter(is_same) else { return withhold(text) };
        match &record.event {
            Event::DeploymentChanged { version, .. } => {
                return self.hide_of_version(state, id, *version, [text]);
            }
            Event::RunChanged { run, .. } if *run > 0 => {
                return match state.runs().get(&RunId { job: id.clone(), number: *run }) {
                    Some(run) => self.hide_of_run(state, run, [text]),
                    None => withhold(text),
                };
            }
            Event::AllocChanged { alloc, .. } => {
                if let Some(alloc) = state.alloc(*alloc) {
                    return self.hide_of_alloc(state, alloc, [text]);
                }
                // The values of a step's or a framework's task are gone with it.
                let kind = state.job(id).map(|job| job.spec().kind);
                if matches!(kind, Some(JobKind::Workflow | JobKind::Framework)) {
                    return withhold(text);
                }
            }
            _ => {}
        }
        if has_values_since(state, id, record.at) {
            self.hide_of_job(state, id, [text]);
        } else {
            withhold(text);
        }
    }

    /// An alert for every reader. The summary of a built-in one about a job can quote a report.
    pub fn shown_alert(&mut self, state: &State, alert: &Alert) -> Alert {
        let mut shown = alert.clone();
        let job = alert.id.project.clone().zip(alert.label(JOB).parse().ok());
        if alert.file.is_empty()
            && let Some((project, name)) = job
            && let Some(summary) = shown.annotations.get_mut("summary")
        {
            let id = JobId { project, name };
            if has_values_since(state, &id, alert.active_since) {
                self.hide_of_job(state, &id, [summary]);
            } else if let Some(end) = [": ", " ("].iter().filter_map(|at| summary.find(*at)).min() {
                summary.truncate(end);
            }
        }
        shown
    }
}

/// The texts that can quote a task's output or command.
fn texts(report: &mut AllocReport) -> Vec<&mut String> {
    let mut texts = vec![&mut report.message];
    for task in report.tasks.values_mut() {
        texts.push(&mut task.error);
        for sparse in [&mut task.output_tail, &mut task.scrape_error] {
            if !sparse.is_empty() {
                texts.push(&mut **sparse);
            }
        }
        let checks = task.liveness.iter_mut().chain(&mut task.readiness);
        texts.extend(checks.map(|check| &mut check.message));
        let exits = task.exits.iter_mut().flat_map(|log| &mut log.last);
        texts.extend(exits.map(|exit| &mut exit.reason));
    }
    texts
}
