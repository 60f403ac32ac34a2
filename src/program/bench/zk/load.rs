//! One run: each connection keeps a fixed number of requests in flight, with as little client work
//! as possible.

use std::collections::VecDeque;
use std::fmt;
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::task::JoinSet;

use super::tree::{BenchTree, ConnectionPaths};
use super::{Options, ZkError};
use crate::jute::reply::ReplyHeader;
use crate::jute::request::{ConnectRequest, CreateRequest, SetDataRequest, WatchRequest};
use crate::jute::{Acl, Op, Reader};
use crate::net::OsNet;
use crate::zookeeper::client::{ClientError, Wire, WireError};

/// Timeout for opening a session.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the last replies of a run.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const SESSION_TIMEOUT_MS: i32 = 30_000;
/// A step without a common factor with the number of znodes, so that all are visited.
const STEP: usize = 7919;
/// One in this many requests of the mixed workload replaces data; the others read.
const MIXED_SETS: usize = 4;

/// The kind of requests to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Workload {
    /// Create znodes.
    Create,
    /// Replace data.
    Set,
    /// Read data.
    Get,
    /// Three reads for each write.
    Mixed,
    /// Like `Create`, but one request at a time, to each server in turn.
    CreateAlone,
    /// Like `Set`, but one request at a time, to each server in turn.
    SetAlone,
    /// Like `Get`, but one request at a time, to each server in turn.
    GetAlone,
}

impl Workload {
    /// All workloads in the order of the table.
    pub const ALL: [Self; 7] = [
        Self::Create,
        Self::Set,
        Self::Get,
        Self::Mixed,
        Self::CreateAlone,
        Self::SetAlone,
        Self::GetAlone,
    ];

    /// Whether the workload sends one request at a time.
    pub fn is_alone(self) -> bool {
        matches!(self, Self::CreateAlone | Self::SetAlone | Self::GetAlone)
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Create => "create",
            Self::Set => "set",
            Self::Get => "get",
            Self::Mixed => "mixed",
            Self::CreateAlone => "create, one at a time",
            Self::SetAlone => "set, one at a time",
            Self::GetAlone => "get, one at a time",
        })
    }
}

/// The result of one run.
#[derive(Debug)]
pub(super) struct WorkloadResult {
    /// Duration in seconds.
    pub(super) seconds: f64,
    /// Time from request to reply in microseconds, sorted.
    pub(super) took_us: Vec<u32>,
}

/// Runs `workload` once, and records created znodes in `tree`.
pub(super) async fn run(
    tree: &mut BenchTree,
    options: &Options,
    workload: Workload,
) -> Result<WorkloadResult, ZkError> {
    // A single client measures each server in turn, because the result depends on the server.
    let turns = if workload.is_alone() { tree.target.ensemble.servers.len() } else { 1 };
    let mut measured = WorkloadResult { seconds: 0.0, took_us: Vec::new() };
    for first in 0..turns {
        let length = options.run / u32::try_from(turns).unwrap_or(u32::MAX);
        let WorkloadResult { seconds, took_us } =
            run_phase(tree, options, workload, first, length).await?;
        measured.seconds += seconds;
        measured.took_us.extend(took_us);
    }
    measured.took_us.sort_unstable();
    Ok(measured)
}

/// Runs the workload for `length`, all or a part of a run; the first connection is to the server
/// `first`.
async fn run_phase(
    tree: &mut BenchTree,
    options: &Options,
    workload: Workload,
    first: usize,
    length: Duration,
) -> Result<WorkloadResult, ZkError> {
    let (connections, outstanding) =
        if workload.is_alone() { (1, 1) } else { (options.connections, options.outstanding) };
    let mut ready = Vec::new();
    for number in 0..connections {
        let servers = &tree.target.ensemble.servers;
        let server = servers[(first + number) % servers.len()].clone();
        let paths = tree.paths(number);
        ready.push(LoadConnection::open(&tree.target.label, server, paths, workload).await?);
    }
    let began = Instant::now();
    let until = began + length;
    let mut tasks = JoinSet::new();
    for (number, connection) in ready.into_iter().enumerate() {
        let value = vec![0x5a; options.value_bytes];
        tasks.spawn(async move { (number, connection.drive(value, outstanding, until).await) });
    }
    let mut took_us = Vec::new();
    let mut failed = None;
    while let Some(ended) = tasks.join_next().await {
        let (number, ConnectionResult { created, outcome }) = ended?;
        tree.record_created(number, created);
        match outcome {
            Ok(took) => took_us.extend(took),
            Err(error) => failed = Some(error),
        }
    }
    let seconds = began.elapsed().as_secs_f64();
    if let Some(error) = failed {
        return Err(error);
    }
    Ok(WorkloadResult { seconds, took_us })
}

/// A connection with its own session.
struct LoadConnection {
    label: String,
    server: String,
    workload: Workload,
    paths: ConnectionPaths,
    wire: Wire,
    next: usize,
    /// Number of znodes it has requested to create.
    created: usize,
}

struct ConnectionResult {
    created: usize,
    outcome: Result<Vec<u32>, ZkError>,
}

impl LoadConnection {
    async fn open(
        label: &str,
        server: String,
        paths: ConnectionPaths,
        workload: Workload,
    ) -> Result<Self, ZkError> {
        let failed =
            |error| ZkError::Wire { label: label.to_owned(), server: server.clone(), error };
        let hello = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout: SESSION_TIMEOUT_MS,
            session_id: 0,
            password: vec![0; 16],
            read_only: Some(false),
        };
        let mut wire =
            Wire::connect(&OsNet::shared(), &server, HANDSHAKE_TIMEOUT).await.map_err(failed)?;
        wire.handshake(&hello, HANDSHAKE_TIMEOUT).await.map_err(failed)?;
        let label = label.to_owned();
        Ok(Self { label, server, workload, next: paths.first, paths, wire, created: 0 })
    }

    async fn drive(
        mut self,
        value: Vec<u8>,
        outstanding: usize,
        until: Instant,
    ) -> ConnectionResult {
        let rest = until.saturating_duration_since(Instant::now()) + REPLY_TIMEOUT;
        let outcome = match tokio::time::timeout(rest, self.load(&value, outstanding, until)).await
        {
            Ok(outcome) => outcome,
            Err(_) => Err(self.wire_error(WireError::Timeout(rest.as_millis()))),
        };
        if outcome.is_ok() {
            // Not measured. If this fails, the server ends the session after its timeout.
            let _ = self.wire.call(i32::MAX, Op::CloseSession.number(), &EmptyRecord).await;
        }
        ConnectionResult { created: self.created, outcome }
    }

    /// Sends the requests. Returns the time of each in microseconds.
    async fn load(
        &mut self,
        value: &[u8],
        outstanding: usize,
        until: Instant,
    ) -> Result<Vec<u32>, ZkError> {
        let mut open: VecDeque<(i32, Instant)> = VecDeque::with_capacity(outstanding);
        let mut took = Vec::new();
        let mut xid = 0_i32;
        loop {
            let now = Instant::now();
            if now < until {
                while open.len() < outstanding {
                    xid = xid.wrapping_add(1).max(1);
                    self.add(xid, value);
                    open.push_back((xid, now));
                }
                self.wire.to.flush().await.map_err(|error| self.wire_error(error))?;
            } else if open.is_empty() {
                return Ok(took);
            }
            let mut frame =
                Some(self.wire.from.next().await.map_err(|error| self.wire_error(error))?);
            let now = Instant::now();
            // Processes all available replies first, so that new requests are sent together.
            while let Some(bytes) = frame {
                let header: ReplyHeader = Reader::new(&bytes)
                    .field()
                    .map_err(|error| self.wire_error(WireError::Record(error)))?;
                let (expected, sent) = open.pop_front().unwrap_or((0, now));
                if header.xid != expected {
                    let got = header.xid;
                    return Err(self.wire_error(WireError::OutOfOrder { got, expected }));
                }
                if header.err != 0 {
                    return Err(ZkError::Refused {
                        label: self.label.clone(),
                        server: self.server.clone(),
                        workload: self.workload,
                        error: ClientError::of_number(header.err),
                    });
                }
                took.push(u32::try_from((now - sent).as_micros()).unwrap_or(u32::MAX));
                frame = self.wire.from.try_next().map_err(|error| self.wire_error(error))?;
            }
        }
    }

    fn add(&mut self, xid: i32, value: &[u8]) {
        let number = self.next;
        self.next += 1;
        let write = match self.workload {
            Workload::Create | Workload::CreateAlone => {
                let path = &self.paths.new_node(self.paths.created + self.created);
                self.created += 1;
                let data = Some(value);
                let acl = vec![Acl::open()];
                let flags = 0;
                let create = CreateRequest { path, data, acl, flags };
                return self.wire.to.add_request(xid, Op::Create.number(), &create);
            }
            Workload::Set | Workload::SetAlone => true,
            Workload::Get | Workload::GetAlone => false,
            Workload::Mixed => number.is_multiple_of(MIXED_SETS),
        };
        let path = &self.paths.node(number * STEP);
        if write {
            let set = SetDataRequest { path, data: Some(value), version: -1 };
            self.wire.to.add_request(xid, Op::SetData.number(), &set);
        } else {
            let get = WatchRequest { path, watch: false };
            self.wire.to.add_request(xid, Op::GetData.number(), &get);
        }
    }

    fn wire_error(&self, error: WireError) -> ZkError {
        ZkError::Wire { label: self.label.clone(), server: self.server.clone(), error }
    }
}

/// A record without fields.
struct EmptyRecord;

impl<'a> crate::jute::Field<'a> for EmptyRecord {
    fn read(_reader: &mut Reader<'a>) -> Result<Self, crate::jute::Error> {
        Ok(Self)
    }

    fn write(&self, _out: &mut Vec<u8>) {}
}
