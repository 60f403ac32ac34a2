//! A case of the benchmark: an input, and what has to become of it.

use serde::Serialize;

use super::cluster::Cluster;
use crate::state::Command;

/// What has to become of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It is applied, in as many entries as it needs.
    Applied,
    /// It is beyond a bound.
    Refused,
    /// It is an import or a restore, or a protocol makes it atomic: one entry applies all of it.
    Atomic,
}

impl Outcome {
    /// The word in the table.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Refused => "refused",
            Self::Atomic => "atomic",
        }
    }
}

/// An input, with the state in which it is the most work.
#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) input: &'static str,
    pub(super) outcome: Outcome,
    /// Prepares the state, and returns requests that arrive at the same time.
    pub(super) prepare: fn(&mut Cluster) -> Vec<Command>,
}

pub(super) const fn case(input: &'static str, prepare: fn(&mut Cluster) -> Vec<Command>) -> Case {
    Case { input, outcome: Outcome::Applied, prepare }
}

impl Case {
    pub(super) const fn refused(self) -> Self {
        Self { outcome: Outcome::Refused, ..self }
    }

    pub(super) const fn atomic(self) -> Self {
        Self { outcome: Outcome::Atomic, ..self }
    }
}
