//! Runs of workflows. All that follows from a change (which steps can start, which are over, what is
//! tried again) is decided in apply, so that it happens exactly once; planners only find nodes and
//! look at the clock.
//!
//! Start at `run` for what a run consists of, at `advance` for what follows from a change.

mod advance;
mod attempts;
mod bounds;
mod cancel;
mod children;
mod control;
mod files;
mod gates;
mod groups;
mod retry;
mod run;
mod scope;
mod set;
mod shared;
mod start;
mod table;
mod triggers;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(super) use self::bounds::CellCount;
pub(super) use self::control::RunAction;
pub use self::control::{Selection, Verb};
pub use self::run::{Cell, Run, StepState, chained};
pub use self::set::check_set;
pub(super) use self::shared::SharedWorkflows;
use self::table::WHOLE;
pub use self::table::{OfJob, Runs};
pub(super) use self::table::{Parent, RunRow};
pub(super) use self::triggers::Source;
pub use self::triggers::{Hook, Planned, SKIPPED};
use super::State;
use crate::model::expression::Value;
use crate::model::name::{JobId, ProjectName};
use crate::model::run::RunId;
use crate::model::time::Timestamp;

/// A change of runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunChange {
    /// Starts a run.
    Start {
        /// The workflow.
        job: JobId,
        /// Its inputs.
        inputs: BTreeMap<String, Value>,
        /// What starts it: `kind` and details.
        trigger: BTreeMap<String, Value>,
        /// Who does, for the ledger.
        by: String,
    },
    /// Starts the runs of a schedule that are due.
    Due {
        /// The workflow.
        job: JobId,
        /// The version whose schedule it is.
        version: u64,
        /// The index of the trigger.
        trigger: u16,
        /// Only if this was the next time until now.
        expected: Option<Timestamp>,
        /// The times that have a run.
        times: Vec<Timestamp>,
        /// The next time; none: there is none.
        next: Option<Timestamp>,
    },
    /// Does what is due: delays that are over, gates and attempts whose time has run out.
    Timers {
        /// Everything up to this time.
        up_to: Timestamp,
    },
    /// Answers a gate.
    Answer {
        /// The run.
        run: RunId,
        /// The name of the step.
        step: String,
        /// Whether it may go on.
        yes: bool,
        /// What later steps read.
        answers: BTreeMap<String, Value>,
        /// Who answers.
        by: String,
    },
    /// Pauses, resumes or cancels runs.
    Control {
        /// Which ones.
        of: Selection,
        /// What happens to them.
        verb: Verb,
        /// Who does it.
        by: String,
    },
    /// Runs steps again.
    Retry {
        /// The run.
        run: RunId,
        /// From this step on; none: all that have failed.
        from: Option<String>,
        /// Who asks for it.
        by: String,
    },
    /// Sets the secret with which programs start runs; none: nobody can.
    Hook {
        /// The workflow.
        job: JobId,
        /// The secret.
        hook: Option<Hook>,
    },
    /// The failure of a run was told, or could not be.
    Told {
        /// The run.
        run: RunId,
        /// What came of it.
        text: String,
    },
}

impl RunChange {
    /// The project in which a user changes something.
    pub(crate) fn project(&self) -> Option<&ProjectName> {
        match self {
            Self::Start { job, .. } | Self::Hook { job, .. } => Some(&job.project),
            Self::Answer { run, .. } | Self::Retry { run, .. } => Some(&run.job.project),
            Self::Control { of, .. } => Some(&of.project),
            Self::Due { .. } | Self::Timers { .. } | Self::Told { .. } => None,
        }
    }
}

impl State {
    /// Runs of workflows.
    pub fn runs(&self) -> &Runs {
        &self.runs
    }
}
