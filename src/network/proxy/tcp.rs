//! Plain TCP forwarding.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use super::Shared;
use super::backend::{Backend, PickContext, ReplicaGuard};

/// Bytes of a buffer, one for each direction.
const BUFFER_BYTES: usize = 16 << 10;
/// TCP keepalive: the idle time before the first probe, the number of probes, and their interval.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
const KEEPALIVE_PROBES: u32 = 4;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Copies in both directions until both have ended.
pub(super) async fn relay(
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    mut replica: impl AsyncRead + AsyncWrite + Unpin,
) {
    let done =
        copy_bidirectional_with_sizes(&mut client, &mut replica, BUFFER_BYTES, BUFFER_BYTES).await;
    if let Err(error) = done {
        tracing::trace!(%error, "a connection was cut off");
    }
}

/// Enables TCP keepalive, so that an idle connection to a dead peer is closed.
pub(super) fn enable_keepalive(stream: &TcpStream) {
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE);
    let _ = sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES);
    let _ = sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL);
}

/// Forwards a client's connection to a replica. Nothing was sent yet, so every replica may be
/// tried.
pub(super) async fn forward_connection(
    shared: &Arc<Shared>,
    backend: &Arc<Backend>,
    client: TcpStream,
    from: IpAddr,
) {
    let Some(entered) = backend.try_acquire() else {
        return backend.counts.refused.add(503);
    };
    let entered = Arc::new(entered);
    let mut failed = Vec::new();
    loop {
        let began = shared.now();
        let asking = PickContext { from, sticky_alloc: None, failed: &failed, now: began };
        let Some(replica) = backend.pick(asking) else {
            return backend.counts.refused.add(503);
        };
        let given = ReplicaGuard::new(entered.clone(), replica.clone());
        match replica.connect().await {
            Ok(stream) => {
                replica.record_success();
                replica.accepted.fetch_add(1, Relaxed);
                enable_keepalive(&stream);
                relay(client, stream).await;
                drop(given);
                return;
            }
            Err(error) => {
                tracing::debug!(service = backend.name(), %error, "a replica takes no connection");
                replica.record_failure(began, shared.now(), true);
                failed.push(replica.alloc);
            }
        }
    }
}
