//! The gRPC service for agents, and for servers that forward sessions to the leader.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::Stream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::hub::{HubEvent, LastHeartbeat, RegisteredAgent};
use super::stream::{self, AgentReader};
use super::{clones, leave, removable, sessions, too_old, validate};
use crate::auth::members::GrpcCaller;
use crate::consensus::{Consistency, Leadership, ProposeError};
use crate::handle::Inner;
use crate::limits::{AGENT_HELLO_TIMEOUT_MS, AGENT_QUEUE_MAX, KNOWN_ASSIGNMENTS_MAX};
use crate::model::nodes::node::{NodeSpec, NodeState};
use crate::rpc::v1;
use crate::rpc::v1::from_agent::Message;
use crate::state::{Command, RejectedCode};

/// Metadata key under which a follower returns the leader's address.
pub(crate) const LEADER_KEY: &str = "orch-leader";

/// How long a server that is becoming the leader lets callers wait.
const LEADER_READY_TIMEOUT: Duration = Duration::from_secs(2);

/// A server that takes longer to connect an agent is too busy to judge those that are missing.
const SLOW_ATTACH: Duration = Duration::from_secs(1);

/// Reports an agent's wait for its stream as long as it is slow.
async fn while_busy<T>(inner: &Inner, attach: impl Future<Output = T>) -> T {
    let mut attach = std::pin::pin!(attach);
    loop {
        let began = Instant::now();
        let done = timeout(SLOW_ATTACH, &mut attach).await;
        if began.elapsed() >= SLOW_ATTACH {
            inner.busy_at.send_replace(Some(Instant::now()));
        }
        if let Ok(done) = done {
            return done;
        }
    }
}

/// Implements `orch.v1.Agents`.
#[derive(Debug, Clone)]
pub struct AgentService {
    pub(crate) inner: Arc<Inner>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The response of a follower: the leader's address, if it is known.
pub(crate) fn redirect(leadership: &Leadership, me: u64) -> Status {
    let Some(leader) = &leadership.leader else {
        return Status::unavailable("no known leader; try again");
    };
    if leader.id == me {
        return Status::unavailable("this server is becoming the leader; try again");
    }
    let message = format!("not the leader; the leader is {} at {}", leader.name, leader.rpc_addr);
    let mut status = Status::failed_precondition(message);
    if let Ok(address) = leader.rpc_addr.parse() {
        status.metadata_mut().insert(LEADER_KEY, address);
    }
    status
}

/// Waits for the first message of a stream, with a timeout.
pub(crate) async fn first_message<T>(inbound: &mut Streaming<T>, what: &str) -> Result<T, Status> {
    match timeout(Duration::from_millis(AGENT_HELLO_TIMEOUT_MS), inbound.message()).await {
        Ok(Ok(Some(message))) => Ok(message),
        Ok(Ok(None)) => Err(Status::invalid_argument(format!("the stream ended before {what}"))),
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::deadline_exceeded(format!("timed out waiting for {what}"))),
    }
}

fn stopping() -> Status {
    Status::unavailable("this server is stopping; try another")
}

/// The gRPC status of a failed proposal.
pub(crate) fn from_propose(error: ProposeError) -> Status {
    match error {
        ProposeError::Rejected(rejected) => match rejected.code {
            RejectedCode::NameTaken => Status::already_exists(rejected.message),
            RejectedCode::NotFound | RejectedCode::Conflict => Status::aborted(rejected.message),
            _ => Status::invalid_argument(rejected.message),
        },
        ProposeError::TooLarge(message) => Status::invalid_argument(message),
        ProposeError::NoLeader(_) | ProposeError::Unknown(_) | ProposeError::Stopping(_) => {
            Status::unavailable(error.to_string())
        }
    }
}

impl AgentService {
    /// The current leadership if this server is the leader, else a redirect. Waits for a server
    /// that is becoming the leader, since all agents connect at that moment.
    async fn require_leader(&self) -> Result<Leadership, Status> {
        let me = self.inner.consensus.me().id;
        let settled = |now: &Leadership| {
            now.ready || now.leader.as_ref().is_none_or(|leader| leader.id != me)
        };
        let mut leadership = self.inner.leadership.clone();
        let _ = timeout(LEADER_READY_TIMEOUT, leadership.wait_for(settled)).await;
        let leadership = leadership.borrow().clone();
        if leadership.ready {
            Ok(leadership)
        } else if self.inner.consensus.expects_handover() {
            // The agent would wait for its own timeout there, and be late for the next leader.
            Err(Status::unavailable("this server can't connect to the leader; try again"))
        } else {
            Err(redirect(&leadership, me))
        }
    }

    /// Registers the node as described by its agent, and waits until this server has applied it.
    async fn register(&self, spec: NodeSpec, term: u64) -> Result<(), Status> {
        let state = self.inner.consensus.views().borrow().state.clone();
        let own = state.node(&spec.name).filter(|node| node.agent_id == spec.agent_id);
        if own.is_some_and(|node| too_old::is_refused(node)) {
            let command = Command::SetNodeFault { node: spec.name.clone(), fault: None };
            self.inner
                .consensus
                .propose_one_in_term(term, command.into())
                .await
                .map_err(from_propose)?;
        }
        let known = state
            .node(&spec.name)
            .is_some_and(|node| node.state == NodeState::Ready && node.spec == spec);
        if known {
            // The usual case after a leader change, when all agents reconnect at once.
            return Ok(());
        }
        let command = Command::RegisterNode { spec };
        let done = self.inner.consensus.propose_one_in_term(term, command.into()).await;
        let (_, index) = done.map_err(from_propose)?;
        self.inner.wait_applied(index).await
    }
}

#[tonic::async_trait]
impl v1::agents_server::Agents for AgentService {
    type AttachStream = Answers<v1::ToAgent>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::FromAgent>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let leadership = self.require_leader().await?;
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let mut inbound = request.into_inner();
        let Some(Message::Hello(hello)) =
            first_message(&mut inbound, "the hello message").await?.message
        else {
            return Err(Status::invalid_argument("unexpected first message (expected hello)"));
        };
        let verdict = hello.verdict();
        let described = if hello.node.is_empty() { &hello.simulated_node } else { &hello.node };
        let spec = validate::node_spec(described)?;
        validate::own_node(caller.as_ref(), &spec.name)?;
        let cluster = self.inner.consensus.views().borrow().state.cluster_id();
        if cluster == 0 {
            return Err(Status::unavailable("the cluster is still being initialized; try again"));
        }
        if hello.cluster_id != 0 && hello.cluster_id != cluster {
            return Err(Status::permission_denied(format!(
                "the agent of node {} belongs to another cluster ({:016x}, this one is {:016x}); \
                 give it the addresses of its own servers, or to move it with its volumes, see \
                 step 6 of \"Create the cluster again\" in orch help backup",
                spec.name, hello.cluster_id, cluster
            )));
        }
        if hello.term > leadership.term {
            // There is a leader of a newer term that this server does not know yet.
            return Err(Status::unavailable(format!(
                "the agent has seen term {}, but this server leads in term {}; try again",
                hello.term, leadership.term
            )));
        }
        {
            let view = self.inner.consensus.views().borrow().state.clone();
            validate::unmixed_nodes(&view, &spec)?;
            validate::node_ownership(&view, &self.inner.peers.borrow(), &spec)?;
        }
        if spec.capabilities.is_none() {
            let refused = too_old::refuse_agent(&self.inner, &spec, leadership.term);
            return Err(while_busy(&self.inner, refused).await);
        }
        let displacement = clones::judge(&self.inner, &spec, verdict, caller.as_ref()).await?;
        let fetches_images = hello.fetches_images;
        while_busy(&self.inner, self.register(spec.clone(), leadership.term)).await?;

        let (heartbeat_tx, heartbeat_rx) =
            watch::channel(LastHeartbeat { at: Instant::now(), sequence: 0, stats: None });
        let (out, queue) = mpsc::channel(AGENT_QUEUE_MAX);
        let (end, ended) = oneshot::channel();
        let over = CancellationToken::new();
        let attach = RegisteredAgent {
            node: spec.name.clone(),
            agent_id: spec.agent_id,
            last_heartbeat: heartbeat_rx,
            out: out.clone(),
            end,
            closed: over.clone(),
            displacement,
            fetches_images,
            known_assignments: hello
                .known_assignments
                .into_iter()
                .take(KNOWN_ASSIGNMENTS_MAX)
                .collect(),
        };
        let term = leadership.term;
        let reader = AgentReader::new(self.inner.clone(), spec, term, heartbeat_tx, out, over);
        let (attached, answer) = oneshot::channel();
        // A separate task: this future is dropped if the agent disconnects, and cleanup must still
        // run.
        tokio::spawn(reader.run(attach, attached, inbound));
        while_busy(&self.inner, answer).await.map_err(|_| stopping())??;
        Ok(Response::new(Box::pin(stream::outbound_stream(queue, ended))))
    }

    type SessionStream = Answers<v1::SessionFrame>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionFrame>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let mut inbound = request.into_inner();
        let frame = first_message(&mut inbound, "the session ID").await?.frame;
        let Some(v1::session_frame::Frame::Session(session)) = frame else {
            return Err(Status::invalid_argument("unexpected first frame (expected session ID)"));
        };
        let from = caller.and_then(|caller| caller.identity().map(|who| who.member.name.clone()));
        let waiting = self.inner.call_hub(|reply| HubEvent::Arrived { session, from, reply }).await;
        let waiting = waiting.ok_or_else(stopping)?;
        let gone = || Status::not_found("unknown session ID");
        let waiting = waiting.ok_or_else(gone)?;
        let (arrival, outgoing) = sessions::arrival(inbound);
        waiting.send(arrival).map_err(|_| gone())?;
        Ok(Response::new(Box::pin(outgoing)))
    }

    async fn usage(
        &self,
        request: Request<v1::UsageRequest>,
    ) -> Result<Response<v1::UsageReply>, Status> {
        let leadership = self.inner.leadership.borrow().clone();
        if !leadership.ready {
            return Err(redirect(&leadership, self.inner.consensus.me().id));
        }
        let node = match request.into_inner().node.as_str() {
            "" => None,
            name => {
                let invalid = |error| Status::invalid_argument(format!("node {name:?}: {error}"));
                Some(name.parse().map_err(invalid)?)
            }
        };
        Ok(Response::new(self.inner.local_usage(node.as_ref()).into()))
    }

    async fn removable(
        &self,
        request: Request<v1::RemovableRequest>,
    ) -> Result<Response<v1::RemovableReply>, Status> {
        let consensus = &self.inner.consensus;
        let request = request.into_inner();
        let view = consensus.read(Consistency::Linearizable).await;
        let state = view.map_err(|error| Status::unavailable(error.to_string()))?.state;
        if request.cluster_id != state.cluster_id() {
            return Err(Status::permission_denied("this server belongs to another cluster"));
        }
        let reply = consensus.env().offload.run(move || removable::select(&state, request));
        reply.await.map(Response::new).map_err(|_| stopping())
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveReply>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        leave::handle(&self.inner.consensus, caller, request.into_inner()).await.map(Response::new)
    }

    async fn confirm_change(
        &self,
        request: Request<v1::OperationFence>,
    ) -> Result<Response<v1::ConfirmChangeReply>, Status> {
        let caller = request.extensions().get::<GrpcCaller>().cloned();
        let fence = request.into_inner();
        let view = self.inner.consensus.read(Consistency::Linearizable).await;
        let state = view.map_err(|error| Status::unavailable(error.to_string()))?.state;
        if fence.cluster_id != state.cluster_id() {
            return Err(Status::permission_denied("this server belongs to another cluster"));
        }
        let one = state.volumes().operation(fence.operation);
        let Some(one) = one.filter(|one| one.allows_change(fence.attempt, fence.place as usize))
        else {
            return Err(Status::aborted("this attempt has ended"));
        };
        validate::own_node(caller.as_ref(), &one.order.node)?;
        Ok(Response::new(v1::ConfirmChangeReply {}))
    }

    type RelayStream = Answers<v1::SessionFrame>;

    async fn relay(
        &self,
        request: Request<Streaming<v1::SessionFrame>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        self.require_leader().await?;
        let mut inbound = request.into_inner();
        let frame = first_message(&mut inbound, "the session request").await?.frame;
        let Some(v1::session_frame::Frame::Request(request)) = frame else {
            return Err(Status::invalid_argument(
                "unexpected first frame (expected session request)",
            ));
        };
        let session = self.inner.open_local(request).await.map_err(Status::from)?;
        Ok(Response::new(Box::pin(sessions::relay(&self.inner, inbound, session))))
    }
}
