//! The results, and the ratio of the first target to the last.

use serde::Serialize;

use super::load::{Workload, WorkloadResult};
use super::{MachineInfo, Options};
use crate::bench::Spread;

/// The results of the benchmark.
#[derive(Debug, Clone, Serialize)]
pub struct ZkBenchReport {
    /// The client machine.
    pub facts: MachineInfo,
    /// The measured servers.
    pub servers: Vec<TargetInfo>,
    /// One row per workload and target.
    pub rows: Vec<WorkloadRow>,
    /// The first target compared with the last one, if there are several; one ratio per workload.
    pub ratios: Vec<Ratio>,
}

/// Information about a target.
#[derive(Debug, Clone, Serialize)]
pub struct TargetInfo {
    /// Its label.
    pub label: String,
    /// Addresses of its servers.
    pub addr: String,
    /// Its version, if a server answers `srvr`.
    pub version: Option<String>,
    /// The mode of each server: `leader`, `follower`, `standalone` or `unknown`.
    pub modes: Vec<String>,
}

/// The result of a workload on a target; medians of its runs.
#[derive(Debug, Clone, Serialize)]
pub struct WorkloadRow {
    /// Label of the target.
    pub target: String,
    /// The workload.
    pub workload: Workload,
    /// Number of connections.
    pub connections: usize,
    /// Concurrent requests per connection.
    pub outstanding: usize,
    /// Size of each value in bytes.
    pub value_bytes: usize,
    /// Replies per second.
    pub per_second: Spread,
    /// Median time from request to reply in microseconds.
    pub p50_us: Spread,
    /// 99th percentile of that time in microseconds.
    pub p99_us: Spread,
}

/// The first target's medians divided by the last one's.
#[derive(Debug, Clone, Serialize)]
pub struct Ratio {
    /// The workload.
    pub workload: Workload,
    /// Ratio of replies per second; above 1, the first target is faster.
    pub per_second: f64,
    /// Ratio of the median times; below 1, the first target is faster.
    pub p50: f64,
    /// Ratio of the 99th percentiles; below 1, the first target is faster.
    pub p99: f64,
}

/// The runs of a workload on a target.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkloadRuns {
    per_second: Vec<f64>,
    p50_us: Vec<f64>,
    p99_us: Vec<f64>,
}

impl WorkloadRuns {
    pub(super) fn add(&mut self, WorkloadResult { seconds, took_us }: WorkloadResult) {
        let at = |share: usize| took_us.get(took_us.len() * share / 100).copied();
        self.per_second.push(took_us.len() as f64 / seconds);
        self.p50_us.push(f64::from(at(50).unwrap_or_default()));
        self.p99_us.push(f64::from(at(99).unwrap_or_default()));
    }

    pub(super) fn row(self, target: &str, workload: Workload, options: &Options) -> WorkloadRow {
        let (connections, outstanding) =
            if workload.is_alone() { (1, 1) } else { (options.connections, options.outstanding) };
        WorkloadRow {
            target: target.to_owned(),
            workload,
            connections,
            outstanding,
            value_bytes: options.value_bytes,
            per_second: Spread::of(self.per_second),
            p50_us: Spread::of(self.p50_us),
            p99_us: Spread::of(self.p99_us),
        }
    }
}

/// The ratios for rows grouped by workload, in the order of the targets.
pub(super) fn ratios(rows: &[WorkloadRow]) -> Vec<Ratio> {
    let same = rows.chunk_by(|one, next| one.workload == next.workload);
    let ratio = |rows: &[WorkloadRow]| match rows {
        [first, .., last] => Some(Ratio {
            workload: first.workload,
            per_second: first.per_second.median / last.per_second.median,
            p50: first.p50_us.median / last.p50_us.median,
            p99: first.p99_us.median / last.p99_us.median,
        }),
        _ => None,
    };
    same.filter_map(ratio).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_of_the_first_are_held_against_those_of_the_last() {
        let options = Options {
            targets: Vec::new(),
            connections: 8,
            outstanding: 32,
            value_bytes: 512,
            run: std::time::Duration::from_secs(1),
            runs: 3,
            workloads: Vec::new(),
        };
        let runs = |took_us: u32| {
            let mut runs = WorkloadRuns::default();
            for seconds in [1.0, 3.0, 2.0] {
                runs.add(WorkloadResult { seconds, took_us: vec![took_us; 600] });
            }
            runs
        };
        let rows: Vec<_> = [Workload::Set, Workload::GetAlone]
            .into_iter()
            .flat_map(|workload| {
                [("a", 10), ("b", 99), ("c", 40)]
                    .map(|(label, took)| runs(took).row(label, workload, &options))
            })
            .collect();
        assert_eq!((rows[0].per_second.median, rows[0].outstanding), (300.0, 32));
        assert_eq!((rows[3].connections, rows[3].outstanding), (1, 1));
        let ratios = ratios(&rows);
        assert_eq!(ratios.len(), 2);
        assert_eq!((ratios[0].per_second, ratios[0].p50, ratios[1].p99), (1.0, 0.25, 0.25));
        assert!(super::ratios(&rows[..1]).is_empty());
    }
}
