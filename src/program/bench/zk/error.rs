//! Errors of `orch bench zk`.

use super::load::Workload;
use crate::zookeeper::client::{ClientError, WireError};

/// Why a benchmark failed.
#[derive(Debug, thiserror::Error)]
pub enum ZkError {
    /// A request for setup or cleanup failed.
    #[error("{label}: {error}")]
    Client {
        /// Label of the target.
        label: String,
        /// The error.
        error: ClientError,
    },
    /// A connection failed.
    #[error("{label}, at {server}: {error}")]
    Wire {
        /// Label of the target.
        label: String,
        /// Address of the server.
        server: String,
        /// The error.
        error: WireError,
    },
    /// A measured request failed.
    #[error("{label}, at {server}: {workload} was refused: {error}")]
    Refused {
        /// Label of the target.
        label: String,
        /// Address of the server.
        server: String,
        /// The workload.
        workload: Workload,
        /// The error.
        error: ClientError,
    },
    /// The user interrupted the benchmark.
    #[error("interrupted; the znodes that the benchmark had created were removed")]
    Interrupted,
    /// A task ended early.
    #[error("{0}")]
    Task(#[from] tokio::task::JoinError),
}
