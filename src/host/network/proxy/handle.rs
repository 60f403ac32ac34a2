//! Starts and stops a proxy, and has the state that its threads share.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::checks::CheckTable;
use super::error_log::ErrorLog;
use super::listeners::ProxyListener;
use super::rules::RuleState;
use super::table::RoutingTable;
use super::workers::WorkerPool;
use super::{Certificates, reconciler};
use crate::access_log::AccessLog;
use crate::env::Env;
use crate::limits::PROXY_CONNECTIONS_MAX;
use crate::model::proxy::Config;
use crate::services::Services;

/// A running proxy. Clones refer to the same one.
#[derive(Debug, Clone)]
pub struct Proxy(pub(super) Arc<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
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
    pub(super) tasks: TaskTracker,
    pub(super) checks: CheckTable,
    pub(super) errors: ErrorLog,
    /// A request waits for the first replica of a service.
    pub(super) held: Notify,
    pub(super) rules: RuleState,
    pub(super) started: Instant,
    /// No new connections, and no new requests on those that are open.
    pub(super) stop: CancellationToken,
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
            connections_max,
            config,
            services,
            certificates,
            table: ArcSwap::default(),
            listeners: Mutex::default(),
            workers: OnceLock::new(),
            connections: Arc::new(Semaphore::new(connections_max)),
            tasks: TaskTracker::new(),
            checks: CheckTable::default(),
            errors: ErrorLog::default(),
            held: Notify::new(),
            started: Instant::now(),
            stop: CancellationToken::new(),
        }));
        tokio::spawn(reconciler::run(this.0.clone()));
        this
    }

    /// Closes all ports, and waits a limited time for open connections to drain.
    pub async fn stop(&self) {
        self.0.stop.cancel();
        self.0.listeners.lock().clear();
        self.0.tasks.close();
        let drain = self.0.config.timeouts.drain;
        if timeout(drain, self.0.tasks.wait()).await.is_err() {
            let left = self.0.tasks.len();
            tracing::warn!(
                "closing {left} connections that did not end within {} s",
                drain.as_secs()
            );
        }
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
