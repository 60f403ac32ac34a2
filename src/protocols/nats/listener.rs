//! Accepts the connections of clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::task::TaskTracker;

use crate::connection;
use crate::consensus::controller::Supervisor;
use crate::control::Context;
use crate::endpoint::NatsEndpoint;
use crate::limits::{NATS_CONNECTIONS_MAX, RPC_MESSAGE_BYTES_MAX};
use crate::net::Listener;
use crate::peers::{PeerDialer, PeerService};
use crate::rpc::v1::nats_server::NatsServer;

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The parts of an endpoint that its server runs.
pub struct NatsParts {
    /// `host:port` at which clients reach this server.
    pub client_addr: String,
    /// The service for the server's gRPC listener.
    pub service: NatsServer<PeerService>,
    /// Serves clients until `context.stop`.
    pub serving: BoxFuture<'static, ()>,
}

/// Begins to connect to the other servers.
pub fn start(
    listener: Listener,
    addr: SocketAddr,
    context: Context,
    supervisor: &Supervisor,
) -> NatsParts {
    let endpoint = Arc::new(NatsEndpoint::new(&context.consensus, addr, &context.stop));
    supervisor.spawn(PeerDialer(endpoint.clone()));
    let service = NatsServer::new(PeerService(endpoint.clone()));
    NatsParts {
        client_addr: endpoint.client_addr.clone(),
        service: service.max_decoding_message_size(RPC_MESSAGE_BYTES_MAX),
        serving: Box::pin(serve(endpoint, listener, context)),
    }
}

async fn serve(endpoint: Arc<NatsEndpoint>, mut listener: Listener, context: Context) {
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = context.stop.cancelled() => break,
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
        let serving = connection::serve(endpoint.clone(), context.clone(), stream, from);
        connections.spawn(async move {
            serving.await;
            drop(permit);
        });
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}
