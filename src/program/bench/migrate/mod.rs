//! `orch bench migrate`: time to copy a running ensemble's tree, beside the time to read its stream
//! only, and the lag of the copy while the ensemble is written to. The ensemble is a real one, or
//! simulated by this process.

mod error;
mod leader;
mod measure;
pub(super) mod nodes;
mod receiver;
mod writers;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::Serialize;

pub use self::error::MigrateError;
use self::leader::SimulatedLeader;
use self::measure::measure;
use self::writers::EnsembleTree;
use super::figures::FigureRow;
use super::machine_info::MachineInfo;
use crate::zookeeper::client::Ensemble;
use orch_migrate::zookeeper::link::LiveSource;

/// Timeout for a copy, and for the last transactions.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Client ports of an ensemble with quorum ports; a single server needs
    /// `standaloneEnabled=false`. None for a simulated source.
    pub source: Option<Ensemble>,
    /// Copy the ensemble's existing znodes, without writing to it.
    pub as_is: bool,
    /// Number of znodes with data, at least one.
    pub nodes: usize,
    /// Size of each znode's data in bytes.
    pub value_bytes: usize,
    /// Transactions per second while following.
    pub rate: u32,
    /// How long to follow the source.
    pub run: Duration,
    /// How often to measure reading and copying.
    pub runs: u32,
    /// Directory for the servers' temporary data.
    pub dir: PathBuf,
}

/// The results of the benchmark.
#[derive(Debug, Clone, Serialize)]
pub struct MigrateReport {
    /// The machine.
    pub facts: MachineInfo,
    /// The source of the tree.
    pub source: String,
    /// The measured values.
    pub rows: Vec<FigureRow>,
}

/// A transaction and the time of its commit.
#[derive(Debug, Clone, Copy)]
struct CommittedTransaction {
    zxid: i64,
    at: Instant,
}

/// Runs the benchmark. Creates znodes in a real ensemble unless `as_is` is set, and removes them at
/// the end, also after SIGINT. `say` reports the progress.
///
/// # Errors
/// See [`MigrateError`].
pub async fn run(options: &Options, say: &dyn Fn(&str)) -> Result<MigrateReport, MigrateError> {
    let facts = MachineInfo::read(String::new());
    let Some(ensemble) = &options.source else {
        say("generating a tree and its transactions");
        let leader = SimulatedLeader::start(options).await?;
        let source = LiveSource { quorum: vec![leader.addr.clone()], clients: None };
        let rows = measure(options, &source, async || Ok(leader.play().await), say).await?;
        return Ok(MigrateReport { facts, source: "played".to_owned(), rows });
    };
    let source = LiveSource { quorum: Vec::new(), clients: Some(ensemble.clone()) };
    if options.as_is {
        let rows = measure(options, &source, async || Ok(Vec::new()), say).await?;
        return Ok(MigrateReport { facts, source: source.to_string(), rows });
    }
    say(&format!("creating {} znodes", options.nodes));
    let tree = EnsembleTree::connect(ensemble, options).await?;
    let work = async {
        tree.fill().await?;
        measure(options, &source, async || tree.write(options).await, say).await
    };
    let outcome = tokio::select! {
        rows = work => rows,
        () = crate::interrupt::interrupted() => Err(MigrateError::Interrupted),
    };
    say("removing the znodes");
    // An error of the benchmark takes precedence over one of the cleanup.
    let removed = tree.remove().await;
    if matches!(outcome, Ok(_) | Err(MigrateError::Interrupted)) {
        removed?;
    }
    Ok(MigrateReport { facts, source: source.to_string(), rows: outcome? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn all_that_is_played_is_copied_and_proven() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            source: None,
            as_is: false,
            nodes: 2500,
            value_bytes: 100,
            rate: 1000,
            run: Duration::from_millis(500),
            runs: 1,
            dir: dir.path().to_owned(),
        };
        let report = run(&options, &|_| {}).await.unwrap();
        let value = |what: &str| report.rows.iter().find(|row| row.what == what).unwrap().value;
        // With the four of every server, the topmost, and one above each thousand.
        assert_eq!(value("znodes in the stream"), 2508.0);
        assert_eq!(value("transactions followed"), 500.0);
        assert_eq!(value("transactions verified by digest"), 500.0);
        assert_eq!(value("digest mismatches"), 0.0);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
