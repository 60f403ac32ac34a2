//! The interface for building a tree of znodes in memory. Only the state's code applies
//! transactions, so `main` passes an implementation to the command line.

use std::fs::File;
use std::io;
use std::path::Path;

use futures::future::BoxFuture;

use super::chunks::RowTooLarge;
use super::files::FilesError;
use super::link::{LinkError, LiveSource};
use crate::marathon::NodeSource;
use orch_zookeeper::observer::ObserverError;
use orch_zookeeper::snapshot_file::SnapshotError;

/// Why no tree could be built from a data directory.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryTreeError {
    /// The files are unreadable.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// The state's code refused a row or a transaction, with this text.
    #[error("{0}")]
    Apply(String),
    /// The newest transactions are not in the directory.
    #[error("{missing}; add --log-dir if zoo.cfg sets dataLogDir")]
    Incomplete {
        /// What is missing.
        missing: String,
    },
}

/// Why a reference copy could not be made or compared.
#[derive(Debug, thiserror::Error)]
pub enum ReferenceCopyError {
    /// No server accepted the observer.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The connection to the source failed.
    #[error(transparent)]
    Observer(#[from] ObserverError),
    /// A row exceeds the size limit.
    #[error(transparent)]
    TooLarge(#[from] RowTooLarge),
    /// The tree could not be built.
    #[error("{0}")]
    Build(String),
    /// The other copy is unreadable.
    #[error("can't read orch's copy: {0}")]
    Snapshot(#[from] SnapshotError),
    /// The file of the other copy can't be rewound.
    #[error(transparent)]
    Rewind(io::Error),
}

/// Builds trees in this process.
pub trait TreeBuilder: Sync {
    /// Reads the newest snapshot of a data directory and all transactions after it. Blocks.
    ///
    /// # Errors
    /// The directory has no such data, is unreadable or is incomplete.
    fn read_directory(
        &self,
        directory: &Path,
        logs: Option<&Path>,
    ) -> Result<Box<dyn NodeSource>, DirectoryTreeError>;

    /// Copies an ensemble as the observer `server_id`.
    fn observe<'a>(
        &self,
        source: &'a LiveSource,
        server_id: i64,
    ) -> BoxFuture<'a, Result<Box<dyn ReferenceTree>, ReferenceCopyError>>;
}

/// A copy of an ensemble with which an import is compared.
pub trait ReferenceTree: Send {
    /// Newest transaction in the copy.
    fn zxid(&self) -> i64;

    /// Applies transactions until the copy has all up to `zxid`.
    fn follow_to(&mut self, zxid: i64) -> BoxFuture<'_, Result<(), ReferenceCopyError>>;

    /// Disconnects from the ensemble, and returns the first difference from a snapshot file.
    fn difference(
        self: Box<Self>,
        snapshot: File,
    ) -> BoxFuture<'static, Result<Option<String>, ReferenceCopyError>>;
}
