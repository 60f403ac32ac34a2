//! Finds out, before each report, whether the proxy can serve its routes: it connects once to each new
//! replica, and calls each new address of `auth.forward`. What has worked is not tried again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::StreamExt as _;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Proxy;
use super::replicas::backend::Backend;
use super::replicas::replica::Replica;
use crate::model::name::{AllocId, JobId};
use crate::model::proxies::expose::Mode;

/// Attempts to connect at the same time. Internal.
const CONNECTS_MAX: usize = 256;

/// The result of [`Proxy::check_routes`]; `model/proxies/proxy` explains the fields.
#[derive(Debug, Default)]
pub struct RouteChecks {
    pub failing: BTreeSet<JobId>,
    pub unreached: BTreeSet<AllocId>,
    pub refused_auth: BTreeSet<JobId>,
}

async fn connect(replica: Arc<Replica>) {
    if tokio::net::TcpStream::connect(replica.address).await.is_ok() {
        replica.was_reached.store(true, Relaxed);
    }
}

fn job_of(backend: &Backend) -> Option<JobId> {
    Some(JobId { project: backend.project.parse().ok()?, name: backend.job.parse().ok()? })
}

impl Proxy {
    /// Checks the routes of all services that the proxy's copy has now. Takes at most about its
    /// timeout for connections.
    pub async fn check_routes(&self) -> RouteChecks {
        let shared = &self.0;
        let limit = shared.config.timeouts.connect;
        let (reconciled, is_reconciled) = oneshot::channel();
        shared.reconcile_requests.lock().push(reconciled);
        shared.reconcile_requested.notify_one();
        // A proxy that has no services yet has no routes either.
        let _ = timeout(limit, is_reconciled).await;
        let table = shared.table.load_full();
        let backends = || table.all().iter().filter(|backend| backend.exposed.mode != Mode::Udp);
        let mut new = Vec::new();
        for backend in backends() {
            let replicas = backend.replicas.load();
            new.extend(replicas.all().filter(|one| !one.was_reached.load(Relaxed)).cloned());
        }
        let connects = futures::stream::iter(new).for_each_concurrent(CONNECTS_MAX, connect);
        let calls = backends()
            .filter_map(|backend| Some(backend.rules.as_ref()?.check_auth(shared, backend)));
        let _ =
            timeout(limit, futures::future::join(connects, futures::future::join_all(calls))).await;

        let mut checks = RouteChecks { failing: self.failing_jobs(), ..RouteChecks::default() };
        for backend in backends() {
            let replicas = backend.replicas.load();
            let (reached, others): (Vec<_>, Vec<_>) =
                replicas.all().partition(|one| one.was_reached.load(Relaxed));
            if !reached.is_empty() {
                checks.unreached.extend(others.iter().map(|one| AllocId(one.alloc)));
            } else if !others.is_empty() {
                checks.failing.extend(job_of(backend));
            }
            if backend.rules.as_ref().is_some_and(|rules| rules.refuses_auth()) {
                checks.refused_auth.extend(job_of(backend));
            }
        }
        checks
    }

    /// The jobs with a port whose replicas were all ejected, and have not answered since.
    pub(super) fn failing_jobs(&self) -> BTreeSet<JobId> {
        let table = self.0.table.load();
        let failing = table.all().iter().filter(|backend| {
            let replicas = backend.replicas.load();
            // Only a response resets the end of an ejection to 0.
            replicas.all().next().is_some() && replicas.all().all(|one| !one.is_available(0))
        });
        failing.filter_map(|backend| job_of(backend)).collect()
    }
}
