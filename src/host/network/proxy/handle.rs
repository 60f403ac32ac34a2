//! Starts and stops a proxy, and has the state that its threads share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::counting::checks::CheckTable;
use super::error_log::ErrorLog;
use super::listening::drain::{ConnTracker, DrainSettings};
use super::listening::listeners::ProxyListener;
use super::listening::socket_store;
use super::listening::workers::WorkerPool;
use super::routing::health::ProxyHealth;
use super::routing::rules::RuleState;
use super::routing::table::RoutingTable;
use super::routing::tls_marker::TlsMarkers;
use super::{Certificates, reconciler};
use crate::access_log::AccessLog;
use crate::env::Env;
use crate::limits::PROXY_CONNECTIONS_MAX;
use crate::model::proxies::proxy::Config;
use crate::services::Services;

/// How long a stopping proxy waits for the replies to its last datagrams.
const LAST_REPLIES_DELAY: Duration = Duration::from_millis(100);

/// How long a proxy drains once its agent or server has stopped. It is well below the default of
/// `--node-timeout`.
const HOSTED_LAST_TIMEOUT: Duration = Duration::from_secs(3);

/// What a stopping proxy has to know of its process.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProxyStop {
    /// The process also has an agent or a server.
    pub is_hosted: bool,
    /// The process will replace its program, and call [`pass_sockets`](super::pass_sockets).
    pub is_upgrade: bool,
}

/// A running proxy. Clones refer to the same one.
#[derive(Debug, Clone)]
pub struct Proxy(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    /// Answered once the table has all changes of the services from before.
    pub(super) reconcile_requests: Mutex<Vec<tokio::sync::oneshot::Sender<()>>>,
    pub(super) reconcile_requested: tokio::sync::Notify,
    pub(super) config: Config,
    pub(super) services: Services,
    pub(super) certificates: Certificates,
    /// Where requests go.
    pub(super) table: ArcSwap<RoutingTable>,
    /// The ports that should be open, and whether each is UDP.
    pub(super) listeners: Mutex<BTreeMap<(u16, bool), ProxyListener>>,
    /// Started with the first port.
    pub(super) workers: OnceLock<WorkerPool>,
    /// Connections of clients.
    pub(super) connections: Arc<Semaphore>,
    pub(super) connections_max: usize,
    /// The connections and requests in flight.
    pub(super) tasks: ConnTracker,
    pub(super) health: ProxyHealth,
    pub(super) checks: CheckTable,
    pub(super) errors: ErrorLog,
    /// A request waits for the first replica of a service.
    pub(super) held: Notify,
    pub(super) rules: RuleState,
    pub(super) tls_markers: TlsMarkers,
    pub(super) started: Instant,
    /// The drain has begun: connections close after their requests.
    pub(super) stop: CancellationToken,
    /// The drain has ended: no port is open.
    pub(super) closed: CancellationToken,
}

impl Proxy {
    /// Starts forwarding traffic for the services that proxies of its groups serve.
    pub fn start(
        config: Config,
        services: Services,
        certificates: Certificates,
        env: &Env,
    ) -> Self {
        certificates.set_default(config.default_certificate.as_ref());
        // Each needs two files: one for the client, one for the replica.
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 3;
        let connections_max =
            PROXY_CONNECTIONS_MAX.min(usize::try_from(files).unwrap_or(usize::MAX)).max(1);
        let this = Self(Arc::new(Shared {
            rules: RuleState::new(&config, env),
            tls_markers: TlsMarkers::default(),
            connections_max,
            config,
            services,
            certificates,
            table: ArcSwap::default(),
            listeners: Mutex::default(),
            workers: OnceLock::new(),
            connections: Arc::new(Semaphore::new(connections_max)),
            tasks: ConnTracker::default(),
            health: ProxyHealth::default(),
            checks: CheckTable::default(),
            errors: ErrorLog::default(),
            held: Notify::new(),
            started: Instant::now(),
            reconcile_requests: Mutex::default(),
            reconcile_requested: tokio::sync::Notify::new(),
            stop: CancellationToken::new(),
            closed: CancellationToken::new(),
        }));
        tokio::spawn(reconciler::run(this.0.clone()));
        this
    }

    /// Serves until its connections have drained, for a limited time. Then it closes its ports, or
    /// leaves them to systemd for the next process if the configuration allows that.
    pub async fn stop(&self) {
        self.stop_with(ProxyStop::default(), std::future::ready(())).await;
    }

    /// Like [`Self::stop`], and serves until `others` has stopped the rest of the process. It does
    /// nothing if the proxy has stopped.
    pub async fn stop_with(&self, how: ProxyStop, others: impl Future<Output = ()>) {
        let shared = &self.0;
        if shared.closed.is_cancelled() {
            return;
        }
        let keeps_ports =
            shared.config.keeps_ports && (how.is_upgrade || socket_store::is_available());
        // Unless the next process takes over, a connection that waits would be reset. A refusal
        // lets its client try another proxy.
        let set_paused = |is_paused: bool| {
            if !is_paused {
                reconciler::sync_listeners(shared, &shared.table.load());
            } else if !keeps_ports {
                shared.listeners.lock().retain(|(_, is_udp), _| *is_udp);
            }
        };
        let drain = shared.config.timeouts.drain;
        let began = Instant::now();
        shared.stop.cancel();
        let settings = DrainSettings {
            notice: shared.health.stop_notice(),
            timeout: drain,
            last_timeout: if how.is_hosted { HOSTED_LAST_TIMEOUT } else { drain },
            closes_ports: !keeps_ports,
        };
        shared.tasks.drain(settings, others, set_paused).await;
        let left = shared.tasks.len();
        if left > 0 {
            tracing::warn!(
                "closing {left} connections that did not end within {} s",
                began.elapsed().as_secs()
            );
        }
        if !shared.table.load_full().udp_ports.is_empty() {
            sleep(LAST_REPLIES_DELAY).await;
        }
        shared.closed.cancel();
        let listeners = std::mem::take(&mut *shared.listeners.lock());
        if keeps_ports {
            let sockets = listeners.values().flat_map(ProxyListener::sockets).collect();
            if how.is_upgrade {
                socket_store::keep(sockets);
            } else if let Err(error) = socket_store::put(sockets) {
                tracing::warn!(%error, "can't leave the ports to systemd; they close until the next start");
            }
        }
        drop(listeners);
        self.0.rules.access_log.flush().await;
    }

    pub fn access_log(&self) -> AccessLog {
        self.0.rules.access_log.clone()
    }
}

impl Shared {
    /// Milliseconds since the start.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// How many threads a proxy has.
pub(super) fn worker_count() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
