//! `/healthz` and `/readyz` of agents and proxies.
//!
//! Both work without servers, so they stay ready when those are down: otherwise an outage of the
//! servers would take every proxy out of its load balancer. A proxy that serves nothing fails.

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
use crate::config::{JOINING_STATUS, ProcessConfig};
use crate::network::Services;
use crate::network::proxy::{Proxy, set_unit_status};

/// A further connection ends the oldest, so that idle ones can't block a probe. Internal.
const CONNECTIONS_MAX: usize = 64;
/// The size of a request's head. Internal.
const HEAD_BYTES_MAX: usize = 16 << 10;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What the readiness of a process depends on.
pub(super) struct Readiness {
    has_agent: bool,
    has_proxy: bool,
    stop: CancellationToken,
    /// Cancelled once a leader has registered the agent.
    pub(super) registered: CancellationToken,
    /// The proxy, with its copy of the services.
    pub(super) proxy: OnceLock<(Proxy, Services)>,
}

impl Readiness {
    pub(super) fn new(process: &ProcessConfig, stop: &CancellationToken) -> Arc<Self> {
        Arc::new(Self {
            has_agent: process.agent.is_some(),
            has_proxy: process.proxy.is_some(),
            stop: stop.clone(),
            registered: CancellationToken::new(),
            proxy: OnceLock::new(),
        })
    }

    fn why_not_joined(&self) -> Option<&'static str> {
        if self.has_proxy && !self.proxy.get().is_some_and(|(_, services)| services.is_populated())
        {
            Some("waiting for a server to send the services; see the log")
        } else if self.has_agent && !self.registered.is_cancelled() {
            Some("waiting for a leader to register this node; see the log")
        } else {
            None
        }
    }

    /// Shows in the status of its systemd unit that the process has not joined yet.
    pub(super) async fn report_joining(self: Arc<Self>) {
        if self.why_not_joined().is_some() && set_unit_status(JOINING_STATUS) {
            while self.why_not_joined().is_some() {
                tokio::time::sleep(JOIN_POLL_INTERVAL).await;
            }
            set_unit_status("");
        }
    }

    async fn why_not_ready(&self) -> Option<&'static str> {
        if self.stop.is_cancelled() {
            Some("stopping")
        } else if let Some(why) = self.why_not_joined() {
            Some(why)
        } else if !self.has_agent
            && let Some((proxy, _)) = self.proxy.get()
        {
            // An agent runs its replicas whether or not its proxy serves.
            proxy.why_not_ready().await
        } else {
            None
        }
    }

    async fn respond(&self, path: &str) -> Response<String> {
        let (status, text) = match path {
            "/healthz" => (StatusCode::OK, "ok"),
            "/readyz" => match self.why_not_ready().await {
                None => (StatusCode::OK, "ok"),
                Some(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
            },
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
        let readiness = readiness.clone();
        let path = request.uri().path().to_owned();
        async move { Ok::<_, Infallible>(readiness.respond(&path).await) }
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
    let _ = builder.serve_connection(TokioIo::new(stream), service).await;
}
