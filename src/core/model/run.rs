//! Runs of workflows: their names and states, and what their agents need to know.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::name::{AllocId, JobId};
use super::reason::Reason;
use super::time::{Millis, Timestamp};
use super::trace::SpanContext;
use super::workflow::StepAnswer;

/// The ID of a run: `release.12` is the twelfth of that job.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RunId {
    /// The workflow.
    pub job: JobId,
    /// Its number, from 1.
    pub number: u32,
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.job, self.number)
    }
}

/// A text that is not a run's ID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid run; use JOB.NUMBER, for example release.12")]
pub struct RunIdError(pub String);

impl FromStr for RunId {
    type Err = RunIdError;
    fn from_str(text: &str) -> Result<Self, RunIdError> {
        let read = || {
            let (job, number) = text.rsplit_once('.')?;
            let number = number.parse().ok().filter(|number| *number > 0 && !text.contains('+'))?;
            Some(Self { job: job.parse().ok()?, number })
        };
        read().ok_or_else(|| RunIdError(text.to_owned()))
    }
}

/// The state of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "snake_case")]
pub enum RunStatus {
    /// It waits for an earlier run of the job.
    Queued,
    /// Its steps run, or wait.
    Running,
    /// All steps have succeeded, or were skipped.
    Succeeded,
    /// A step has failed.
    Failed,
    /// It was cancelled.
    Cancelled,
}

impl RunStatus {
    /// Whether it is over.
    pub fn ended(self) -> bool {
        !matches!(self, Self::Queued | Self::Running)
    }

    /// The state in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The state of a step, or of one cell of its matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum StepStatus {
    /// Steps that it needs have not ended.
    #[default]
    Pending,
    /// It waits for a node, or for others of its group.
    Queued,
    /// Its tasks were placed, or the job that it started is not done.
    Running,
    /// It is tried again after a delay.
    Retrying,
    /// It waits for an answer, a condition or a time.
    Waiting,
    /// It has done what it should.
    Succeeded,
    /// It has failed.
    Failed,
    /// Its condition did not hold.
    Skipped,
    /// A step that it needs did not end with the required result.
    Unneeded,
    /// The run was cancelled.
    Cancelled,
}

impl StepStatus {
    /// Whether it is over.
    pub fn ended(self) -> bool {
        matches!(
            self,
            Self::Succeeded | Self::Failed | Self::Skipped | Self::Unneeded | Self::Cancelled
        )
    }

    /// The state in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Retrying => "retrying",
            Self::Waiting => "waiting",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Skipped | Self::Unneeded => "skipped",
            Self::Cancelled => "cancelled",
        }
    }
}

/// One attempt at a step, as its agent sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepAttempt {
    /// The step's index.
    pub step: u16,
    /// Its name.
    pub name: String,
    /// The cell of its matrix.
    #[serde(default)]
    pub cell: u32,
    /// Whether it has a matrix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cell: bool,
    /// The number of the attempt, from 1.
    pub number: u32,
    /// The files of earlier steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<StepArtifacts>,
    /// The files of earlier steps that have failed or were cancelled, and may have kept none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optional_files: Vec<StepArtifacts>,
    /// Earlier attempts, the last one first, one of which may have left a checkpoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub before: Vec<AllocId>,
    /// The result of its last question that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answer: Option<StepAnswer>,
    /// Whether it has outputs to read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outputs: bool,
    /// Files to keep for later steps, relative to the working directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<String>,
    /// It is stopped after this long without a heartbeat.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Millis>,
    /// Its span, for `TRACEPARENT`. Never stored: a leader that sends traces adds it for the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub span: Option<SpanContext>,
}

impl StepAttempt {
    /// The number of its first question that has not ended.
    pub fn next_question(&self) -> u32 {
        self.answer.as_ref().map_or(1, |answer| answer.number.saturating_add(1))
    }

    /// The step with its cell: `test.1`.
    pub fn label(&self) -> String {
        if self.is_cell { format!("{}.{}", self.name, self.cell) } else { self.name.clone() }
    }
}

/// The artifacts of a step, and their destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepArtifacts {
    /// The allocation that kept them.
    pub from: AllocId,
    /// The subdirectory of the working directory; empty: the working directory itself.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub into: String,
    /// The step that kept them; empty in format 2.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// The steps that it needs, transitively. Only their files may be replaced by these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// An entry in the ledger of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerEntry {
    pub at: Timestamp,
    /// The step it concerns, with its cell; empty: the whole run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub step: String,
    /// What happened, in one word.
    pub what: String,
    /// The actor; may be empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Details; may be empty.
    #[serde(default, skip_serializing_if = "Reason::is_empty")]
    pub text: Reason,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_read_as_it_is_written() {
        for text in ["release.12", "shop/release.1"] {
            assert_eq!(text.parse::<RunId>().map(|id| id.to_string()), Ok(text.to_owned()));
        }
        for bad in
            ["release", "release.", "release.0", ".1", "release.+1", "a.b.1", "release.99999999999"]
        {
            assert!(bad.parse::<RunId>().is_err(), "{bad}");
        }
    }
}
