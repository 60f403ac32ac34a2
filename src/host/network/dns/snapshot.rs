//! All that a DNS server knows, so that another process can continue in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::{Bridge, Dns};
use crate::clock::SharedClock;
use crate::model::networks::topology::{NetworkDelta, NodeAddressing, NodeTopology};
use crate::model::nodes::agent::DnsListen;
use crate::model::values::address::AddressRange;
use crate::services::Services;

/// Only the binary that has written it reads it.
#[derive(Debug, Serialize, Deserialize)]
pub struct DnsSnapshot {
    addresses: Vec<SocketAddr>,
    legacy: String,
    services: Vec<u8>,
    subnets: Vec<AddressRange>,
    own: NodeAddressing,
    networks: Vec<NetworkDelta>,
    with_services: BTreeSet<Ipv4Addr>,
}

/// Is equal while a [`DnsSnapshot`] would be, and costs much less.
#[derive(Debug, PartialEq, Eq)]
pub struct DnsRevision {
    addresses: Vec<SocketAddr>,
    services: (u64, BTreeMap<String, Vec<IpAddr>>),
    subnets: Vec<AddressRange>,
    topology: Arc<NodeTopology>,
    with_services: BTreeSet<Ipv4Addr>,
}

impl Dns {
    /// None if it has no open address.
    pub fn revision(&self) -> Option<DnsRevision> {
        let shared = &self.0;
        let listeners = shared.listeners.lock().clone();
        let addresses: Vec<_> = listeners
            .into_iter()
            .filter_map(|(address, is_open)| is_open.then_some(address))
            .collect();
        if addresses.is_empty() {
            return None;
        }
        let topology = shared.members.lock().topology.clone().unwrap_or_default();
        let users = shared.members.lock().with_services.clone();
        let with_services = users.lock().clone();
        let subnets = shared.bridge.lock().subnets.clone();
        let services = shared.services.revision();
        Some(DnsRevision { addresses, services, subnets, topology, with_services })
    }

    /// None if it has no open address.
    pub fn snapshot(&self) -> Option<DnsSnapshot> {
        let shared = &self.0;
        let DnsRevision { addresses, subnets, topology, with_services, .. } = self.revision()?;
        let networks = topology.networks.iter().map(|(id, one)| NetworkDelta::whole(id, one));
        Some(DnsSnapshot {
            addresses,
            legacy: shared.legacy.labels().join("."),
            services: shared.services.to_bytes(),
            subnets,
            own: topology.own,
            networks: networks.collect(),
            with_services,
        })
    }
}

impl DnsSnapshot {
    /// Answers as the server did, on each of its addresses as soon as that is free.
    pub fn serve(self, clock: SharedClock, stop: CancellationToken) {
        let services = Services::default();
        services.load_bytes(&self.services);
        let legacy = self.legacy.parse().unwrap_or_default();
        let dns = Dns::start(DnsListen::None, legacy, services, clock, stop);
        dns.set_bridge(Bridge { gateway: None, subnets: self.subnets });
        let mut topology = NodeTopology { own: self.own, ..NodeTopology::default() };
        let is_whole = self.networks.into_iter().all(|network| topology.apply(network));
        dns.0.members.lock().topology = is_whole.then(|| Arc::new(topology));
        dns.set_service_users(Arc::new(self.with_services.into()));
        self.addresses.into_iter().for_each(|address| dns.open(address, true));
    }
}
