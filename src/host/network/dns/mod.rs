//! A DNS server for one host and its containers: answers names of services from the copy, and
//! forwards all others to the host's resolvers.
//!
//! Start at `answer` for the responses, at `names` for how names are resolved.

mod answer;
mod bridge;
mod listener;
mod members;
mod names;
mod snapshot;
mod upstream;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub use self::answer::{QueryContext, QueryOutcome, answer};
pub use self::bridge::Bridge;
pub use self::snapshot::{DnsRevision, DnsSnapshot};
use self::upstream::Upstreams;
pub use self::upstream::{resolver_options, search_domains};
use crate::clock::SharedClock;
use crate::limits::{DNS_CONNECTIONS_MAX, DNS_FORWARDS_MAX};
use crate::model::nodes::agent::{DnsListen, LegacyDomain};
use crate::net::own_addresses;
use crate::services::Services;

/// Where this host finds the server, unless `--dns-addr` says otherwise. systemd-resolved has 127.0.0.53
/// and 127.0.0.54.
pub const OWN_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 53, 53, 53));
const PORT: u16 = 53;
/// Members of cluster networks search `orch-member.PROJECT.orch`, so that a short name differs from
/// a full one. It has no underscore, since older resolvers refuse such a host name.
pub const SHORT_LABEL: &str = "orch-member";

/// A running DNS server. Clones refer to the same one.
#[derive(Debug, Clone)]
pub struct Dns(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    choice: DnsListen,
    legacy: LegacyDomain,
    services: Services,
    clock: SharedClock,
    upstreams: Upstreams,
    bridge: Mutex<Bridge>,
    members: Mutex<members::NetworkNames>,
    /// The addresses to listen on, and whether each is bound.
    listeners: Mutex<BTreeMap<SocketAddr, bool>>,
    forwards: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Dns {
    /// Serves until `stop`. Binding an address is retried until it succeeds.
    pub fn start(
        choice: DnsListen,
        legacy: LegacyDomain,
        services: Services,
        clock: SharedClock,
        stop: CancellationToken,
    ) -> Self {
        let at = match &choice {
            DnsListen::Standard => vec![SocketAddr::new(OWN_ADDRESS, PORT)],
            DnsListen::At(addresses) => addresses.clone(),
            DnsListen::None => Vec::new(),
        };
        let this = Self(Arc::new(Shared {
            choice,
            legacy,
            services,
            clock,
            upstreams: Upstreams::default(),
            bridge: Mutex::default(),
            members: Mutex::default(),
            listeners: Mutex::default(),
            forwards: Arc::new(Semaphore::new(DNS_FORWARDS_MAX)),
            connections: Arc::new(Semaphore::new(DNS_CONNECTIONS_MAX)),
            stop,
        }));
        at.into_iter().for_each(|address| this.open(address, false));
        this
    }

    fn open(&self, address: SocketAddr, is_bridge: bool) {
        if let Entry::Vacant(slot) = self.0.listeners.lock().entry(address) {
            slot.insert(false);
            tokio::spawn(listener::run(self.0.clone(), address, is_bridge));
        }
    }

    /// Records the engine's networks, and serves containers on the bridge.
    pub fn set_bridge(&self, bridge: Bridge) {
        if let (DnsListen::Standard, Some(gateway)) = (&self.0.choice, bridge.gateway) {
            self.open(SocketAddr::new(gateway, PORT), true);
        }
        *self.0.bridge.lock() = bridge;
    }

    /// The address at which containers reach the server; none if they don't.
    pub fn container_address(&self) -> Option<IpAddr> {
        let gateway = self.0.bridge.lock().gateway?;
        let reaches = |(address, open): (&SocketAddr, &bool)| {
            let here = address.ip() == gateway || address.ip().is_unspecified();
            *open && here && address.port() == PORT
        };
        self.0.listeners.lock().iter().any(reaches).then_some(gateway)
    }
}

impl Shared {
    /// Whether a query comes from this host or one of its containers.
    fn is_local(&self, from: IpAddr) -> bool {
        let from = from.to_canonical();
        from.is_loopback()
            || self.member(from).is_some()
            || self.bridge.lock().subnets.iter().any(|subnet| subnet.contains(from))
            || own_addresses().contains(&from)
    }

    /// Whether this server listens on port 53 of an address: forwarding there would loop.
    fn is_own(&self, server: IpAddr) -> bool {
        let is_here = || server.is_loopback() || own_addresses().contains(&server);
        let answers = |slot: &SocketAddr| {
            let ip = slot.ip();
            slot.port() == PORT && (ip == server || (ip.is_unspecified() && is_here()))
        };
        self.listeners.lock().keys().any(answers)
    }
}
