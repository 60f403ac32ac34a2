//! Converges the host's devices, routes and rules on a topology.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use rustix::thread::{CapabilitySet, capabilities};

use crate::connections::Connections;
use crate::filter::{self, Ruleset};
use crate::kernel::{self, KernelTunnel};
use crate::nat::ContainerNat;
use crate::netlink::context;
use crate::probes::{self, Probes};
use crate::types::{
    BRIDGE, Backend, Config, ContainerProcess, HostFault, MTU, Network, PathCheck, Peer,
    PeerStatus, PrivateKey, Status, TUNNEL, Topology, node_address,
};
use crate::userspace::UserspaceTunnel;
use crate::{iptables, ipv6, links, ping, routing};

/// Peers by block.
pub(crate) type Peers = BTreeMap<Ipv4Net, Peer>;

/// A WireGuard device.
pub(crate) trait Tunnel: Send {
    /// Keeps the sessions of unchanged keys, and starts handshakes with new peers.
    fn set_peers(&mut self, peers: &Peers) -> io::Result<()>;
    /// `set_peers` must follow.
    fn set_key(&mut self, key: &PrivateKey) -> io::Result<()>;
    fn status(&self) -> io::Result<Vec<PeerStatus>>;
    /// False if it must be opened again.
    fn is_running(&self) -> bool;
}

/// The backend that this host can use. Creates no device or rule.
///
/// # Errors
/// What the host lacks, with the remedy.
pub fn support() -> io::Result<Backend> {
    let lacks = |text: &str| Err(io::Error::new(io::ErrorKind::Unsupported, text));
    if !capabilities(None)?.effective.contains(CapabilitySet::NET_ADMIN | CapabilitySet::NET_RAW) {
        return lacks("the agent lacks CAP_NET_ADMIN or CAP_NET_RAW; run it as root");
    }
    if filter::fingerprint().is_err() {
        return lacks("the kernel has no nftables; load the module nf_tables");
    }
    if !iptables::is_installed() {
        return lacks("iptables was not found; install it where the agent runs");
    }
    if kernel::family().is_ok() {
        return Ok(Backend::Kernel);
    }
    match std::fs::File::options().read(true).write(true).open("/dev/net/tun") {
        Ok(_) => Ok(Backend::Userspace),
        Err(_) => lacks("the host has no WireGuard and no /dev/net/tun; load the module wireguard"),
    }
}

/// Whether this process can have probes, and give containers service addresses.
pub fn can_enter_namespaces() -> bool {
    capabilities(None).is_ok_and(|own| own.effective.contains(CapabilitySet::SYS_ADMIN))
}

/// Removes the tunnel, routes and rules, also those of an earlier process. Drop the `Overlay` first.
pub fn remove() -> io::Result<()> {
    let _claim = claim()?;
    links::delete(TUNNEL)?;
    // Containers that are left must not become reachable without the filter.
    for port in links::ports()? {
        links::delete(&port.name)?;
    }
    iptables::remove()?;
    filter::remove()?;
    routing::remove()
}

/// Locks the network namespace, with an abstract socket.
fn claim() -> io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(TUNNEL)?)
        .map_err(context("another agent on this host uses cluster networks"))
}

/// The tunnel in user space alone, between the routes and rules that an `Overlay` has left. As the
/// kernel's tunnel without an agent, it keeps its peers and repairs nothing.
pub struct DetachedTunnel {
    _tunnel: UserspaceTunnel,
}

impl std::fmt::Debug for DetachedTunnel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DetachedTunnel")
    }
}

impl DetachedTunnel {
    /// Fails while an `Overlay` has the port or the device. Creates no device.
    pub fn open(config: &Config, topology: &Topology) -> io::Result<Self> {
        links::index(TUNNEL)?;
        let mut tunnel = UserspaceTunnel::open(config)?;
        tunnel.set_peers(&usable_peers(config, topology, &Connections::default()))?;
        Ok(Self { _tunnel: tunnel })
    }
}

/// The data path of this node. Dropping it leaves devices and rules for the next process.
pub struct Overlay {
    range: Ipv4Net,
    block: Ipv4Net,
    host: Mutex<HostState>,
    _claim: UnixDatagram,
}

struct HostState {
    config: Config,
    /// With the index of its device.
    tunnel: Option<(u32, Box<dyn Tunnel>)>,
    mtu: u32,
    peers: Peers,
    networks: Vec<Network>,
    /// The filter in the kernel.
    installed: Option<(Ruleset, filter::Fingerprint)>,
    nat: ContainerNat,
    connections: Connections,
    /// None while the bridge is missing.
    probes: Option<Arc<Probes>>,
}

impl std::fmt::Debug for Overlay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Overlay({})", self.block)
    }
}

impl Overlay {
    /// Creates the data path, or adopts that of an earlier process without interrupting it.
    pub fn start(config: Config, topology: &Topology) -> io::Result<Self> {
        let range = config.range;
        let block = config.block;
        if !range.contains(&block) || block.prefix_len() > 30 {
            return Err(io::Error::other(format!("{block} is not a valid block of {range}")));
        }
        let claim = claim()?;
        // A route that came later must not turn a restart into an outage.
        if !routing::is_installed(range)? {
            routing::check_range(range)?;
        }
        let networks = topology.networks.clone();
        let (tunnel, installed, nat, probes) = Default::default();
        let mut connections = Connections::default();
        connections.update(&config, topology);
        let peers = usable_peers(&config, topology, &connections);
        let mut host = HostState {
            config,
            tunnel,
            mtu: MTU,
            peers,
            networks,
            installed,
            nat,
            connections,
            probes,
        };
        host.repair()?;
        Ok(Self { range, block, host: Mutex::new(host), _claim: claim })
    }

    /// The addresses of the whole cluster.
    pub fn range(&self) -> Ipv4Net {
        self.range
    }

    /// The addresses of this node.
    pub fn block(&self) -> Ipv4Net {
        self.block
    }

    /// The UDP port of the tunnel, if it ends with this process.
    pub fn userspace_port(&self) -> Option<u16> {
        let config = &self.host.lock().config;
        (config.backend == Backend::Userspace).then_some(config.port)
    }

    /// The containers that can use service addresses; kept up to date.
    pub fn service_users(&self) -> Arc<Mutex<BTreeSet<Ipv4Addr>>> {
        self.host.lock().nat.users.clone()
    }

    /// Replaces the topology. Open connections that it no longer allows pass no more packets,
    /// except those with a lost node.
    pub fn apply(&self, topology: &Topology) -> io::Result<()> {
        let host = &mut *self.host.lock();
        host.connections.update(&host.config, topology);
        let peers = usable_peers(&host.config, topology, &host.connections);
        let changed = peers.values().filter(|peer| host.peers.get(&peer.block) != Some(peer));
        let mtu = routing::tunnel_mtu(changed);
        host.peers = peers;
        host.networks.clone_from(&topology.networks);
        match &mut host.tunnel {
            Some((_, tunnel)) if mtu >= host.mtu => {
                tunnel.set_peers(&host.peers)?;
                host.update_filter()
            }
            _ => host.repair(),
        }
    }

    /// Binds the bridge port of the running container with that MAC address to `address`. The
    /// binding is stored in the port, so that it outlives this process and ends with the container.
    pub fn attach(
        &self,
        address: Ipv4Addr,
        mac: &str,
        process: Option<ContainerProcess>,
    ) -> io::Result<()> {
        if !self.block.contains(&address) || address == node_address(self.block) {
            return Err(io::Error::other(format!(
                "{address} is not for replicas of {}",
                self.block
            )));
        }
        let mut host = self.host.lock();
        let mac = links::bind(address, mac, process)
            .map_err(context("can't bind the container's interface"))?;
        host.update_filter()?;
        links::probe_neighbour(address, mac)
    }

    /// Gives outgoing IPv6 to the running container with that MAC address, which has none from its
    /// engine. It outlives this process and ends with the container.
    pub fn connect_ipv6(&self, address: Ipv4Addr, mac: &str, pid: u32, mtu: u32) -> io::Result<()> {
        // A start and a listing may both find the container new.
        let _turn = self.host.lock();
        ipv6::connect(address, mac, pid, mtu)
    }

    /// Restores what other programs have removed, and follows the MTU of the host's routes. Call it
    /// every few seconds, and when the bridge was created.
    pub fn repair(&self) -> io::Result<()> {
        self.host.lock().repair()
    }

    /// Resets the connections of replicas that have ended, and those to lost nodes that were silent
    /// during several calls, and those that their peer no longer knows. Call it every few seconds.
    pub fn watch_connections(&self) -> io::Result<()> {
        let host = &mut *self.host.lock();
        host.listen_to_lost_peers()?;
        host.connections.scan(&host.config);
        let exceptions = host.connections.exceptions();
        if host.installed.as_ref().is_none_or(|(rules, _)| rules.exceptions != exceptions) {
            host.update_filter()?;
        }
        host.connections.reset_broken(self.block);
        host.connections.send_keepalives(self.block);
        Ok(())
    }

    /// Switches to a key that the peers have as `next_key`.
    pub fn rotate(&self, key: PrivateKey) -> io::Result<()> {
        let host = &mut *self.host.lock();
        if let Some((_, tunnel)) = &mut host.tunnel {
            tunnel.set_key(&key)?;
        }
        host.config.key = key;
        match &mut host.tunnel {
            Some((_, tunnel)) => tunnel.set_peers(&host.peers),
            None => host.repair(),
        }
    }

    /// The state of the tunnel.
    pub fn status(&self) -> io::Result<Status> {
        let host = self.host.lock();
        let (_, tunnel) = host.tunnel.as_ref().ok_or(io::ErrorKind::NetworkDown)?;
        Ok(Status { backend: host.config.backend, mtu: host.mtu, peers: tunnel.status()? })
    }

    /// Tests what containers need within this host. None also while it has no bridge. The next
    /// repair restores the rules that are missing within containers.
    pub fn check_host(&self, has_dns: bool) -> io::Result<Option<HostFault>> {
        let probes = {
            let mut host = self.host.lock();
            host.nat.forget_removed();
            host.probes.clone()
        };
        probes.map_or(Ok(None), |probes| probes.check_host(self.block, has_dns))
    }

    /// Tests the path to the peer with that block, within 10 s: up to its containers if it
    /// `has_probe`, else to its host. Checks may run side by side.
    pub fn check(&self, block: Ipv4Net, has_probe: bool) -> io::Result<PathCheck> {
        let tunnel = self.check_tunnel(block)?;
        if !has_probe || matches!(tunnel, PathCheck::UnknownPeer | PathCheck::NoHandshake) {
            return Ok(tunnel);
        }
        let (probes, mtu) = {
            let host = self.host.lock();
            (host.probes.clone(), host.mtu)
        };
        let connect = || probes::connect(block, probes::CALLER);
        let real = match &probes {
            Some(probes) => probes.caller.enter(|| Ok(connect()))?,
            None => connect(),
        };
        Ok(match (real, tunnel) {
            // Its host drops ICMP.
            (Some(round_trip), PathCheck::NoReply) => PathCheck::Ok { round_trip, mtu },
            (Some(_), _) => tunnel,
            // The host's own packets are not forwarded.
            (None, _) if probes.is_some() && connect().is_some() => PathCheck::NotForwardedHere,
            (None, PathCheck::NoReply) => tunnel,
            (None, _) => PathCheck::NotForwardedThere,
        })
    }

    fn check_tunnel(&self, block: Ipv4Net) -> io::Result<PathCheck> {
        let (peer, mtu) = {
            let host = self.host.lock();
            (host.peers.get(&block).cloned(), host.mtu)
        };
        let Some(peer) = peer else { return Ok(PathCheck::UnknownPeer) };
        let result = ping::check(node_address(block), mtu)?;
        let is_known = |status: &PeerStatus| {
            status.has_handshake && (status.key == peer.key || Some(status.key) == peer.next_key)
        };
        if result == PathCheck::NoReply && !self.status()?.peers.iter().any(is_known) {
            return Ok(PathCheck::NoHandshake);
        }
        Ok(result)
    }
}

/// Leaves out this node, and peers whose endpoint would be routed into the tunnel itself. Adds the
/// lost nodes that have open connections.
fn usable_peers(config: &Config, topology: &Topology, connections: &Connections) -> Peers {
    let lost = topology.lost.values().flatten().filter(|peer| connections.needs(peer.block));
    let usable = lost.chain(&topology.peers).filter(|peer| {
        peer.block != config.block && !routing::is_inside(config.range, peer.endpoint)
    });
    usable.map(|peer| (peer.block, peer.clone())).collect()
}

impl HostState {
    fn repair(&mut self) -> io::Result<()> {
        if let Some((_, rules)) = &self.installed
            && filter::fingerprint()? != *rules
        {
            tracing::info!("restoring the firewall rules of cluster networks");
            self.installed = None;
        }
        self.update_probes()?;
        self.update_filter()?;
        let device = links::find(TUNNEL)?.map(|link| link.index);
        self.tunnel.take_if(|(index, tunnel)| device != Some(*index) || !tunnel.is_running());
        let (index, tunnel) = match &mut self.tunnel {
            Some(open) => open,
            closed => closed.insert(open_tunnel(&self.config)?),
        };
        self.mtu = routing::tunnel_mtu(self.peers.values());
        let bridge = links::find(BRIDGE)?.map(|link| link.index);
        // The kernel's WireGuard binds its port when the device comes up.
        links::configure_tunnel(*index, self.mtu).map_err(context(format!(
            "can't bring up {TUNNEL} on UDP port {}",
            self.config.port
        )))?;
        bridge.map_or(Ok(()), links::configure_bridge).map_err(context(BRIDGE))?;
        routing::install(&self.config, *index, bridge).map_err(context("can't add routes"))?;
        tunnel.set_peers(&self.peers)?;
        bridge.map_or(Ok(()), |_| iptables::install())
    }

    /// Counts what lost peers have sent since the last call, and asks them for more.
    fn listen_to_lost_peers(&mut self) -> io::Result<()> {
        let lost: Vec<_> = self.connections.lost_blocks().collect();
        let Some((_, tunnel)) = &self.tunnel else { return Ok(()) };
        if lost.is_empty() {
            return Ok(());
        }
        let sessions = tunnel.status()?;
        self.connections.count_silence(|block| {
            let Some(peer) = self.peers.get(&block) else { return 0 };
            let own =
                sessions.iter().filter(|one| one.key == peer.key || Some(one.key) == peer.next_key);
            own.map(|one| one.received_bytes).sum()
        });
        for block in lost.into_iter().filter(|block| self.peers.contains_key(block)) {
            // A peer's firewall may drop ICMP, and not every peer has a probe.
            let _ = ping::send_one(node_address(block));
            probes::send_syn(block);
        }
        Ok(())
    }

    /// Traffic does not depend on them.
    fn update_probes(&mut self) -> io::Result<()> {
        let are_ports = Probes::are_among(&links::ports()?);
        self.probes.take_if(|_| !are_ports);
        match (&self.probes, links::find(BRIDGE)?) {
            (Some(probes), _) => probes.close_connections(),
            (None, Some(bridge)) if can_enter_namespaces() => {
                let created = Probes::create(&self.config, bridge.index);
                let log = |error: &io::Error| tracing::debug!(%error, "can't create probes");
                self.probes = created.inspect_err(log).ok().map(Arc::new);
            }
            (None, _) => {}
        }
        Ok(())
    }

    fn update_filter(&mut self) -> io::Result<()> {
        let wanted = Ruleset {
            range: self.config.range,
            block: self.config.block,
            networks: self.networks.clone(),
            bindings: links::ports()?.iter().filter_map(links::Link::binding).collect(),
            exceptions: self.connections.exceptions(),
        };
        // First, so that a new container has its service addresses before it can ask for them.
        self.nat.update(&self.config, &self.networks, &wanted.bindings);
        if self.installed.as_ref().is_none_or(|(installed, _)| *installed != wanted) {
            let rules = wanted.install().map_err(context("can't add nftables rules"))?;
            self.installed = Some((wanted, rules));
        }
        Ok(())
    }
}

fn open_tunnel(config: &Config) -> io::Result<(u32, Box<dyn Tunnel>)> {
    if let Some(link) = links::find(TUNNEL)?
        && link.alias != describe(config)
    {
        links::delete(TUNNEL)?;
        routing::remove()?;
    }
    let failed = context(format!("can't open {TUNNEL} on UDP port {}", config.port));
    let tunnel: Box<dyn Tunnel> = match config.backend {
        Backend::Kernel => Box::new(KernelTunnel::open(config).map_err(failed)?),
        Backend::Userspace => Box::new(UserspaceTunnel::open(config).map_err(failed)?),
    };
    let index = links::index(TUNNEL)?;
    links::set_alias(index, &describe(config))?;
    Ok((index, tunnel))
}

/// The settings that an existing device can't change.
fn describe(config: &Config) -> String {
    format!("{} of {}, {:?}", config.block, config.range, config.backend)
}
