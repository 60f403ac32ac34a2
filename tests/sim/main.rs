//! The whole cluster in one thread, from one seed: real servers with simulated clocks, disks and
//! network. First a storm of faults, in which every invariant is checked at every step; then a calm
//! phase, in which the cluster must elect a leader, serve, and still have all that it ever
//! acknowledged. Short scenarios on clusters of their own follow.
//!
//! `scripts/simulate` builds and runs it.
#![allow(clippy::unwrap_used, reason = "a simulation that cannot go on must fail where it stands")]
#![allow(unreachable_pub, reason = "pub here says: for all files of the simulation")]
#![allow(clippy::print_stdout, reason = "the trace, when it is asked for")]

mod access;
mod administrator;
mod agents;
mod automation;
mod autoscale;
mod random;
mod cluster;
mod copy_contents;
mod declared;
mod deliveries;
mod disk;
mod ensemble;
mod framework;
mod hosts;
mod http;
mod invariants;
mod kernel;
mod learner_handler;
mod subscribers;
mod machine;
mod marathon;
mod migration;
mod nemesis;
mod operator;
mod notifications;
mod outside;
mod pipeline;
mod probes;
mod process;
mod registers;
mod releases;
mod repository;
mod restores;
mod convergence;
mod run;
mod scenarios;
mod sessions;
mod source;
mod tenants;
mod topics;
mod trace;
mod upgrade;
mod user;
mod volumes;
mod watchdog;
mod network;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum as _};

use self::invariants::formats;
use self::process::{Launcher, SeedResult};
use self::run::{RunOptions, SeedFailure, SeedOutcome};
use self::scenarios::ShortScenario;

/// As in the program itself.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What the slow suite `long` runs. Each runs for at least 60 simulated seconds. The longest come
/// first, so that all cores are busy until the end.
const FIXED_SEEDS: &[u64] = &[7, 30, 10, 2, 3, 4, 14, 6, 21, 11, 16, 100, 107, 9, 8];
/// Those of them that CI runs: three storms, and the scenarios of images and releases.
const SHORT_SEEDS: &[u64] = &[2, 4, 3, 9, 8];
/// Those that run twice, and must give the same trace.
const REPEATED_SEEDS: [u64; 3] = [2, 7, 10];
/// The simulated seconds of their storm.
const FIXED_STORM: &str = "40";

/// Simulates a cluster under faults.
#[derive(Debug, Parser)]
struct Options {
    /// The fixed seeds; fails unless each kind of fault and workload occurs in them
    #[arg(long, conflicts_with_all = ["seeds", "from", "minutes", "storm", "seed", "scenario"])]
    fixed: bool,
    /// With --fixed: only those of scripts/test, which lack some kinds
    #[arg(long, requires = "fixed")]
    short: bool,
    /// How many seeds to run
    #[arg(long, default_value_t = 50)]
    seeds: u64,
    /// The first of them
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Stop beginning new seeds after so many minutes
    #[arg(long)]
    minutes: Option<f64>,
    /// Simulated seconds of the storm
    #[arg(long, default_value_t = 60, default_value_if("fixed", "true", FIXED_STORM))]
    storm: u64,
    /// Only this seed, twice; fails unless both runs deliver the same bytes at the same times
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: run it only once
    #[arg(long)]
    once: bool,
    /// Run only this scenario of each seed, without the storm
    #[arg(long)]
    scenario: Option<ShortScenario>,
    /// Print every line of the trace as it comes
    #[arg(long)]
    aloud: bool,
    /// Add the log of Raft to the trace
    #[arg(long)]
    with_raft: bool,
    /// How many seeds run at a time [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
}

fn main() -> ExitCode {
    if let Some(options) = process::own_options() {
        orch::fault::arm();
        run::catch_panics();
        std::thread::spawn(exit_if_stuck);
        process::write_result(&run::seed(&options));
        return ExitCode::SUCCESS;
    }
    let options = Options::parse();
    if std::env::var_os(formats::NEW_COMMAND).is_none() {
        print_line(
            "start it by scripts/simulate, which says what counts as new in the next release",
        );
        return ExitCode::FAILURE;
    }
    let launcher = Launcher::new();
    if options.fixed {
        if let Err(failure) = probes::check(&launcher) {
            print_line(&format!("a check of the simulation itself failed: {}", failure.why));
            return ExitCode::FAILURE;
        }
        print_line("a seed that reads the real clock fails the comparison, as it must");
    }
    match options.seed {
        Some(seed) => run_one(seed, &options, &launcher),
        None => run_many(&options, &launcher),
    }
}

/// A thread can't be killed from outside, so a stuck seed ends the whole process.
#[allow(clippy::disallowed_methods, reason = "what never rests keeps main from returning")]
fn exit_if_stuck() {
    process::write_result(&Err(watchdog::wait_until_stuck()));
    std::process::exit(1);
}

/// Runs a seed. If it is to be repeated, a second run must be the same.
fn run_seed(seed: u64, repeat: bool, options: &Options, launcher: &Launcher) -> SeedResult {
    let quiet = RunOptions::new(seed, Duration::from_secs(options.storm));
    let quiet = RunOptions { with_raft: options.with_raft, scenario: options.scenario, ..quiet };
    let outcome = launcher.run(&RunOptions { live_trace: options.aloud, ..quiet })?;
    if repeat {
        outcome.require_equal(&launcher.run(&quiet)?, seed)?;
    }
    Ok(outcome)
}

fn run_one(seed: u64, options: &Options, launcher: &Launcher) -> ExitCode {
    match run_seed(seed, !options.once, options, launcher) {
        Ok(outcome) => {
            print_line(&format!("seed {seed}: {outcome}"));
            ExitCode::SUCCESS
        }
        Err(failure) => {
            report(&failure, options);
            ExitCode::FAILURE
        }
    }
}

fn run_many(options: &Options, launcher: &Launcher) -> ExitCode {
    let began = Instant::now();
    let fixed = if options.short { SHORT_SEEDS } else { FIXED_SEEDS };
    let count = if options.fixed { fixed.len() as u64 } else { options.seeds };
    let nth_seed = |n: u64| if options.fixed { fixed[n as usize] } else { options.from + n };
    let next = AtomicU64::new(0);
    let threads = options.threads.unwrap_or_else(|| {
        std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get)
    });
    let limit = options.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let (results, arrived) = mpsc::channel();
    let mut total = TotalCounts::default();
    let mut done = 0_u64;
    let mut failures = Vec::new();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let results = results.clone();
            let next = &next;
            scope.spawn(move || {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= count || limit.is_some_and(|limit| began.elapsed() >= limit) {
                        return;
                    }
                    let seed = nth_seed(n);
                    let repeat = options.fixed && REPEATED_SEEDS.contains(&seed);
                    if results.send((seed, run_seed(seed, repeat, options, launcher))).is_err() {
                        return;
                    }
                }
            });
        }
        drop(results);
        for (seed, result) in arrived {
            done += 1;
            match result {
                Ok(outcome) => total.add(seed, &outcome),
                Err(failure) => {
                    report(&failure, options);
                    failures.push(failure);
                    // The others would most likely fail in the same way.
                    if failures.len() == 3 {
                        next.store(count, Ordering::Relaxed);
                    }
                }
            }
            if done.is_multiple_of(10) {
                print_line(&format!("{done} seeds in {:.0} s", began.elapsed().as_secs_f64()));
            }
        }
    });
    let seconds = began.elapsed().as_secs_f64();
    print_line(&format!("{total}\n{done} seeds in {seconds:.1} s, {} failed", failures.len()));
    // Again, since the end of a long log is often all that is kept of it.
    for SeedFailure { seed, why, .. } in &failures {
        print_line(&format!("seed {seed} failed: {why}"));
    }
    // A simulation in which nothing happens proves nothing.
    let must_have_all =
        (options.fixed && !options.short) || (done >= 50 && options.scenario.is_none());
    let missing = if must_have_all { total.missing(done >= 200) } else { Vec::new() };
    if !missing.is_empty() {
        print_line(&format!("too little happened; no seed has: {}", missing.join(", ")));
        if options.fixed {
            print_line(&format!(
                "add one that has it to FIXED_SEEDS in {}; this shows which: scripts/simulate \
                 --from 100 --seeds 20 --storm {FIXED_STORM}",
                file!()
            ));
        }
    }
    if failures.is_empty() && missing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// For each kind of event, how often it happened in each seed that has it.
#[derive(Debug, Default)]
struct TotalCounts(BTreeMap<String, BTreeMap<u64, u64>>);

impl TotalCounts {
    fn add(&mut self, seed: u64, outcome: &SeedOutcome) {
        for (what, count) in outcome.counts.iter().filter(|(_, count)| **count > 0) {
            self.0.entry(what.clone()).or_default().insert(seed, *count);
        }
    }

    /// The events that were expected and did not happen.
    fn missing(&self, with_rare: bool) -> Vec<&'static str> {
        let expected = run::EXPECTED
            .into_iter()
            .chain(agents::EXPECTED)
            .chain(administrator::EXPECTED)
            .chain(declared::EXPECTED)
            .chain(pipeline::EXPECTED)
            .chain(scenarios::expected())
            .chain(upgrade::EXPECTED)
            .chain(volumes::EXPECTED)
            .chain([automation::EXPECTED])
            .chain(run::EXPECTED_RARELY.into_iter().filter(|_| with_rare));
        expected.filter(|what| !self.0.contains_key(*what)).collect()
    }
}

impl std::fmt::Display for TotalCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (what, by_seed) in &self.0 {
            write!(f, "{:>12}  {what}", by_seed.values().sum::<u64>())?;
            if by_seed.len() <= 5 {
                write!(f, ", only in seeds {:?}", by_seed.keys())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Reports a failure with the command that reproduces it: a storm of another length is another run.
fn report(failure: &SeedFailure, options: &Options) {
    let SeedFailure { seed, why, trace } = failure;
    let part = match options.scenario.and_then(|scenario| scenario.to_possible_value()) {
        Some(scenario) => format!("--scenario {}", scenario.get_name()),
        None => format!("--storm {}", options.storm),
    };
    let path = std::env::temp_dir().join(format!("orch-sim-{}-{seed}.txt", std::process::id()));
    let kept = std::fs::write(&path, trace);
    let last: Vec<&str> = trace.lines().rev().take(40).collect();
    let last: String = last.into_iter().rev().map(|line| format!("    {line}\n")).collect();
    let place = kept.map_or_else(|error| error.to_string(), |()| path.display().to_string());
    print_line(&format!(
        "seed {seed} failed: {why}\n{last}\n  the whole trace: {place}\n  again: scripts/simulate \
         --seed {seed} {part}\n"
    ));
}

fn print_line(what: &str) {
    // Whoever reads may have gone.
    let _ = writeln!(std::io::stdout().lock(), "{what}");
}
