//! `orch bench series`: a server's store for measurements, with as many series as a large cluster
//! has, for a little more than an hour of simulated time. Measures the cost of ingestion, storage
//! and queries.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use orch_series::promql::{Query, QueryData, QueryResult, QuerySteps};
use orch_series::{GRID_MS, SampleBatch, SampleGroup, SeriesStore, names};

use super::error::{ServerError, setup};
use super::figures::{FigureRow, distribution, figure, resident_mib};

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct Options {
    /// An empty directory.
    pub dir: PathBuf,
    /// Number of series.
    pub series: u32,
}

/// The number of series that agents report for each replica.
const SERIES_PER_REPLICA: u32 = 12;
const REPLICAS_PER_NODE: u32 = 100;
const REPLICAS_PER_JOB: u32 = 20;
/// Samples per series: one hour, plus the time until that hour is written to its file.
const SAMPLES: i64 = 240 + 30;
const HOUR: i64 = 3_600_000;
const START: i64 = 500_000 * HOUR;
/// Enough for all series.
const SIZE: u64 = 10 << 30;
const QUERIES: usize = 20;

/// Runs the benchmark.
///
/// # Errors
/// The directory can't be used, or an answer is wrong.
pub fn run(options: &Options) -> Result<Vec<FigureRow>, ServerError> {
    let dir = options.dir.join("bench-series");
    let before = resident_mib();
    let store = SeriesStore::open(&dir, SIZE, START)?;
    let replicas = options.series / SERIES_PER_REPLICA;
    let mut tasks: Vec<SimulatedTask> = (0..replicas).map(SimulatedTask::new).collect();
    let mut moments = Vec::new();
    let mut spent = Duration::ZERO;
    let mut written = 0.0;
    let mut memory = 0.0;
    for moment in 0..SAMPLES {
        let at = START + moment * GRID_MS;
        let nodes = tasks.chunks_mut(REPLICAS_PER_NODE as usize).enumerate();
        let packed: Vec<_> = nodes.map(|(node, tasks)| batch(at, node, tasks).pack()).collect();
        let begin = Instant::now();
        for packed in packed {
            let packed = packed.map_err(setup)?;
            let batch = SampleBatch::unpack(&packed).map_err(setup)?;
            store.append(&batch, &packed, at).map_err(setup)?;
        }
        moments.push(super::millis(begin));
        let tick = Instant::now();
        store.tick(at);
        written = f64::max(written, tick.elapsed().as_secs_f64());
        spent += begin.elapsed();
        memory = f64::max(memory, resident_mib() - before);
    }
    let time = Duration::from_millis((SAMPLES * GRID_MS).unsigned_abs());
    let size = store.size();
    // All numbers of the first hour are in the file, no others.
    let in_file = f64::from(replicas * SERIES_PER_REPLICA) * 240.0;

    let of_job = replicas.min(REPLICAS_PER_JOB) as usize;
    let jobs = replicas.div_ceil(REPLICAS_PER_JOB) as usize;
    let one = format!("rate(container_cpu_usage_seconds_total{{{}=\"job-0\"}}[5m])", names::JOB);
    let all = format!("sum by ({}) (rate(container_cpu_usage_seconds_total[5m]))", names::JOB);
    let rows = vec![
        figure("series", "", f64::from(replicas * SERIES_PER_REPLICA)),
        distribution("taking what all nodes measured at one moment", "ms", moments),
        figure(
            "use of a core, with files written",
            "%",
            100.0 * spent.as_secs_f64() / time.as_secs_f64(),
        ),
        figure("writing an hour to its file", "s", written),
        figure("a number on the disk", "B", size.bytes as f64 / in_file),
        figure("memory", "MiB", memory),
        distribution(
            "CPU of one job's replicas over an hour",
            "ms",
            time_query(&store, &one, of_job)?,
        ),
        distribution("CPU of every job over an hour", "ms", time_query(&store, &all, jobs)?),
    ];
    drop(store);
    std::fs::remove_dir_all(&dir)?;
    Ok(rows)
}

/// Query latencies in milliseconds; each result must have the expected number of series.
fn time_query(store: &SeriesStore, text: &str, expected: usize) -> Result<Vec<f64>, ServerError> {
    let steps = QuerySteps::new(START + HOUR / 12, START + HOUR, 60_000).map_err(setup)?;
    let mut took = Vec::new();
    for _ in 0..QUERIES {
        let begin = Instant::now();
        let query = Query::parse(text).map_err(setup)?;
        let mut data = QueryData::default();
        for (name, selection) in query.selections(steps).map_err(setup)? {
            data.put(name, store.select(&selection).map_err(setup)?);
        }
        let answer = query.evaluate_range(steps, &data).map_err(setup)?;
        took.push(super::millis(begin));
        let found = if let QueryResult::Matrix(series) = answer { series.len() } else { 0 };
        if found != expected {
            return Err(setup(format!("{text} found {found} series instead of {expected}")));
        }
    }
    Ok(took)
}

/// A busy task whose usage varies over time and differs from that of others.
#[derive(Debug)]
struct SimulatedTask {
    number: u32,
    random: u64,
    /// Microseconds.
    cpu: u64,
    pages: u64,
    received: u64,
    sent: u64,
    written: u64,
}

impl SimulatedTask {
    fn new(number: u32) -> Self {
        let random = u64::from(number) + 1;
        Self { number, random, cpu: 0, pages: 20_000, received: 0, sent: 0, written: 0 }
    }

    /// A pseudo-random number below `limit`; the same in every run.
    fn random_below(&mut self, limit: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % limit
    }

    fn measure(&mut self) -> SampleGroup {
        let load = u64::from(self.number % 10) + 1;
        self.cpu += load * (100_000 + self.random_below(20_000));
        self.pages = (self.pages + self.random_below(200)).saturating_sub(100);
        self.received += load * (50_000 + self.random_below(10_000));
        self.sent += load * (200_000 + self.random_below(40_000));
        self.written += 4096 * self.random_below(10);
        let job = self.number / REPLICAS_PER_JOB;
        let replica = self.number % REPLICAS_PER_JOB;
        let mut group = SampleGroup::new([
            (names::NAME, format!("job-{job}.{replica}")),
            (names::PROJECT, "default".to_owned()),
            (names::JOB, format!("job-{job}")),
            (names::REPLICA, replica.to_string()),
        ]);
        let memory = 4096.0 * self.pages as f64;
        group.add("container_cpu_usage_seconds_total", self.cpu as f64 / 1e6);
        group.add("container_memory_usage_bytes", memory + 40_960_000.0);
        group.add("container_memory_working_set_bytes", memory);
        group.add("container_memory_cache", 40_960_000.0);
        group.add("container_spec_memory_limit_bytes", 1_073_741_824.0);
        group.add("container_oom_events_total", 0.0);
        group.add("container_network_receive_bytes_total", self.received as f64);
        group.add("container_network_transmit_bytes_total", self.sent as f64);
        group.add("container_fs_reads_bytes_total", 8_192_000.0);
        group.add("container_fs_writes_bytes_total", self.written as f64);
        group.add("container_processes", 4.0);
        group.add("container_threads", 12.0 + self.random_below(3) as f64);
        group
    }
}

fn batch(at: i64, node: usize, tasks: &mut [SimulatedTask]) -> SampleBatch {
    let groups = tasks.iter_mut().map(SimulatedTask::measure).collect();
    SampleBatch { at, instance: format!("node-{node}"), groups }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_series_is_kept_and_found() {
        let dir = tempfile::tempdir().unwrap();
        let rows = run(&Options { dir: dir.path().to_owned(), series: 1200 }).unwrap();
        assert_eq!(rows[0].value, 1200.0);
        assert!(rows[4].value > 0.0 && rows[4].value < 8.0, "{rows:?}");
    }
}
