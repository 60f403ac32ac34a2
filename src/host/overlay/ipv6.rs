//! Outgoing IPv6 for a container that publishes ports, through a device that its engine does not
//! know. An engine that knows an IPv6 address of a container sends IPv6 clients there, and no
//! longer to a program that listens on `0.0.0.0`.
//!
//! The device is a port of the engine's bridge, so the engine's rules isolate and masquerade it.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::{fs, io};

use crate::iptables::isolates_ipv6;
use crate::links::{self, IFLA_MASTER, IFLA_MTU};
use crate::namespace::Namespace;
use crate::netlink::context;
use crate::routing;
use crate::types::{OUTSIDE_IPV6_BRIDGE, OUTSIDE_IPV6_SUBNET};

/// The name of the device in the container.
const DEVICE: &str = "orch6";

/// The engine takes the first address for its bridge, and the next ones for its containers.
fn address(number: u128) -> Ipv6Addr {
    Ipv6Addr::from_bits(OUTSIDE_IPV6_SUBNET.network().to_bits() | number)
}

/// Adds the device to the container with that MAC address, unless it has it.
pub(crate) fn connect(member: Ipv4Addr, mac: &str, pid: u32, mtu: u32) -> io::Result<()> {
    let last = member.octets()[3];
    let port = format!("{DEVICE}-{last}");
    let alias = pid.to_string();
    if links::find(&port)?.is_some_and(|found| found.alias == alias) {
        return Ok(());
    }
    let bridge = links::index(OUTSIDE_IPV6_BRIDGE).map_err(context(OUTSIDE_IPV6_BRIDGE))?;
    if !isolates_ipv6(OUTSIDE_IPV6_BRIDGE)? {
        return Err(io::Error::other("the engine does not filter IPv6"));
    }
    let mac = links::parse_mac(mac).ok_or(io::ErrorKind::InvalidInput)?;
    let container = Namespace::of_process(pid)?;
    // The process ID may be another process's by now, or in the agent's namespace.
    container.enter(|| links::with_mac(mac))?;
    // The namespace of an ended container lasts for a while.
    links::delete(&port)?;
    container.connect(&port, DEVICE, [2, 0x6f, 0x72, 0x63, 0x36, last])?;
    let outer = links::index(&port)?;
    links::change(&links::up(outer).u32(IFLA_MTU, mtu).u32(IFLA_MASTER, bridge))?;
    container.enter(|| {
        // Engines before Docker 26 switch IPv6 off for all devices, and netlink can't undo that.
        let switch = format!("/proc/sys/net/ipv6/conf/{DEVICE}/disable_ipv6");
        if fs::read_to_string(&switch)?.trim() != "0" {
            fs::write(&switch, "0").map_err(context(&switch))?;
        }
        let device = links::index(DEVICE)?;
        links::change(&links::up(device).u32(IFLA_MTU, mtu))?;
        let own = address(u128::from(member.to_bits()) << 16);
        routing::add_ipv6(device, own, OUTSIDE_IPV6_SUBNET.prefix_len(), address(1))
    })?;
    links::set_alias(outer, &alias)
}
