//! A case of the benchmark: an input and its expected outcome.

use serde::Serialize;

use super::cluster::StateBuilder;
use crate::state::Command;

/// The expected outcome of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CaseOutcome {
    /// It is applied, in as many entries as it needs.
    Applied,
    /// It exceeds a limit.
    Refused,
    /// It is an import or a restore, or a protocol makes it atomic: one entry applies all of it.
    Atomic,
}

impl CaseOutcome {
    /// The word in the table.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Refused => "refused",
            Self::Atomic => "atomic",
        }
    }
}

/// An input, with the state in which it causes the most work.
#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) input: &'static str,
    pub(super) outcome: CaseOutcome,
    /// Prepares the state, and returns requests that arrive at the same time.
    pub(super) prepare: fn(&mut StateBuilder) -> Vec<Command>,
}

pub(super) const fn case(
    input: &'static str,
    prepare: fn(&mut StateBuilder) -> Vec<Command>,
) -> Case {
    Case { input, outcome: CaseOutcome::Applied, prepare }
}

impl Case {
    pub(super) const fn refused(self) -> Self {
        Self { outcome: CaseOutcome::Refused, ..self }
    }

    pub(super) const fn atomic(self) -> Self {
        Self { outcome: CaseOutcome::Atomic, ..self }
    }
}
