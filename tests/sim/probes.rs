//! Checks of the simulation itself. In each, a short seed makes the product's random numbers depend
//! on something that it reads in the middle of the run.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant, SystemTime};

use orch::clock::{self, Clock, SystemClock};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};

use super::cluster::{Cluster, Setup};
use super::deliveries::{self, SimSecond};
use super::nemesis::Nemesis;
use super::process::Launcher;
use super::run::{RECOVERY_TIMEOUT, RunOptions, SeedFailure, SeedOutcome};
use super::trace::Trace;

const SEED: u64 = 2;
const READ_AT: Duration = Duration::from_secs(5);
const STORM: Duration = Duration::from_secs(15);

/// What the seed reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Probe {
    Nothing,
    /// Clocks and random numbers, in the ways in which libraries read them.
    LikeLibraries,
    /// The real clock, directly from the kernel, where `preload.c` can't answer.
    RealClock,
}

impl Probe {
    #[allow(clippy::disallowed_methods, reason = "stands for a library that does so")]
    fn read(self) -> u64 {
        match self {
            Self::Nothing => 0,
            Self::LikeLibraries => {
                let of_ring = ring::rand::generate::<[u8; 8]>(&SystemRandom::new()).unwrap();
                let clocks = (Instant::now(), SystemTime::now());
                RandomState::new().hash_one((clocks, of_ring.expose(), SystemClock.random()))
            }
            Self::RealClock => SystemClock.uptime().as_nanos() as u64,
        }
    }
}

/// Runs the seed of a probe on this thread.
pub fn run(probe: Probe, storm: Duration, trace: &Trace) -> SeedOutcome {
    let mut cluster = Cluster::new(3, Setup::Insecure, trace.clone());
    cluster.bootstrap();
    assert!(cluster.kernel.now < READ_AT, "the cluster is founded too late for a probe");
    let advance_to = |cluster: &mut Cluster, time: Duration| {
        cluster.until("time to pass", time, |cluster| cluster.kernel.now >= time);
    };
    advance_to(&mut cluster, READ_AT);
    clock::seed_thread(probe.read());
    advance_to(&mut cluster, READ_AT + Duration::from_secs(2));
    let mut nemesis = Nemesis::new(&mut cluster);
    let end = cluster.kernel.now + storm;
    while cluster.kernel.now < end {
        nemesis.tick(&mut cluster);
        cluster.tick();
    }
    while nemesis.has_waiting_faults() {
        assert!(cluster.kernel.now < end + RECOVERY_TIMEOUT, "a fault waits for too long");
        nemesis.advance(&mut cluster);
        cluster.tick();
    }
    let counts = nemesis.done.iter().map(|(what, count)| ((*what).to_owned(), *count));
    let counts: BTreeMap<String, u64> = counts.collect();
    SeedOutcome { counts, state: (0, 0), deliveries: deliveries::take() }
}

/// Runs all probes.
pub fn check(launcher: &Launcher) -> Result<(), SeedFailure> {
    let options = |probe, storm| RunOptions { probe: Some(probe), ..RunOptions::new(SEED, storm) };
    let fail = |why: String| Err(SeedFailure { seed: SEED, why, trace: String::new() });

    let real = options(Probe::RealClock, Duration::ZERO);
    let second = SimSecond { cluster: 1, second: READ_AT.as_secs() };
    let compared = launcher.run(&real)?.require_equal(&launcher.run(&real)?, SEED);
    if !compared.as_ref().is_err_and(|failure| failure.why.ends_with(&second.to_string())) {
        return fail(format!("the real clock was read in {second}; the check says {compared:?}"));
    }

    let libraries = options(Probe::LikeLibraries, STORM);
    let changed = launcher.run(&libraries)?;
    changed.require_equal(&launcher.run(&libraries)?, SEED)?;

    let plain = launcher.run(&options(Probe::Nothing, STORM))?;
    if plain.deliveries == changed.deliveries {
        return fail("the product's random numbers have no effect on what is delivered".to_owned());
    }
    if plain.counts.is_empty() || plain.counts != changed.counts {
        return fail(format!("the faults change with the product's numbers:\n{plain}\n{changed}"));
    }
    Ok(())
}
