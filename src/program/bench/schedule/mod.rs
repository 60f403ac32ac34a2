//! `orch bench schedule`: how fast the scheduler places replicas, and how well it packs them.
//!
//! `workload` makes nodes and jobs from a seed. They run in `memory`, through the log (`durable`),
//! or in `processes`; then `check` verifies every placement. `trace` replays GPU workloads.

mod check;
mod durable;
mod harness;
mod memory;
pub(crate) mod processes;
mod report;
pub mod trace;
mod workload;

use std::path::Path;

use self::report::{ScheduleRow, ScheduleSample};
use self::workload::WorkloadSize;
use crate::config::{BenchContext, BenchFailure, ScheduleBenchArgs, ScheduleCase};
use crate::error::BenchError;
use crate::tables::{Outcome, failed};

/// From this many replicas on, the default is a single run.
const LARGE_WORKLOAD: u32 = 100_000;

/// Runs the benchmark.
pub(crate) fn run(args: &ScheduleBenchArgs, context: &BenchContext<'_>) -> Outcome {
    let seed = u64::from(args.seed);
    if let Some(file) = &args.trace {
        let packed = trace::run(file, seed, args.runs).map_err(failed)?;
        return report::of_trace(&packed, context);
    }
    let cases = if args.durable { vec![ScheduleCase::Durable] } else { args.case.clone() };
    if let Some(message) = flag_error(args, &cases) {
        return Err(BenchFailure::Usage(message.to_owned()));
    }
    let nodes = args.nodes;
    let replicas = args.allocations;
    let single_jobs = args.single_jobs.unwrap_or(10_000);
    let size =
        |run: u32| WorkloadSize { nodes, replicas, single_jobs, seed: seed + u64::from(run) };
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let mut samples = Vec::new();
    for case in cases {
        let usual = default_servers(case);
        let is_quick = usual.is_empty() && replicas < LARGE_WORKLOAD;
        for run in 0..args.runs.unwrap_or(if is_quick { 5 } else { 1 }).max(1) {
            if usual.is_empty() {
                samples.extend(memory::run(case, size(run)).map_err(failed)?);
                continue;
            }
            let counts = if args.servers.is_empty() { usual } else { args.servers.as_slice() };
            for servers in counts {
                samples.extend(with_servers(case, size(run), *servers, &dir).map_err(failed)?);
            }
        }
    }
    report::of_rows(&ScheduleRow::group(samples), context)
}

/// The numbers of servers of a case; none if it runs in memory.
fn default_servers(case: ScheduleCase) -> &'static [u8] {
    match case {
        ScheduleCase::Durable => &[1, 3],
        ScheduleCase::Latency | ScheduleCase::Agents => &[1],
        ScheduleCase::Failover => &[3],
        _ => &[],
    }
}

fn flag_error(args: &ScheduleBenchArgs, cases: &[ScheduleCase]) -> Option<&'static str> {
    let is_in_memory = cases.iter().all(|case| default_servers(*case).is_empty());
    let has = |case: ScheduleCase| cases.contains(&case);
    let has_single_jobs = has(ScheduleCase::Waiting) || has(ScheduleCase::Latency);
    if is_in_memory && (!args.servers.is_empty() || args.dir.is_some()) {
        Some("--servers and --dir have no effect in memory; add --durable")
    } else if has(ScheduleCase::Failover) && args.servers.iter().any(|count| *count < 3) {
        Some("--servers must be at least 3 with --case failover")
    } else if args.single_jobs.is_some() && !has_single_jobs {
        Some("--single-jobs has no effect in this case; use --case waiting or --case latency")
    } else {
        None
    }
}

fn with_servers(
    case: ScheduleCase,
    size: WorkloadSize,
    servers: u8,
    parent: &Path,
) -> Result<Vec<ScheduleSample>, BenchError> {
    let dir = tempfile::Builder::new().prefix("bench-schedule-").tempdir_in(parent);
    let dir = dir.map_err(|error| failure(format!("--dir {}: {error}", parent.display())))?;
    let runtime = tokio::runtime::Runtime::new().map_err(failure)?;
    let measure = async {
        if matches!(case, ScheduleCase::Agents | ScheduleCase::Failover) {
            processes::run(case, size, servers, dir.path()).await
        } else {
            Ok(vec![durable::run(case, size, servers, dir.path()).await?])
        }
    };
    let samples = runtime.block_on(async {
        tokio::select! {
            samples = measure => samples,
            () = crate::interrupt::interrupted() => Err(BenchError::Interrupted),
        }
    });
    runtime.shutdown_timeout(std::time::Duration::from_secs(5));
    let labelled = |sample: ScheduleSample| ScheduleSample { servers: Some(servers), ..sample };
    Ok(samples?.into_iter().map(labelled).collect())
}

fn failure(error: impl ToString) -> BenchError {
    BenchError::Schedule(error.to_string())
}
