//! What agents have measured, and what was in the state, beside the log: taken from agents, kept in this
//! server's files, and found on all servers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{Stream, StreamExt as _};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;
use tonic::{Code, Request, Response, Status, Streaming};

use super::checks;
use crate::auth::members::Caller;
use crate::consensus::Consensus;
use crate::ground::work::{Cancellation, WorkQueue};
use crate::limits::{
    API_READ_TIMEOUT_MS, RPC_MESSAGE_BYTES_MAX, SERIES_MESSAGE_BYTES, SERIES_PEER_READS_MAX,
};
use crate::model::allocation::{Allocation, Desired};
use crate::model::name::{JobId, ServerName};
use crate::model::server::Server;
use crate::model::time::{Millis, Timestamp};
use crate::net;
use crate::observe::metrics::Metrics;
use crate::rpc::v1;
use crate::rpc::v1::history_client::HistoryClient;
use crate::rpc::v1::history_server::HistoryServer;
use crate::series::names::{
    ALLOCATION, INSTANCE, JOB, NAME, NODE, PROJECT, REPLICA, RESERVED_CPU, RESERVED_GPUS,
    RESERVED_MEMORY,
};
use crate::series::{Batch, Budget, Found, GRID_MS, Group, QueryMemory, Refused, Selection, Store};
use crate::state::State;

/// Timeout for connecting to another server.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// Timeout for another server to begin or continue its answer. Shorter than that of a query, which so
/// has time to finish without that server.
const ANSWER_LIMIT: Duration = Duration::from_millis(API_READ_TIMEOUT_MS / 3 * 2);
/// Allocations in one batch.
const ALLOCATIONS: usize = 5000;

/// The measurements of the cluster. Clones share them.
#[derive(Debug, Clone)]
pub struct History(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    consensus: Consensus,
    /// None: this server keeps none.
    store: Option<Store>,
    metrics: Metrics,
    memory: QueryMemory,
    /// Apart from this server's own queries, which wait for such reads at other servers.
    peer_reads: WorkQueue,
}

/// Milliseconds since 1970, as series have them.
fn millis(consensus: &Consensus) -> i64 {
    i64::try_from(consensus.ground().clock.now().0).unwrap_or_default()
}

impl History {
    /// Keeps measurements until `stop`. The caller adds the returned service to the gRPC server.
    pub fn start(
        consensus: Consensus,
        store: Option<Store>,
        metrics: Metrics,
        stop: CancellationToken,
    ) -> (Self, HistoryServer<Self>) {
        let peer_reads = WorkQueue::new(consensus.ground().offload, SERIES_PEER_READS_MAX);
        let memory = QueryMemory::default();
        let this = Self(Arc::new(Shared { consensus, store, metrics, memory, peer_reads }));
        if this.0.store.is_some() {
            let keeping = this.clone();
            tokio::spawn(async move {
                tokio::select! {
                    () = keeping.keep() => {}
                    () = stop.cancelled() => {}
                }
            });
        }
        let service = HistoryServer::new(this.clone())
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX);
        (this, service)
    }

    /// Whether this server keeps measurements.
    pub fn is_on(&self) -> bool {
        self.0.store.is_some()
    }

    /// At each point of the grid, notes what is in the state, and has the files looked after.
    async fn keep(&self) {
        let Shared { consensus, store, metrics, .. } = &*self.0;
        let Some(store) = store else { return };
        loop {
            let now = millis(consensus);
            let at = (now.div_euclid(GRID_MS) + 1) * GRID_MS;
            tokio::time::sleep(Duration::from_millis((at - now).unsigned_abs())).await;
            let state = consensus.views().borrow().state.clone();
            let (store, clock) = (store.clone(), consensus.ground().clock.clone());
            let time = consensus.state_time();
            let kept = tokio::task::spawn_blocking(move || {
                for batch in known(&state, at).into_iter().chain(reserved(&state, at, time)) {
                    let now = i64::try_from(clock.now().0).unwrap_or_default();
                    let packed = batch.pack().map_err(|error| error.to_string());
                    let taken = packed.and_then(|packed| {
                        store.append(&batch, &packed, now).map_err(|error| error.to_string())
                    });
                    if let Err(error) = taken {
                        tracing::debug!(error, "the state of this moment is not kept");
                    }
                }
                store.tick(i64::try_from(clock.now().0).unwrap_or_default());
                store.size()
            });
            if let Ok(size) = kept.await {
                metrics.series.set(i64::try_from(size.series).unwrap_or(i64::MAX));
                metrics.series_bytes.set(i64::try_from(size.bytes).unwrap_or(i64::MAX));
            }
        }
    }

    /// Begins a request that reads measurements.
    pub fn reader(&self, cancellation: Cancellation) -> SeriesReader {
        let budget = Budget::new(&self.0.memory, cancellation);
        SeriesReader { history: self.clone(), budget, unreachable: BTreeMap::new() }
    }

    /// Has another server select series; returns once that one has them.
    async fn ask(&self, server: &Server, selection: &Selection) -> Result<Parts, Status> {
        let failed = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
        let selection = rmp_serde::to_vec(selection).map_err(|error| failed(&error))?;
        let endpoint = Endpoint::from_shared(format!("http://{}", server.rpc_addr));
        let endpoint = endpoint.map_err(|error| failed(&error))?;
        let net = &self.0.consensus.ground().members;
        let channel = net::connected(net, &endpoint, CONNECT_LIMIT).await;
        let channel = channel.map_err(|error| failed(&error))?;
        let mut client =
            HistoryClient::new(channel).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX);
        let request = v1::SelectRequest { selection: selection.into() };
        Ok(in_time(client.select(request)).await?.into_inner())
    }
}

type Parts = Streaming<v1::SeriesPart>;

async fn in_time<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let answer = timeout(ANSWER_LIMIT, answer).await;
    answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("it does not answer")))
}

/// Reads the series of all servers for one request, within one budget. Decodes them on the calling
/// thread, which should not be one that serves requests.
#[derive(Debug)]
pub struct SeriesReader {
    history: History,
    budget: Budget,
    /// Servers that have failed, with the reason: the request waits for each of them only once.
    unreachable: BTreeMap<ServerName, Status>,
}

impl SeriesReader {
    /// The budget of the request.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The wanted series of all servers; their memory stays reserved. Each node's are on two servers.
    ///
    /// # Errors
    /// The budget is used up.
    pub async fn select(&mut self, selection: Selection) -> Result<Found, Refused> {
        let Self { history, budget, unreachable } = self;
        let Shared { consensus, store, .. } = &*history.0;
        let (me, before) = (consensus.me().id, budget.used());
        let mut others = consensus.members();
        others.retain(|server| server.id != me);
        let asked = join_all(others.iter().map(|server| async {
            match unreachable.get(&server.name) {
                Some(status) => Err(status.clone()),
                None => history.ask(server, &selection).await,
            }
        }));
        let own = async {
            let Some(store) = store.clone() else { return Ok(Found::default()) };
            let (wanted, budget) = (selection.clone(), budget.clone());
            let found =
                consensus.ground().offload.run(move || store.select_within(&wanted, &budget));
            found.await.unwrap_or_else(|_| Ok(Found::default()))
        };
        let (mut found, answers) = tokio::try_join!(own, async { Ok::<_, Refused>(asked.await) })?;
        budget.settle(before + found.bytes())?;
        // Message by message, so that the second copy of a series takes no memory.
        for (server, answer) in others.iter().zip(answers) {
            let received = match answer {
                Ok(parts) => receive(parts, &mut found, budget).await?,
                Err(status) => Err(status),
            };
            let Err(status) = received else { continue };
            let (name, why) = (&server.name, status.message());
            let gap = format!("server {name} can't be asked ({why}); what only it has is missing");
            found.gaps.push(gap);
            if status.code() != Code::ResourceExhausted {
                unreachable.insert(name.clone(), status);
            }
        }
        Ok(found)
    }
}

/// Adds the answer of another server. The outer error ends the query; the inner one leaves a gap.
async fn receive(
    mut parts: Parts,
    found: &mut Found,
    budget: &Budget,
) -> Result<Result<(), Status>, Refused> {
    loop {
        let part = match in_time(parts.message()).await {
            Ok(Some(part)) => part,
            end => return Ok(end.map(drop)),
        };
        if !part.series.is_empty() {
            match found.unpack(&part.series) {
                Ok(bytes) => budget.reserve(bytes)?,
                Err(error) => return Ok(Err(Status::internal(error.to_string()))),
            }
        }
        found.gaps.extend(part.gaps);
    }
}

/// The messages that answer the selection of another server; their memory stays reserved.
fn select_for_peer(
    store: &Store,
    selection: &[u8],
    budget: &Budget,
) -> Result<Vec<v1::SeriesPart>, Status> {
    let exhausted = |error: &dyn std::fmt::Display| Status::resource_exhausted(error.to_string());
    let selection: Selection = rmp_serde::from_slice(selection)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    budget.reserve(selection.pattern_bytes()).map_err(|error| exhausted(&error))?;
    let mut found = store.select_within(&selection, budget).map_err(|error| exhausted(&error))?;
    let gaps =
        v1::SeriesPart { gaps: std::mem::take(&mut found.gaps), ..v1::SeriesPart::default() };
    let parts = found.pack(SERIES_MESSAGE_BYTES).map_err(|error| exhausted(&error))?;
    budget.settle(parts.iter().map(Vec::capacity).sum()).map_err(|error| exhausted(&error))?;
    let part = |series: Vec<u8>| v1::SeriesPart { series: series.into(), gaps: Vec::new() };
    Ok(parts.into_iter().map(part).chain([gaps]).collect())
}

/// What is in the state, as series whose numbers are 1.
fn known(state: &State, at: i64) -> Vec<Batch> {
    let node = |node: &Arc<crate::model::node::Node>| {
        let labels = [(INSTANCE, node.name.to_string()), ("state", node.state.word().to_owned())];
        let mut group = Group::new(labels);
        group.add(NODE, 1.0);
        group
    };
    let nodes = Batch { at, groups: state.nodes().map(node).collect(), ..Batch::default() };
    // Also what has ended since the last time, so that nothing is left out that lived shorter.
    let before = state.stamp().at - Millis(2 * GRID_MS.unsigned_abs());
    let is_new = |alloc: &&Arc<Allocation>| !alloc.ended() || alloc.changed_at > before;
    let live: Vec<_> = state.allocs().filter(is_new).collect();
    let allocations = live.chunks(ALLOCATIONS).map(|allocs| {
        let groups = allocs.iter().map(|alloc| allocation(alloc)).collect();
        Batch { at, groups, ..Batch::default() }
    });
    std::iter::once(nodes).chain(allocations).collect()
}

/// What each job has reserved on average since the last point of the grid, which ends at the cluster time
/// `now`. So runs count too that were shorter.
fn reserved(state: &State, at: i64, now: Timestamp) -> Vec<Batch> {
    let from = now - Millis(GRID_MS.unsigned_abs());
    let mut jobs: BTreeMap<&JobId, [f64; 3]> = BTreeMap::new();
    for alloc in state.allocs() {
        let end = if alloc.ended() { alloc.changed_at } else { now };
        let part = end.since(alloc.created_at.max(from)).0 as f64 / GRID_MS as f64;
        if part > 0.0 {
            let (sum, one) = (jobs.entry(&alloc.job).or_default(), alloc.reserved);
            sum[0] += part * one.cpu_milli as f64 / 1000.0;
            sum[1] += part * one.memory as f64;
            sum[2] += part * f64::from(one.gpu);
        }
    }
    let group = |(id, sums): &(&JobId, [f64; 3])| {
        let mut group = Group::new([(PROJECT, id.project.to_string()), (JOB, id.name.to_string())]);
        let each = [RESERVED_CPU, RESERVED_MEMORY, RESERVED_GPUS].into_iter().zip(sums);
        each.filter(|(_, sum)| **sum > 0.0).for_each(|(name, sum)| group.add(name, *sum));
        group
    };
    let jobs: Vec<_> = jobs.into_iter().collect();
    let batch =
        |jobs: &[_]| Batch { at, groups: jobs.iter().map(group).collect(), ..Batch::default() };
    jobs.chunks(ALLOCATIONS).map(batch).collect()
}

fn allocation(alloc: &Allocation) -> Group {
    let stopping = matches!(alloc.desired, Desired::Stop(_)) && !alloc.ended();
    let state = if stopping { "stopping" } else { alloc.status.word() };
    let (project, job) = (&alloc.job.project, &alloc.job.name);
    let mut group = Group::new([
        (INSTANCE, alloc.node.to_string()),
        (NAME, format!("{project}/{job}.{}", alloc.index)),
        (PROJECT, project.to_string()),
        (JOB, job.to_string()),
        (REPLICA, alloc.index.to_string()),
        ("allocation", alloc.id.to_string()),
        ("version", alloc.version.to_string()),
        ("state", state.to_owned()),
    ]);
    group.add(ALLOCATION, 1.0);
    group
}

#[tonic::async_trait]
impl v1::history_server::History for History {
    async fn push(
        &self,
        request: Request<v1::PushRequest>,
    ) -> Result<Response<v1::PushReply>, Status> {
        let caller = request.extensions().get::<Caller>().cloned();
        let Some(store) = self.0.store.clone() else {
            return Ok(Response::new(v1::PushReply { off: true }));
        };
        let packed = request.into_inner().batch;
        let invalid = |error: &dyn std::fmt::Display| Status::invalid_argument(error.to_string());
        let now = millis(&self.0.consensus);
        let taken = tokio::task::spawn_blocking(move || {
            let batch = Batch::unpack(&packed).map_err(|error| invalid(&error))?;
            let node = batch.instance.parse().map_err(|error| invalid(&error))?;
            checks::own_node(caller.as_ref(), &node)?;
            store.append(&batch, &packed, now).map_err(|error| invalid(&error))
        });
        match taken.await {
            Ok(taken) => taken.map(|()| Response::new(v1::PushReply { off: false })),
            Err(_) => Err(Status::internal("internal error; see the server's log")),
        }
    }

    type SelectStream = Pin<Box<dyn Stream<Item = Result<v1::SeriesPart, Status>> + Send>>;

    async fn select(
        &self,
        request: Request<v1::SelectRequest>,
    ) -> Result<Response<Self::SelectStream>, Status> {
        let Some(store) = self.0.store.clone() else {
            return Ok(Response::new(Box::pin(futures::stream::empty())));
        };
        let (selection, memory) = (request.into_inner().selection, self.0.memory.clone());
        let select = move |cancellation: &Cancellation| {
            let budget = Budget::new(&memory, cancellation.clone());
            select_for_peer(&store, &selection, &budget).map(|parts| (parts, budget))
        };
        // Also dropped, and so cancelled, when the query ends at the other server.
        let (parts, budget) = in_time(async {
            let selected = self.0.peer_reads.enter().await.run(select).await;
            selected.unwrap_or_else(|error| Err(Status::internal(error.to_string())))
        })
        .await?;
        let parts =
            futures::stream::iter(parts).inspect(move |part| budget.release(part.series.len()));
        Ok(Response::new(Box::pin(parts.map(Ok))))
    }
}
