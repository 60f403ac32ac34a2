//! Owns the agent streams: which agents are connected, what each has received, which sessions are
//! being opened. Follows the state's events and sends each agent its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use imbl::OrdMap;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::dispatch::{SentAssignments, awaits_no_replacement, has_canaries, has_stopped};
use super::encoder::AssignmentEncoder;
use super::pacing::DispatchQueue;
use super::reports::{self, NodeReports};
use super::service::redirect;
use super::sessions::{AgentSessionEnd, SessionError};
use crate::clock::SharedClock;
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Leadership, View};
use crate::handle::Config;
use crate::model::jobs::allocation::Allocation;
use crate::model::name::{AllocId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::observe::metrics::Metrics;
use crate::planner::NodeImages;
use crate::rpc;
use crate::rpc::v1;
use crate::rpc::v1::to_agent::Message;
use crate::state::{Event, State};
use crate::view::reason::Render;

/// Nodes that get their orders before other work has a turn.
const NODES_PER_TURN: usize = 128;
/// The same for agents that connect. A turn of all streams is long, so one would be too few.
const EVENTS_PER_TURN: usize = 48;
/// Delay of the next turn while nodes wait.
const TURN_INTERVAL: Duration = Duration::from_millis(2);

/// An agent's last heartbeat, with the usage of its host.
#[derive(Debug, Clone)]
pub(crate) struct LastHeartbeat {
    /// In the future for an agent that is refused as too old.
    pub(crate) at: Instant,
    /// Unlike `at`, it changes only when a heartbeat is read.
    pub(crate) sequence: u64,
    pub(crate) stats: Option<v1::NodeStats>,
}

/// A node whose agent is connected here, or was until recently.
#[derive(Debug, Clone)]
pub(crate) struct AgentPeer {
    pub(crate) last_heartbeat: watch::Receiver<LastHeartbeat>,
    pub(crate) connected: bool,
    /// The number of its last stream, unless that is its first with this leader. They only grow.
    pub(crate) reconnection: Option<u64>,
}

/// All such nodes; published by the hub for planners and the API.
pub(crate) type AgentPeers = OrdMap<NodeName, AgentPeer>;

/// An agent that has been registered.
#[derive(Debug)]
pub(crate) struct RegisteredAgent {
    pub(crate) node: NodeName,
    pub(crate) agent_id: u64,
    pub(crate) last_heartbeat: watch::Receiver<LastHeartbeat>,
    /// Boxed, since a channel allocates 32 messages at a time.
    pub(crate) out: mpsc::Sender<Box<Message>>,
    /// Ends the agent stream with this status.
    pub(crate) end: oneshot::Sender<Status>,
    /// Cancelled when this server ends the stream.
    pub(crate) closed: CancellationToken,
    /// Ends the node's open stream, if that belongs to a clone.
    pub(crate) displacement: Option<Status>,
    /// Whether the agent can fetch images before it gets a replica.
    pub(crate) fetches_images: bool,
    /// Hashes of the assignments that it has, until the first sync.
    pub(crate) known_assignments: BTreeSet<u64>,
}

/// A session that waits for its agent.
#[derive(Debug)]
pub(crate) struct SessionTicket {
    pub(crate) arrival: oneshot::Receiver<AgentSessionEnd>,
}

/// An agent's answer about the images of a replacement, for the planners.
#[derive(Debug, Clone)]
pub(crate) struct ImageFetchResult {
    pub(crate) on: NodeImages,
    pub(crate) outcome: Result<(), String>,
}

/// A message to the hub.
#[derive(Debug)]
pub(crate) enum HubEvent {
    /// An agent has connected; the reply is the number of its stream.
    Connect(Box<RegisteredAgent>, oneshot::Sender<Result<u64, Status>>),
    /// A stream has ended, with a status for the agent if it still listens.
    Disconnect { node: NodeName, stream_id: u64, status: Status },
    /// An agent was refused as too old, and counts as alive until its next attempt is due.
    Refused { node: NodeName, due: Instant },
    /// A request for a session with an agent.
    Open {
        node: NodeName,
        request: Box<v1::SessionRequest>,
        reply: oneshot::Sender<Result<SessionTicket, SessionError>>,
    },
    /// Replacements need these images.
    Fetch(Vec<NodeImages>),
    /// An agent has opened a session; the reply is the waiting request. `from` is the node of its
    /// certificate, if it has one.
    Arrived {
        session: u64,
        from: Option<String>,
        reply: oneshot::Sender<Option<oneshot::Sender<AgentSessionEnd>>>,
    },
}

#[derive(Debug)]
struct AgentStream {
    id: u64,
    agent: RegisteredAgent,
    assignments: SentAssignments,
    /// Allocations with events since the last orders.
    changed: Vec<AllocId>,
    /// Whether `changed` may be incomplete.
    has_missed_events: bool,
}

impl AgentStream {
    /// Queues the node, unless earlier changes have done so.
    fn enqueue(&self, queue: &mut DispatchQueue) {
        if self.changed.is_empty() && !self.has_missed_events {
            queue.push(self.agent.node.clone());
        }
    }

    fn end(self, status: Status) {
        // The stream may have ended by itself.
        let _ = self.agent.end.send(status);
        self.agent.closed.cancel();
    }

    /// Queues a message for the agent. False if the queue is full, because the agent is too slow.
    fn send(&self, message: Message) -> bool {
        self.agent.out.try_send(message.into()).is_ok()
    }
}

#[derive(Debug)]
struct PendingSession {
    node: NodeName,
    arrival: oneshot::Sender<AgentSessionEnd>,
}

pub(crate) struct AgentHub {
    consensus: Consensus,
    leadership: watch::Receiver<Leadership>,
    config: Config,
    clock: SharedClock,
    metrics: Metrics,
    peers: watch::Sender<AgentPeers>,
    fetched: mpsc::Sender<ImageFetchResult>,
    streams: BTreeMap<NodeName, AgentStream>,
    waiting: BTreeMap<u64, PendingSession>,
    queue: DispatchQueue,
    encoder: AssignmentEncoder,
    next_stream_id: u64,
    /// The term in which this server accepts agents.
    term: Option<u64>,
    /// The last event that was processed.
    cursor: u64,
    /// The state's format at that time; none before the first look at it.
    format: Option<u32>,
}

/// Runs the hub on every server, since followers answer its requests too.
pub(crate) struct HubController {
    pub(crate) hub: AgentHub,
    pub(crate) events: mpsc::Receiver<HubEvent>,
    pub(crate) reported: mpsc::Receiver<NodeReports>,
    pub(crate) vault: Option<crate::secrets::vault::Vault>,
}

impl Controller for HubController {
    const NAME: &'static str = "agents";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            // After a panic it is unknown what agents have received; they get everything again.
            if self.hub.term.take().is_some() {
                self.hub
                    .end_all(&Status::unavailable("the agent streams were reset; connect again"));
            }
            let consensus = self.hub.consensus.clone();
            tokio::select! {
                biased;
                () = reports::run(&consensus, self.vault.as_ref(), &mut self.reported) => {}
                () = self.hub.run(&mut self.events) => {}
            }
            Ok(())
        })
    }
}

impl Drop for HubController {
    fn drop(&mut self) {
        self.hub.end_all(&Status::unavailable("this server is stopping; try another"));
    }
}

impl AgentHub {
    pub(crate) fn new(
        consensus: Consensus,
        leadership: watch::Receiver<Leadership>,
        config: Config,
        clock: SharedClock,
        metrics: Metrics,
        peers: watch::Sender<AgentPeers>,
        fetched: mpsc::Sender<ImageFetchResult>,
    ) -> Self {
        Self {
            consensus,
            leadership,
            config,
            clock,
            metrics,
            peers,
            fetched,
            streams: BTreeMap::new(),
            waiting: BTreeMap::new(),
            queue: DispatchQueue::default(),
            encoder: AssignmentEncoder::default(),
            next_stream_id: 0,
            term: None,
            cursor: 0,
            format: None,
        }
    }

    /// Runs until Raft stops.
    async fn run(&mut self, events: &mut mpsc::Receiver<HubEvent>) {
        let views = self.consensus.views();
        let mut event_views = self.consensus.event_views();
        let mut leadership = self.leadership.clone();
        leadership.mark_changed();
        let mut handled = 0;
        loop {
            tokio::select! {
                biased;
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let now = leadership.borrow_and_update().clone();
                    let view = views.borrow().clone();
                    self.follow_leadership(&now, &view);
                }
                // Before state changes, which may arrive continuously; the events catch up.
                event = events.recv() => match event {
                    Some(event) => {
                        let view = views.borrow().clone();
                        self.follow(&view);
                        self.handle(event, &view);
                        // After a leader change, thousands of syncs follow each other.
                        handled = (handled + 1) % EVENTS_PER_TURN;
                        if handled == 0 {
                            tokio::task::yield_now().await;
                        }
                    }
                    None => break,
                },
                changed = event_views.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    let view = views.borrow().clone();
                    self.follow(&view);
                }
                () = tokio::time::sleep(TURN_INTERVAL), if !self.queue.is_empty() => {
                    let view = views.borrow().clone();
                    self.follow(&view);
                }
            }
        }
    }

    fn follow_leadership(&mut self, now: &Leadership, view: &View) {
        let term = now.ready.then_some(now.term);
        if term == self.term {
            return;
        }
        self.term = term;
        self.end_all(&redirect(now, self.consensus.me().id));
        self.cursor = view.state.last_event();
    }

    /// Sends the agents whose turn it is their changes.
    fn follow(&mut self, view: &View) {
        self.read_events(view);
        for _ in 0..NODES_PER_TURN {
            let Some(node) = self.queue.pop(Instant::now()) else { break };
            self.send_changes(view, &node);
        }
    }

    /// Queues the nodes with changes since the last call.
    fn read_events(&mut self, view: &View) {
        let state = &view.state;
        if self.format.replace(state.format()).is_some_and(|before| before < state.format()) {
            self.repeat_reports(state);
        }
        if self.cursor == state.last_event() {
            return;
        }
        if self.term.is_none() {
            self.cursor = state.last_event();
            return;
        }
        let mut is_restored = false;
        let mut has_missed_events = false;
        match state.events_after(self.cursor) {
            Ok(events) => {
                for record in &events {
                    match &record.event {
                        Event::AllocChanged { node, alloc, .. } => {
                            if let Some(agent_stream) = self.streams.get_mut(node) {
                                agent_stream.enqueue(&mut self.queue);
                                agent_stream.changed.push(*alloc);
                            }
                        }
                        // Its canaries may no longer be canaries.
                        Event::DeploymentChanged { job, .. } if has_canaries(state, job) => {
                            for alloc in state.live_of(job) {
                                if let Some(agent_stream) = self.streams.get_mut(&alloc.node) {
                                    agent_stream.enqueue(&mut self.queue);
                                    agent_stream.changed.push(alloc.id);
                                }
                            }
                        }
                        Event::JobChanged { job, .. } if has_stopped(state, job) => {
                            for alloc in state.allocs_of(job) {
                                if awaits_no_replacement(state, alloc)
                                    && let Some(agent_stream) = self.streams.get_mut(&alloc.node)
                                {
                                    agent_stream.enqueue(&mut self.queue);
                                    agent_stream.changed.push(alloc.id);
                                }
                            }
                        }
                        Event::NodeChanged { node, .. } => self.follow_node(view, node),
                        Event::Restored => is_restored = true,
                        Event::JobChanged { .. }
                        | Event::JobScaled { .. }
                        | Event::DeploymentChanged { .. }
                        | Event::VariableChanged { .. }
                        | Event::AnomalyChanged { .. }
                        | crate::state::row_event!()
                        | Event::RunChanged { .. }
                        | Event::ProjectChanged { .. }
                        | Event::PlanChanged { .. }
                        | Event::LayerChanged { .. }
                        | Event::TimeSet { .. } => {}
                    }
                }
            }
            Err(_) => has_missed_events = true,
        }
        self.cursor = state.last_event();
        if is_restored || has_missed_events {
            let nodes: Vec<_> = self.peers.borrow().keys().cloned().collect();
            for node in nodes {
                self.follow_node(view, &node);
            }
        }
        if is_restored {
            let nodes: Vec<_> = self.streams.keys().cloned().collect();
            for node in nodes {
                self.sync(view, &node);
            }
        } else if has_missed_events {
            for agent_stream in self.streams.values_mut() {
                agent_stream.enqueue(&mut self.queue);
                agent_stream.has_missed_events = true;
            }
        }
    }

    /// Has the agents whose replicas may have data connect again after a raise of the format. Their
    /// digests then show what the earlier format has dropped of their reports.
    fn repeat_reports(&mut self, state: &State) {
        let may_have_data = |alloc: &Allocation| {
            let mut tasks = state.spec_of(alloc).into_iter().flat_map(|spec| &spec.tasks);
            let mut images = alloc.tasks.values().filter_map(|task| task.image.as_ref());
            state.may_have_anonymous(alloc)
                || images.any(|image| !image.config.volumes.is_empty())
                || tasks.any(|task| task.has_host_data())
        };
        let nodes = self.streams.keys().filter(|node| {
            state.allocs_on(node).any(|alloc| alloc.is_active() && may_have_data(alloc))
        });
        for node in Vec::from_iter(nodes.cloned()) {
            self.end_stream(&node, Status::unavailable("the cluster's format was raised"));
        }
    }

    /// Ends the stream of a node that is no longer ready with this agent, so that the agent
    /// registers again.
    fn follow_node(&mut self, view: &View, name: &NodeName) {
        let node = view.state.node(name);
        let ready = node.filter(|node| node.state == NodeState::Ready);
        if let Some(agent_stream) = self.streams.get(name)
            && ready.is_none_or(|node| node.agent_id != agent_stream.agent.agent_id)
        {
            let why = match node {
                None => "the node was removed".to_owned(),
                Some(node) if ready.is_some() => {
                    format!("node {} has registered with another agent since", node.name)
                }
                Some(node) => {
                    format!(
                        "node {} is {}: {}",
                        node.name,
                        node.state.as_str(),
                        node.reason.sentence()
                    )
                }
            };
            self.end_stream(name, Status::aborted(why));
        }
        if ready.is_none() && self.peers.borrow().contains_key(name) {
            self.peers.send_modify(|peers| {
                peers.remove(name);
            });
        }
    }

    fn sync(&mut self, view: &View, node: &NodeName) {
        let Some(agent_stream) = self.streams.get_mut(node) else { return };
        agent_stream.changed.clear();
        let known = std::mem::take(&mut agent_stream.agent.known_assignments);
        let sent = match agent_stream.assignments.sync(&view.state, node, known, &mut self.encoder)
        {
            Ok(pieces) => pieces.into_iter().all(|piece| agent_stream.send(Message::Sync(piece))),
            Err(error) => {
                tracing::error!(%node, %error, "can't encode the agent's assignments");
                false
            }
        };
        if !sent {
            self.end_stream(node, too_slow());
        }
    }

    fn send_changes(&mut self, view: &View, node: &NodeName) {
        let Some(agent_stream) = self.streams.get_mut(node) else { return };
        let mut changed = std::mem::take(&mut agent_stream.changed);
        if std::mem::take(&mut agent_stream.has_missed_events) {
            self.queue.charge(Instant::now());
            match agent_stream.assignments.find_changed(&view.state, node) {
                Some(found) => changed = found,
                None => return self.sync(view, node),
            }
        }
        let sent = match agent_stream.assignments.changes(&view.state, changed, &mut self.encoder) {
            Ok(pieces) => pieces.into_iter().all(|piece| {
                self.queue.charge(Instant::now());
                agent_stream.send(Message::Orders(piece))
            }),
            Err(error) => {
                tracing::error!(%node, %error, "can't encode the agent's orders");
                false
            }
        };
        if !sent {
            self.end_stream(node, too_slow());
        }
    }

    fn handle(&mut self, event: HubEvent, view: &View) {
        match event {
            HubEvent::Connect(attach, reply) => {
                let answer = self.connect(*attach, view);
                // If the receiver is gone, the stream ends by itself.
                let _ = reply.send(answer);
            }
            HubEvent::Disconnect { node, stream_id: agent_stream, status } => {
                if self.streams.get(&node).is_some_and(|known| known.id == agent_stream) {
                    self.end_stream(&node, status);
                }
            }
            HubEvent::Refused { node, due } => self.record_refused(node, due, view),
            HubEvent::Open { node, request, reply } => {
                // The agent has to know the allocation first.
                self.send_changes(view, &node);
                let answer = self.open(node, *request);
                let _ = reply.send(answer);
            }
            HubEvent::Fetch(wanted) => wanted.into_iter().for_each(|on| self.fetch(on, view)),
            HubEvent::Arrived { session, from, reply } => {
                // Another node can't take over a session by its number.
                let own = self
                    .waiting
                    .get(&session)
                    .is_some_and(|waiting| from.is_none_or(|from| from == waiting.node.as_str()));
                let waiting = if own { self.waiting.remove(&session) } else { None };
                let waiting = waiting.map(|waiting| waiting.arrival);
                let _ = reply.send(waiting.filter(|arrival| !arrival.is_closed()));
            }
        }
    }

    fn record_refused(&mut self, node: NodeName, due: Instant, view: &View) {
        let is_ready = view.state.node(&node).is_some_and(|known| known.state == NodeState::Ready);
        if self.term.is_none() || !is_ready || self.streams.contains_key(&node) {
            return;
        }
        let (_, last_heartbeat) =
            watch::channel(LastHeartbeat { at: due, sequence: 0, stats: None });
        let peer = AgentPeer { last_heartbeat, connected: false, reconnection: None };
        self.peers.send_modify(|peers| {
            peers.insert(node, peer);
        });
    }

    fn connect(&mut self, mut attach: RegisteredAgent, view: &View) -> Result<u64, Status> {
        let leadership = self.leadership.borrow().clone();
        let Some(term) = self.term.filter(|term| leadership.ready && leadership.term == *term)
        else {
            return Err(redirect(&leadership, self.consensus.me().id));
        };
        let node = attach.node.clone();
        let registered = view.state.node(&node).is_some_and(|known| {
            known.agent_id == attach.agent_id && known.state == NodeState::Ready
        });
        if !registered {
            let message = format!("node {node} has changed in the meantime; register again");
            return Err(Status::aborted(message));
        }
        let replaced = || Status::aborted("replaced by a newer connection of the same agent");
        self.end_stream(&node, attach.displacement.take().unwrap_or_else(replaced));
        self.next_stream_id += 1;
        let id = self.next_stream_id;
        let networks = view.state.networks();
        let range = self.config.network_range;
        let is_in_effect = networks.hosts().is_empty() || networks.range() == range;
        let welcome = v1::Welcome {
            cluster_id: view.state.cluster_id(),
            term,
            heartbeat_millis: u32::try_from(self.config.heartbeat.0).unwrap_or(u32::MAX),
            servers: self.consensus.server_addrs(),
            compares_digests: true,
            recovery: view.state.recovery_number(),
            network_range: if is_in_effect { range.to_string() } else { String::new() },
        };
        let peer = AgentPeer {
            last_heartbeat: attach.last_heartbeat.clone(),
            connected: true,
            reconnection: self.peers.borrow().contains_key(&node).then_some(id),
        };
        let agent_stream = AgentStream {
            id,
            agent: attach,
            assignments: SentAssignments::new(self.config.traces),
            changed: Vec::new(),
            has_missed_events: false,
        };
        // The queue is empty, so the message fits.
        agent_stream.send(Message::Welcome(welcome));
        self.streams.insert(node.clone(), agent_stream);
        self.metrics.agents_connected.set(self.streams.len() as i64);
        self.peers.send_modify(|peers| {
            peers.insert(node.clone(), peer);
        });
        tracing::info!(%node, "agent connected");
        self.sync(view, &node);
        Ok(id)
    }

    fn open(
        &mut self,
        node: NodeName,
        request: v1::SessionRequest,
    ) -> Result<SessionTicket, SessionError> {
        let Some(agent_stream) = self.streams.get(&node) else {
            return Err(SessionError::NotConnected { node });
        };
        // Removes requests that were given up.
        self.waiting.retain(|_, waiting| !waiting.arrival.is_closed());
        let session = self.clock.random();
        let open = v1::OpenSession { session, request: Some(request) };
        if !agent_stream.send(Message::OpenSession(open)) {
            self.end_stream(&node, too_slow());
            return Err(SessionError::TooSlow { node });
        }
        let (sender, arrival) = oneshot::channel();
        self.waiting.insert(session, PendingSession { node, arrival: sender });
        Ok(SessionTicket { arrival })
    }

    /// Asks an agent to fetch images. If it is not connected, it is asked again later.
    fn fetch(&mut self, on: NodeImages, view: &View) {
        let Some(agent_stream) = self.streams.get(&on.node) else { return };
        if !agent_stream.agent.fetches_images {
            // It pulls them when it starts the replica.
            let _ = self.fetched.try_send(ImageFetchResult { on, outcome: Ok(()) });
            return;
        }
        let Some(job) = view.state.job(&on.job) else { return };
        let Some(version) = job.version(on.version) else { return };
        let choices = view.state.image_choices(job, on.version, &on.node);
        match rpc::pack(&*version.spec).and_then(|spec| Ok((spec, rpc::pack(&choices)?))) {
            Ok((spec, choices)) => {
                agent_stream.send(Message::FetchImages(v1::FetchImages {
                    job: on.job.to_string(),
                    version: on.version,
                    spec: spec.into(),
                    choices: choices.into(),
                }));
            }
            Err(error) => tracing::error!(job = %on.job, %error, "can't encode its images"),
        }
    }

    fn end_stream(&mut self, node: &NodeName, status: Status) {
        let Some(agent_stream) = self.streams.remove(node) else { return };
        tracing::info!(%node, reason = status.message(), "agent disconnected");
        self.metrics.agents_connected.set(self.streams.len() as i64);
        self.waiting.retain(|_, waiting| waiting.node != *node);
        // The last heartbeat still counts.
        self.peers.send_modify(|peers| {
            if let Some(peer) = peers.get_mut(node) {
                peer.connected = false;
            }
        });
        agent_stream.end(status);
    }

    fn end_all(&mut self, status: &Status) {
        self.waiting.clear();
        self.queue = DispatchQueue::default();
        self.encoder = AssignmentEncoder::default();
        self.metrics.agents_connected.set(0);
        self.peers.send_replace(AgentPeers::new());
        for (_, agent_stream) in std::mem::take(&mut self.streams) {
            agent_stream.end(status.clone());
        }
    }
}

fn too_slow() -> Status {
    Status::resource_exhausted("the agent is too slow to read its orders; reconnect")
}
