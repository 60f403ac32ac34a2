//! Finds the addresses of nodes and servers that are known only by name.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::rpc::v1;
use crate::services::Services;

/// Timeout for the lookup of one name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long services wait for the addresses of new names. It is short, so that a slow resolver does
/// not hold back the services whose addresses are known.
const NEW_HOSTS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the addresses of a name are used before it is looked up again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The same for a name without an address, and for a node with a protected port's number.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
/// So that names that time out don't hold back the others for long.
const CONCURRENT_LOOKUPS: usize = 16;

/// Stores the addresses of each host as they arrive.
async fn look_up(services: &Services, hosts: BTreeSet<String>) {
    let one = |host: String| async move {
        let found = tokio::net::lookup_host((host.clone(), 0));
        let found = match timeout(LOOKUP_TIMEOUT, found).await {
            Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
        services.put_addresses(host, found);
    };
    stream::iter(hosts).for_each_concurrent(CONCURRENT_LOOKUPS, one).await;
}

/// Keeps the addresses of all names current, also while no server answers.
pub(crate) async fn refresh_addresses(services: &Services) {
    let mut refresh_at = Instant::now();
    let mut warned_of = BTreeSet::new();
    loop {
        let mut hosts = services.named_hosts();
        if refresh_at <= Instant::now() {
            refresh_at = Instant::now() + REFRESH_INTERVAL;
            services.keep_addresses_of(&hosts);
            warned_of.clear();
        } else {
            hosts = urgent_hosts(services);
        }
        look_up(services, hosts).await;
        let mut unresolved = services.named_hosts();
        unresolved.retain(|host| services.read().is_unresolved(host));
        if let Some(first) = unresolved.difference(&warned_of).next() {
            tracing::warn!(
                count = unresolved.len(),
                %first,
                "can't resolve the host names of some nodes or servers; add them to DNS or /etc/hosts"
            );
        }
        warned_of = unresolved;
        let is_urgent = !urgent_hosts(services).is_empty();
        let next = if is_urgent { Instant::now() + SHORT_INTERVAL } else { refresh_at };
        let _ = timeout_at(next, services.new_hosts.notified()).await;
    }
}

/// The names that are looked up after the short interval.
fn urgent_hosts(services: &Services) -> BTreeSet<String> {
    let mut hosts = services.named_hosts();
    if hosts.is_empty() {
        return hosts;
    }
    let known = services.read();
    let mut sensitive: BTreeSet<_> = known.protected_ports().map(|port| &port.host).collect();
    // If a name's address passes to the node of a protected port, requests for a replica with the
    // same number would arrive at that port.
    let numbers: BTreeSet<_> = known.protected_ports().map(|port| port.number).collect();
    for replica in known.all_services().flat_map(|(.., service)| &service.replicas) {
        if replica.ports.iter().any(|(_, number, _)| numbers.contains(&u32::from(*number))) {
            sensitive.insert(&replica.host);
        }
    }
    hosts.retain(|host| known.is_unresolved(host) || sensitive.contains(host));
    hosts
}

/// Looks up those of `hosts` that never were. What is not found in time is left to
/// [`refresh_addresses`].
pub(crate) async fn look_up_new(services: &Services, mut hosts: BTreeSet<String>) {
    hosts.retain(|host| services.read().needs_lookup(host));
    let _ = timeout(NEW_HOSTS_TIMEOUT, look_up(services, hosts)).await;
}

/// Applies a message once its new nodes have addresses. Otherwise a replica on such a node would
/// replace another one before it can be reached.
pub(crate) async fn look_up_and_apply(services: &Services, message: v1::Services) {
    let mut hosts = BTreeSet::new();
    {
        let known = services.read();
        for service in &message.services {
            let replicas = service.replicas.iter().chain(&service.not_ready);
            let protected = service.protected.iter().flat_map(|all| &all.ports);
            let all = replicas.map(|one| &one.host).chain(protected.map(|port| &port.host));
            hosts.extend(all.filter(|host| known.is_unresolved(host)).cloned());
        }
    }
    let had_unresolved = !hosts.is_empty();
    look_up_new(services, hosts).await;
    let is_last = !message.more;
    services.apply(message);
    if had_unresolved || (is_last && has_new_hosts(services)) {
        services.new_hosts.notify_one();
    }
}

fn has_new_hosts(services: &Services) -> bool {
    let named = services.named_hosts();
    let known = services.read();
    named.iter().any(|host| known.needs_lookup(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_localhost() -> v1::Services {
        let replicas = vec![v1::ServiceReplica { host: "localhost".into(), ..Default::default() }];
        let web = v1::Service { job: "web".into(), replicas, ..Default::default() };
        v1::Services { services: vec![web], ..Default::default() }
    }

    #[tokio::test]
    async fn a_replica_on_a_new_node_is_not_seen_before_its_address() {
        let services = Services::default();
        let mut applying = std::pin::pin!(look_up_and_apply(&services, on_localhost()));
        while futures::poll!(&mut applying).is_pending() {
            assert!(services.is_empty());
            tokio::task::yield_now().await;
        }
        assert_eq!(services.len(), 1);
        assert!(!services.read().addresses("localhost").is_empty());
    }

    #[test]
    fn names_without_an_address_and_those_with_a_protected_number_are_looked_up_soon() {
        let on = |(host, number): (&str, u32)| v1::ServiceReplica {
            host: host.into(),
            ports: vec![v1::ReplicaPort { number, ..Default::default() }],
            ..Default::default()
        };
        let ports = vec![v1::ProtectedPort { host: "protected".into(), number: 2, scope: 0 }];
        let web = v1::Service {
            replicas: [("known", 1), ("new", 1), ("failed", 1), ("same", 2), ("192.0.2.1", 2)]
                .map(on)
                .into(),
            protected: Some(v1::ProtectedAddresses { ports, ..Default::default() }),
            ..Default::default()
        };
        let services = Services::default();
        services.apply(v1::Services { services: vec![web], ..Default::default() });
        for host in ["known", "protected", "same"] {
            services.put_addresses(host.into(), vec![[192, 0, 2, 2].into()]);
        }
        for host in ["known", "failed"] {
            services.put_addresses(host.into(), Vec::new());
        }
        assert_eq!(Vec::from_iter(urgent_hosts(&services)), ["failed", "new", "protected", "same"]);
    }
}
