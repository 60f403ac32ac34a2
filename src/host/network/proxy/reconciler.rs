//! Reconciles the proxy with the copy of all services: changed replicas apply to the next request;
//! a change of exposed ports rebuilds the routing table and opens and closes listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::Shared;
use super::clients::ListenerKind;
use super::listening::listeners::ProxyListener;
use super::listening::socket_store;
use super::replicas::backend::{Backend, ReplicaPool};
use super::replicas::replica::Replica;
use super::routing::table::RoutingTable;
use crate::lookup::look_up_new;
use crate::model::proxies::expose::{ExposeSpec, Mode};
use crate::services::{ChangedServices, Service, ServiceCatalog};

/// Backends by project and job.
type Backends = BTreeMap<(String, String), Vec<Arc<Backend>>>;

/// How long a new proxy waits for the first certificates.
const FIRST_CERTIFICATES_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps a proxy up to date until it stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let change_feed = shared.services.subscribe();
    let mut backends = Backends::new();
    let mut changed = ChangedServices { all: true, ..ChangedServices::default() };
    // The time below counts only once a server has answered, or an earlier process has left a copy.
    while !shared.services.is_populated() {
        if shared.closed.run_until_cancelled(change_feed.next()).await.is_none() {
            return;
        }
    }
    // Without its nodes' addresses, a service would answer 503.
    look_up_new(&shared.services, shared.services.named_hosts()).await;
    // The first clients of a new proxy shall not see certificates that they don't trust.
    let _ = timeout(FIRST_CERTIFICATES_TIMEOUT, shared.certificates.wait_until_loaded()).await;
    loop {
        reconcile(&shared, &mut backends, changed);
        socket_store::close_inherited_sockets();
        changed = loop {
            tokio::select! {
                biased;
                () = shared.closed.cancelled() => return,
                changed = change_feed.next() => break changed,
                () = shared.reconcile_requested.notified() => {
                    for request in std::mem::take(&mut *shared.reconcile_requests.lock()) {
                        let _ = request.send(());
                    }
                }
            }
        };
    }
}

fn reconcile(shared: &Arc<Shared>, backends: &mut Backends, changed: ChangedServices) {
    let mut is_new = false;
    let mut is_shared = false;
    {
        let known = shared.services.read();
        let mut jobs = changed.jobs;
        if changed.all {
            jobs = backends.keys().cloned().collect();
            let exposed =
                known.all_services().filter(|(_, _, service)| !service.exposed.is_empty());
            jobs.extend(exposed.map(|(project, job, _)| (project.to_owned(), job.to_owned())));
        }
        for id in jobs {
            let service = known.service(&id.0, &id.1).filter(|service| !service.exposed.is_empty());
            // Also for a service of other proxies: a check needs a report from each.
            if let Some(service) = service.filter(|service| service.check_round > 0) {
                shared.checks.add(&id, service.check_round);
            }
            if service.is_none() && !backends.contains_key(&id) {
                continue;
            }
            let before = backends.remove(&id).unwrap_or_default();
            let now = service
                .map_or_else(Vec::new, |service| exposed_backends(shared, &id, service, &before));
            is_new |= now.len() != before.len()
                || now.iter().zip(&before).any(|(now, before)| !Arc::ptr_eq(now, before));
            is_shared |= now.iter().chain(&before).any(|backend| backend.exposed.share.is_some());
            for backend in now.iter().filter(|backend| backend.exposed.share.is_none()) {
                set_replicas(&known, backend, &[]);
            }
            if !now.is_empty() {
                backends.insert(id, now);
            }
        }
        if is_shared {
            set_shared_replicas(&known, backends);
        }
        shared.checks.sync(&known, backends.values().flatten());
    }
    if is_new {
        let table = Arc::new(RoutingTable::new(backends.values().flatten()));
        // First, so that a new port's first client finds its service.
        shared.table.store(table.clone());
        sync_listeners(shared, &table);
    }
}

/// The backends of a service that this proxy serves. Those whose settings are unchanged are reused.
fn exposed_backends(
    shared: &Shared,
    (project, job): &(String, String),
    service: &Service,
    before: &[Arc<Backend>],
) -> Vec<Arc<Backend>> {
    let own = service.exposed.iter().filter(|(_, how)| how.is_served_by(&shared.config.groups));
    let backend = |(port, how): (&_, &ExposeSpec)| {
        let port: &crate::model::name::PortName = port;
        let known = before.iter().find(|backend| backend.port == port.as_str());
        let mut how = how.clone();
        how.rules.access_log |= shared.config.access_log;
        match known {
            Some(known) if known.exposed == how => known.clone(),
            _ => {
                let counts = known.map(|known| known.counts.clone()).unwrap_or_default();
                let new = Backend::new((project, job, port.as_str()), how, counts);
                // Pooled connections were opened by the earlier rules.
                if let Some(known) = known.filter(|known| known.exposed.rules == new.exposed.rules)
                {
                    new.replicas.store(known.replicas.load_full());
                }
                Arc::new(new)
            }
        }
    };
    own.map(backend).collect()
}

/// Gives each backend that shares a host name or port with others the replicas of all.
fn set_shared_replicas(known: &ServiceCatalog, backends: &Backends) {
    let mut groups: BTreeMap<_, Vec<&Backend>> = BTreeMap::new();
    for backend in backends.values().flatten() {
        if let Some(name) = &backend.exposed.share {
            groups.entry((&backend.project, name)).or_default().push(backend);
        }
    }
    for group in groups.values() {
        for backend in group {
            let shares = |other: &&Backend| {
                other.job != backend.job
                    && backend.exposed.rules.may_serve(&other.exposed.rules)
                    && backend.exposed.route_keys().any(|at| other.exposed.has_route(&at))
            };
            set_replicas(known, backend, &group.iter().copied().filter(shares).collect::<Vec<_>>());
        }
    }
}

/// Sets a backend's replicas: its own, and those of `others`. Replicas that it already had keep
/// their connections.
fn set_replicas(known: &ServiceCatalog, backend: &Backend, others: &[&Backend]) {
    let before = backend.replicas.load();
    let with_port = |of: &Backend| {
        let service = known.service(&of.project, &of.job)?;
        let is_port = |port: &crate::services::CatalogPort| {
            port.udp == (of.exposed.mode == Mode::Udp) && port.name == of.port
        };
        Some((service, service.ports.iter().position(is_port)?))
    };
    let Some((service, port)) = with_port(backend) else { return };
    let all = others.iter().copied().filter_map(with_port).chain([(service, port)]);
    let mut all: Vec<_> = all.filter(|(of, _)| !of.replicas.is_empty()).collect();
    let is_lost = all.iter().all(|(of, _)| of.is_lost);
    all.retain(|(of, _)| of.is_lost == is_lost);
    let mut usual = Vec::new();
    let mut canaries = Vec::new();
    let mut has_unresolved = false;
    let all =
        all.into_iter().flat_map(|(of, port)| of.replicas.iter().map(move |one| (of, one, port)));
    for (of, replica, port) in all {
        let published = replica.ports.iter().find(|(at, ..)| *at == port);
        let Some((_, number, host)) = published else { continue };
        let host = host.as_ref().unwrap_or(&replica.host);
        let Some(address) = known.replica_address(of, host, &of.ports[port], *number) else {
            has_unresolved |= !host.is_empty();
            continue;
        };
        let same = |old: &&Arc<Replica>| old.alloc == replica.alloc && old.address == address;
        let old = before.all().find(same).cloned();
        let new = || {
            Replica::new(
                replica.alloc,
                replica.index,
                address,
                crate::proxy::handle::worker_count(),
            )
            .into()
        };
        let group =
            if replica.canary && service.canary_share > 0 { &mut canaries } else { &mut usual };
        group.push(old.unwrap_or_else(new));
    }
    let share = usize::from(service.canary_share);
    let now = ReplicaPool { stable: usual, canaries, share, has_unresolved, is_lost };
    backend.replicas.store(Arc::new(now));
    backend.release_held();
}

/// Opens the ports that the table needs, and closes the others.
pub(super) fn sync_listeners(shared: &Arc<Shared>, table: &RoutingTable) {
    let http = shared.config.http_port;
    let https = shared.config.https_port;
    let named = [(http, ListenerKind::Http), (https, ListenerKind::Https)];
    let named = named.into_iter().filter(|(port, _)| table.has_names() && *port > 0);
    // Those with a name come last: they win if both want the same port.
    let services = table.ports.keys().map(|port| (*port, ListenerKind::Service(*port)));
    // For the health endpoint, unless a service has that port.
    let health = (http > 0 && !table.all().is_empty()).then_some((http, ListenerKind::Http));
    let udp = table.udp_ports.keys().map(|port| (*port, ListenerKind::Udp));
    let all = health.into_iter().chain(services).chain(named).chain(udp);
    let wanted: BTreeMap<_, _> =
        all.map(|(port, kind)| ((port, kind == ListenerKind::Udp), kind)).collect();
    let mut listeners = shared.listeners.lock();
    if shared.closed.is_cancelled() {
        return;
    }
    listeners.retain(|port, listener| wanted.get(port) == Some(&listener.kind));
    let open: BTreeSet<_> = listeners.keys().copied().collect();
    for (port, kind) in wanted.into_iter().filter(|(port, _)| !open.contains(port)) {
        listeners.insert(port, ProxyListener::open(shared, port.0, kind));
    }
}
