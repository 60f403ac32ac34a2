//! Errors of `orch bench migrate`.

use super::COPY_TIMEOUT;
use crate::consensus::{OpenError, StartError};
use crate::zookeeper::client::{ClientError, WireError};
use crate::zookeeper::observer::ObserverError;
use orch_migrate::zookeeper::chunks::RowTooLarge;
use orch_migrate::zookeeper::link::LinkError;

/// Why a benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The file system or the network failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The server's data could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The server could not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The ensemble accepted no observer.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The observer's stream failed.
    #[error(transparent)]
    Observer(#[from] ObserverError),
    /// A client request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A writer's connection failed.
    #[error(transparent)]
    Wire(#[from] WireError),
    /// A row exceeds the size limit.
    #[error(transparent)]
    TooLarge(#[from] RowTooLarge),
    /// A task ended early.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
    /// The setup failed.
    #[error("{0}")]
    Setup(String),
    /// A condition was not met in time.
    #[error("{0} took more than {seconds} s", seconds = COPY_TIMEOUT.as_secs())]
    Timeout(&'static str),
    /// The user interrupted the benchmark.
    #[error("interrupted; the znodes that the benchmark had created were removed")]
    Interrupted,
}

pub(super) fn setup(error: impl std::fmt::Display) -> MigrateError {
    MigrateError::Setup(error.to_string())
}
