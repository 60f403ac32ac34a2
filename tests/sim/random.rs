//! Random numbers, determined by the seed.

use std::time::Duration;

use orch::clock;

/// A number in `0..bound`.
pub fn below(bound: u64) -> u64 {
    clock::random() % bound.max(1)
}

/// A duration of `min..max` milliseconds.
pub fn between(min: u64, max: u64) -> Duration {
    Duration::from_millis(min + below(max - min))
}
