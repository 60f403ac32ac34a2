//! The agent stream of a simulated node, on a connection of its own, with a real agent's timeouts.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;
use tonic::transport::Channel;

use super::replicas::SimulatedReplicas;
use crate::env::Env;
use crate::limits::{AGENT_QUEUE_MAX, AGENT_SERVERS_MAX, RPC_MESSAGE_BYTES_MAX};
use crate::link::{
    self, HEARTBEAT_TIMEOUT_MIN, HEARTBEATS_MISSED, REDIRECT_ATTEMPTS, StreamEnd, WELCOME_TIMEOUT,
};
use crate::model::nodes::node::NodeSpec;
use crate::model::time::Timestamp;
use crate::rpc;
use crate::rpc::v1::agents_client::AgentsClient;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{self, from_agent, to_agent};

/// How long the leader may take to close a stream after its last message.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a simulated agent's connection.
#[derive(Debug, Clone, Default)]
pub struct SimulatedStatus {
    /// The term of the leader whose assignments it has; 0 while it is not connected.
    pub term: u64,
    /// The number of heartbeats that it has sent.
    pub heartbeats: u64,
    /// When it sent its last message.
    pub last_sent: Option<std::time::Instant>,
    /// Why its last stream ended or could not be opened.
    pub problem: Option<String>,
    /// Why the leader refused it; it has ended then.
    pub refusal: Option<String>,
}

/// An agent that reports its replicas as running, and runs nothing.
#[derive(Debug)]
pub struct SimulatedAgent {
    spec: NodeSpec,
    servers: Vec<String>,
    env: Env,
    cluster_id: u64,
    term: u64,
    replicas: SimulatedReplicas,
    status: watch::Sender<SimulatedStatus>,
}

struct SimulatedStream {
    client: AgentsClient<Channel>,
    outbound: mpsc::Sender<v1::FromAgent>,
    inbound: Streaming<v1::ToAgent>,
    heartbeat: Duration,
    compares_digests: bool,
}

fn broken(why: impl ToString) -> StreamEnd {
    StreamEnd::Broken(why.to_string())
}

impl SimulatedAgent {
    /// An agent that registers `spec` with the leader of `servers`.
    pub fn new(spec: NodeSpec, servers: Vec<String>, env: Env) -> Self {
        let replicas = SimulatedReplicas::default();
        let status = watch::Sender::default();
        Self { spec, servers, env, cluster_id: 0, term: 0, replicas, status }
    }

    /// Its status, and changes of it.
    pub fn status(&self) -> watch::Receiver<SimulatedStatus> {
        self.status.subscribe()
    }

    /// Follows the leader until it is refused, or until `stop`, at which its node leaves.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut backoff = crate::host::servers::reconnect_backoff(&self.env.clock);
        let mut turn = (self.env.clock.random() % 1024) as usize;
        let mut leader = None::<String>;
        let mut redirects = 0;
        while !stop.is_cancelled() && !self.servers.is_empty() {
            let address = leader.take().unwrap_or_else(|| {
                turn += 1;
                self.servers[turn % self.servers.len()].clone()
            });
            let Err(end) = self.run_stream(&address, &stop).await;
            if self.status.borrow().term != 0 {
                backoff.reset();
            }
            self.status.send_modify(|status| status.term = 0);
            match end {
                StreamEnd::Leader(address) if redirects < REDIRECT_ATTEMPTS => {
                    (leader, redirects) = (Some(address), redirects + 1);
                    continue;
                }
                StreamEnd::Refused(why) | StreamEnd::Cloned(_, why) => {
                    return self.status.send_modify(|status| status.refusal = Some(why));
                }
                StreamEnd::Broken(why) => {
                    let problem = Some(format!("{address}: {why}"));
                    self.status.send_modify(|status| status.problem = problem);
                }
                StreamEnd::Leader(_) | StreamEnd::SpecChanged | StreamEnd::Goodbye => {}
            }
            redirects = 0;
            stop.run_until_cancelled(sleep(backoff.next_delay())).await;
        }
    }

    async fn run_stream(
        &mut self,
        address: &str,
        stop: &CancellationToken,
    ) -> Result<Infallible, StreamEnd> {
        let opening = timeout(WELCOME_TIMEOUT, Box::pin(self.open(address)));
        let opened = stop.run_until_cancelled(opening).await.ok_or(StreamEnd::Goodbye)?;
        let mut stream = opened.map_err(broken)??;
        if let Some(end) = stop.run_until_cancelled(self.serve(&mut stream)).await {
            return end;
        }
        self.send(&stream.outbound, from_agent::Message::Goodbye(v1::Goodbye {}))?;
        let closed = async { while let Ok(Some(_)) = stream.inbound.message().await {} };
        let _ = timeout(CLOSE_TIMEOUT, closed).await;
        Err(StreamEnd::Goodbye)
    }

    async fn open(&mut self, address: &str) -> Result<SimulatedStream, StreamEnd> {
        let channel = link::connect(&self.env.members, address).await.map_err(broken)?;
        let mut client =
            AgentsClient::new(channel).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX);
        let (outbound, queue) = mpsc::channel(AGENT_QUEUE_MAX);
        let hello = v1::Hello {
            simulated_node: rpc::pack(&self.spec).map_err(broken)?.into(),
            cluster_id: self.cluster_id,
            term: self.term,
            known_assignments: self.replicas.hashes(),
            ..v1::Hello::default()
        };
        self.send(&outbound, from_agent::Message::Hello(hello))?;
        let mut inbound = client.attach(ReceiverStream::new(queue)).await?.into_inner();
        let welcome = link::receive_welcome(&mut inbound).await?;
        (self.cluster_id, self.term) = (welcome.cluster_id, welcome.term);
        for server in welcome.servers {
            if self.servers.len() < AGENT_SERVERS_MAX && !self.servers.contains(&server) {
                self.servers.push(server);
            }
        }
        let heartbeat = Duration::from_millis(u64::from(welcome.heartbeat_millis.max(100)));
        Ok(SimulatedStream {
            client,
            outbound,
            inbound,
            heartbeat,
            compares_digests: welcome.compares_digests,
        })
    }

    async fn serve(&mut self, stream: &mut SimulatedStream) -> Result<Infallible, StreamEnd> {
        // Spreads the heartbeats of agents that have started together.
        let offset = stream.heartbeat.mul_f64((self.env.clock.random() % 1000) as f64 / 1000.0);
        let mut beat = tokio::time::interval_at(Instant::now() + offset, stream.heartbeat);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let silence = (stream.heartbeat * HEARTBEATS_MISSED).max(HEARTBEAT_TIMEOUT_MIN);
        let mut received_at = Instant::now();
        let mut heartbeats = 0;
        let mut sent = 0;
        let mut acknowledged = 0;
        let mut list = v1::Sync::default();
        loop {
            let next_end = self.replicas.next_end();
            tokio::select! {
                biased;
                message = stream.inbound.message() => {
                    let message = message?.ok_or_else(|| broken("the server closed the stream"))?;
                    let now = self.now();
                    received_at = now.0;
                    match message.message {
                        Some(to_agent::Message::Sync(chunk)) => self.sync(&mut list, chunk)?,
                        Some(to_agent::Message::Orders(orders)) => {
                            self.replicas.apply(orders, now).map_err(broken)?;
                        }
                        Some(to_agent::Message::ReportsAck(ack)) => {
                            acknowledged = ack.sequence;
                            self.replicas.report_again(ack.differing);
                        }
                        Some(to_agent::Message::OpenSession(open)) => {
                            let refusal = refuse_session(stream.client.clone(), open.session);
                            tokio::spawn(timeout(CLOSE_TIMEOUT, refusal));
                        }
                        _ => {}
                    }
                }
                _ = beat.tick() => {
                    if received_at.elapsed() > silence {
                        return Err(broken("the server does not answer heartbeats"));
                    }
                    heartbeats += 1;
                    let stats = Some(self.replicas.stats(heartbeats));
                    let heartbeat = v1::Heartbeat { sequence: heartbeats, stats };
                    self.send(&stream.outbound, from_agent::Message::Heartbeat(heartbeat))?;
                }
                () = sleep_until(next_end.unwrap_or(received_at)), if next_end.is_some() => {
                    let now = self.now();
                    self.replicas.complete(now);
                }
            }
            if acknowledged == sent && stream.compares_digests {
                let digests = self.replicas.take_digests();
                if !digests.is_empty() {
                    sent += 1;
                    let digests = v1::ReportDigests { sequence: sent, digests };
                    self.send(&stream.outbound, from_agent::Message::ReportDigests(digests))?;
                }
            }
            if acknowledged == sent {
                let mut reports: Vec<bytes::Bytes> = Vec::new();
                for report in self.replicas.take_reports() {
                    reports.push(rpc::pack(&report).map_err(broken)?.into());
                }
                if !reports.is_empty() {
                    sent += 1;
                    let reports = v1::Reports { sequence: sent, reports };
                    self.send(&stream.outbound, from_agent::Message::Reports(reports))?;
                }
            }
        }
    }

    /// Adds a chunk to `list`, and applies the list when it is complete.
    fn sync(&mut self, list: &mut v1::Sync, chunk: v1::Sync) -> Result<(), StreamEnd> {
        list.run.extend(chunk.run);
        list.stop.extend(chunk.stop);
        list.kept.extend(chunk.kept);
        if !chunk.more {
            let now = self.now();
            self.replicas.sync(std::mem::take(list), now).map_err(broken)?;
            self.status.send_modify(|status| status.term = self.term);
        }
        Ok(())
    }

    fn now(&self) -> (Instant, Timestamp) {
        (Instant::now(), self.env.clock.now())
    }

    fn send(
        &self,
        outbound: &mpsc::Sender<v1::FromAgent>,
        message: from_agent::Message,
    ) -> Result<(), StreamEnd> {
        self.status.send_modify(|status| {
            status.heartbeats += u64::from(matches!(message, from_agent::Message::Heartbeat(_)));
            status.last_sent = Some(Instant::now().into_std());
        });
        outbound.try_send(v1::FromAgent { message: Some(message) }).map_err(broken)
    }
}

/// Answers a request for logs, a command or files, which would otherwise time out.
async fn refuse_session(mut client: AgentsClient<Channel>, session: u64) {
    let message = "the node is simulated and runs no tasks".to_owned();
    let error = v1::SessionError::new(rpc::AgentErrorCode::Refused, message);
    let (frames, queue) = mpsc::channel(2);
    for frame in [Frame::Session(session), Frame::Error(error)] {
        let _ = frames.try_send(v1::SessionFrame { frame: Some(frame) });
    }
    drop(frames);
    let Ok(answer) = client.session(ReceiverStream::new(queue)).await else { return };
    let mut inbound = answer.into_inner();
    while let Ok(Some(_)) = inbound.message().await {}
}
