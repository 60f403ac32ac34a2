//! The agent stream to the leader: orders in, heartbeats and reports out. When it breaks, the agent
//! looks for the leader among all servers it knows; tasks are not affected, except on a clone.
//!
//! The folder also has its cache of assignments, the outbox of reports, and the drain at a stop.
//! May use `host`, `logs`, `images`, `volumes`, `converge`, `networks` and `facts`.

mod assignment_cache;
pub(crate) mod drain;
mod outbox;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

use self::assignment_cache::AssignmentCache;
use self::outbox::Outbox;
use super::event::Event;
use super::images::ImagePrefetch;
use super::logs::store::TaskLogStore;
use super::networks::overlay::{ClusterNetwork, LeaderAnswer};
use super::sessions::session;
use super::store::{AgentIdentity, AgentStore};
use super::tasks::launch_spec::TaskOwner;
use super::volumes::fence::VolumeFences;
use super::{converge, facts};
use crate::clock::SharedClock;
use crate::env::workers::SharedWorkers;
use crate::env::{Env, Offload};
use crate::host::servers::{LEADER_KEY, reconnect_backoff};
use crate::limits::{
    AGENT_QUEUE_MAX, AGENT_SERVERS_MAX, AGENT_SESSIONS_MAX, RPC_MESSAGE_BYTES_MAX,
};
use crate::model::jobs::allocation::{AllocReport, Assignment};
use crate::model::name::{AllocId, NameError, NodeName};
use crate::model::nodes::agent::Config;
use crate::model::nodes::node::NodeSpec;
use crate::model::time::Millis;
use crate::net::{DialError, MemberClient, SharedNet};
use crate::rpc;
use crate::rpc::v1::agents_client::AgentsClient;
use crate::rpc::v1::{
    AllocUsage, CloneVerdict, FromAgent, Goodbye, Heartbeat, Hello, ImagesFetched, NodeStats,
    OpenSession, Orders, Reports, StopOrder, Sync, ToAgent, Welcome, from_agent, to_agent,
};

/// Timeout for connecting to a server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the leader's welcome, which follows the commit of the registration.
pub(super) const WELCOME_TIMEOUT: Duration = Duration::from_secs(10);
/// The leader counts as lost after this number of unanswered heartbeats.
pub(super) const HEARTBEATS_MISSED: u32 = 4;
/// Lower bound of the resulting timeout.
pub(super) const HEARTBEAT_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// Minimum interval at which rate-limited reports are checked.
const REPORT_POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Reports that are not acknowledged by then are sent again.
const ACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of consecutive redirects to another leader that are followed.
pub(super) const REDIRECT_ATTEMPTS: usize = 3;
/// A connection that has lasted this long resets the back-off.
pub(super) const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// Interval at which the same problem with a server is logged again.
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// A message from the event loop to the leader.
#[derive(Debug)]
pub(super) enum ToLink {
    Report(Box<AllocReport>),
    /// The number of running tasks.
    Running(u32),
    /// The duration of a start in milliseconds.
    StartDuration(u32),
    /// The resource usage of allocations.
    Usage(Vec<AllocUsage>),
    /// The images of a replacement were fetched, or fetching them failed.
    Fetched(ImagesFetched),
    /// All tasks have stopped: send the remaining reports and a goodbye, and disconnect.
    Goodbye,
}

/// The last logged problem of each server, to log it again only after a while.
#[derive(Debug, Default)]
struct ServerErrorThrottle(BTreeMap<String, (String, Instant)>);

impl ServerErrorThrottle {
    fn should_log(&mut self, server: &str, why: &str) -> bool {
        let known = self.0.get(server);
        if known.is_some_and(|(known, at)| known == why && at.elapsed() < LOG_REPEAT_INTERVAL) {
            return false;
        }
        self.0.insert(server.to_owned(), (why.to_owned(), Instant::now()));
        true
    }
}

/// Why the agent does not accept a message of a server.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeaderMessageError {
    #[error(
        "the server belongs to another cluster ({theirs:016x}) than this agent ({own:016x}); to \
         move the node with its volumes, see step 6 of \"Create the cluster again\" in orch help backup"
    )]
    OtherCluster { theirs: u64, own: u64 },
    #[error("stale leader: it is in term {theirs}, but this agent has orders from term {own}")]
    StaleLeader { theirs: u64, own: u64 },
    #[error("unexpected second welcome from the server")]
    SecondWelcome,
    #[error("the server named an unknown assignment")]
    UnknownAssignment,
    #[error("can't decode an order ({0}); is this agent older than the leader?")]
    MalformedOrder(rpc::Malformed),
    #[error("unknown job: {0}")]
    InvalidJob(NameError),
    #[error("can't decode a job's images ({0})")]
    MalformedImages(rpc::Malformed),
}

/// Why an agent stream ended.
#[derive(Debug)]
pub(super) enum StreamEnd {
    /// The server returned the leader's address.
    Leader(String),
    /// Any other reason: try the next server.
    Broken(String),
    /// The server refuses this agent until an operator acts; why.
    Refused(String),
    /// The same, since another host is this node.
    Cloned(CloneVerdict, String),
    /// The node's properties have changed: reconnect at once to report them.
    SpecChanged,
    /// The agent has sent its goodbye.
    Goodbye,
}

impl From<Status> for StreamEnd {
    fn from(status: Status) -> Self {
        let metadata = |key: &str| status.metadata().get(key).and_then(|value| value.to_str().ok());
        if let Some(verdict) = metadata(rpc::CLONE_VERDICT).and_then(CloneVerdict::from_str_name) {
            return Self::Cloned(verdict, status.message().to_owned());
        }
        match metadata(LEADER_KEY) {
            Some(leader) if status.code() == Code::FailedPrecondition && !leader.is_empty() => {
                Self::Leader(leader.to_owned())
            }
            _ => match status.code() {
                Code::AlreadyExists
                | Code::InvalidArgument
                | Code::PermissionDenied
                | Code::Unimplemented => Self::Refused(status.message().to_owned()),
                code => Self::Broken(format!("{code}: {}", status.message())),
            },
        }
    }
}

/// The agent's side of the stream, connected or not.
#[derive(Debug)]
pub(super) struct LeaderLink {
    name: NodeName,
    clock: SharedClock,
    offload: Offload,
    workers: SharedWorkers,
    net: SharedNet,
    store: Arc<AgentStore>,
    identity: AgentIdentity,
    /// The identity is not saved in the data directory yet.
    identity_unsaved: bool,
    /// Not saved, so that a restart of the agent asks for a new one.
    verdict: CloneVerdict,
    /// The configured servers, which are always tried, whatever other servers say.
    configured: Vec<String>,
    spec: watch::Receiver<NodeSpec>,
    events: mpsc::Sender<Event>,
    from_event_loop: mpsc::Receiver<ToLink>,
    outbox: Outbox,
    assignments: AssignmentCache,
    /// Time zero for the rate limit of reports.
    created_at: Instant,
    /// When the last message arrived on a stream that has since been lost.
    last_contact: Option<Instant>,
    goodbye: bool,
    running: u32,
    starts: Vec<u32>,
    allocs: Vec<AllocUsage>,
    /// Answers for the leader about images.
    fetched: Vec<ImagesFetched>,
    /// None if nothing is measured.
    usage: Option<facts::HostUsage>,
    /// The log store; none if task output is not stored.
    output: Option<TaskLogStore>,
    sessions: Arc<Semaphore>,
    fences: Arc<VolumeFences>,
    /// For sessions, and for the range that the leader names.
    pub(super) network: ClusterNetwork,
    /// Cancelled at the first registration.
    pub(super) registered: CancellationToken,
    /// Publishes all known servers to other components.
    known_servers: watch::Sender<Vec<String>>,
    members: watch::Sender<Vec<String>>,
}

impl LeaderLink {
    pub(super) fn new(
        config: &Config,
        identity: AgentIdentity,
        store: Arc<AgentStore>,
        env: Env,
        spec: watch::Receiver<NodeSpec>,
        (events, from_event_loop): (mpsc::Sender<Event>, mpsc::Receiver<ToLink>),
        (usage, output): (Option<facts::HostUsage>, Option<TaskLogStore>),
    ) -> Self {
        let this = Self {
            name: config.name.clone(),
            clock: env.clock,
            offload: env.offload,
            workers: env.workers,
            net: env.members,
            usage,
            output,
            store,
            identity,
            identity_unsaved: false,
            verdict: CloneVerdict::None,
            configured: config.servers.clone(),
            spec,
            events,
            from_event_loop,
            outbox: Outbox::default(),
            assignments: AssignmentCache::default(),
            created_at: Instant::now(),
            last_contact: None,
            goodbye: false,
            network: ClusterNetwork::default(),
            registered: CancellationToken::new(),
            running: 0,
            starts: Vec::new(),
            allocs: Vec::new(),
            fetched: Vec::new(),
            sessions: Arc::new(Semaphore::new(AGENT_SESSIONS_MAX)),
            fences: Arc::new(VolumeFences::new(&config.data_dir)),
            known_servers: watch::Sender::default(),
            members: watch::Sender::default(),
        };
        this.publish_servers();
        this
    }

    fn publish_servers(&self) {
        self.known_servers.send_replace(self.servers());
        let learned = &self.identity.servers;
        let members = if learned.is_empty() { &self.configured } else { learned };
        self.members.send_replace(members.clone());
    }

    /// The cluster's servers, without duplicates; the configured ones until the cluster has sent
    /// its list.
    pub(super) fn members(&self) -> watch::Receiver<Vec<String>> {
        self.members.subscribe()
    }

    /// All servers that are known, and changes of them.
    pub(super) fn known_servers(&self) -> watch::Receiver<Vec<String>> {
        self.known_servers.subscribe()
    }

    /// Keeps the agent stream connected until `down`, or until the agent has sent its goodbye.
    pub(super) async fn run(mut self, down: CancellationToken) {
        self.network.term.send_replace(self.identity.term);
        let mut backoff = reconnect_backoff(&self.clock);
        let mut throttle = ServerErrorThrottle::default();
        let mut next: Option<String> = None;
        let mut hints = 0;
        let mut turn = usize::try_from(self.clock.random() % 1024).unwrap_or(0);
        loop {
            let address = match next.take() {
                Some(address) => address,
                None => {
                    let servers = self.servers();
                    turn += 1;
                    match servers.get(turn % servers.len().max(1)) {
                        Some(address) => address.clone(),
                        None => return tracing::error!("no server address is known; set --join"),
                    }
                }
            };
            let began = Instant::now();
            let end = tokio::select! {
                end = self.run_stream(&address) => end,
                () = down.cancelled() => return,
            };
            self.outbox.requeue();
            tokio::select! {
                () = self.notify_disconnected(&end) => {}
                () = down.cancelled() => return,
            }
            if began.elapsed() > BACKOFF_RESET_AFTER {
                backoff.reset();
                hints = 0;
            }
            match end {
                StreamEnd::Goodbye => return,
                StreamEnd::SpecChanged => next = Some(address),
                StreamEnd::Leader(leader) if hints < REDIRECT_ATTEMPTS => {
                    hints += 1;
                    next = Some(leader);
                }
                StreamEnd::Leader(_)
                | StreamEnd::Broken(_)
                | StreamEnd::Refused(_)
                | StreamEnd::Cloned(..) => {
                    match &end {
                        StreamEnd::Cloned(_, why) if throttle.should_log(&address, why) => {
                            tracing::error!("this agent is refused, and stops its tasks: {why}");
                        }
                        StreamEnd::Broken(why) if throttle.should_log(&address, why) => {
                            tracing::info!(server = address, why, "not connected to this server");
                        }
                        StreamEnd::Refused(why) if throttle.should_log(&address, why) => {
                            tracing::warn!(
                                server = address,
                                "the leader refused to register this node: {why}"
                            );
                        }
                        _ => {}
                    }
                    hints = 0;
                    if self.goodbye {
                        return;
                    }
                    tokio::select! {
                        () = self.idle(backoff.next_delay()) => {}
                        () = down.cancelled() => return,
                    }
                }
            }
        }
    }

    /// The configured and the learned servers, without duplicates.
    fn servers(&self) -> Vec<String> {
        let all = self.configured.iter().chain(&self.identity.servers).cloned();
        all.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Reports the loss of the agent stream to the event loop.
    async fn notify_disconnected(&mut self, end: &StreamEnd) {
        if let Some(last_contact) = self.last_contact.take() {
            let silent_for =
                Millis(u64::try_from(last_contact.elapsed().as_millis()).unwrap_or(u64::MAX));
            self.notify(converge::Event::Disconnected { silent_for }).await;
        }
        self.network.answer.send_modify(|answer| {
            *answer = match (end, *answer) {
                (StreamEnd::Cloned(..), _) | (_, LeaderAnswer::Clone) => LeaderAnswer::Clone,
                (StreamEnd::Refused(_), _) => LeaderAnswer::NoClone,
                _ => LeaderAnswer::Pending,
            }
        });
        if let StreamEnd::Cloned(verdict, _) = end {
            self.verdict = *verdict;
            self.notify(converge::Event::RefusedAsClone).await;
        }
    }

    async fn notify(&mut self, event: converge::Event) {
        let events = self.events.clone();
        let permit = loop {
            tokio::select! {
                permit = events.reserve() => break permit,
                Some(message) = self.from_event_loop.recv() => self.enqueue(message),
            }
        };
        if let Ok(permit) = permit {
            permit.send(Event::Reconcile(event));
        }
    }

    /// Waits, and processes messages from the event loop meanwhile.
    async fn idle(&mut self, length: Duration) {
        let end = Instant::now() + length;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(end) => return,
                Some(message) = self.from_event_loop.recv() => self.enqueue(message),
            }
        }
    }

    fn enqueue(&mut self, message: ToLink) {
        match message {
            ToLink::Report(report) => {
                if report.status.ended() {
                    self.assignments.remove(report.id);
                }
                self.outbox.put(*report);
            }
            ToLink::Running(running) => self.running = running,
            ToLink::StartDuration(millis) if self.starts.len() < AGENT_QUEUE_MAX => {
                self.starts.push(millis);
            }
            ToLink::StartDuration(_) => {}
            ToLink::Usage(allocs) => self.allocs = allocs,
            // Without a leader, no request is waiting for it.
            ToLink::Fetched(answer) if self.fetched.len() < AGENT_QUEUE_MAX => {
                self.fetched.push(answer);
            }
            ToLink::Fetched(_) => {}
            ToLink::Goodbye => self.goodbye = true,
        }
    }

    /// One stream to one server, from connecting to its end.
    async fn run_stream(&mut self, address: &str) -> StreamEnd {
        let net = self.net.clone();
        let channel = match self.drain_while(CONNECT_TIMEOUT, connect(&net, address)).await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return StreamEnd::Broken(error.to_string()),
            Err(end) => return end,
        };
        let client = AgentsClient::new(channel)
            .max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RPC_MESSAGE_BYTES_MAX);
        let (to_leader, messages) = mpsc::channel(AGENT_QUEUE_MAX);
        let node = match rpc::pack(&*self.spec.borrow_and_update()) {
            Ok(node) => node.into(),
            Err(error) => return StreamEnd::Broken(error.to_string()),
        };
        let hello = from_agent::Message::Hello(Hello {
            node,
            cluster_id: self.identity.cluster_id,
            term: self.identity.term,
            fetches_images: true,
            verdict: self.verdict.into(),
            known_assignments: self.assignments.offer(),
            ..Hello::default()
        });
        // The channel is new and has capacity.
        let _ = to_leader.try_send(FromAgent { message: Some(hello) });
        let mut attached = client.clone();
        let attach = async move { attached.attach(ReceiverStream::new(messages)).await };
        let mut stream = match self.drain_while(WELCOME_TIMEOUT, attach).await {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => return status.into(),
            Err(end) => return end,
        };
        let first = match self.drain_while(WELCOME_TIMEOUT, receive_welcome(&mut stream)).await {
            Ok(Ok(first)) => first,
            Ok(Err(end)) | Err(end) => return end,
        };
        let heartbeat = match self.handle_welcome(&first) {
            Ok(heartbeat) => heartbeat,
            Err(why) => return StreamEnd::Broken(why.to_string()),
        };
        let owner = TaskOwner { cluster_id: first.cluster_id, node: self.name.clone() };
        tracing::info!(server = address, term = first.term, "node registered with the leader");
        self.registered.cancel();
        self.verdict = CloneVerdict::None;
        self.network.answer.send_replace(LeaderAnswer::NoClone);
        let mut line = LeaderStream {
            client,
            to_leader,
            heartbeat,
            sequence: 0,
            compares_digests: first.compares_digests,
            received_at: Instant::now(),
            sent_at: Instant::now(),
            incoming: VecDeque::from([Event::Welcome(owner)]),
            snapshot: converge::AssignmentSnapshot::default(),
            recovery: first.recovery,
        };
        let end = line.run(self, &mut stream).await;
        self.last_contact = Some(line.received_at);
        end
    }

    /// Waits for `work`, at most `limit`, and processes messages from the event loop meanwhile.
    async fn drain_while<T>(
        &mut self,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, StreamEnd> {
        let mut work = std::pin::pin!(work);
        let end = Instant::now() + limit;
        loop {
            tokio::select! {
                done = &mut work => return Ok(done),
                () = tokio::time::sleep_until(end) => {
                    let why = format!("no answer within {}s", limit.as_secs());
                    return Err(StreamEnd::Broken(why));
                }
                Some(message) = self.from_event_loop.recv() => self.enqueue(message),
            }
        }
    }

    /// Checks that the server is the leader of the right cluster, and saves what it sent.
    fn handle_welcome(&mut self, welcome: &Welcome) -> Result<Duration, LeaderMessageError> {
        let known = &self.identity;
        if known.cluster_id != 0 && known.cluster_id != welcome.cluster_id {
            return Err(LeaderMessageError::OtherCluster {
                theirs: welcome.cluster_id,
                own: known.cluster_id,
            });
        }
        if welcome.term < known.term {
            return Err(LeaderMessageError::StaleLeader { theirs: welcome.term, own: known.term });
        }
        let servers: Vec<_> = welcome.servers.iter().take(AGENT_SERVERS_MAX).cloned().collect();
        let identity = AgentIdentity {
            agent_id: known.agent_id,
            cluster_id: welcome.cluster_id,
            node: Some(self.name.clone()),
            term: welcome.term,
            servers: if servers.is_empty() { known.servers.clone() } else { servers },
        };
        if identity != *known || self.identity_unsaved {
            self.identity = identity;
            let saved = self.store.save_identity(&self.identity);
            // A full disk must not separate the node from a new leader.
            if let Err(error) = &saved {
                tracing::warn!(%error, "can't save the cluster ID and term; retrying on reconnect");
            }
            self.identity_unsaved = saved.is_err();
            self.publish_servers();
        }
        self.network.term.send_replace(welcome.term);
        self.network.range.send_replace(welcome.network_range.parse().ok());
        Ok(Duration::from_millis(u64::from(welcome.heartbeat_millis.max(100))))
    }
}

pub(super) async fn connect(net: &SharedNet, address: &str) -> Result<Channel, DialError> {
    MemberClient::new(net, CONNECT_TIMEOUT).connect(address).await
}

pub(super) async fn receive_welcome(stream: &mut Streaming<ToAgent>) -> Result<Welcome, StreamEnd> {
    match stream.message().await? {
        Some(ToAgent { message: Some(to_agent::Message::Welcome(welcome)) }) => Ok(welcome),
        Some(_) => Err(StreamEnd::Broken(
            "unexpected first message from the server (expected welcome)".to_owned(),
        )),
        None => Err(StreamEnd::Broken("the server closed the agent stream".to_owned())),
    }
}

/// A connected agent stream.
struct LeaderStream {
    client: AgentsClient<Channel>,
    to_leader: mpsc::Sender<FromAgent>,
    heartbeat: Duration,
    sequence: u64,
    compares_digests: bool,
    /// When the last message from the leader arrived.
    received_at: Instant,
    /// When reports were last sent.
    sent_at: Instant,
    /// Events for the event loop. Nothing more is read until it has received them.
    incoming: VecDeque<Event>,
    /// The assignments received so far, until the last chunk has arrived.
    snapshot: converge::AssignmentSnapshot,
    /// The number of the cluster's last recovery; 0: none.
    recovery: u64,
}

impl LeaderStream {
    async fn run(&mut self, link: &mut LeaderLink, stream: &mut Streaming<ToAgent>) -> StreamEnd {
        let mut beat = tokio::time::interval(self.heartbeat);
        beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let events = link.events.clone();
        let silence = (self.heartbeat * HEARTBEATS_MISSED).max(HEARTBEAT_TIMEOUT_MIN);
        loop {
            if let Err(end) = self.send_reports(link) {
                return end;
            }
            self.send_fetched(link);
            let next_report =
                link.outbox.next_in().map(|wait| wait.as_duration().max(REPORT_POLL_INTERVAL_MIN));
            if link.goodbye && link.outbox.is_empty() {
                let goodbye = from_agent::Message::Goodbye(Goodbye {});
                let _ = self.to_leader.send(FromAgent { message: Some(goodbye) }).await;
                // The leader closes the stream when it has recorded the goodbye.
                while let Ok(Some(_)) = stream.message().await {}
                return StreamEnd::Goodbye;
            }
            tokio::select! {
                permit = events.reserve(), if !self.incoming.is_empty() => {
                    match (permit, self.incoming.pop_front()) {
                        (Ok(permit), Some(event)) => permit.send(event),
                        _ => return StreamEnd::Broken("the agent is stopping".to_owned()),
                    }
                }
                message = stream.message(), if self.incoming.is_empty() => {
                    match message {
                        Ok(Some(message)) => {
                            self.received_at = Instant::now();
                            if let Err(why) = self.handle_message(link, message) {
                                return StreamEnd::Broken(why.to_string());
                            }
                        }
                        Ok(None) => {
                            let why = "the server closed the agent stream";
                            return StreamEnd::Broken(why.to_owned());
                        }
                        Err(status) => return status.into(),
                    }
                }
                Some(message) = link.from_event_loop.recv() => link.enqueue(message),
                changed = link.spec.changed() => match changed {
                    Ok(()) => return StreamEnd::SpecChanged,
                    Err(_) => return StreamEnd::Broken("the agent is stopping".to_owned()),
                },
                () = tokio::time::sleep(next_report.unwrap_or_default()),
                    if next_report.is_some() => {}
                _ = beat.tick() => {
                    // If the agent itself is behind with reading, the leader is not silent.
                    if self.incoming.is_empty() && self.received_at.elapsed() > silence {
                        let seconds = self.received_at.elapsed().as_secs_f32();
                        return StreamEnd::Broken(format!("no message from the server for {seconds:.1}s"));
                    }
                    if link.outbox.is_waiting_for_ack() && self.sent_at.elapsed() > ACK_TIMEOUT {
                        link.outbox.requeue();
                    }
                    self.send_heartbeat(link);
                }
            }
        }
    }

    /// If the queue is full, the leader does not read, and the heartbeat timeout ends the stream
    /// soon.
    fn send_heartbeat(&mut self, link: &mut LeaderLink) {
        self.sequence += 1;
        let mut stats = match &mut link.usage {
            Some(usage) => usage.stats(link.running),
            None => NodeStats { containers_running: link.running, ..NodeStats::default() },
        };
        stats.start_millis = std::mem::take(&mut link.starts);
        stats.allocs.clone_from(&link.allocs);
        stats.clock_ms = link.clock.now().0;
        let heartbeat = Heartbeat { sequence: self.sequence, stats: Some(stats) };
        let message = Some(from_agent::Message::Heartbeat(heartbeat));
        let _ = self.to_leader.try_send(FromAgent { message });
    }

    /// Results that don't fit into the queue are dropped; the leader requests them again.
    fn send_fetched(&mut self, link: &mut LeaderLink) {
        for answer in link.fetched.drain(..) {
            let message = Some(from_agent::Message::ImagesFetched(answer));
            let _ = self.to_leader.try_send(FromAgent { message });
        }
    }

    fn send_reports(&mut self, link: &mut LeaderLink) -> Result<(), StreamEnd> {
        // Only takes a report from the outbox if it can be sent.
        let permit = match self.to_leader.try_reserve() {
            Ok(permit) => permit,
            Err(mpsc::error::TrySendError::Full(())) => return Ok(()),
            Err(mpsc::error::TrySendError::Closed(())) => {
                return Err(StreamEnd::Broken("the agent stream is closed".to_owned()));
            }
        };
        let now = Millis(u64::try_from(link.created_at.elapsed().as_millis()).unwrap_or(u64::MAX));
        if self.compares_digests
            && let Some(digests) = link.outbox.next_digests()
        {
            permit.send(FromAgent { message: Some(from_agent::Message::ReportDigests(digests)) });
            self.sent_at = Instant::now();
        } else if let Some((sequence, reports)) = link.outbox.next(now, link.goodbye) {
            let packed = reports.into_iter().filter_map(|report| rpc::pack(report).ok());
            let reports = packed.map(Into::into).collect();
            let message = from_agent::Message::Reports(Reports { sequence, reports });
            permit.send(FromAgent { message: Some(message) });
            self.sent_at = Instant::now();
        }
        Ok(())
    }

    fn handle_message(
        &mut self,
        link: &mut LeaderLink,
        message: ToAgent,
    ) -> Result<(), LeaderMessageError> {
        match message.message {
            Some(to_agent::Message::Welcome(_)) => {
                return Err(LeaderMessageError::SecondWelcome);
            }
            Some(to_agent::Message::Heartbeat(_)) | None => {}
            Some(to_agent::Message::ReportsAck(ack)) => {
                link.outbox.acknowledged(ack.sequence, &ack.differing)
            }
            Some(to_agent::Message::Sync(Sync { mut run, stop, ended, more, kept })) => {
                let kept = link.assignments.resolve(&kept);
                run.extend(kept.ok_or(LeaderMessageError::UnknownAssignment)?);
                self.snapshot.run.extend(decode_assignments(&run, &mut link.assignments)?);
                self.snapshot.stop.extend(decode_stops(stop)?);
                self.snapshot.ended.extend(ended.into_iter().map(AllocId));
                if !more {
                    let mut everything = std::mem::take(&mut self.snapshot);
                    everything.recovery = self.recovery;
                    everything.run.sort_by_key(|order| order.id);
                    let is_listed = |id: &AllocId| {
                        everything.run.binary_search_by_key(id, |order| order.id).is_ok()
                    };
                    link.assignments.finish_sync(is_listed);
                    link.outbox.finish_sync(is_listed);
                    let event = converge::Event::Sync(everything);
                    self.incoming.push_back(Event::Reconcile(event));
                }
            }
            Some(to_agent::Message::Orders(Orders { run, stop, forget })) => {
                let run = decode_assignments(&run, &mut link.assignments)?;
                let stop = decode_stops(stop)?;
                forget.iter().for_each(|id| link.assignments.remove(AllocId(*id)));
                let forget = forget.into_iter().map(AllocId).collect();
                let event = converge::Event::Orders { run, stop, forget };
                self.incoming.push_back(Event::Reconcile(event));
            }
            Some(to_agent::Message::OpenSession(open)) => self.open_session(link, open),
            Some(to_agent::Message::FetchImages(fetch)) => {
                let job = fetch.job.parse().map_err(LeaderMessageError::InvalidJob)?;
                let spec = rpc::unpack(&fetch.spec).map_err(LeaderMessageError::MalformedImages)?;
                let choices =
                    rpc::unpack(&fetch.choices).map_err(LeaderMessageError::MalformedImages)?;
                let fetch =
                    ImagePrefetch { job, version: fetch.version, spec: Box::new(spec), choices };
                self.incoming.push_back(Event::Fetch(fetch));
            }
        }
        Ok(())
    }

    fn open_session(&self, link: &LeaderLink, open: OpenSession) {
        let client = self.client.clone();
        let events = link.events.clone();
        let parts = (link.clock.clone(), link.offload, link.output.clone(), link.network.clone());
        let workers = link.workers.clone();
        let fences = link.fences.clone();
        let permit = link.sessions.clone().try_acquire_owned().ok();
        tokio::spawn(async move {
            let refused = permit.is_none();
            session::run(client, open, events, parts, workers, &fences, refused).await;
            drop(permit);
        });
    }
}

fn decode_assignments(
    run: &[bytes::Bytes],
    cache: &mut AssignmentCache,
) -> Result<Vec<Assignment>, LeaderMessageError> {
    run.iter()
        .map(|bytes| decode_assignment(bytes).inspect(|order| cache.insert(order.id, bytes)))
        .collect()
}

pub(super) fn decode_assignment(bytes: &bytes::Bytes) -> Result<Assignment, LeaderMessageError> {
    rpc::unpack(bytes).map_err(LeaderMessageError::MalformedOrder)
}

fn decode_stops(stop: Vec<StopOrder>) -> Result<Vec<converge::StopOrder>, LeaderMessageError> {
    let read = |order: StopOrder| {
        let known = Some(&order.assignment).filter(|bytes| !bytes.is_empty());
        Ok(converge::StopOrder {
            id: AllocId(order.alloc),
            generation: order.generation,
            job_continues: order.job_continues,
            assignment: known.map(decode_assignment).transpose()?,
        })
    };
    stop.into_iter().map(read).collect()
}
