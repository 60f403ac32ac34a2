//! The two health paths of a proxy, for keepalived and for balancers in front.
//!
//! A proxy that has lost the servers may still have the right routes. So the first path fails only
//! if no replica answers either, and the second lets a balancer prefer a proxy that is up to date.

use std::net::SocketAddr;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::{Response, StatusCode};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::Shared;
use super::bodies::ResponseBody;
use super::error::text_response;
use crate::model::expose::Mode;

const HEALTH_PATH: &str = "/.well-known/orch-proxy";
const CONNECTED_PATH: &str = "/.well-known/orch-proxy/connected";
/// How long the paths fail before a stop closes the ports, so that a balancer notices it first.
const STOP_NOTICE: Duration = Duration::from_secs(8);
/// A balancer is assumed to be in front for this long after a request for one of the paths.
const BALANCER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the result of a probe is used, since any client can cause one.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBES_AT_ONCE: usize = 64;

#[derive(Debug, Default)]
pub(super) struct ProxyHealth {
    asked_at: Mutex<Option<Instant>>,
    last_probe: tokio::sync::Mutex<ReplicaProbe>,
}

#[derive(Debug, Default)]
struct ReplicaProbe {
    ended_at: Option<Instant>,
    /// The replica that has accepted a connection.
    answered: Option<SocketAddr>,
}

impl ProxyHealth {
    /// How long a stopping proxy has to continue for a balancer in front.
    pub(super) fn stop_notice(&self) -> Duration {
        let is_watched = self.asked_at.lock().is_some_and(|at| at.elapsed() < BALANCER_TIMEOUT);
        if is_watched { STOP_NOTICE } else { Duration::ZERO }
    }
}

/// The response, if this is one of the paths.
pub(super) async fn respond(shared: &Shared, path: &str) -> Option<Response<ResponseBody>> {
    if path != HEALTH_PATH && path != CONNECTED_PATH {
        return None;
    }
    *shared.health.asked_at.lock() = Some(Instant::now());
    let is_lost = shared.services.has_lost_servers();
    let problem = if shared.tasks.is_draining() {
        "stopping\n"
    } else if is_lost && path == CONNECTED_PATH {
        "not connected to a server\n"
    } else if is_lost && !Box::pin(any_route_answers(shared)).await {
        "not connected to a server, and no route answers\n"
    } else {
        return Some(text_response(StatusCode::OK, "ready\n"));
    };
    Some(text_response(StatusCode::SERVICE_UNAVAILABLE, problem))
}

/// Connects to replicas, since a proxy that has been taken out has no traffic to judge them by.
async fn any_route_answers(shared: &Shared) -> bool {
    let mut probe = shared.health.last_probe.lock().await;
    if probe.ended_at.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
        let table = shared.table.load_full();
        let is_udp_only = table.all().iter().all(|backend| backend.exposed.mode == Mode::Udp);
        let now = shared.now();
        let mut addresses = Vec::new();
        for backend in table.all() {
            if is_udp_only || backend.exposed.mode != Mode::Udp {
                let pool = backend.replicas.load();
                let available = pool.all().filter(|replica| replica.is_available(now));
                addresses.extend(available.map(|replica| replica.address));
            }
        }
        probe.answered = if is_udp_only {
            // UDP can't be probed, so only the refusals of its traffic count.
            addresses.first().copied()
        } else {
            first_to_accept(probe.answered, addresses).await
        };
        probe.ended_at = Some(Instant::now());
    }
    probe.answered.is_some()
}

/// Tries the one that accepted last time alone, so that a probe usually takes one connection.
async fn first_to_accept(last: Option<SocketAddr>, all: Vec<SocketAddr>) -> Option<SocketAddr> {
    if let Some(last) = last
        && all.contains(&last)
        && connect(last).await.is_some()
    {
        return Some(last);
    }
    let mut attempts = stream::iter(all).map(connect).buffer_unordered(PROBES_AT_ONCE);
    while let Some(accepted) = attempts.next().await {
        if accepted.is_some() {
            return accepted;
        }
    }
    None
}

async fn connect(address: SocketAddr) -> Option<SocketAddr> {
    timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    Some(address)
}
