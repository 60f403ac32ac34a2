//! The interface for building a tree of znodes in memory. Only the state's code applies
//! transactions, so `main` passes an implementation to the command line.

use std::fs::File;
use std::path::Path;

use futures::future::BoxFuture;

use super::link::LiveSource;
use crate::marathon::NodeSource;

/// Builds trees in this process. Errors are messages for the user.
pub trait TreeBuilder: Sync {
    /// Reads the newest snapshot of a data directory and all transactions after it. Blocks.
    ///
    /// # Errors
    /// The directory has no such data, is unreadable or is incomplete.
    fn read_directory(
        &self,
        directory: &Path,
        logs: Option<&Path>,
    ) -> Result<Box<dyn NodeSource>, String>;

    /// Copies an ensemble as the observer `server_id`.
    fn observe<'a>(
        &self,
        source: &'a LiveSource,
        server_id: i64,
    ) -> BoxFuture<'a, Result<Box<dyn ReferenceTree>, String>>;
}

/// A copy of an ensemble with which an import is compared.
pub trait ReferenceTree: Send {
    /// Newest transaction in the copy.
    fn zxid(&self) -> i64;

    /// Applies transactions until the copy has all up to `zxid`.
    fn follow_to(&mut self, zxid: i64) -> BoxFuture<'_, Result<(), String>>;

    /// Disconnects from the ensemble, and returns the first difference from a snapshot file.
    fn difference(
        self: Box<Self>,
        snapshot: File,
    ) -> BoxFuture<'static, Result<Option<String>, String>>;
}
