//! `orch bench network`: throughput, round trip and CPU time of a cluster network.

mod paths;

use std::time::Duration;

use serde::Serialize;

use crate::Spread;
use crate::config::BenchContext;
use crate::tables::{Outcome, failed, list, spread};

#[derive(Serialize)]
struct PathRow {
    path: &'static str,
    mbit_per_second: Spread,
    round_trip_us: Spread,
    gbit_per_cpu_second: Option<f64>,
}

pub(crate) fn run(length: Duration, runs: u32, context: &BenchContext<'_>) -> Outcome {
    let mut rows = Vec::new();
    for (path, samples) in paths::measure_all(length, runs).map_err(failed)? {
        let of = |value: fn(&paths::Sample) -> f64| Spread::of(samples.iter().map(value).collect());
        rows.push(PathRow {
            path,
            mbit_per_second: of(|sample| sample.mbit_per_second),
            round_trip_us: of(|sample| sample.round_trip_us),
            // The kernel encrypts on its own threads, which are not counted.
            gbit_per_cpu_second: (path != paths::KERNEL)
                .then_some(of(|sample| sample.gbit_per_cpu_second).median),
        });
    }
    list(&rows, &["PATH", "Mbit/s", "ROUND TRIP us", "Gbit/CPU s"], context, |row| {
        vec![
            row.path.to_owned(),
            spread(&row.mbit_per_second),
            spread(&row.round_trip_us),
            row.gbit_per_cpu_second.map_or_else(|| "-".to_owned(), |gbit| format!("{gbit:.2}")),
        ]
    })
}
