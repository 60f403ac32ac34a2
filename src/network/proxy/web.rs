//! Serves a client's connection.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Shared;
use super::forward::{self, ClientConn};
use super::headers::ClientOrigin;
use super::listeners::ListenerKind;
use super::liveness::enable_keepalive;
use super::tcp;
use super::timeout_stream::TimeoutStream;
use super::workers::AcceptedConn;
use crate::limits::{PROXY_HEAD_BYTES_MAX, PROXY_HEADERS_MAX, PROXY_STREAMS_MAX};
use crate::model::expose::Mode;

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the head of a request, and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval of checks whether an HTTP/2 client is still there.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Serves a connection until it ends.
pub(super) async fn serve(shared: Arc<Shared>, thread: usize, accepted: AcceptedConn) {
    let AcceptedConn { stream, from, kind, permit } = accepted;
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    let _ = stream.set_nodelay(true);
    let _ = enable_keepalive(&stream, tcp::SILENCE_TIMEOUT);
    let Ok(local) = stream.local_addr() else { return };
    let address = from.ip().to_canonical();
    let text = |text: String| HeaderValue::try_from(text).unwrap_or(HeaderValue::from_static(""));
    let client = ClientConn {
        thread,
        address,
        local,
        last_request: Arc::default(),
        origin: ClientOrigin {
            address: text(address.to_string()),
            port: local.port().into(),
            proto: HeaderValue::from_static(if kind == ListenerKind::Https {
                "https"
            } else {
                "http"
            }),
            trusted: shared.config.trusted.iter().any(|range| range.contains(address)),
        },
        port: match kind {
            ListenerKind::Service(port) => Some(port),
            ListenerKind::Http | ListenerKind::Https => None,
        },
        shared,
    };
    match kind {
        ListenerKind::Http => http(client, stream).await,
        ListenerKind::Https => {
            let certificates = &client.shared.certificates;
            let accepted =
                timeout(HANDSHAKE_TIMEOUT, certificates.accept(&client.shared, stream)).await;
            match accepted {
                Ok(Ok(stream)) => http(client, stream).await,
                Ok(Err(error)) => tracing::trace!(%from, %error, "TLS did not begin"),
                Err(_) => {}
            }
        }
        ListenerKind::Service(port) => {
            let backend = client.shared.table.load().ports.get(&port).cloned();
            match backend {
                Some(backend) if backend.exposed.mode == Mode::Tcp => {
                    tcp::forward_connection(&client.shared, &backend, stream, address).await;
                }
                Some(_) => http(client, stream).await,
                None => {}
            }
        }
    }
    drop(permit);
}

async fn http(client: ClientConn, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        // `TimeoutStream` detects a client that has given up.
        .half_close(true)
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(PROXY_HEAD_BYTES_MAX)
        .max_headers(PROXY_HEADERS_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_INTERVAL)
        .max_concurrent_streams(PROXY_STREAMS_MAX)
        .max_header_list_size(PROXY_HEAD_BYTES_MAX as u32)
        .adaptive_window(true);
    let stream = TokioIo::new(TimeoutStream::new(stream, client.last_request.clone()));
    let client = Arc::new(client);
    let stop = client.shared.stop.clone();
    let service = service_fn(move |request| {
        let client = client.clone();
        async move { Ok::<_, Infallible>(forward::handle_request(client, request).await) }
    });
    let mut connection = std::pin::pin!(builder.serve_connection_with_upgrades(stream, service));
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::trace!(%error, "a connection failed");
    }
}
