//! The input and the result of a built-in rule.

use std::sync::Arc;

use crate::model::alerts::alert::LabelSet;
use crate::model::name::{JobId, ProjectName};
use crate::model::time::Timestamp;
use crate::model::values::share::SharedLimit;
use crate::series::names::{JOB, PROJECT};
use crate::state::{Job, State};

/// Something that a rule finds wrong.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Condition {
    /// The project of its subject; none for the cluster's own.
    pub project: Option<ProjectName>,
    /// Its identity, without `alertname` and `severity`.
    pub labels: LabelSet,
    /// `summary`, `action` and `command`.
    pub annotations: LabelSet,
}

impl Condition {
    pub(super) fn of(label: &str, value: &str) -> Self {
        Self::default().with(label, value)
    }

    pub(super) fn of_project(name: &ProjectName) -> Self {
        Self { project: Some(name.clone()), ..Self::of(PROJECT, name.as_str()) }
    }

    pub(super) fn of_job(id: &JobId) -> Self {
        Self::of_project(&id.project).with(JOB, id.name.as_str())
    }

    /// Adds a label, unless its value is empty.
    pub(super) fn with(mut self, label: &str, value: &str) -> Self {
        if !value.is_empty() {
            self.labels.insert(label.to_owned(), value.to_owned());
        }
        self
    }

    /// The value of a label; empty if it has none.
    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.get(name).map_or("", String::as_str)
    }

    /// Sets the annotations. They are stored with the alert, so they have no ages or counters.
    pub(super) fn describe(mut self, summary: &str, action: &str, command: &str) -> Self {
        for (name, text) in [("summary", summary), ("action", action), ("command", command)] {
            self.annotations.insert(name.to_owned(), text.to_owned());
        }
        self
    }

    fn job(&self) -> (&str, &str) {
        (self.label(PROJECT), self.label(JOB))
    }
}

/// A job's name in a command: with its project, whichever one the reader has selected.
pub(super) fn full_name(id: &JobId) -> String {
    format!("{}/{}", id.project, id.name)
}

/// What every rule can read.
pub(super) struct RuleInput {
    pub(super) state: Arc<State>,
    /// Cluster time.
    pub(super) now: Timestamp,
    /// The rule's firing alerts, by job and labels.
    pub(super) firing: Vec<Condition>,
    /// The leader's limit of series, with the project that has the most; none: not measured.
    pub(super) series: Option<(SharedLimit, String)>,
}

impl RuleInput {
    pub(super) fn new(state: Arc<State>, now: Timestamp, mut firing: Vec<Condition>) -> Self {
        firing.sort_unstable_by(|a, b| (a.job(), &a.labels).cmp(&(b.job(), &b.labels)));
        Self { state, now, firing, series: None }
    }

    pub(super) fn is_firing(&self, condition: &Condition) -> bool {
        let key = (condition.job(), &condition.labels);
        self.firing.binary_search_by(|one| (one.job(), &one.labels).cmp(&key)).is_ok()
    }

    pub(super) fn firing_for(&self, id: &JobId) -> Option<&Condition> {
        let key = (id.project.as_str(), id.name.as_str());
        self.firing.get(self.firing.binary_search_by(|one| one.job().cmp(&key)).ok()?)
    }

    /// Whether neither the job was stopped nor its project paused.
    pub(super) fn is_watched(&self, id: &JobId, job: &Job) -> bool {
        !job.stopped && self.state.inactive_block(&id.project).is_none()
    }

    /// The conditions of all watched jobs.
    pub(super) fn each_job(
        &self,
        check: &dyn Fn(&JobId, &Job) -> Option<Condition>,
    ) -> Vec<Condition> {
        let mut conditions = Vec::new();
        for (id, job) in self.state.jobs().filter(|(_, job)| !job.stopped) {
            if let Some(condition) = check(id, job)
                && self.is_watched(id, job)
            {
                conditions.push(condition);
            }
        }
        conditions
    }
}
