//! The work of commands that needs the code of servers. `main` passes it in, so that the command
//! line compiles at the same time as the state and the servers, and not again when they change.

use std::fs::File;
use std::io;
use std::path::Path;

use futures::future::LocalBoxFuture;

use crate::config::{
    BenchArgs, BenchContext, BenchFailure, BenchOutput, ProcessRunner, RecoverySettings,
};
use crate::view::salvage::{RecoveryReport, SalvagedSnapshot};
use crate::view::snapshot::{SnapshotSummary, VerifiedSnapshot};
use orch_migrate::zookeeper::tree_builder::TreeBuilder;

/// What the command line calls without building on it.
pub struct Backends {
    /// Starts servers and agents.
    pub parts: &'static dyn ProcessRunner,
    /// Runs a benchmark.
    pub bench: fn(BenchArgs, &BenchContext<'_>) -> Result<BenchOutput, BenchFailure>,
    /// Reads and checks a saved snapshot.
    pub inspect_snapshot: fn(File) -> Result<SnapshotSummary, String>,
    /// The same, but checks only the checksum of a snapshot in a newer format.
    pub verify_snapshot: fn(File) -> Result<VerifiedSnapshot, String>,
    /// Reads a stopped server's data directory, with temporary files below the second path.
    pub salvage_snapshot: fn(&Path, &Path) -> io::Result<SalvagedSnapshot>,
    /// Makes a stopped server a cluster of one, or only checks that.
    pub recover_server: fn(RecoverySettings) -> LocalBoxFuture<'static, io::Result<RecoveryReport>>,
    /// Builds trees of znodes from ZooKeeper's data.
    pub trees: &'static dyn TreeBuilder,
}
