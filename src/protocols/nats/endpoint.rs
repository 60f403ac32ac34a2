//! The listener, and what its connections share.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::consensus::Consensus;
use crate::consensus::controller::Supervisor;
use crate::control::Context;
use crate::limits::{NATS_CONNECTIONS_MAX, RPC_MESSAGE_BYTES_MAX};
use crate::link::Link;
use crate::model::name::ProjectName;
use crate::net::Listener;
use crate::peers::{PeerDialer, PeerService};
use crate::router::{RouteOutcome, Router};
use crate::rpc::v1::NatsMessage;
use crate::rpc::v1::nats_server::NatsServer;
use crate::rpc::v1::nats_update::Change;
use crate::state::State;
use crate::{access, connection, lock};

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The NATS endpoint of one server.
#[derive(Debug)]
pub struct NatsEndpoint {
    pub(crate) consensus: Consensus,
    pub(crate) addr: SocketAddr,
    /// `host:port` at which clients reach this server.
    pub client_addr: String,
    pub(crate) stop: CancellationToken,
    router: Mutex<Router>,
}

impl NatsEndpoint {
    /// Begins to connect to the other servers.
    pub fn start(
        consensus: &Consensus,
        addr: SocketAddr,
        supervisor: &Supervisor,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        let api_addr = consensus.me().api_addr;
        let client_addr = match api_addr.rsplit_once(':') {
            Some((host, _)) if addr.ip().is_unspecified() => format!("{host}:{}", addr.port()),
            _ => addr.to_string(),
        };
        let (consensus, stop, router) = (consensus.clone(), stop.clone(), Mutex::default());
        let endpoint = Arc::new(Self { consensus, addr, client_addr, stop, router });
        supervisor.spawn(PeerDialer(endpoint.clone()));
        endpoint
    }

    /// The service for the server's gRPC listener.
    pub fn service(self: &Arc<Self>) -> NatsServer<PeerService> {
        NatsServer::new(PeerService(self.clone())).max_decoding_message_size(RPC_MESSAGE_BYTES_MAX)
    }

    /// Serves clients until the server stops.
    pub fn serve(
        self: Arc<Self>,
        mut listener: Listener,
        context: Context,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let connections = TaskTracker::new();
            loop {
                let accepted = tokio::select! {
                    () = self.stop.cancelled() => break,
                    accepted = listener.accept() => accepted,
                };
                let (stream, from) = match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        tracing::warn!(%error, "can't accept a NATS connection");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                        continue;
                    }
                };
                let permit = context.connection_permit(from.ip());
                if permit.is_none() || connections.len() >= NATS_CONNECTIONS_MAX {
                    tracing::debug!(%from, "closed a NATS connection: there are too many");
                    continue;
                }
                let (endpoint, context) = (self.clone(), context.clone());
                connections.spawn(async move {
                    connection::serve(endpoint, context, stream, from).await;
                    drop(permit);
                });
            }
            drop(listener);
            connections.close();
            connections.wait().await;
        })
    }

    pub(crate) fn router(&self) -> MutexGuard<'_, Router> {
        lock(&self.router)
    }

    pub(crate) fn state(&self) -> Arc<State> {
        self.consensus.views().borrow().state.clone()
    }

    /// Routes a message of a client, except to the connection `skip`.
    pub(crate) fn publish(&self, message: &NatsMessage, skip: Option<u64>) -> RouteOutcome {
        self.router().route(message, skip, &|project, subject| self.is_granted(project, subject))
    }

    pub(crate) fn receive(&self, link: &Arc<Link>, change: Change) {
        self.router().receive(link, change, &|project, subject| self.is_granted(project, subject));
    }

    fn is_granted(&self, project: &ProjectName, qualified: &str) -> bool {
        access::may_receive(&self.state(), project, qualified)
    }
}
