//! Calls to other servers over gRPC.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::channels::{Channels, NOT_DONE, PASSED_ON, RETIRED, addressed, never_sent};
use super::lines::Lines;
use super::peers::{Answer, Call, CallError, JoinCall, PeerStatus, Peers, ZkAddrs};
use crate::model::name::NameError;
use crate::model::server::Server;
use crate::rpc::v1::answer::To;
use crate::rpc::v1::cluster_client::ClusterClient;
use crate::rpc::v1::question::Of;
use crate::rpc::v1::{
    JoinRequest, ProposeRequest, ReadIndexRequest, RemoveServerRequest, StatusReply, StatusRequest,
    TransferLeadershipRequest,
};
use crate::state::codec;

/// Other servers, over gRPC.
#[derive(Debug, Clone)]
pub(super) struct GrpcPeers {
    channels: Channels,
    cluster_id: Arc<AtomicU64>,
    lines: Lines,
}

impl Peers for GrpcPeers {
    fn call(
        &self,
        addr: &str,
        id: u64,
        call: Call,
        passed_on: bool,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Answer, CallError>> {
        let (peers, addr) = (self.clone(), addr.to_owned());
        Box::pin(async move {
            let way = WayTo { id, passed_on, timeout };
            let asked = tokio::time::timeout(timeout, peers.ask(&addr, way, call)).await;
            asked.unwrap_or_else(|_| {
                Err(CallError::Unknown(format!("{addr} did not answer in time")))
            })
        })
    }
}

#[derive(Clone, Copy)]
struct WayTo {
    id: u64,
    passed_on: bool,
    timeout: Duration,
}

impl GrpcPeers {
    pub(super) fn new(channels: Channels, cluster_id: Arc<AtomicU64>) -> Self {
        Self { channels, cluster_id, lines: Lines::default() }
    }

    fn cluster(&self) -> u64 {
        self.cluster_id.load(Ordering::Relaxed)
    }

    /// Sends a frequent request over an open stream.
    async fn ask_often(
        &self,
        mut client: ClusterClient<Channel>,
        addr: &str,
        way: WayTo,
        of: Of,
    ) -> Result<To, CallError> {
        let place = (addr, way.id, self.cluster());
        let answer = match self.lines.ask(client.clone(), place, of.clone()).await {
            // An older server, which needs separate calls.
            Err(status) if status.code() == Code::Unimplemented => match of {
                Of::Propose(message) => {
                    let answer = client.propose(self.request(way, message)).await;
                    answer.map(|answer| To::Propose(answer.into_inner()))
                }
                Of::ReadIndex(message) => {
                    let answer = client.read_index(self.request(way, message)).await;
                    answer.map(|answer| To::ReadIndex(answer.into_inner()))
                }
            },
            answer => answer,
        };
        answer.map_err(|status| error_of(addr, &status))
    }

    fn request<T>(&self, way: WayTo, message: T) -> Request<T> {
        let mut request = addressed(message, way.id, self.cluster());
        request.set_timeout(way.timeout);
        if way.passed_on {
            request.metadata_mut().insert(PASSED_ON, 1.into());
        }
        request
    }

    async fn ask(&self, addr: &str, way: WayTo, call: Call) -> Result<Answer, CallError> {
        let mut client = self.channels.cluster(addr)?;
        let failed = |status: Status| error_of(addr, &status);
        Ok(match call {
            Call::Propose(requests) => {
                let of = Of::Propose(ProposeRequest { requests });
                read_answer(self.ask_often(client, addr, way, of).await?)?
            }
            Call::ReadIndex => {
                let of = Of::ReadIndex(ReadIndexRequest {});
                read_answer(self.ask_often(client, addr, way, of).await?)?
            }
            Call::Status => {
                let request = self.request(way, StatusRequest {});
                let reply = client.status(request).await.map_err(failed)?.into_inner();
                let status = PeerStatus::try_from(reply)
                    .map_err(|error| CallError::Unknown(error.to_string()))?;
                Answer::Status(Box::new(status))
            }
            Call::Join(JoinCall { server, cluster_id, version, format }) => {
                let server = Some(server.into());
                let message = JoinRequest { server, version, cluster_id, format };
                let reply = client.join(self.request(way, message)).await.map_err(failed)?;
                Answer::Joined { cluster_id: reply.into_inner().cluster_id }
            }
            Call::Remove { name } => {
                let request = self.request(way, RemoveServerRequest { name });
                client.remove_server(request).await.map_err(failed)?;
                Answer::Removed
            }
            Call::Transfer { to } => {
                let request = self.request(way, TransferLeadershipRequest { to });
                let reply = client.transfer_leadership(request).await.map_err(failed)?;
                Answer::Transferred { leader: reply.into_inner().leader }
            }
        })
    }
}

fn read_answer(answer: To) -> Result<Answer, CallError> {
    let reply = match answer {
        To::Propose(reply) => reply,
        To::ReadIndex(reply) => return Ok(Answer::ReadIndex(reply.index)),
    };
    let replies: Result<Vec<_>, _> =
        reply.replies.iter().map(|reply| codec::from_bytes(reply)).collect();
    // The leader has applied the requests; only its answer can't be decoded.
    let replies = replies.map_err(|error| CallError::Unknown(error.to_string()))?;
    Ok(Answer::Proposed { index: reply.index, replies })
}

fn error_of(addr: &str, status: &Status) -> CallError {
    let message = status.message().to_owned();
    if never_sent(status) {
        CallError::NotDone(format!("{addr} can't be reached: {message}"))
    } else if status.metadata().contains_key(NOT_DONE) {
        CallError::NotDone(message)
    } else if status.metadata().contains_key(RETIRED) {
        CallError::Retired(message)
    } else {
        match status.code() {
            Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied => {
                CallError::Refused(message)
            }
            Code::Unimplemented => {
                CallError::Refused(format!("{addr} is not an orch server: {message}"))
            }
            _ => CallError::Unknown(format!("{addr}: {message}")),
        }
    }
}

impl From<PeerStatus> for StatusReply {
    fn from(status: PeerStatus) -> Self {
        Self {
            server: Some(status.server.into()),
            cluster_id: status.cluster_id,
            term: status.term,
            leader: status.leader.map(Into::into),
            last_log_index: status.last_log_index,
            applied_index: status.applied_index,
            checksum: status.checksum,
            checksum_index: status.checksum_index,
            version: status.version,
            format: status.format,
            zk_addr: status.zk.plain.unwrap_or_default(),
            zk_tls_addr: status.zk.tls.unwrap_or_default(),
            clock_offset_ms: status.clock_offset,
        }
    }
}

impl TryFrom<StatusReply> for PeerStatus {
    type Error = NameError;

    fn try_from(reply: StatusReply) -> Result<Self, NameError> {
        let server = reply.server.map(Server::try_from).ok_or(NameError::Empty)??;
        Ok(Self {
            server,
            cluster_id: reply.cluster_id,
            term: reply.term,
            leader: reply.leader.map(Server::try_from).transpose()?,
            last_log_index: reply.last_log_index,
            applied_index: reply.applied_index,
            checksum: reply.checksum,
            checksum_index: reply.checksum_index,
            version: crate::state::format::release(reply.version, reply.format),
            format: reply.format,
            clock_offset: reply.clock_offset_ms,
            zk: ZkAddrs {
                plain: Some(reply.zk_addr).filter(|addr| !addr.is_empty()),
                tls: Some(reply.zk_tls_addr).filter(|addr| !addr.is_empty()),
            },
        })
    }
}
