//! The settings, topology and status of a node's data path.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use std::{fmt, io};

use boringtun::x25519;
use ipnet::{Ipv4Net, Ipv6Net};
use ring::rand::{SecureRandom as _, SystemRandom};

/// The containers' bridge, which the engine creates.
pub const BRIDGE: &str = "orchnet-br";
/// The bridge through which they reach the outside.
pub const OUTSIDE_BRIDGE: &str = "orch-outside";
/// The one that has IPv6 too.
pub const OUTSIDE_IPV6_BRIDGE: &str = "orch-outside6";
/// Its unique local addresses, which each host masquerades. Engines before Docker 27 choose none.
pub const OUTSIDE_IPV6_SUBNET: Ipv6Net =
    Ipv6Net::new_assert(Ipv6Addr::new(0xfd6f, 0x7263, 0x6800, 0, 0, 0, 0, 0), 64);
pub(crate) const TUNNEL: &str = "orchnet-wg";
/// The MTU of containers, and the tunnel's largest.
pub const MTU: u32 = 1420;
/// The bit of a packet's mark that says that the filter has allowed it.
pub(crate) const MARK: u32 = 0x1000;
/// The longest silence of a tunnel, so that NAT routers and stateful firewalls keep its path.
pub(crate) const KEEPALIVE_SECONDS: u16 = 25;

/// A node's Curve25519 public key.
pub type PublicKey = [u8; 32];

/// A node's private key.
#[derive(Clone)]
pub struct PrivateKey(pub(crate) x25519::StaticSecret);

impl PrivateKey {
    /// A random key.
    pub fn generate() -> io::Result<Self> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("no random numbers"))?;
        Ok(Self::from_bytes(bytes))
    }

    /// The key of a key file.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes.into())
    }

    /// The bytes for a key file.
    pub fn to_bytes(&self) -> [u8; 32] {
        self.0.to_bytes()
    }

    /// The key that peers need.
    pub fn public(&self) -> PublicKey {
        x25519::PublicKey::from(&self.0).to_bytes()
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

/// The implementation of WireGuard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    Kernel,
    Userspace,
}

/// The settings of a node.
#[derive(Debug, Clone)]
pub struct Config {
    /// The addresses of the whole cluster.
    pub range: Ipv4Net,
    /// The node's part of the range.
    pub block: Ipv4Net,
    /// The UDP port.
    pub port: u16,
    pub key: PrivateKey,
    /// What `support` returned.
    pub backend: Backend,
}

/// The node's own address: `.1` of its block.
pub fn node_address(block: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(block.network().to_bits() | 1)
}

/// A node's part of the cluster networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topology {
    pub peers: Vec<Peer>,
    pub networks: Vec<Network>,
    /// The blocks of the nodes that are lost, and whose replicas may still run. Each has the node
    /// as it was last among `peers`, for the connections that are still open.
    pub lost: BTreeMap<Ipv4Net, Option<Peer>>,
}

/// Another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub key: PublicKey,
    /// Replaces `key` as soon as the peer uses it.
    pub next_key: Option<PublicKey>,
    pub endpoint: SocketAddr,
    pub block: Ipv4Net,
}

/// The addresses of a network. Both the sender's and the receiver's node check them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Network {
    /// They reach each other.
    pub members: BTreeSet<Ipv4Addr>,
    /// They open connections to members: allowed replicas, and the `node_address` of proxies. A
    /// node always reaches its own containers.
    pub callers: BTreeSet<Ipv4Addr>,
    pub services: Services,
}

/// Service addresses, each with the members that it leads to.
pub(crate) type Services = BTreeMap<Ipv4Addr, BTreeSet<Ipv4Addr>>;

/// The way into a container's network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerProcess {
    pub pid: u32,
    /// Whether its queries for the engine's DNS server go to the node's instead.
    pub redirects_dns: bool,
}

/// What does not work for containers within one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostFault {
    Forwarding,
    Dns,
}

/// The state of the tunnel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub backend: Backend,
    pub mtu: u32,
    pub peers: Vec<PeerStatus>,
}

/// The session with one key of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerStatus {
    pub key: PublicKey,
    /// Whether a handshake has succeeded.
    pub has_handshake: bool,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// The result of testing the path to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathCheck {
    /// Packets of `mtu` bytes pass.
    Ok { round_trip: Duration, mtu: u32 },
    /// The topology has no such peer.
    UnknownPeer,
    /// The UDP port is blocked, or the peer is down or lacks this node's key.
    NoHandshake,
    /// The path has failed since the last handshake, or the peer's firewall drops ICMP.
    NoReply,
    /// The path drops packets that have more than `largest` bytes inside the tunnel.
    LargePacketsLost { largest: u32, mtu: u32 },
    /// The tunnel works, but this host does not forward its containers' packets.
    NotForwardedHere,
    /// The tunnel works, but the peer does not forward packets to its containers.
    NotForwardedThere,
}
