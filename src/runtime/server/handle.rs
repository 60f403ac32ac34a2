//! The interface of this module: starts it, opens sessions, reads usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::agents::hub::{AgentHub, AgentPeers, HubController, HubEvent, ImageFetchResult};
use crate::agents::reports::NodeReports;
use crate::agents::service::AgentService;
use crate::agents::sessions::{SessionChannels, SessionError};
use crate::agents::usage::AgentUsage;
use crate::clock::SharedClock;
use crate::consensus::controller::Supervisor;
use crate::consensus::{Consensus, Leadership};
use crate::leader::log::LeaderLog;
use crate::leader::majority::{MajorityCheck, majority_timeout};
use crate::leader::offers::OfferExchange;
use crate::leader::planners::PlanningLoop;
use crate::leader::rebalance::Rebalancer;
use crate::limits::{
    HUB_QUEUE_MAX, REPORTS_PER_PROPOSAL_MAX, RPC_MESSAGE_BYTES_MAX, USAGE_BYTES_MAX,
};
use crate::model::name::NodeName;
pub use crate::model::servers::Config;
use crate::model::time::Millis;
use crate::observe::metrics::Metrics;
use crate::operation::OperationDriver;
use crate::policies::scans::ImageScans;
use crate::rpc::v1;
use crate::rpc::v1::agents_server::AgentsServer;
use crate::slots::SharedSlots;
use crate::topics::Broker;
use crate::volumes::{DrainSurveys, VolumeListings, VolumeMoves};

/// The handle of this module; clones refer to the same one.
#[derive(Debug, Clone)]
pub struct ServerHandle {
    pub(crate) inner: Arc<Inner>,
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
    pub(super) reports: mpsc::Sender<NodeReports>,
    /// One permit for each decoded report. After a leader change, all agents report everything.
    pub(super) report_permits: Arc<Semaphore>,
    pub(super) peers: watch::Receiver<AgentPeers>,
    /// When this server last failed to connect an agent in time.
    pub(super) busy_at: watch::Sender<Option<tokio::time::Instant>>,
    /// Answers of agents for the planners.
    pub(super) fetched: mpsc::Sender<ImageFetchResult>,
    /// The same answers, for moves of volumes.
    pub(super) fetch_results: tokio::sync::broadcast::Sender<ImageFetchResult>,
    /// The sessions through this server.
    pub(super) sessions: SharedSlots,
    /// Those with the agents that are connected to it.
    pub(super) node_sessions: parking_lot::Mutex<BTreeMap<NodeName, SharedSlots>>,
    supervisor: Supervisor,
    topics: Broker,
    offers: OfferExchange,
    proxies: crate::ProxyReports,
    pub(super) clones: crate::CloneSightings,
    pub(super) stop: CancellationToken,
}

/// Starts planning (while this server is the leader) and accepting agents, until `stop`. The caller
/// adds the returned service to the gRPC server. Only a cluster without secrets may lack the `vault`.
pub fn start(
    consensus: Consensus,
    vault: Option<crate::secrets::vault::Vault>,
    config: Config,
    clock: SharedClock,
    metrics: Metrics,
    stop: CancellationToken,
) -> (ServerHandle, AgentsServer<AgentService>) {
    let (hub, events) = mpsc::channel(HUB_QUEUE_MAX);
    let (peers_tx, peers) = watch::channel(AgentPeers::new());
    let (fetched, answers) = mpsc::channel(HUB_QUEUE_MAX);
    let (leadership_tx, leadership) = watch::channel(Leadership::default());
    let supervisor = consensus.supervisor(leadership.clone(), stop.clone());
    supervisor.spawn(MajorityCheck {
        consensus: consensus.clone(),
        doubt_after: majority_timeout(config.node_timeout.as_duration()),
        leadership: leadership_tx,
        metrics: metrics.clone(),
    });
    let owner = AgentHub::new(
        consensus.clone(),
        leadership.clone(),
        config,
        clock,
        metrics.clone(),
        peers_tx,
        fetched.clone(),
    );
    let (reports, reported) = mpsc::channel(HUB_QUEUE_MAX);
    supervisor.spawn(HubController { hub: owner, events, reported, vault });
    let offers = OfferExchange::default();
    let proxies = crate::ProxyReports::default();
    let busy_at = watch::Sender::new(None);
    supervisor.spawn(PlanningLoop {
        busy_at: busy_at.subscribe(),
        offers: offers.clone(),
        proxies: proxies.clone(),
        consensus: consensus.clone(),
        config,
        metrics: metrics.clone(),
        peers: peers.clone(),
        hub: hub.clone(),
        fetched: answers,
    });
    supervisor.spawn(LeaderLog { consensus: consensus.clone(), leadership: leadership.clone() });
    supervisor.spawn(ImageScans(consensus.clone()));
    let inner = Arc::new(Inner {
        topics: Broker::start(consensus.clone(), &supervisor, stop.clone()),
        consensus,
        leadership,
        config,
        metrics,
        hub,
        reports,
        report_permits: Arc::new(Semaphore::new(4 * REPORTS_PER_PROPOSAL_MAX)),
        peers,
        fetched,
        fetch_results: tokio::sync::broadcast::Sender::new(16),
        sessions: SharedSlots::default(),
        node_sessions: parking_lot::Mutex::default(),
        supervisor,
        offers,
        clones: proxies.clones.clone(),
        proxies,
        busy_at,
        stop,
    });
    let service = AgentsServer::new(AgentService { inner: inner.clone() })
        .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(USAGE_BYTES_MAX);
    let consensus = inner.consensus.clone();
    let handle = ServerHandle { inner };
    if config.rebalance_every > Millis(0) {
        let inner = handle.inner.clone();
        let interval = config.rebalance_every;
        handle.supervisor().spawn(Rebalancer { inner, interval });
    }
    handle.supervisor().spawn(OperationDriver(VolumeMoves(handle.clone()), consensus.clone()));
    let agents = handle.clone();
    handle.supervisor().spawn(DrainSurveys { consensus: consensus.clone(), agents });
    handle.supervisor().spawn(VolumeListings { consensus, agents: handle.clone() });
    (handle, service)
}

impl ServerHandle {
    /// The reports of proxies, by which the planners go.
    pub fn proxies(&self) -> crate::ProxyReports {
        self.inner.proxies.clone()
    }

    /// The agents and proxies that were refused as clones.
    pub fn clones(&self) -> crate::CloneSightings {
        self.inner.clones.clone()
    }

    /// Runs further controllers, until this module stops.
    pub fn supervisor(&self) -> &Supervisor {
        &self.inner.supervisor
    }

    /// Connects offers to Mesos frameworks with the planning loop.
    pub fn offers(&self) -> &OfferExchange {
        &self.inner.offers
    }

    /// Publishes and consumes messages.
    pub fn topics(&self) -> &Broker {
        &self.inner.topics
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
    pub async fn open_session(
        &self,
        request: v1::SessionRequest,
    ) -> Result<SessionChannels, SessionError> {
        self.inner.open_session(request).await
    }

    /// The last measurements and heartbeats of one node or of all. Followers ask the leader; none
    /// if it does not respond in time.
    pub async fn usage(&self, node: Option<&NodeName>) -> Option<AgentUsage> {
        self.inner.usage(node).await
    }

    /// The number of agents connected to this server.
    pub fn connected(&self) -> usize {
        self.inner.peers.borrow().values().filter(|peer| peer.connected).count()
    }
}

impl Inner {
    /// Waits until this server has applied `index`.
    pub(super) async fn wait_applied(&self, index: u64) -> Result<(), Status> {
        match self.consensus.views().wait_for(|view| view.applied_index >= index).await {
            Ok(_) => Ok(()),
            Err(_) => Err(Status::unavailable("this server is stopping")),
        }
    }

    /// Sends a request to the hub; fails if the server is stopping.
    pub(super) async fn call_hub<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<T>) -> HubEvent,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.hub.send(event(reply)).await.ok()?;
        answer.await.ok()
    }
}
