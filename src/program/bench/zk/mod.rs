//! `orch bench zk`: throughput and latency of servers that speak ZooKeeper's protocol: orch,
//! ZooKeeper or others. Several alternate run by run, so that a busy machine affects them alike.
//!
//! Start at `load` for one run, at `tree` for its znodes, at `gap` for how long writes pause.

mod error;
mod gap;
mod load;
mod report;
mod tree;

use std::time::Duration;

use super::machine_info::MachineInfo;
use crate::net::OsNet;
use crate::zookeeper::client::{Ensemble, four_letter};

pub use error::ZkError;
pub use gap::{GapReport, GapRow, gap};
pub use load::Workload;
use report::WorkloadRuns;
pub use report::{Ratio, TargetInfo, WorkloadRow, ZkBenchReport};
use tree::BenchTree;

/// Timeout for a server's version and mode.
const SERVER_INFO_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// The targets in order. The first one is compared with the last one.
    pub targets: Vec<BenchTarget>,
    /// Number of connections, spread over a target's servers.
    pub connections: usize,
    /// Concurrent requests per connection.
    pub outstanding: usize,
    /// Size of each value in bytes.
    pub value_bytes: usize,
    /// Duration of one run.
    pub run: Duration,
    /// How often to repeat each measurement.
    pub runs: u32,
    /// Workloads to measure.
    pub workloads: Vec<Workload>,
}

/// An ensemble to measure.
#[derive(Debug, Clone)]
pub struct BenchTarget {
    /// Label in the results.
    pub label: String,
    /// Its servers.
    pub ensemble: Ensemble,
}

/// Runs the benchmark. Takes about runs × run × workloads × targets. Removes its znodes at the end,
/// also after SIGINT. `say` reports the progress.
///
/// # Errors
/// See [`ZkError`].
pub async fn run(options: &Options, say: &dyn Fn(&str)) -> Result<ZkBenchReport, ZkError> {
    let facts = MachineInfo::read(String::new());
    let mut servers = Vec::new();
    let mut trees = Vec::new();
    for target in &options.targets {
        servers.push(server_info(target).await);
    }
    let outcome = tokio::select! {
        rows = rows(options, &mut trees, say) => rows,
        () = crate::interrupt::interrupted() => Err(ZkError::Interrupted),
    };
    let mut removed = Ok(());
    for tree in trees {
        removed = removed.and(tree.remove().await);
    }
    // An error of the benchmark takes precedence over one of the cleanup.
    if matches!(outcome, Ok(_) | Err(ZkError::Interrupted)) {
        removed?;
    }
    let rows = outcome?;
    Ok(ZkBenchReport { facts, servers, ratios: report::ratios(&rows), rows })
}

async fn rows(
    options: &Options,
    trees: &mut Vec<BenchTree>,
    say: &dyn Fn(&str),
) -> Result<Vec<WorkloadRow>, ZkError> {
    for target in &options.targets {
        trees.push(BenchTree::connect(target, options.connections).await?);
    }
    for tree in trees.iter() {
        tree.fill(options.value_bytes).await?;
    }
    let mut rows = Vec::new();
    for workload in &options.workloads {
        let mut runs = vec![WorkloadRuns::default(); trees.len()];
        for number in 0..options.runs {
            for (tree, runs) in trees.iter_mut().zip(&mut runs) {
                let at = number + 1;
                let of = options.runs;
                say(&format!("{workload}, {}, run {at} of {of}", tree.target.label));
                runs.add(load::run(tree, options, *workload).await?);
                tree.remove_created().await?;
            }
        }
        for (tree, runs) in trees.iter().zip(runs) {
            rows.push(runs.row(&tree.target.label, *workload, options));
        }
    }
    Ok(rows)
}

async fn server_info(target: &BenchTarget) -> TargetInfo {
    let mut modes = Vec::new();
    let mut version = None;
    for server in &target.ensemble.servers {
        let answer = four_letter(&OsNet::shared(), server, "srvr", SERVER_INFO_TIMEOUT)
            .await
            .unwrap_or_default();
        let line = |key: &str| answer.lines().find_map(|line| line.strip_prefix(key));
        version = version.or_else(|| line("Zookeeper version: ").map(str::to_owned));
        modes.push(line("Mode: ").unwrap_or("unknown").to_owned());
    }
    let addr = target.ensemble.servers.join(",");
    TargetInfo { label: target.label.clone(), addr, version, modes }
}
