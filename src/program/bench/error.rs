//! Errors of benchmarks: with a running cluster or a Docker engine, and with a server in this process.

use crate::consensus::{OpenError, StartError};
use crate::model::name::NameError;

/// Why a benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// A `docker` command or the engine failed.
    #[error("docker {command}: {message}")]
    Docker {
        /// The command.
        command: String,
        /// Its error message.
        message: String,
    },
    /// An API request failed.
    #[error("orch: {0}")]
    Api(String),
    /// A condition was not met in time.
    #[error("timed out after {1} s waiting for {0}")]
    Timeout(String, u64),
    /// A requirement of the benchmark is missing.
    #[error("{0}")]
    Missing(String),
    /// A case of `orch bench schedule` could not run, or failed its check.
    #[error("{0}")]
    Schedule(String),
    /// The file system or another program failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A generated name is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The user interrupted the benchmark.
    #[error("interrupted; everything that the benchmark had started was removed")]
    Interrupted,
    /// The benchmark could not remove what it has created.
    #[error("{reason}\nThe benchmark may have left something; remove what is named {name}.")]
    NotRemoved {
        /// The name of its job or containers, or the prefix of its variables.
        name: String,
        /// The first error.
        reason: String,
    },
}

impl BenchError {
    pub(super) fn api(error: impl std::fmt::Display) -> Self {
        Self::Api(error.to_string())
    }
}

/// Why a benchmark with a server in this process failed.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The file system or the network failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The server's data could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The server could not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The setup failed.
    #[error("{0}")]
    Setup(String),
    /// A condition was not met in time.
    #[error("{0} within {1} s")]
    Timeout(&'static str, u64),
}

pub(super) fn setup(error: impl std::fmt::Display) -> ServerError {
    ServerError::Setup(error.to_string())
}
