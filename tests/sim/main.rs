//! The whole cluster in one thread, from one seed: real servers with simulated clocks, disks and
//! network. First a storm of faults, in which every invariant is checked at every step; then a calm
//! phase, in which the cluster must elect a leader, serve, and still have all that it ever
//! acknowledged.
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
mod declared;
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
mod registers;
mod releases;
mod restores;
mod convergence;
mod run;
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
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::Parser;

use self::invariants::formats;
use self::run::{RunOptions, SeedFailure, SeedOutcome};

/// As in the program itself.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What `scripts/test` runs. Each runs for at least 60 simulated seconds.
const FIXED_SEEDS: &[u64] = &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 16, 19, 111];
/// The simulated seconds of their storm.
const FIXED_STORM: &str = "40";

/// Simulates a cluster under faults.
#[derive(Debug, Parser)]
struct Options {
    /// The seeds of scripts/test; fails unless each kind of fault and workload occurs in them
    #[arg(long, conflicts_with_all = ["seeds", "from", "minutes", "storm", "seed"])]
    fixed: bool,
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
    /// Only this seed, and once more in another process
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed: not once more, and what came of it as JSON
    #[arg(long)]
    json: bool,
    /// Print every line of the trace as it comes
    #[arg(long)]
    aloud: bool,
    /// The trace has all that Raft says, too
    #[arg(long)]
    with_raft: bool,
    /// Threads; one seed runs on one
    #[arg(long)]
    threads: Option<usize>,
}

fn main() -> ExitCode {
    let options = Options::parse();
    orch::fault::arm();
    if std::env::var_os(formats::NEW_COMMAND).is_none() {
        print_line(
            "start it by scripts/simulate, which says what counts as new in the next release",
        );
        return ExitCode::FAILURE;
    }
    run::catch_panics();
    let (json, storm) = (options.json, options.storm);
    std::thread::spawn(move || exit_if_stuck(json, storm));
    match options.seed {
        Some(seed) => run_one(seed, &options),
        None => run_many(&options),
    }
}

/// A thread can't be killed from outside, so a stuck seed ends the whole process.
#[allow(clippy::disallowed_methods, reason = "what never rests keeps main from returning")]
fn exit_if_stuck(json: bool, storm: u64) {
    watchdog::monitor(|failure| {
        if json {
            print_line(&serde_json::to_string(&Err::<SeedOutcome, _>(failure)).unwrap())
        } else {
            report(failure, storm)
        }
    });
    std::process::exit(1);
}

fn plan(options: &Options) -> RunOptions {
    let storm = Duration::from_secs(options.storm);
    RunOptions { storm, live_trace: options.aloud, with_raft: options.with_raft }
}

/// Runs one seed twice, here and in a separate process: both runs must be the same.
fn run_one(seed: u64, options: &Options) -> ExitCode {
    let ran = run::seed(seed, &plan(options));
    if options.json {
        print_line(&serde_json::to_string(&ran).unwrap());
        return ExitCode::SUCCESS;
    }
    let outcome = match ran {
        Ok(outcome) => outcome,
        Err(failure) => {
            report(&failure, options.storm);
            return ExitCode::FAILURE;
        }
    };
    print_line(&format!("seed {seed}: {outcome}"));
    match run_in_subprocess(seed, options) {
        Ok(again) if again == outcome => ExitCode::SUCCESS,
        again => {
            print_line(&format!("it is not the same in another process: {again:?}"));
            ExitCode::FAILURE
        }
    }
}

/// Runs a seed in its own process: per-process counters of libraries, such as task IDs, must not
/// depend on another seed.
fn run_in_subprocess(seed: u64, options: &Options) -> Result<SeedOutcome, SeedFailure> {
    let (number, storm) = (seed.to_string(), options.storm.to_string());
    let program = std::env::current_exe().unwrap();
    let ran = Command::new(program)
        .args(["--json", "--seed", &number, "--storm", &storm])
        .output()
        .unwrap();
    serde_json::from_slice(&ran.stdout).unwrap_or_else(|_| {
        let why = format!("the process that ran it ended: {}", ran.status);
        Err(SeedFailure { seed, why, trace: String::from_utf8_lossy(&ran.stderr).into_owned() })
    })
}

fn run_many(options: &Options) -> ExitCode {
    let began = Instant::now();
    let count = if options.fixed { FIXED_SEEDS.len() as u64 } else { options.seeds };
    let nth_seed = |n: u64| if options.fixed { FIXED_SEEDS[n as usize] } else { options.from + n };
    let next = AtomicU64::new(0);
    let threads = options.threads.unwrap_or_else(|| {
        std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get)
    });
    let limit = options.minutes.map(|minutes| Duration::from_secs_f64(minutes * 60.0));
    let (results, arrived) = mpsc::channel();
    let (mut total, mut done, mut failures) = (TotalCounts::default(), 0_u64, Vec::new());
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
                    if results.send((seed, run_in_subprocess(seed, options))).is_err() {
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
                    report(&failure, options.storm);
                    failures.push(failure.seed);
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
    print_line(&format!(
        "{done} seeds in {seconds:.1} s, {} failed {failures:?}\n{total}",
        failures.len()
    ));
    // A simulation in which nothing happens proves nothing.
    let missing = if options.fixed || done >= 50 { total.missing(done >= 200) } else { Vec::new() };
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
fn report(failure: &SeedFailure, storm: u64) {
    let SeedFailure { seed, why, trace } = failure;
    let path = std::env::temp_dir().join(format!("orch-sim-{}-{seed}.txt", std::process::id()));
    let kept = std::fs::write(&path, trace);
    let last: Vec<&str> = trace.lines().rev().take(40).collect();
    let last: String = last.into_iter().rev().map(|line| format!("    {line}\n")).collect();
    let place = kept.map_or_else(|error| error.to_string(), |()| path.display().to_string());
    print_line(&format!(
        "seed {seed} failed: {why}\n{last}\n  the whole trace: {place}\n  again: scripts/simulate \
         --seed {seed} --storm {storm}\n"
    ));
}

fn print_line(what: &str) {
    // Whoever reads may have gone.
    let _ = writeln!(std::io::stdout().lock(), "{what}");
}
