//! `orch bench limits`: applies the worst input that each command accepts, and measures the longest
//! log entry. Pure computation on one core: no log, no agents.
//!
//! Start at [`Case`]; the cases are in a file for each kind of command.

mod alerts;
mod case;
mod cluster;
mod configuration;
mod entries;
mod error;
mod frameworks;
mod images;
mod jobs;
mod others;
mod releases;
mod runs;
mod sources;
mod topics;
mod volume_moves;

#[cfg(test)]
mod tests;

use std::os::unix::process::CommandExt as _;
use std::time::Instant;

use serde::Serialize;

pub use self::case::CaseOutcome;
use self::case::{Case, case};
use self::cluster::StateBuilder;
use self::entries::apply;
pub use self::error::LimitsBenchError;
use crate::state::Command;

/// With 0, the allocator returns freed memory at once. Otherwise an entry would reuse what the
/// preparation has freed, and seem to need none.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// Only the cases whose input contains this.
    pub only: String,
    /// The sizes of inputs and of the cluster are divided by this.
    pub divisor: usize,
    /// How often to repeat each case.
    pub runs: u32,
}

fn cases() -> impl Iterator<Item = &'static Case> {
    [
        jobs::CASES,
        releases::CASES,
        images::CASES,
        runs::CASES,
        configuration::CASES,
        alerts::CASES,
        sources::CASES,
        topics::CASES,
        frameworks::CASES,
        volume_moves::CASES,
        others::CASES,
    ]
    .into_iter()
    .flatten()
}

/// The result of a case.
#[derive(Debug, Clone, Serialize)]
pub struct LimitsRow {
    /// The command.
    pub command: &'static str,
    /// Its input, at full size.
    pub input: &'static str,
    /// Whether it was applied or refused.
    pub outcome: CaseOutcome,
    /// The log entries that it took.
    pub entries: usize,
    /// The time to decode and apply the longest of them.
    pub longest_ms: f64,
    /// The total time of all entries.
    pub total_ms: f64,
    /// The largest growth of resident memory during one entry, in millions of bytes.
    pub memory_mb: f64,
}

/// Runs the benchmark. First replaces this process by one with the same arguments, unless its
/// allocator is set up for it already.
///
/// # Errors
/// An input was refused that should not be, or the reverse; or memory can't be measured.
pub fn run(options: &Options) -> Result<Vec<LimitsRow>, LimitsBenchError> {
    if std::env::var_os(PURGE_DELAY).is_none() {
        let mut again = std::process::Command::new("/proc/self/exe");
        let error = again.args(std::env::args_os().skip(1)).env(PURGE_DELAY, "0").exec();
        return Err(LimitsBenchError::Restart(error));
    }
    let mut cluster = StateBuilder::new(options.divisor);
    let mut rows = Vec::new();
    for case in cases().filter(|case| case.input.contains(&options.only)) {
        let (state, commands) = cluster.prepare(case);
        let command = commands.first().map_or("", Command::as_str);
        let mut all = Vec::new();
        for _ in 0..options.runs.max(1) {
            let mut entries = Vec::new();
            apply(case, &state, &commands, |entry| entries.push(measure(entry)))?;
            let entries: Vec<(f64, f64)> = entries.into_iter().collect::<Result<_, _>>()?;
            all.push(LimitsRow {
                command,
                input: case.input,
                outcome: case.outcome,
                entries: entries.len(),
                longest_ms: entries.iter().map(|(ms, _)| *ms).fold(0.0, f64::max),
                total_ms: entries.iter().map(|(ms, _)| ms).sum(),
                memory_mb: entries.iter().map(|(_, mb)| *mb).fold(0.0, f64::max),
            });
        }
        let memory_mb = all.iter().map(|row| row.memory_mb).fold(0.0, f64::max);
        all.sort_by(|one, other| one.longest_ms.total_cmp(&other.longest_ms));
        rows.push(LimitsRow { memory_mb, ..all.swap_remove(all.len() / 2) });
    }
    Ok(rows)
}

/// The milliseconds of some work, and the megabytes by which it has raised resident memory.
fn measure(work: &mut dyn FnMut()) -> Result<(f64, f64), LimitsBenchError> {
    let failed = LimitsBenchError::Memory;
    let peak = || {
        let status = std::fs::read_to_string("/proc/self/status").map_err(failed)?;
        let kib =
            status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        Ok::<_, LimitsBenchError>(
            kib.and_then(|kib| kib.parse::<f64>().ok()).unwrap_or(0.0) * 1024e-6,
        )
    };
    // Resets the peak to what is resident now.
    let before = std::fs::write("/proc/self/clear_refs", "5").map_err(failed).and_then(|()| peak());
    let begin = Instant::now();
    work();
    Ok((super::millis(begin), (peak()? - before?).max(0.0)))
}
