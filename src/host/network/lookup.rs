//! Finds the addresses of nodes and servers that are known only by name, for example because an
//! agent of an earlier release reports no address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use tokio::time::{sleep, timeout};

use crate::rpc::v1;
use crate::services::Services;

/// Timeout for the lookup of one name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long services wait for the addresses of new names. It is short, so that a slow resolver does
/// not hold back the services whose addresses are known.
const NEW_HOSTS_TIMEOUT: Duration = Duration::from_secs(1);
/// Changes of services wait for a round of lookups, so names that time out must not queue up.
const CONCURRENT_LOOKUPS: usize = 16;

/// Each host with its addresses; none if the lookup has failed.
fn resolve(hosts: BTreeSet<String>) -> impl Stream<Item = (String, Vec<IpAddr>)> {
    let look_up = |host: String| async move {
        let found = match timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host.clone(), 0))).await
        {
            Ok(Ok(found)) => found.map(|address| address.ip()).collect(),
            Ok(Err(_)) | Err(_) => Vec::new(),
        };
        (host, found)
    };
    stream::iter(hosts).map(look_up).buffer_unordered(CONCURRENT_LOOKUPS)
}

/// Looks up all names. One that is not found keeps its earlier addresses.
pub(crate) async fn look_up_all(services: &Services) {
    let mut hosts: BTreeMap<_, _> = resolve(services.named_hosts()).collect().await;
    for (host, found) in hosts.iter_mut().filter(|(_, found)| found.is_empty()) {
        *found = services.read().addresses(host);
    }
    let unresolved: Vec<_> = hosts.iter().filter(|(_, found)| found.is_empty()).collect();
    if let Some((first, _)) = unresolved.first() {
        tracing::warn!(
            count = unresolved.len(),
            %first,
            "can't resolve the host names of some nodes or servers; add them to DNS or /etc/hosts"
        );
    }
    services.set_addresses(hosts);
}

/// Looks up those of `hosts` that never were. What is not found in time is left to [`look_up_all`].
pub(crate) async fn look_up_new(services: &Services, mut hosts: BTreeSet<String>) {
    hosts.retain(|host| services.read().needs_lookup(host));
    if hosts.is_empty() {
        return;
    }
    let mut found: BTreeMap<_, _> =
        resolve(hosts).take_until(sleep(NEW_HOSTS_TIMEOUT)).collect().await;
    found.retain(|_, addresses| !addresses.is_empty());
    services.add_addresses(found);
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
            hosts.extend(all.filter(|host| known.needs_lookup(host)).cloned());
        }
    }
    look_up_new(services, hosts).await;
    services.apply(message);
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
}
