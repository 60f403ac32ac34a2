//! Random numbers, determined by the seed.

use std::cell::Cell;
use std::time::Duration;

use orch::clock;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
