//! Network devices: the tunnel, the bridge, and the binding of its ports to addresses.
//!
//! Settings go through netlink, since `/proc/sys` is read-only for some agents.

use std::io;
use std::net::Ipv4Addr;

use rustix::io::Errno;

use crate::netlink::{
    AF_INET, Attributes, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, Payload, array_at,
    attrs, ignore, route,
};
use crate::types::{BRIDGE, ContainerProcess};

const RTM_NEWLINK: u16 = 16;
const RTM_DELLINK: u16 = 17;
const RTM_GETLINK: u16 = 18;
const RTM_NEWNEIGH: u16 = 28;
const RTM_SETNEIGHTBL: u16 = 67;
pub(crate) const IFLA_ADDRESS: u16 = 1;
pub(crate) const IFLA_IFNAME: u16 = 3;
pub(crate) const IFLA_MTU: u16 = 4;
const IFLA_LINK: u16 = 5;
pub(crate) const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_IFALIAS: u16 = 20;
const IFLA_AF_SPEC: u16 = 26;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_TARGET_NETNSID: u16 = 46;
const IFLA_INFO_KIND: u16 = 1;
const IFLA_INFO_SLAVE_DATA: u16 = 5;
const IFLA_BRPORT_ISOLATED: u16 = 33;
const IFLA_INET_CONF: u16 = 1;
const IPV4_DEVCONF_FORWARDING: u16 = 1;
const IPV4_DEVCONF_PROXY_ARP: u16 = 3;
const IPV4_DEVCONF_SRC_VMARK: u16 = 24;
const IPV4_DEVCONF_PROXY_ARP_PVLAN: u16 = 25;
const IPV4_DEVCONF_ROUTE_LOCALNET: u16 = 26;
const NDA_DST: u16 = 1;
const NDA_LLADDR: u16 = 2;
const NUD_PROBE: u16 = 0x10;
const NDTA_NAME: u16 = 1;
const NDTA_PARMS: u16 = 6;
const NDTPA_IFINDEX: u16 = 1;
const NDTPA_PROXY_DELAY: u16 = 13;

pub(crate) struct Link {
    pub(crate) index: u32,
    pub(crate) name: String,
    pub(crate) alias: String,
    mac: Option<[u8; 6]>,
    /// The namespace and index of a veth's other end.
    peer: Option<(u32, u32)>,
}

/// The only source addresses that a port may use.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Binding {
    pub(crate) port: String,
    pub(crate) mac: [u8; 6],
    pub(crate) address: Ipv4Addr,
    /// None if release 0.3.0 has bound it.
    pub(crate) process: Option<ContainerProcess>,
}

impl Link {
    /// From the alias `ADDRESS MAC [PID [dns]]`.
    pub(crate) fn binding(&self) -> Option<Binding> {
        let mut words = self.alias.split(' ');
        let address = words.next()?.parse().ok()?;
        let mac = parse_mac(words.next()?)?;
        let pid = words.next().and_then(|pid| pid.parse().ok());
        let process =
            pid.map(|pid| ContainerProcess { pid, redirects_dns: words.next().is_some() });
        Some(Binding { port: self.name.clone(), mac, address, process })
    }
}

pub(crate) fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let bytes = text.split(':').map(|part| u8::from_str_radix(part, 16).ok());
    bytes.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// An `ifinfomsg`.
pub(crate) fn header(index: u32) -> Payload {
    Payload([0, index, 0, 0].map(u32::to_ne_bytes).concat())
}

/// An `ifinfomsg` that sets `IFF_UP`.
pub(crate) fn up(index: u32) -> Payload {
    Payload([0, index, 1, 1].map(u32::to_ne_bytes).concat())
}

fn query(flags: u16, request: &Payload) -> io::Result<Vec<Link>> {
    let replies = ignore(Errno::NODEV, route(RTM_GETLINK, flags, request))?;
    let links = replies.iter().filter_map(|reply| {
        let found = Attributes::after(16, reply);
        Some(Link {
            index: u32::from_ne_bytes(array_at(reply, 4)?),
            name: found.text(IFLA_IFNAME),
            alias: found.text(IFLA_IFALIAS),
            mac: found.array(IFLA_ADDRESS),
            peer: found.u32(IFLA_LINK_NETNSID).zip(found.u32(IFLA_LINK)),
        })
    });
    Ok(links.collect())
}

pub(crate) fn find(name: &str) -> io::Result<Option<Link>> {
    Ok(query(0, &header(0).text(IFLA_IFNAME, name))?.pop())
}

pub(crate) fn index(name: &str) -> io::Result<u32> {
    Ok(find(name)?.ok_or(Errno::NODEV)?.index)
}

pub(crate) fn name(index: u32) -> io::Result<Option<String>> {
    Ok(query(0, &header(index))?.pop().map(|link| link.name))
}

/// The index of the device with this MAC address.
pub(crate) fn with_mac(mac: [u8; 6]) -> io::Result<u32> {
    let all = query(NLM_F_DUMP, &header(0))?;
    Ok(all.iter().find(|link| link.mac == Some(mac)).ok_or(Errno::NODEV)?.index)
}

/// Lets packets that NAT translates from and to loopback addresses use the device.
pub(crate) fn route_loopback(index: u32) -> io::Result<()> {
    let settings = attrs().nest(IFLA_INET_CONF, attrs().u32(IPV4_DEVCONF_ROUTE_LOCALNET, 1));
    change(&header(index).nest(IFLA_AF_SPEC, attrs().nest(AF_INET.into(), settings)))
}

/// The ports of the bridge.
pub(crate) fn ports() -> io::Result<Vec<Link>> {
    let Some(bridge) = find(BRIDGE)? else { return Ok(Vec::new()) };
    query(NLM_F_DUMP, &header(0).u32(IFLA_MASTER, bridge.index))
}

/// Creates a device unless it exists.
pub(crate) fn create(name: &str, kind: &str, info: Payload) -> io::Result<()> {
    let link =
        header(0).text(IFLA_IFNAME, name).nest(IFLA_LINKINFO, info.text(IFLA_INFO_KIND, kind));
    ignore(Errno::EXIST, route(RTM_NEWLINK, NLM_F_CREATE | NLM_F_EXCL, &link)).map(drop)
}

pub(crate) fn change(link: &Payload) -> io::Result<()> {
    route(RTM_NEWLINK, 0, link).map(drop)
}

pub(crate) fn delete(name: &str) -> io::Result<()> {
    ignore(Errno::NODEV, route(RTM_DELLINK, 0, &header(0).text(IFLA_IFNAME, name))).map(drop)
}

pub(crate) fn set_alias(index: u32, alias: &str) -> io::Result<()> {
    change(&header(index).bytes(IFLA_IFALIAS, alias.as_bytes()))
}

/// Adds what both devices need to IPv4 settings. `rp_filter` finds no route without the mark.
fn forwarding(settings: Payload) -> Payload {
    let settings = settings.u32(IPV4_DEVCONF_FORWARDING, 1).u32(IPV4_DEVCONF_SRC_VMARK, 1);
    attrs().nest(AF_INET.into(), attrs().nest(IFLA_INET_CONF, settings))
}

pub(crate) fn configure_tunnel(index: u32, mtu: u32) -> io::Result<()> {
    change(&up(index).u32(IFLA_MTU, mtu).nest(IFLA_AF_SPEC, forwarding(attrs())))
}

/// Switches on proxy ARP, without its random delay.
pub(crate) fn configure_bridge(index: u32) -> io::Result<()> {
    let proxy = attrs().u32(IPV4_DEVCONF_PROXY_ARP, 1).u32(IPV4_DEVCONF_PROXY_ARP_PVLAN, 1);
    change(&up(index).nest(IFLA_AF_SPEC, forwarding(proxy)))?;
    let delay = attrs().u32(NDTPA_IFINDEX, index).bytes(NDTPA_PROXY_DELAY, &[0; 8]);
    let table = Payload(vec![AF_INET, 0, 0, 0]).text(NDTA_NAME, "arp_cache");
    route(RTM_SETNEIGHTBL, 0, &table.nest(NDTA_PARMS, delay)).map(drop)
}

/// Isolates a container's port, and stores its binding as the alias. A bound port is never bound
/// again, so a container gains nothing by changing its MAC address. Returns that address.
pub(crate) fn bind(
    address: Ipv4Addr,
    mac: &str,
    process: Option<ContainerProcess>,
) -> io::Result<[u8; 6]> {
    let mut alias = format!("{address} {mac}");
    if let Some(ContainerProcess { pid, redirects_dns }) = process {
        alias += &format!(" {pid}{}", if redirects_dns { " dns" } else { "" });
    }
    let bytes = parse_mac(mac).ok_or(io::ErrorKind::InvalidInput)?;
    let ports = ports()?;
    let has_mac = |port: &&Link| {
        port.peer.is_some_and(|(namespace, index)| {
            let inside = query(0, &header(index).u32(IFLA_TARGET_NETNSID, namespace));
            inside.is_ok_and(|links| links.iter().any(|link| link.mac == Some(bytes)))
        })
    };
    let found: Vec<_> = ports.iter().filter(|port| port.alias.is_empty()).filter(has_mac).collect();
    let is_bound =
        |port: &&Link| port.binding().is_some_and(|old| (old.address, old.mac) == (address, bytes));
    let port = match (&found[..], ports.iter().find(is_bound)) {
        (&[port], _) | ([], Some(port)) => port,
        _ => return Err(io::Error::other(format!("{} ports of {BRIDGE} have {mac}", found.len()))),
    };
    let isolated = attrs().nest(IFLA_INFO_SLAVE_DATA, attrs().bytes(IFLA_BRPORT_ISOLATED, &[1]));
    change(&header(port.index).nest(IFLA_LINKINFO, isolated))?;
    set_alias(port.index, &alias).map(|()| bytes)
}

/// Replaces the MAC address that the host knows, and sends an ARP request. From that the container
/// learns the node's, so that a DNS query from before the binding need not wait for a retry.
pub(crate) fn probe_neighbour(address: Ipv4Addr, mac: [u8; 6]) -> io::Result<()> {
    let bridge = index(BRIDGE)?.to_ne_bytes();
    let entry = [&[AF_INET, 0, 0, 0][..], &bridge, &NUD_PROBE.to_ne_bytes(), &[0, 0]].concat();
    let entry = Payload(entry).bytes(NDA_DST, &address.octets()).bytes(NDA_LLADDR, &mac);
    route(RTM_NEWNEIGH, NLM_F_CREATE | NLM_F_REPLACE, &entry).map(drop)
}
