//! The streams between servers: one for each pair, opened by the server with the lower ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::endpoint::NatsEndpoint;
use crate::limits::{RPC_MESSAGE_BYTES_MAX, RPC_STREAM_WINDOW_BYTES};
use crate::link::Link;
use crate::net::{KeepAlive, MemberClient};
use crate::rpc::v1::NatsBatch;
use crate::rpc::v1::nats_client::NatsClient;
use crate::rpc::v1::nats_server::Nats;
use crate::rpc::v1::nats_update::Change;

/// For connecting, the first batch, and pings.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// For a server without the endpoint.
const REFUSED_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Implements `orch.v1.Nats`.
#[derive(Debug)]
pub struct PeerService(pub(crate) Arc<NatsEndpoint>);

#[tonic::async_trait]
impl Nats for PeerService {
    type RouteStream = BoxStream<'static, Result<NatsBatch, Status>>;

    async fn route(
        &self,
        request: Request<Streaming<NatsBatch>>,
    ) -> Result<Response<Self::RouteStream>, Status> {
        let (attached, batches) = outgoing(&self.0);
        tokio::spawn(receive(self.0.clone(), request.into_inner(), attached));
        Ok(Response::new(batches.map(Ok).boxed()))
    }
}

/// Keeps a stream open to each server with a higher ID.
pub(crate) struct PeerDialer(pub(crate) Arc<NatsEndpoint>);

impl Controller for PeerDialer {
    const NAME: &'static str = "nats";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let mut tasks: BTreeMap<String, AbortOnDropHandle<()>> = BTreeMap::new();
            loop {
                let me = self.0.consensus.me().id;
                let mut members = self.0.consensus.members();
                members.retain(|server| server.id > me);
                tasks.retain(|addr, task| {
                    !task.is_finished() && members.iter().any(|server| server.rpc_addr == *addr)
                });
                for server in members {
                    tasks.entry(server.rpc_addr).or_insert_with_key(|addr| {
                        AbortOnDropHandle::new(tokio::spawn(dial(self.0.clone(), addr.clone())))
                    });
                }
                sleep(RETRY_DELAY).await;
            }
        })
    }
}

async fn dial(endpoint: Arc<NatsEndpoint>, addr: String) {
    let members = MemberClient::new(&endpoint.consensus.env().members, PEER_TIMEOUT)
        .request_timeout(PEER_TIMEOUT)
        .keep_alive(KeepAlive::every(PEER_TIMEOUT))
        .window_bytes(RPC_STREAM_WINDOW_BYTES);
    let Ok(channel) = members.lazy(&addr) else { return };
    let mut client = NatsClient::new(channel).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX);
    let (attached, batches) = outgoing(&endpoint);
    match client.route(batches).await {
        Ok(response) => receive(endpoint, response.into_inner(), attached).await,
        Err(status) => {
            tracing::debug!(%addr, "no stream for NATS messages: {}", status.message());
            if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) {
                sleep(REFUSED_RETRY_DELAY).await;
            }
        }
    }
}

/// The batches for another server. A type of its own: with a bare `BoxStream`, the compiler can't
/// prove that a call's future is `Send`.
struct Batches(BoxStream<'static, NatsBatch>);

impl futures::Stream for Batches {
    type Item = NatsBatch;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<NatsBatch>> {
        self.0.poll_next_unpin(cx)
    }
}

/// This server's greeting, followed by the batches of the link once there is one.
fn outgoing(endpoint: &NatsEndpoint) -> (oneshot::Sender<Arc<Link>>, Batches) {
    let greeting = NatsBatch {
        cluster: endpoint.consensus.cluster_id(),
        server: endpoint.consensus.me().id,
        client_addr: endpoint.client_addr.clone(),
        updates: Vec::new(),
    };
    let (attached, link) = oneshot::channel::<Arc<Link>>();
    let batches = stream::once(link).flat_map(|link| {
        stream::unfold(link.ok(), |link: Option<Arc<Link>>| async move {
            let link = link?;
            let batch = link.next_batch().await?;
            Some((batch, Some(link)))
        })
    });
    (attached, Batches(stream::iter([greeting]).chain(batches).boxed()))
}

/// Removes a link with its subscriptions, however its task ends.
struct LinkGuard<'a>(&'a NatsEndpoint, &'a Link);

impl Drop for LinkGuard<'_> {
    fn drop(&mut self) {
        self.0.router().detach(self.1);
    }
}

async fn receive(
    endpoint: Arc<NatsEndpoint>,
    mut batches: Streaming<NatsBatch>,
    attached: oneshot::Sender<Arc<Link>>,
) {
    let Ok(Ok(Some(greeting))) = timeout(PEER_TIMEOUT, batches.message()).await else { return };
    let is_member = || endpoint.consensus.members().iter().any(|one| one.id == greeting.server);
    if greeting.cluster != endpoint.consensus.cluster_id() || !is_member() {
        return;
    }
    let link = endpoint.router().attach(greeting.server, greeting.client_addr.clone());
    let _guard = LinkGuard(&endpoint, &link);
    if attached.send(link.clone()).is_err() {
        return;
    }
    let read = async {
        while let Ok(Some(batch)) = batches.message().await {
            for update in batch.updates {
                let Some(mut change) = update.change else { continue };
                if let Change::Publish(message) = &mut change {
                    // Otherwise a queued message would keep its whole batch in memory.
                    message.headers = Bytes::copy_from_slice(&message.headers);
                    message.body = Bytes::copy_from_slice(&message.body);
                }
                endpoint.receive(&link, change);
                tokio::task::coop::consume_budget().await;
            }
        }
    };
    let removed = async {
        while is_member() {
            sleep(PEER_TIMEOUT).await;
        }
    };
    tokio::select! {
        () = read => {}
        () = removed => {}
        () = link.closed.cancelled() => {}
        () = endpoint.stop.cancelled() => {}
    }
}
