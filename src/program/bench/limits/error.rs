//! Why the benchmark has no result.

use std::io;

use crate::state::Rejected;

/// Why `orch bench limits` has failed. `input` is that of a case.
#[derive(Debug, thiserror::Error)]
pub enum LimitsBenchError {
    #[error("can't start this program again: {0}")]
    Restart(io::Error),
    #[error("can't measure memory through /proc/self: {0}")]
    Memory(io::Error),
    #[error("{input}: its log entry can't be read")]
    UnreadableEntry { input: &'static str },
    #[error("{input}: {refusal}")]
    Refused { input: &'static str, refusal: Box<Rejected> },
    #[error("{input}: it was not refused")]
    NotRefused { input: &'static str },
}
