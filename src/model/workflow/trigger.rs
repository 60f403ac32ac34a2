//! What starts runs of a workflow, and what happens if they overlap.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::expression::{Value, text};
use crate::model::name::JobName;
use crate::model::schedule::Schedule;
use crate::model::variable::VariablePath;

/// Something that starts runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    /// What does.
    pub on: On,
    /// The values of inputs; texts may have expressions on `trigger`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inputs: BTreeMap<String, Value>,
    /// What happens if an earlier run has not ended.
    #[serde(default)]
    pub overlap: Overlap,
}

impl Trigger {
    /// Whether its inputs read a field of `trigger` without asking `has` about it.
    pub fn reads(&self, field: &str) -> bool {
        let (wanted, mut reads) = (["trigger", field], false);
        for value in self.inputs.values() {
            value.each_text(&mut |text| {
                reads |= text::expressions(text).iter().flatten().any(|one| {
                    !one.asks_for(&wanted)
                        && one.references().iter().any(|path| path.starts_with(&wanted))
                });
            });
        }
        reads
    }
}

/// What a trigger waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum On {
    /// A time.
    Schedule(Schedule),
    /// Something that happens to a job of the project.
    Job {
        /// The job.
        job: JobName,
        /// What happens.
        event: JobEvent,
    },
    /// A variable of the project is written.
    Variable(VariablePath),
    /// A program calls the job's address.
    Webhook,
}

impl On {
    /// What expressions read as `trigger.kind`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Schedule(_) => "schedule",
            Self::Job { event, .. } => event.word(),
            Self::Variable(_) => "variable",
            Self::Webhook => "webhook",
        }
    }

    /// The fields of `trigger` that its inputs can read. Steps can read all but `body`.
    pub fn fields(&self) -> &'static [&'static str] {
        match self {
            Self::Schedule(_) => &["kind", "at_ms"],
            Self::Job { event: JobEvent::Deployed, .. } => &["kind", "job", "version"],
            Self::Job { .. } => &["kind", "job", "run", "version"],
            Self::Variable(_) => &["kind", "path"],
            Self::Webhook => &["kind", "body"],
        }
    }
}

/// What can happen to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobEvent {
    /// A batch job or a run of a workflow has succeeded.
    Completed,
    /// A batch job, a run of a workflow or a deployment has failed.
    Failed,
    /// A deployment was successful.
    Deployed,
}

impl JobEvent {
    /// All, with their words.
    pub const WORDS: [(&str, Self); 3] =
        [("completed", Self::Completed), ("failed", Self::Failed), ("deployed", Self::Deployed)];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, event)| *event == self).map_or("", |(word, _)| word)
    }
}

/// What happens to a new run while an earlier one of the job has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Overlap {
    /// It waits.
    #[default]
    Queue,
    /// There is none.
    Skip,
    /// The earlier one is cancelled.
    Cancel,
    /// Both run.
    Allow,
}

impl Overlap {
    /// All, with their words.
    pub const WORDS: [(&str, Self); 4] = [
        ("queue", Self::Queue),
        ("skip", Self::Skip),
        ("cancel", Self::Cancel),
        ("allow", Self::Allow),
    ];

    /// The word in job files.
    pub fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, overlap)| *overlap == self).map_or("", |(word, _)| word)
    }
}
