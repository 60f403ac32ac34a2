//! The data path of cluster networks: a WireGuard tunnel, routes and a packet filter.
//!
//! Containers are ports of one bridge whose subnet is the whole range. The bridge forwards nothing:
//! the host answers all ARP requests and routes each packet, to another port or into the tunnel.
//! `filter` marks what is allowed, and `routing` routes only marked packets, so that a host whose
//! firewall rules were flushed is closed. Every call blocks, and acts in the network namespace of
//! its thread. `nat` translates service addresses, `connections` resets sockets whose peer is gone,
//! `ipv6` gives containers a way out, and `probes` test the path of containers.
//!
//! Never names another package of orch. Start at `Overlay`.

mod types;
mod netlink;
mod links;
mod routing;
mod namespace;
mod nftables;
mod conntrack;
mod nat;
mod filter;
mod connections;
mod iptables;
mod ipv6;
mod kernel;
mod sessions;
mod userspace;
mod ping;
mod probes;
mod host;
pub mod testbed;
#[cfg(test)]
mod tests;

pub use host::{DetachedTunnel, Overlay, can_enter_namespaces, remove, support};
pub use ipnet::Ipv4Net;
pub use iptables::isolates_ipv6;
pub use netlink::{Attributes, read_replies};
pub use routing::{check_range, route_collisions};
pub use types::{
    BRIDGE, Backend, Config, ContainerProcess, HostFault, MTU, Network, OUTSIDE_BRIDGE,
    OUTSIDE_IPV6_BRIDGE, OUTSIDE_IPV6_SUBNET, PathCheck, Peer, PeerStatus, PrivateKey, PublicKey,
    Status, Topology, node_address,
};
