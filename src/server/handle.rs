//! The interface of this module: starts it, opens sessions, reads usage.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Status;

use super::agents::Agents;
use super::hub::{Fetched, Hub, HubEvent, Peers};
use super::planners::Planners;
use super::rebalance;
use super::sessions::{Session, SessionError};
use super::usage::Usage;
use super::vault::Vault;
use super::{leader_log, majority, notices, outside, scans};
use crate::clock::SharedClock;
use crate::consensus::{Consensus, Leadership};
use crate::limits::{HUB_QUEUE_MAX, RPC_MESSAGE_BYTES_MAX, SERVER_SESSIONS_MAX, USAGE_BYTES_MAX};
use crate::model::name::NodeName;
use crate::model::time::Millis;
use crate::observe::metrics::Metrics;
use crate::rpc::v1;
use crate::rpc::v1::agents_server::AgentsServer;

/// The settings of this module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Config {
    /// A node without heartbeats for longer is lost.
    pub node_timeout: Millis,
    /// The interval of agents' heartbeats.
    pub heartbeat: Millis,
    /// The maximum time between two full planning passes.
    pub full_pass: Millis,
    /// The timeout for opening a session.
    pub session_open: Millis,
    /// How often replicas are rebalanced automatically; zero: never.
    pub rebalance_every: Millis,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_timeout: Millis::from_secs(10),
            heartbeat: Millis::from_secs(2),
            full_pass: Millis::from_secs(30),
            session_open: Millis::from_secs(5),
            rebalance_every: Millis(0),
        }
    }
}

/// The handle of this module; clones refer to the same one.
#[derive(Debug, Clone)]
pub struct ServerHandle {
    inner: Arc<Inner>,
}

/// State shared by the parts of this module.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) consensus: Consensus,
    /// Without leaders that lost their majority; see `majority`.
    pub(super) leadership: watch::Receiver<Leadership>,
    pub(super) config: Config,
    pub(super) metrics: Metrics,
    pub(super) hub: mpsc::Sender<HubEvent>,
    pub(super) peers: watch::Receiver<Peers>,
    /// Answers of agents for the planners.
    pub(super) fetched: mpsc::Sender<Fetched>,
    /// The limit on sessions through this server.
    pub(super) sessions: Arc<Semaphore>,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}

/// Starts planning (while this server is the leader) and accepting agents, until `stop`. The caller
/// adds the returned service to the gRPC server.
pub fn start(
    consensus: Consensus,
    config: Config,
    clock: SharedClock,
    metrics: Metrics,
    stop: CancellationToken,
) -> (ServerHandle, AgentsServer<Agents>) {
    let (hub, events) = mpsc::channel(HUB_QUEUE_MAX);
    let (peers_tx, peers) = watch::channel(Peers::new());
    let (fetched, answers) = mpsc::channel(HUB_QUEUE_MAX);
    let tasks = TaskTracker::new();
    let (leadership_tx, leadership) = watch::channel(Leadership::default());
    let doubt_after = majority::doubt_after(config.node_timeout.as_duration());
    tasks.spawn(majority::follow(
        consensus.clone(),
        doubt_after,
        leadership_tx,
        metrics.clone(),
        stop.clone(),
    ));
    let owner = Hub::new(
        consensus.clone(),
        leadership.clone(),
        config,
        clock,
        metrics.clone(),
        peers_tx,
        fetched.clone(),
    );
    tasks.spawn(owner.run(events, stop.clone()));
    let planners = Planners {
        consensus: consensus.clone(),
        leadership: leadership.clone(),
        config,
        metrics: metrics.clone(),
        peers: peers.clone(),
        hub: hub.clone(),
        fetched: answers,
    };
    tasks.spawn(planners.run(stop.clone()));
    tasks.spawn(leader_log::run(consensus.clone(), leadership.clone(), stop.clone()));
    let calling = consensus.clone();
    tasks.spawn(outside::as_leader(leadership.clone(), stop.clone(), move || {
        let consensus = calling.clone();
        async move { scans::ask_all(&consensus).await }
    }));
    if config.rebalance_every > Millis(0) {
        let (every, leadership) = (config.rebalance_every, leadership.clone());
        tasks.spawn(rebalance::run(consensus.clone(), leadership, every, stop.clone()));
    }
    tasks.close();
    let sessions = Arc::new(Semaphore::new(SERVER_SESSIONS_MAX));
    let inner = Arc::new(Inner {
        consensus,
        leadership,
        config,
        metrics,
        hub,
        peers,
        fetched,
        sessions,
        tasks,
        stop,
    });
    let service = AgentsServer::new(Agents { inner: inner.clone() })
        .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(USAGE_BYTES_MAX);
    (ServerHandle { inner }, service)
}

impl ServerHandle {
    /// Starts calling the webhooks of failed runs, while this server is the leader.
    pub fn call_webhooks(&self, vault: Vault) {
        let Inner { leadership, stop, tasks, .. } = &*self.inner;
        tasks.spawn(outside::as_leader(leadership.clone(), stop.clone(), move || {
            let vault = vault.clone();
            async move { notices::notify(&vault).await }
        }));
    }

    /// The current leadership and its changes; without a leader while it has no majority.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Opens a session (logs, exec) with the agent that runs the requested allocation, whichever
    /// server it is connected to.
    ///
    /// # Errors
    /// See [`SessionError`]; after [`Config::session_open`] at the latest.
    pub async fn open_session(&self, request: v1::SessionRequest) -> Result<Session, SessionError> {
        self.inner.open_session(request).await
    }

    /// The last measurements and heartbeats of one node or of all. Followers ask the leader; none
    /// if it does not respond in time.
    pub async fn usage(&self, node: Option<&NodeName>) -> Option<Usage> {
        self.inner.usage(node).await
    }

    /// The number of agents connected to this server.
    pub fn connected(&self) -> usize {
        self.inner.peers.borrow().values().filter(|peer| peer.attached).count()
    }

    /// Waits until everything has stopped after `stop`.
    pub async fn stopped(&self) {
        self.inner.tasks.wait().await;
    }
}

impl Inner {
    /// Waits until this server has applied `index`.
    pub(super) async fn seen(&self, index: u64) -> Result<(), Status> {
        match self.consensus.views().wait_for(|view| view.applied_index >= index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Status::unavailable("this server is stopping")),
        }
    }

    /// Sends a request to the hub; fails if the server is stopping.
    pub(super) async fn ask_hub<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> HubEvent,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.hub.send(event(reply)).await.ok()?;
        answer.await.ok()
    }
}
