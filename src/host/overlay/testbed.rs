//! Hosts in anonymous network namespaces, for benchmarks and tests. Changes nothing in the caller's
//! namespace.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use ipnet::Ipv4Net;

use crate::host::Overlay;
use crate::links::{self, IFLA_ADDRESS, IFLA_MASTER, IFLA_MTU};
pub use crate::namespace::Namespace;
use crate::netlink::attrs;
use crate::routing::add_address;
use crate::types::{BRIDGE, Backend, Config, MTU, Peer, PrivateKey, Topology, node_address};

pub(crate) const RANGE: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 80, 0, 0), 16);
const PORT: u16 = 7402;

fn bring_up(name: &str, address: Ipv4Addr, mtu: u32) -> io::Result<()> {
    let index = links::index(name)?;
    links::change(&links::up(index).u32(IFLA_MTU, mtu))?;
    add_address(index, address, RANGE.prefix_len())
}

/// One of the hosts.
pub struct TestHost {
    pub namespace: Namespace,
    /// On the veth between the hosts.
    pub address: Ipv4Addr,
    pub config: Config,
}

impl TestHost {
    fn new(number: u8, backend: Backend) -> io::Result<Self> {
        let block = Ipv4Net::new_assert(Ipv4Addr::new(10, 80, number, 0), 24);
        Ok(Self {
            namespace: Namespace::new()?,
            address: Ipv4Addr::new(10, 77, 0, number),
            config: Config {
                range: RANGE,
                block,
                port: PORT,
                key: PrivateKey::generate()?,
                backend,
            },
        })
    }

    /// Hosts on a bridge, which is in the first one.
    pub fn on_bridge(count: u8, backend: Backend) -> io::Result<Vec<Self>> {
        let first = Self::new(1, backend)?;
        first.namespace.enter(|| links::create("eth0", "bridge", attrs()))?;
        let mut hosts = vec![first];
        for number in 2..=count {
            let host = Self::new(number, backend)?;
            let name = format!("veth{number}");
            hosts[0].namespace.enter(|| {
                host.namespace.connect(&name, "eth0", [2, 0, 0, 0, 0, number])?;
                let port = links::up(links::index(&name)?);
                links::change(&port.u32(IFLA_MASTER, links::index("eth0")?))
            })?;
            hosts.push(host);
        }
        for host in &hosts {
            host.namespace.enter(|| bring_up("eth0", host.address, 1500))?;
        }
        Ok(hosts)
    }

    /// Two hosts with a veth between them.
    pub fn pair(backend: Backend) -> io::Result<[Self; 2]> {
        let hosts = [Self::new(1, backend)?, Self::new(2, backend)?];
        hosts[0]
            .namespace
            .enter(|| hosts[1].namespace.connect("eth0", "eth0", [2, 0, 0, 0, 0, 2]))?;
        for host in &hosts {
            host.namespace.enter(|| bring_up("eth0", host.address, 1500))?;
        }
        Ok(hosts)
    }

    /// Its entry in a topology.
    pub fn peer(&self) -> Peer {
        let endpoint = (self.address, PORT).into();
        Peer { key: self.config.key.public(), next_key: None, endpoint, block: self.config.block }
    }

    /// The address of its block that ends with `number`.
    pub fn replica(&self, number: u8) -> Ipv4Addr {
        self.config.block.network() | Ipv4Addr::new(0, 0, 0, number)
    }

    /// Creates the bridge as an engine does, and starts the data path.
    pub fn start(&self, topology: &Topology) -> io::Result<Overlay> {
        self.namespace.enter(|| {
            links::create(BRIDGE, "bridge", attrs())?;
            links::change(&links::header(links::index(BRIDGE)?).bytes(IFLA_ADDRESS, &[2; 6]))?;
            bring_up(BRIDGE, node_address(self.config.block), MTU)?;
            Overlay::start(self.config.clone(), topology)
        })
    }

    /// A namespace on the bridge, with the address `replica(number)`.
    pub fn container(&self, overlay: &Overlay, number: u8) -> io::Result<Namespace> {
        let container = self.unbound_container(number)?;
        let mac = format!("02:00:00:00:01:{number:02x}");
        self.namespace.enter(|| overlay.attach(self.replica(number), &mac, None))?;
        Ok(container)
    }

    pub(crate) fn unbound_container(&self, number: u8) -> io::Result<Namespace> {
        let container = Namespace::new()?;
        let name = format!("veth{number}");
        self.namespace.enter(|| {
            container.connect(&name, "eth0", [2, 0, 0, 0, 1, number])?;
            links::change(&links::up(links::index(&name)?).u32(IFLA_MASTER, links::index(BRIDGE)?))
        })?;
        container.enter(|| bring_up("eth0", self.replica(number), MTU))?;
        Ok(container)
    }

    /// Runs wireguard-go in place of orch, with the node's address. None if it is not installed.
    pub fn wireguard_go(&self, peer: &Peer) -> io::Result<Option<WireguardGo>> {
        // All namespaces share the directory of control sockets.
        let name = format!("orch{}", self.namespace.0.metadata()?.ino());
        self.namespace.enter(|| {
            let mut command = Command::new("wireguard-go");
            let child = match command
                .args(["-f", &name])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
            {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
                child => child?,
            };
            let process = WireguardGo { child, socket: format!("/var/run/wireguard/{name}.sock") };
            let control = (0..500).find_map(|_| {
                thread::sleep(Duration::from_millis(20));
                UnixStream::connect(&process.socket).ok()
            });
            let mut control =
                control.ok_or_else(|| io::Error::other("wireguard-go did not start"))?;
            let private = hex::encode(self.config.key.to_bytes());
            let public = hex::encode(peer.key);
            write!(
                control,
                "set=1\nprivate_key={private}\nlisten_port={PORT}\npublic_key={public}\n"
            )?;
            write!(control, "endpoint={}\nallowed_ip={}\n\n", peer.endpoint, peer.block)?;
            let mut reply = String::new();
            BufReader::new(control).read_line(&mut reply)?;
            if reply.trim() != "errno=0" {
                return Err(io::Error::other(format!("wireguard-go: {}", reply.trim())));
            }
            bring_up(&name, node_address(self.config.block), MTU)?;
            Ok(Some(process))
        })
    }
}

/// A running wireguard-go; killed when dropped.
pub struct WireguardGo {
    child: Child,
    socket: String,
}

impl WireguardGo {
    /// Its process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for WireguardGo {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = std::fs::remove_file(&self.socket);
    }
}
