//! The ports of a server that waits for its cluster: it is alive, and reports why it is not ready.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::header::CONTENT_TYPE;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use crate::auth::sniff::sniff;
use crate::limits::{HANDSHAKE_TIMEOUT_MS, HANDSHAKES_MAX};
use crate::net::{Connection, Listener};

/// Delay after an error of the listener, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Handles connections until it is dropped, which ends them and leaves the listener open.
pub(super) async fn serve<F: Future<Output = io::Result<()>>>(
    listener: &mut Listener,
    handle: impl Fn(Connection, SocketAddr) -> F,
) -> Infallible {
    let limit = Duration::from_millis(HANDSHAKE_TIMEOUT_MS);
    let mut open = FuturesUnordered::<tokio::time::Timeout<F>>::new();
    loop {
        let may_accept = open.len() < HANDSHAKES_MAX;
        let accepted = tokio::select! {
            biased;
            Some(_) = open.next() => continue,
            accepted = listener.accept(), if may_accept => accepted,
        };
        match accepted {
            Ok((stream, from)) => open.push(tokio::time::timeout(limit, handle(stream, from))),
            Err(error) => {
                tracing::warn!(%error, "can't accept a connection");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Answers one request to the API.
pub(super) async fn answer(
    acceptor: &TlsAcceptor,
    stream: Connection,
    reason: &watch::Sender<String>,
) -> io::Result<()> {
    let (tls, stream) = sniff(stream).await?;
    let stream: Connection =
        if tls { Box::new(acceptor.accept(stream).await?) } else { Box::new(stream) };
    let reason = reason.borrow().clone();
    let service = service_fn(move |request: Request<Incoming>| {
        std::future::ready(response(request.uri().path(), &reason))
    });
    let served =
        http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service);
    served.await.map_err(io::Error::other)
}

fn response(path: &str, reason: &str) -> http::Result<Response<String>> {
    if path == "/healthz" {
        return Ok(Response::new("ok\n".to_owned()));
    }
    let problem = serde_json::json!({
        "type": "urn:orch:problem:no_leader",
        "title": "No leader",
        "status": 503,
        "detail": reason,
        "code": "no_leader",
    });
    let response = Response::builder().status(503);
    response.header(CONTENT_TYPE, "application/problem+json").body(problem.to_string())
}
