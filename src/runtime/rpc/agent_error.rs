//! The codes in the error frames of an agent's sessions.

use crate::v1::SessionError;

/// Why a session with an agent has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentErrorCode {
    /// The task, file or volume does not exist; for logs, the output no longer exists.
    NotFound,
    /// The request is not valid or not allowed.
    Refused,
    /// The agent or its runtime does not answer; a retry may work.
    Unreachable,
    /// The work has failed.
    Failed,
    /// The backup worker can't decrypt data of the repository.
    DamagedData,
    /// A code of a later release.
    Other(String),
}

impl AgentErrorCode {
    /// Its name in a frame.
    pub fn as_str(&self) -> &str {
        match self {
            Self::NotFound => "not_found",
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::Failed => "failed",
            Self::DamagedData => "damaged_data",
            Self::Other(name) => name,
        }
    }
}

impl SessionError {
    /// The contents of an error frame.
    pub fn new(code: AgentErrorCode, message: String) -> Self {
        Self { code: code.as_str().to_owned(), message }
    }

    /// Its code as a value.
    pub fn code(&self) -> AgentErrorCode {
        match self.code.as_str() {
            "not_found" => AgentErrorCode::NotFound,
            "refused" => AgentErrorCode::Refused,
            "unreachable" => AgentErrorCode::Unreachable,
            "failed" => AgentErrorCode::Failed,
            "damaged_data" => AgentErrorCode::DamagedData,
            other => AgentErrorCode::Other(other.to_owned()),
        }
    }
}
