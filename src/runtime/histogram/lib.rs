//! The histograms of openraft's internal statistics, which orch does not read and can't turn off.
//!
//! Replaces the crate `base2histogram` (see `[patch]` in Cargo.toml), which computes 26 MB of tables
//! for its first histogram: a third of an idle server. It has only what openraft calls. Remove it
//! once that crate computes only the table that is used.

use std::fmt;
use std::marker::PhantomData;

/// Counts values by their number of bits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()>(Box<[u64; 65]>, PhantomData<T>);

/// Percentiles, each rounded up to the largest value with as many bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PercentileStats {
    pub samples: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    pub fn new() -> Self {
        Self(Box::new([0; 65]), PhantomData)
    }

    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    pub fn record_n(&mut self, value: u64, count: u64) {
        self.0[(u64::BITS - value.leading_zeros()) as usize] += count;
    }

    pub fn percentile_stats(&self) -> PercentileStats {
        let samples: u64 = self.0.iter().sum();
        let [p50, p90, p99, p99_9] = [500, 900, 990, 999].map(|thousandths| {
            let mut seen = 0;
            let bits = self.0.iter().take_while(|count| {
                seen += **count;
                seen * 1000 < samples * thousandths
            });
            ((1_u128 << bits.count()) - 1) as u64
        });
        PercentileStats { samples, p50, p90, p99, p99_9 }
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Histograms by name.
#[derive(Debug, Default)]
pub struct AsciiChart(Vec<(String, Histogram)>);

impl AsciiChart {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn add(mut self, name: &str, histogram: Histogram) -> Self {
        self.0.push((name.to_owned(), histogram));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_up() {
        let mut histogram: Histogram = Histogram::new();
        for (value, count) in [(0, 50), (5, 40), (8, 9), (u64::MAX, 1)] {
            histogram.record_n(value, count);
        }
        let expected = PercentileStats { samples: 100, p50: 0, p90: 7, p99: 15, p99_9: u64::MAX };
        assert_eq!(histogram.percentile_stats(), expected);
    }
}
