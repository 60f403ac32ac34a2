//! Write pause after a leader failure: clients write continuously and reconnect while the operator
//! kills the leader; the result is the longest time without an acknowledged write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::task::JoinSet;

use super::{BenchTarget, Options, ZkError};
use crate::bench::machine_info::MachineInfo;
use crate::jute::{Acl, ErrorCode};
use crate::zookeeper::client::{self, Client, ClientError, Event, Events, ZnodeMode};

/// The requested session timeout. A client leaves a server after two thirds of it without an
/// answer.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// Time between two attempts to connect.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(5);
/// How long to try before the measurement fails.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);

/// The results of the measurement.
#[derive(Debug, Clone, Serialize)]
pub struct GapReport {
    /// The client machine.
    pub facts: MachineInfo,
    /// One row per target.
    pub rows: Vec<GapRow>,
}

/// The result of a target.
#[derive(Debug, Clone, Serialize)]
pub struct GapRow {
    /// Label of the target.
    pub target: String,
    /// Number of clients that write one request after another.
    pub writers: usize,
    /// Duration in seconds.
    pub seconds: f64,
    /// Acknowledged writes.
    pub writes: u64,
    /// Failed writes: the connection was lost, or the server returned an error.
    pub failed: u64,
    /// Number of reconnects.
    pub reconnects: u64,
    /// Number of expired sessions.
    pub expired: u64,
    /// The longest time without an acknowledged write of any client, in milliseconds.
    pub gap_ms: f64,
    /// Start of that gap, in milliseconds since the first write.
    pub gap_at_ms: f64,
    /// The longest time without an acknowledged write of a single client, in milliseconds.
    pub writer_gap_ms: f64,
}

/// Writes to each target in turn for `options.run`.
///
/// # Errors
/// See [`ZkError`].
pub async fn gap(options: &Options, say: &dyn Fn(&str)) -> Result<GapReport, ZkError> {
    let facts = MachineInfo::read(String::new());
    let mut rows = Vec::new();
    for target in &options.targets {
        let seconds = options.run.as_secs_f64();
        say(&format!("{}: writing for {seconds} s; kill its leader now", target.label));
        rows.push(measure(target, options).await?);
    }
    Ok(GapReport { facts, rows })
}

async fn measure(target: &BenchTarget, options: &Options) -> Result<GapRow, ZkError> {
    let failed = |error| ZkError::Client { label: target.label.clone(), error };
    let top = format!("/orch-bench-{:016x}", crate::clock::random());
    let (client, _) = connect(target, 0).await.map_err(failed)?;
    client.create(&top, b"", vec![Acl::open()], ZnodeMode::Persistent).await.map_err(failed)?;
    let outcome = tokio::select! {
        row = write(target, options, &client, &top) => row,
        () = crate::interrupt::interrupted() => Err(ZkError::Interrupted),
    };
    let removed = remove(&client, &top, options.connections).await.map_err(failed);
    if matches!(outcome, Ok(_) | Err(ZkError::Interrupted)) {
        removed?;
    }
    outcome
}

async fn write(
    target: &BenchTarget,
    options: &Options,
    client: &Client,
    top: &str,
) -> Result<GapRow, ZkError> {
    let failed = |error| ZkError::Client { label: target.label.clone(), error };
    let mut writers = Vec::new();
    for number in 0..options.connections {
        let path = format!("{top}/w{number}");
        let created = client.create(&path, b"", vec![Acl::open()], ZnodeMode::Persistent).await;
        created.map_err(failed)?;
        let (client, events) = connect(target, number).await.map_err(failed)?;
        let target = target.clone();
        let value = vec![0x5a; options.value_bytes];
        writers.push(GapWriter { target, number, client, events, path, value });
    }
    let acks = Arc::new(AckStats::new());
    let until = Instant::now() + options.run;
    let mut tasks = JoinSet::new();
    for writer in writers {
        tasks.spawn(writer.write(acks.clone(), until));
    }
    while let Some(ended) = tasks.join_next().await {
        ended?.map_err(failed)?;
    }
    Ok(acks.row(target, options.connections))
}

async fn remove(client: &Client, top: &str, writers: usize) -> Result<(), ClientError> {
    let paths = (0..writers).map(|number| format!("{top}/w{number}"));
    for path in paths.chain([top.to_owned()]) {
        while let Err(error) = client.delete(&path, -1).await {
            match error {
                ClientError::Refused(ErrorCode::NoNode) => break,
                // This connection may have been to the failed server too.
                ClientError::Lost => {}
                error => return Err(error),
            }
        }
    }
    client.clone().close().await
}

/// Connects to a different server first for each `number`, so that the clients are spread.
async fn connect(target: &BenchTarget, number: usize) -> Result<(Client, Events), ClientError> {
    let mut ensemble = target.ensemble.clone();
    let servers = ensemble.servers.len();
    ensemble.servers.rotate_left(number % servers);
    let options = client::Options {
        timeout: SESSION_TIMEOUT,
        connect_timeout: RETRY_TIMEOUT,
        retry_delay: CONNECT_RETRY_DELAY,
        ..client::Options::default()
    };
    Client::connect(&ensemble, options).await
}

/// Times of acknowledged writes of all clients.
struct AckStats {
    began: Instant,
    /// Time of the latest one, in microseconds since `began`.
    latest: AtomicU64,
    writes: AtomicU64,
    failed: AtomicU64,
    reconnects: AtomicU64,
    expired: AtomicU64,
    /// Duration and start of the longest gap in microseconds.
    longest: Mutex<(u64, u64)>,
    longest_of_one: AtomicU64,
}

impl AckStats {
    fn new() -> Self {
        Self {
            began: Instant::now(),
            latest: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            reconnects: AtomicU64::new(0),
            expired: AtomicU64::new(0),
            longest: Mutex::new((0, 0)),
            longest_of_one: AtomicU64::new(0),
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records the end of a gap: a write, or the end of the measurement.
    fn record_gap(&self, now: u64) {
        let before = self.latest.fetch_max(now, Ordering::Relaxed);
        let gap = now.saturating_sub(before);
        let mut longest = self.longest.lock();
        if gap > longest.0 {
            *longest = (gap, before);
        }
    }

    fn row(&self, target: &BenchTarget, writers: usize) -> GapRow {
        let millis = |micros: u64| micros as f64 / 1000.0;
        let longest = *self.longest.lock();
        GapRow {
            target: target.label.clone(),
            writers,
            seconds: self.began.elapsed().as_secs_f64(),
            writes: self.writes.load(Ordering::Relaxed),
            failed: self.failed.load(Ordering::Relaxed),
            reconnects: self.reconnects.load(Ordering::Relaxed),
            expired: self.expired.load(Ordering::Relaxed),
            gap_ms: millis(longest.0),
            gap_at_ms: millis(longest.1),
            writer_gap_ms: millis(self.longest_of_one.load(Ordering::Relaxed)),
        }
    }
}

struct GapWriter {
    target: BenchTarget,
    number: usize,
    client: Client,
    events: Events,
    path: String,
    value: Vec<u8>,
}

impl GapWriter {
    async fn write(mut self, acks: Arc<AckStats>, until: Instant) -> Result<(), ClientError> {
        let mut latest = acks.now();
        while Instant::now() < until {
            let written = self.client.set_data(&self.path, &self.value, -1).await;
            let now = acks.now();
            match written {
                Ok(_) => {
                    acks.writes.fetch_add(1, Ordering::Relaxed);
                    acks.record_gap(now);
                    let gap = now.saturating_sub(latest);
                    acks.longest_of_one.fetch_max(gap, Ordering::Relaxed);
                    latest = now;
                }
                Err(ClientError::Lost | ClientError::Refused(_)) => {
                    acks.failed.fetch_add(1, Ordering::Relaxed);
                }
                Err(ClientError::Expired) => {
                    acks.expired.fetch_add(1, Ordering::Relaxed);
                    (self.client, self.events) = connect(&self.target, self.number).await?;
                }
                Err(error) => return Err(error),
            }
            while let Some(event) = self.events.try_next() {
                if matches!(event, Event::Disconnected(_)) {
                    acks.reconnects.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
        // A client still waiting at the end counts with its waiting time.
        let now = acks.now();
        acks.longest_of_one.fetch_max(now.saturating_sub(latest), Ordering::Relaxed);
        acks.record_gap(now);
        self.client.close().await.or(Ok(()))
    }
}
