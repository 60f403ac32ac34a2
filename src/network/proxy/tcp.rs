//! Plain TCP forwarding.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use super::Shared;
use super::backend::{Backend, PickContext, ReplicaGuard};
use super::replica_stream::ReplicaStream;

/// Bytes of a buffer, one for each direction.
const BUFFER_BYTES: usize = 16 << 10;
/// How long the host of a client, or of a replica behind a TCP port, may be silent.
pub(super) const SILENCE_TIMEOUT: Duration = Duration::from_secs(100);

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

/// Forwards a client's connection to a replica. Nothing was sent yet, so every replica may be
/// tried.
pub(super) async fn forward_connection(
    shared: &Arc<Shared>,
    backend: &Arc<Backend>,
    client: TcpStream,
    from: IpAddr,
) {
    let refuse = |why: &str| {
        backend.counts.refused.add(503);
        shared.errors.record(shared.now(), from, 503, &format!("{} {why}", backend.name()));
    };
    let Some(entered) = backend.try_acquire() else {
        return refuse("has reached max_requests");
    };
    let entered = Arc::new(entered);
    let mut failed = Vec::new();
    loop {
        let began = shared.now();
        let asking = PickContext { from, sticky_alloc: None, failed: &failed, now: began };
        let Some(replica) = backend.pick(asking) else {
            return refuse("has no replica that accepts a connection");
        };
        let given = ReplicaGuard::new(entered.clone(), replica.clone());
        let stream = replica.connect().await;
        match stream.and_then(|stream| ReplicaStream::for_streams(stream, SILENCE_TIMEOUT)) {
            Ok(stream) => {
                replica.record_success();
                replica.accepted.fetch_add(1, Relaxed);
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
