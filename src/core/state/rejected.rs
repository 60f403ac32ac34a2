//! Errors of refused commands. Codes are stable, since programs branch on them.

use serde::{Deserialize, Serialize};

/// A refused command, which changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Rejected {
    /// The stable error code.
    pub code: RejectedCode,
    /// What is wrong and what to do, for users.
    pub message: String,
}

/// Stable codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RejectedCode {
    /// The object does not exist.
    NotFound,
    /// The object does not have the expected version or state.
    Conflict,
    /// The request is not valid.
    Invalid,
    /// A limit would be exceeded.
    TooLarge,
    /// The same `Idempotency-Key` was used for another request.
    KeyReused,
    /// Another agent with the same node name is connected.
    NameTaken,
    /// A quota, a policy, a lock or a ceiling forbids it.
    Refused,
    /// A schema or a scanner has to allow it first. Never stored as the reply to a key.
    Unchecked,
    /// Earlier requests of its log entry had used up the entry's work. The server proposes it
    /// again, so that callers never get this.
    Postponed,
}

impl Rejected {
    /// An error with its message.
    pub fn new(code: RejectedCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// An object of this kind and name does not exist.
    pub fn not_found(kind: &str, name: impl std::fmt::Display) -> Self {
        Self::new(RejectedCode::NotFound, format!("there is no {kind} {name}"))
    }
}
