//! Fills a real ensemble and writes to it at a fixed rate.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;

use super::nodes::TreeLayout;
use super::{CommittedTransaction, MigrateError, Options};
use crate::jute::reply::ReplyHeader;
use crate::jute::request::{ConnectRequest, SetDataRequest};
use crate::jute::{Acl, ErrorCode, Op, Reader};
use crate::net::OsNet;
use crate::zookeeper::client::{self, Client, ClientError, Ensemble, Wire, WireError, ZnodeMode};

/// Requests in flight while creating or removing znodes.
const PARALLEL_REQUESTS: usize = 1024;
/// Number of writing connections.
const CONNECTIONS: usize = 8;
/// Maximum requests in flight per connection.
const OUTSTANDING: usize = 1024;
/// Maximum time between two checks for due requests.
const SEND_INTERVAL: Duration = Duration::from_millis(2);
/// Timeout for the last replies.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const SESSION_TIMEOUT_MS: i32 = 30_000;
/// A step without a common factor with the number of znodes, so that all are visited.
const STEP: usize = 7919;

/// The znodes created in an ensemble.
pub(super) struct EnsembleTree {
    client: Client,
    ensemble: Ensemble,
    nodes: Arc<TreeLayout>,
}

impl EnsembleTree {
    /// Connects, and creates nothing yet.
    pub(super) async fn connect(
        ensemble: &Ensemble,
        options: &Options,
    ) -> Result<Self, MigrateError> {
        let reach =
            client::Options { connect_timeout: RETRY_TIMEOUT, ..client::Options::default() };
        let (client, _) = Client::connect(ensemble, reach).await?;
        let top = format!("/orch-bench-{:016x}", crate::clock::random());
        let nodes = Arc::new(TreeLayout::new(top, options.nodes, options.value_bytes));
        Ok(Self { client, ensemble: ensemble.clone(), nodes })
    }

    /// Creates the znodes.
    pub(super) async fn fill(&self) -> Result<(), ClientError> {
        let create = async |path: String, data: &[u8]| {
            self.client
                .create(&path, data, vec![Acl::open()], ZnodeMode::Persistent)
                .await
                .map(drop)
        };
        let create = &create;
        let nodes = &self.nodes;
        create(nodes.top.clone(), b"").await?;
        let parents = stream::iter((0..nodes.parents()).map(|number| nodes.parent(number)));
        parents
            .map(|path| create(path, b""))
            .buffer_unordered(PARALLEL_REQUESTS)
            .try_collect::<()>()
            .await?;
        let paths = stream::iter((0..nodes.count).map(|number| nodes.path(number)));
        paths
            .map(|path| create(path, &nodes.value))
            .buffer_unordered(PARALLEL_REQUESTS)
            .try_collect()
            .await
    }

    /// Removes the znodes.
    pub(super) async fn remove(self) -> Result<(), ClientError> {
        let delete = async |path: String| match self.client.delete(&path, -1).await {
            // The znode was never created.
            Err(ClientError::Refused(ErrorCode::NoNode)) => Ok(()),
            deleted => deleted,
        };
        let delete = &delete;
        let nodes = &self.nodes;
        let paths = stream::iter((0..nodes.count).map(|number| nodes.path(number)));
        paths.map(delete).buffer_unordered(PARALLEL_REQUESTS).try_collect::<()>().await?;
        let parents = stream::iter((0..nodes.parents()).map(|number| nodes.parent(number)));
        parents.map(delete).buffer_unordered(PARALLEL_REQUESTS).try_collect::<()>().await?;
        delete(nodes.top.clone()).await?;
        self.client.close().await
    }

    /// Replaces data at `options.rate` requests per second, or as fast as the ensemble can. A
    /// request counts as committed when its reply arrives.
    pub(super) async fn write(
        &self,
        options: &Options,
    ) -> Result<Vec<CommittedTransaction>, MigrateError> {
        let mut tasks = JoinSet::new();
        for number in 0..CONNECTIONS {
            let server = &self.ensemble.servers[number % self.ensemble.servers.len()];
            let writer = PacedWriter {
                nodes: self.nodes.clone(),
                wire: open(server).await?,
                next: number * self.nodes.count / CONNECTIONS,
                rate: f64::from(options.rate) / CONNECTIONS as f64,
            };
            tasks.spawn(tokio::time::timeout(
                options.run + REPLY_TIMEOUT,
                writer.write(options.run),
            ));
        }
        let mut committed = Vec::new();
        while let Some(ended) = tasks.join_next().await {
            let silent = |_| WireError::Timeout(REPLY_TIMEOUT.as_millis());
            committed.extend(ended?.map_err(silent)??);
        }
        committed.sort_unstable_by_key(|committed| committed.zxid);
        Ok(committed)
    }
}

async fn open(server: &str) -> Result<Wire, WireError> {
    let hello = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout: SESSION_TIMEOUT_MS,
        session_id: 0,
        password: vec![0; 16],
        read_only: Some(false),
    };
    let mut wire = Wire::connect(&OsNet::shared(), server, HANDSHAKE_TIMEOUT).await?;
    wire.handshake(&hello, HANDSHAKE_TIMEOUT).await?;
    Ok(wire)
}

struct PacedWriter {
    nodes: Arc<TreeLayout>,
    wire: Wire,
    next: usize,
    rate: f64,
}

impl PacedWriter {
    async fn write(mut self, run: Duration) -> Result<Vec<CommittedTransaction>, MigrateError> {
        let began = Instant::now();
        let mut committed = Vec::new();
        let mut sent = 0_usize;
        loop {
            let since = began.elapsed();
            let over = since >= run;
            let due = if over { sent } else { (since.as_secs_f64() * self.rate) as usize };
            while sent < due && sent - committed.len() < OUTSTANDING {
                sent += 1;
                let path = &self.nodes.path(self.next % self.nodes.count);
                self.next += STEP;
                let set = SetDataRequest { path, data: Some(&self.nodes.value), version: -1 };
                let xid = i32::try_from(sent).unwrap_or(i32::MAX);
                self.wire.to.add_request(xid, Op::SetData.number(), &set);
            }
            self.wire.to.flush().await?;
            if over && committed.len() == sent {
                return Ok(committed);
            }
            let Ok(frame) = tokio::time::timeout(SEND_INTERVAL, self.wire.from.next()).await else {
                continue;
            };
            let mut frame = Some(frame?);
            let at = Instant::now();
            while let Some(bytes) = frame {
                let header: ReplyHeader = Reader::new(&bytes).field().map_err(WireError::Record)?;
                if header.err != 0 {
                    return Err(ClientError::of_number(header.err).into());
                }
                committed.push(CommittedTransaction { zxid: header.zxid, at });
                frame = self.wire.from.try_next()?;
            }
        }
    }
}
