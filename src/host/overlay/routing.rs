//! Routes and routing rules. They don't depend on the peers: the whole range leads into the tunnel,
//! which drops what has no peer, so that nothing follows the default route unencrypted.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use ipnet::Ipv4Net;
use rustix::io::Errno;
use rustix::net::sockopt;

use crate::links;
use crate::netlink::{
    AF_INET, Attributes, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL, NLM_F_REPLACE, Payload, array_at,
    ignore, route,
};
use crate::types::{BRIDGE, Config, MARK, MTU, Peer, TUNNEL, node_address};

const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_GETRULE: u16 = 34;
const AF_INET6: u8 = 10;
const IFA_LOCAL: u16 = 2;
const IFA_F_NODAD: u8 = 2;
/// Also `FRA_DST`.
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
/// Also `FRA_PRIORITY`.
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;
const FRA_IIFNAME: u16 = 3;
const FRA_FWMARK: u16 = 10;
const FRA_FWMASK: u16 = 16;
const FRA_PROTOCOL: u16 = 21;
const RT_TABLE_MAIN: u8 = 254;
const RT_TABLE_LOCAL: u8 = 255;
const RT_SCOPE_LINK: u8 = 253;
const RTN_UNICAST: u8 = 1;
const RTN_BROADCAST: u8 = 3;
const RTN_UNREACHABLE: u8 = 7;
const FR_ACT_TO_TBL: u8 = 1;
const FR_ACT_BLACKHOLE: u8 = 6;
/// Identifies orch's routes and rules.
const PROTOCOL: u8 = 74;
const RULE_PRIORITY: u32 = 74;
/// IPv6, UDP and WireGuard.
const OVERHEAD: u32 = 80;

/// An `rtmsg` or a `fib_rule_hdr`.
fn header(to: Ipv4Net, [table, protocol, scope, kind]: [u8; 4]) -> Payload {
    Payload(vec![AF_INET, to.prefix_len(), 0, 0, table, protocol, scope, kind, 0, 0, 0, 0])
        .bytes(RTA_DST, &to.network().octets())
}

fn dump(kind: u16) -> io::Result<Vec<Vec<u8>>> {
    route(kind, NLM_F_DUMP, &Payload([&[AF_INET][..], &[0; 11]].concat()))
}

pub(crate) fn add_address(device: u32, address: Ipv4Addr, prefix: u8) -> io::Result<()> {
    let request = Payload([[AF_INET, prefix, 0, 0], device.to_ne_bytes()].concat())
        .bytes(IFA_LOCAL, &address.octets());
    ignore(Errno::EXIST, route(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, &request)).map(drop)
}

/// Gives a new device an IPv6 address that is usable at once, and the default route.
pub(crate) fn add_ipv6(
    device: u32,
    own: Ipv6Addr,
    prefix: u8,
    gateway: Ipv6Addr,
) -> io::Result<()> {
    let request = Payload([[AF_INET6, prefix, IFA_F_NODAD, 0], device.to_ne_bytes()].concat());
    route(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, &request.bytes(IFA_LOCAL, &own.octets()))?;
    let request =
        Payload(vec![AF_INET6, 0, 0, 0, RT_TABLE_MAIN, PROTOCOL, 0, RTN_UNICAST, 0, 0, 0, 0]);
    let request = request.bytes(RTA_GATEWAY, &gateway.octets()).u32(RTA_OIF, device);
    // A default route that the container has set stays.
    ignore(Errno::EXIST, route(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_EXCL, &request)).map(drop)
}

pub(crate) fn install(config: &Config, tunnel: u32, bridge: Option<u32>) -> io::Result<()> {
    let range = config.range;
    let own = node_address(config.block);
    let lookup = header(range, [RT_TABLE_MAIN, 0, 0, FR_ACT_TO_TBL]);
    let rules = [
        lookup.clone().text(FRA_IIFNAME, "lo"),
        lookup.u32(FRA_FWMARK, MARK).u32(FRA_FWMASK, MARK),
        header(range, [0, 0, 0, FR_ACT_BLACKHOLE]),
    ];
    for (rule, priority) in rules.into_iter().zip(RULE_PRIORITY..) {
        let rule = rule.u32(RTA_PRIORITY, priority).bytes(FRA_PROTOCOL, &[PROTOCOL]);
        ignore(Errno::EXIST, route(RTM_NEWRULE, NLM_F_CREATE | NLM_F_EXCL, &rule))?;
    }
    let add = |request: Payload| route(RTM_NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, &request);
    // For the time when the tunnel is down.
    add(header(range, [RT_TABLE_MAIN, PROTOCOL, 0, RTN_UNREACHABLE]).u32(RTA_PRIORITY, 1 << 20))?;
    add_address(tunnel, own, 32)?;
    // Two halves are more specific than the engine's route to the bridge.
    let halves = range.subnets(range.prefix_len() + 1).map_err(io::Error::other)?;
    let halves = halves.filter(|half| !config.block.contains(half));
    let local = bridge.map(|bridge| (config.block, bridge));
    for (to, device) in local.into_iter().chain(halves.map(|half| (half, tunnel))) {
        let request = header(to, [RT_TABLE_MAIN, PROTOCOL, RT_SCOPE_LINK, RTN_UNICAST]);
        add(request.u32(RTA_OIF, device).bytes(RTA_PREFSRC, &own.octets()))?;
    }
    // These two may be addresses of probes.
    for address in [range.network(), range.broadcast()] {
        let request = header(address.into(), [RT_TABLE_LOCAL, 0, RT_SCOPE_LINK, RTN_BROADCAST]);
        ignore(Errno::SRCH, route(RTM_DELROUTE, 0, &request))?;
    }
    Ok(())
}

/// Sends all packets for `to` through the device, without a gateway.
pub(crate) fn add_link_route(to: Ipv4Net, device: u32) -> io::Result<()> {
    let request = header(to, [RT_TABLE_MAIN, PROTOCOL, RT_SCOPE_LINK, RTN_UNICAST]);
    route(RTM_NEWROUTE, NLM_F_CREATE, &request.u32(RTA_OIF, device)).map(drop)
}

/// Whether an earlier process has left its routes for this range.
pub(crate) fn is_installed(range: Ipv4Net) -> io::Result<bool> {
    Ok(dump(RTM_GETROUTE)?.iter().any(|reply| {
        let Some([_, prefix, _, _, _, PROTOCOL, _, RTN_UNREACHABLE]) = array_at(reply, 0) else {
            return false;
        };
        let to = Attributes::after(12, reply).array::<4>(RTA_DST);
        prefix == range.prefix_len() && to == Some(range.network().octets())
    }))
}

pub(crate) fn remove() -> io::Result<()> {
    for mut found in dump(RTM_GETROUTE)? {
        if found.get(5) == Some(&PROTOCOL)
            && let Some(flags) = found.get_mut(8..12)
        {
            flags.fill(0);
            ignore(Errno::SRCH, route(RTM_DELROUTE, 0, &Payload(found)))?;
        }
    }
    for found in dump(RTM_GETRULE)? {
        if Attributes::after(12, &found).get(FRA_PROTOCOL) == [PROTOCOL] {
            route(RTM_DELRULE, 0, &Payload(found))?;
        }
    }
    Ok(())
}

/// The host's routes that overlap the range, for example `10.0.0.0/8 dev eth1`. Default routes
/// don't count, nor the pieces that VPNs divide them into.
pub fn route_collisions(range: Ipv4Net) -> io::Result<Vec<String>> {
    let mut collisions = Vec::new();
    for reply in dump(RTM_GETROUTE)? {
        let Some([_, prefix @ 8..=32, _, _, _, protocol, _, RTN_UNICAST]) = array_at(&reply, 0)
        else {
            continue;
        };
        let found = Attributes::after(12, &reply);
        let to = Ipv4Net::new_assert(found.array::<4>(RTA_DST).unwrap_or_default().into(), prefix);
        if protocol != PROTOCOL && (to.contains(&range) || range.contains(&to)) {
            match found.u32(RTA_OIF).map_or(Ok(None), links::name)?.as_deref() {
                Some(BRIDGE | TUNNEL) => {}
                Some(device) => collisions.push(format!("{to} dev {device}")),
                None => collisions.push(to.to_string()),
            }
        }
    }
    Ok(collisions)
}

/// Fails with the first of the [`route_collisions`].
pub fn check_range(range: Ipv4Net) -> io::Result<()> {
    match route_collisions(range)?.first() {
        Some(route) => Err(io::Error::other(format!(
            "the range {range} collides with the host's route {route}; set another --network-range"
        ))),
        None => Ok(()),
    }
}

pub(crate) fn is_inside(range: Ipv4Net, endpoint: SocketAddr) -> bool {
    matches!(endpoint.ip().to_canonical(), IpAddr::V4(address) if range.contains(&address))
}

/// The largest MTU that fits the routes to all these peers. Sends nothing.
pub(crate) fn tunnel_mtu<'a>(peers: impl Iterator<Item = &'a Peer>) -> u32 {
    let of_route = |to: SocketAddr| -> io::Result<u32> {
        let any: IpAddr =
            if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(to)?;
        Ok(if to.is_ipv4() { sockopt::ip_mtu(&socket) } else { sockopt::ipv6_mtu(&socket) }?)
    };
    let smallest = peers.filter_map(|peer| of_route(peer.endpoint).ok()).min();
    smallest.map_or(MTU, |mtu| mtu.saturating_sub(OVERHEAD).clamp(576, MTU))
}
