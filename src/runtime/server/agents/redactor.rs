//! Keeps the values of jobs out of the texts that agents report.
//!
//! Those texts are copied into events, incidents, deployments, runs and alerts. So secrets and long
//! values are replaced before a report enters the log, which covers what is sent to the outside. A reader
//! without `logs:job` gets only the agent's own words of them. Never changes the logs of a task.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use orch_jobfile::values::{HIDDEN, KnownValues};
use orch_jobfile::writer::with_secrets;

use crate::model::alerts::alert::Alert;
use crate::model::configuration::secret::SecretId;
use crate::model::jobs::allocation::{AllocReport, Allocation};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, JobName};
use crate::model::reason::{Reason, search};
use crate::model::runs::run::RunId;
use crate::secrets::vault::Vault;
use crate::series::names::JOB;
use crate::state::runs::Run;
use crate::state::{Event, State};

/// The built-in rules whose summaries can quote a report, after their first colon.
const QUOTING_RULES: [&str; 3] = ["CrashLoop", "DeploymentStuck", "ScheduledRunFailed"];

/// Replaces the values of their jobs in the reports of one proposal.
pub(super) struct ReportCleaner<'v> {
    vault: Option<&'v Vault>,
    by_version: BTreeMap<(JobId, u64), KnownValues>,
}

impl<'v> ReportCleaner<'v> {
    pub(super) fn new(vault: Option<&'v Vault>) -> Self {
        Self { vault, by_version: BTreeMap::new() }
    }

    pub(super) fn clean(&mut self, state: &State, report: &mut AllocReport) {
        let Some(alloc) = state.alloc(report.id) else { return };
        let mut texts = texts(report);
        texts.retain(|text| !text.is_empty());
        if texts.is_empty() {
            return;
        }
        let Some(spec) = state.spec_of(alloc) else { return };
        if alloc.own_spec.is_some() {
            let known = values_of_alloc(self.vault, state, alloc);
            return texts.into_iter().for_each(|text| known.replace_in(text));
        }
        let known = self.by_version.entry((alloc.job.clone(), alloc.version));
        let known = known.or_insert_with(|| values_of(self.vault, state, spec));
        texts.into_iter().for_each(|text| known.replace_in(text));
    }
}

/// The values in a job, and all kept versions of its secrets: a task may still have an older one.
pub fn values_of(vault: Option<&Vault>, state: &State, spec: &JobSpec) -> KnownValues {
    let mut known = KnownValues::of(with_secrets(spec));
    let Some(keyring) = vault.map(Vault::keyring) else { return known };
    for name in spec.secrets() {
        let id = SecretId { project: spec.project.clone(), name: name.clone() };
        let versions = state.secrets().get(&id).into_iter().flatten();
        let values = versions.filter_map(|version| keyring.open_secret(&id, version).ok());
        values.for_each(|value| known.add_secret(&value));
    }
    known
}

/// The same for an allocation. The script of a step has the inputs of its run among its other text.
pub fn values_of_alloc(vault: Option<&Vault>, state: &State, alloc: &Allocation) -> KnownValues {
    let mut known =
        state.spec_of(alloc).map(|spec| values_of(vault, state, spec)).unwrap_or_default();
    let run = state.runs().get(&RunId { job: alloc.job.clone(), number: alloc.index });
    run.into_iter().for_each(|run| add_inputs(&mut known, run));
    known
}

fn add_inputs(known: &mut KnownValues, run: &Run) {
    for (name, value) in run.inputs.iter() {
        known.add_variable(name, &serde_json::to_value(value).unwrap_or_default());
    }
}

/// The long inputs of a run.
pub fn known_inputs(run: &Run) -> KnownValues {
    let mut known = KnownValues::default();
    add_inputs(&mut known, run);
    known
}

/// What a reader sees of a job; each includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// Why a task has failed, and its exit code.
    Causes,
    /// What reports quote of commands and output.
    Output,
    /// The values in its file, and the inputs of its runs.
    Values,
}

type VisibilityOf = Box<dyn Fn(&JobId) -> Visibility + Send + Sync>;

/// Withholds from a reader what it may not see of reported texts; by default, all but the causes.
pub struct ReportRedactor(VisibilityOf);

impl Default for ReportRedactor {
    fn default() -> Self {
        Self::new(|_| Visibility::Causes)
    }
}

impl fmt::Debug for ReportRedactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReportRedactor")
    }
}

/// Replaces a reported text, except for the agent's own words at its beginning.
fn withhold(text: &mut String) {
    let own = search::own_clauses(text).len();
    if own < text.len() {
        text.truncate(own);
        text.extend([if own == 0 { "" } else { " " }, HIDDEN]);
    }
}

/// Withholds the [reports](Reason::reports) that a text quotes, and nothing else of it.
fn withhold_reports(text: &mut String, mut reports: Vec<&str>) {
    // One can be a shortened copy of another.
    reports.sort_unstable_by_key(|report| Reverse(report.len()));
    for report in reports {
        if text.contains(report) {
            let mut shown = report.to_owned();
            withhold(&mut shown);
            *text = text.replace(report, &shown);
        }
    }
}

/// The job whose reports an event may quote, and its message.
fn quoting_event(event: &Event) -> Option<(&JobId, &Reason)> {
    match event {
        Event::AllocChanged { job, message, .. }
        | Event::DeploymentChanged { job, message, .. }
        | Event::RunChanged { job, message, .. } => Some((job, message)),
        Event::PlanChanged { message: message @ Reason::PlanFailed { job, .. }, .. } => {
            Some((job, message))
        }
        _ => None,
    }
}

impl ReportRedactor {
    pub fn new(visibility: impl Fn(&JobId) -> Visibility + Send + Sync + 'static) -> Self {
        Self(Box::new(visibility))
    }

    pub fn visibility(&self, id: &JobId) -> Visibility {
        self.0(id)
    }

    /// For texts that are an agent's from their first to their last word.
    pub fn hide<'t>(&self, id: &JobId, texts: impl IntoIterator<Item = &'t mut String>) {
        let mut texts = texts.into_iter().filter(|text| !text.is_empty()).peekable();
        if texts.peek().is_some() && self.visibility(id) == Visibility::Causes {
            texts.for_each(withhold);
        }
    }

    /// Such a text as the reader gets it.
    pub fn shown(&self, id: &JobId, text: &str) -> String {
        let mut text = text.to_owned();
        self.hide(id, [&mut text]);
        text
    }

    /// For a sentence that quotes these reports.
    pub fn hide_quoted(&self, id: &JobId, reports: Vec<&str>, text: &mut String) {
        if !reports.is_empty() && self.visibility(id) == Visibility::Causes {
            withhold_reports(text, reports);
        }
    }

    /// For the sentences about a run, which quote `reasons` and may have its inputs.
    pub fn hide_of_run<'t>(
        &self,
        run: &Run,
        reasons: &[&Reason],
        texts: impl IntoIterator<Item = &'t mut String>,
    ) {
        if self.visibility(&run.id.job) == Visibility::Values {
            return;
        }
        let inputs = known_inputs(run);
        let mut reports = Vec::from_iter(reasons.iter().flat_map(|reason| reason.reports()));
        reports.sort_unstable();
        reports.dedup();
        for text in texts.into_iter().filter(|text| !text.is_empty()) {
            self.hide_quoted(&run.id.job, reports.clone(), text);
            inputs.replace_in(text);
        }
    }

    /// For the message of an event.
    pub fn hide_of_event(&self, event: &Event, text: &mut String) {
        if let Some((id, message)) = quoting_event(event) {
            self.hide_quoted(id, message.reports(), text);
        }
    }

    /// An alert as it is shown. The state keeps its summary from the time when it began to fire.
    pub fn shown_alert(&self, alert: &Alert) -> Alert {
        let mut shown = alert.clone();
        let job = alert.id.project.clone().zip(alert.label(JOB).parse::<JobName>().ok());
        if alert.file.is_empty()
            && QUOTING_RULES.contains(&alert.name())
            && let Some((project, name)) = job
            && let Some(summary) = shown.annotations.get_mut("summary")
            && let Some((head, quoted)) = summary.split_once(": ")
        {
            *summary = format!("{head}: {}", self.shown(&JobId { project, name }, quoted));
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
