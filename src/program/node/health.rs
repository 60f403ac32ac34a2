//! `/healthz` and `/readyz` of agents and proxies.
//!
//! Both work without servers, so they stay ready when those are down: otherwise an outage of the
//! servers would take every proxy out of its load balancer.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::error::NodeError;
use crate::config::ProcessConfig;
use crate::network::Services;

/// A further connection ends the oldest, so that idle ones can't block a probe. Internal.
const CONNECTIONS_MAX: usize = 64;
/// The size of a request's head. Internal.
const HEAD_BYTES_MAX: usize = 16 << 10;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// What the readiness of a process depends on.
pub(super) struct Readiness {
    has_agent: bool,
    has_proxy: bool,
    stop: CancellationToken,
    /// Cancelled once a leader has registered the agent.
    pub(super) registered: CancellationToken,
    /// The proxy's copy of the services.
    pub(super) services: OnceLock<Services>,
}

impl Readiness {
    pub(super) fn new(process: &ProcessConfig, stop: &CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            has_agent: process.agent.is_some(),
            has_proxy: process.proxy.is_some(),
            stop: stop.clone(),
            registered: CancellationToken::new(),
            services: OnceLock::new(),
        })
    }

    fn why_not_ready(&self) -> Option<&'static str> {
        if self.stop.is_cancelled() {
            Some("stopping")
        } else if self.has_proxy && !self.services.get().is_some_and(Services::is_populated) {
            Some("waiting for a server to send the services; see the log")
        } else if self.has_agent && !self.registered.is_cancelled() {
            Some("waiting for a leader to register this node; see the log")
        } else {
            None
        }
    }

    fn respond(&self, path: &str) -> Response<String> {
        let (status, text) = match (path, self.why_not_ready()) {
            ("/healthz", _) | ("/readyz", None) => (StatusCode::OK, "ok"),
            ("/readyz", Some(why)) => (StatusCode::SERVICE_UNAVAILABLE, why),
            _ => (StatusCode::NOT_FOUND, "not found; use /healthz or /readyz"),
        };
        let mut response = Response::new(format!("{text}\n"));
        *response.status_mut() = status;
        response
    }
}

/// Answers probes on `addr`, if there is one, until the handle is dropped.
pub(super) async fn serve(
    addr: Option<SocketAddr>,
    readiness: Arc<Readiness>,
) -> Result<Option<AbortOnDropHandle<()>>, NodeError> {
    let Some(addr) = addr else { return Ok(None) };
    let failed = |source| NodeError::Listen { what: "probes", flag: "health-addr", addr, source };
    let listener = TcpListener::bind(addr).await.map_err(failed)?;
    Ok(Some(AbortOnDropHandle::new(tokio::spawn(accept(listener, readiness)))))
}

async fn accept(listener: TcpListener, readiness: Arc<Readiness>) {
    let mut open: Vec<AbortOnDropHandle<()>> = Vec::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        open.retain(|connection| !connection.is_finished());
        if open.len() >= CONNECTIONS_MAX {
            drop(open.remove(0));
        }
        open.push(AbortOnDropHandle::new(tokio::spawn(answer(stream, readiness.clone()))));
    }
}

async fn answer(stream: TcpStream, readiness: Arc<Readiness>) {
    let service = service_fn(move |request: Request<Incoming>| {
        std::future::ready(Ok::<_, Infallible>(readiness.respond(request.uri().path())))
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}
