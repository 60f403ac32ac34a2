//! Random numbers, determined by the seed.

use std::cell::Cell;
use std::time::Duration;

use orch::clock;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

thread_local! {
    static SEED: Cell<u64> = const { Cell::new(0) };
}

/// Begins a seed on this thread.
pub fn set_seed(seed: u64) {
    SEED.set(seed);
    clock::seed_thread(seed);
}

/// Whether this seed has a workload that one of so many seeds has. Only the seed and the name decide,
/// so that a seed keeps its workloads when the program changes.
pub fn has_workload(name: &str, one_of: u64) -> bool {
    xxh3_64_with_seed(name.as_bytes(), SEED.get()).is_multiple_of(one_of)
}

/// A number in `0..bound`.
pub fn below(bound: u64) -> u64 {
    clock::random() % bound.max(1)
}

/// A duration of `min..max` milliseconds.
pub fn between(min: u64, max: u64) -> Duration {
    Duration::from_millis(min + below(max - min))
}

/// The random numbers of one source of faults. The product, the network and the clients draw from
/// another sequence, so that a seed keeps its faults when the product changes.
#[derive(Debug, Clone)]
pub struct FaultRandom(u64);

impl FaultRandom {
    pub fn new(source: &str) -> Self {
        Self(xxh3_64_with_seed(source.as_bytes(), SEED.get()))
    }

    /// A sequence for one fault. How many numbers that draws may depend on the cluster's state, and
    /// has no effect on later faults.
    pub fn split(&mut self) -> Self {
        Self(!self.below(u64::MAX))
    }

    /// A number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = xxh3_64(&self.0.to_le_bytes());
        self.0 % bound.max(1)
    }

    /// A duration of `min..max` milliseconds.
    pub fn between(&mut self, min: u64, max: u64) -> Duration {
        Duration::from_millis(min + self.below(max - min))
    }
}
