//! Two ports of the bridge that stand in for containers, so that tests take the path of real
//! traffic: through the host's forwarding and its firewall, and to its DNS server.
//!
//! They use TCP, since firewalls often let ICMP pass where nothing else does.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;

use crate::links::{self, IFLA_MASTER, IFLA_MTU};
use crate::namespace::Namespace;
use crate::routing;
use crate::types::{Config, HostFault, MTU, node_address};

/// The last byte of the probe that calls, and that peers call. No replica has it.
pub(crate) const CALLER: u8 = 255;
/// That of the probe which the caller of its own host calls.
pub(crate) const LISTENER: u8 = 0;
const PORT: u16 = 7402;
/// Allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const DNS_TIMEOUT: Duration = Duration::from_millis(500);
/// A query for the address of `orch.`, which the node answers itself.
const DNS_QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x04orch\0\0\x01\0\x01";

fn address(block: Ipv4Net, last: u8) -> Ipv4Addr {
    block.network() | Ipv4Addr::new(0, 0, 0, last)
}

fn port_name(last: u8) -> String {
    format!("orchnet-p{last}")
}

/// The time for a connection from the thread's namespace to a probe.
pub(crate) fn connect(block: Ipv4Net, last: u8) -> Option<Duration> {
    let begin = Instant::now();
    let to = SocketAddr::from((address(block, last), PORT));
    TcpStream::connect_timeout(&to, CONNECT_TIMEOUT).ok().map(|_| begin.elapsed())
}

/// Sends the first packet of a connection to a peer's probe, and does not wait for the answer.
pub(crate) fn send_syn(block: Ipv4Net) {
    let to = SocketAddr::from((address(block, CALLER), PORT));
    let _ = TcpStream::connect_timeout(&to, Duration::from_millis(1));
}

/// The probes of this host. Their ports end with them.
pub(crate) struct Probes {
    pub(crate) caller: Namespace,
    listeners: [TcpListener; 2],
}

impl Probes {
    pub(crate) fn create(config: &Config, bridge: u32) -> io::Result<Self> {
        let create = |last| -> io::Result<_> {
            let namespace = Namespace::new()?;
            let name = port_name(last);
            let own = address(config.block, last);
            links::delete(&name)?;
            namespace.connect(&name, "eth0", [2, 0x6f, 0x72, 0x63, 0x68, last])?;
            let port = links::up(links::index(&name)?).u32(IFLA_MTU, MTU);
            links::change(&port.u32(IFLA_MASTER, bridge))?;
            let listener = namespace.enter(|| {
                let device = links::index("eth0")?;
                links::change(&links::up(device).u32(IFLA_MTU, MTU))?;
                routing::add_address(device, own, 32)?;
                routing::add_link_route(config.range, device)?;
                TcpListener::bind((own, PORT))
            })?;
            listener.set_nonblocking(true)?;
            links::bind(own, &format!("02:6f:72:63:68:{last:02x}"), None)?;
            Ok((namespace, listener))
        };
        let (caller, first) = create(CALLER)?;
        let (_, second) = create(LISTENER)?;
        Ok(Self { caller, listeners: [first, second] })
    }

    /// Whether both are still ports of the bridge.
    pub(crate) fn are_among(ports: &[links::Link]) -> bool {
        [CALLER, LISTENER]
            .map(port_name)
            .iter()
            .all(|name| ports.iter().any(|one| one.name == *name))
    }

    /// The kernel has answered these connections already.
    pub(crate) fn close_connections(&self) {
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
    }

    pub(crate) fn check_host(
        &self,
        block: Ipv4Net,
        has_dns: bool,
    ) -> io::Result<Option<HostFault>> {
        self.caller.enter(|| {
            if connect(block, LISTENER).is_none() {
                return Ok(Some(HostFault::Forwarding));
            }
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.connect((node_address(block), 53))?;
            socket.set_read_timeout(Some(DNS_TIMEOUT))?;
            let is_answered =
                |_| socket.send(DNS_QUERY).and_then(|_| socket.recv(&mut [0; 512])).is_ok();
            Ok((has_dns && !(0..3).any(is_answered)).then_some(HostFault::Dns))
        })
    }
}
