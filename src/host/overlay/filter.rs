//! The packet filter: a `bridge` table against spoofing, and an `ip` table for membership.
//!
//! Every packet is checked against the sets, also in an established connection. So a change takes
//! effect at once, and a reused address inherits no access from connection tracking. The
//! only `Exceptions` are single connections.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;

use crate::links::Binding;
use crate::nftables::{
    Field, NFPROTO_BRIDGE, NFPROTO_IPV4, Nat, Rule, TYPE_ADDRESS, TYPE_IFNAME, Transaction,
    count_rules, rule, table_handle,
};
use crate::probes::{CALLER, LISTENER};
use crate::types::{BRIDGE, MARK, Network, TUNNEL, node_address};

// Not indexes: with those, a saved ruleset fails to load once a container has ended.
const IIFNAME: Field = Field::DeviceName(6);
const OIFNAME: Field = Field::DeviceName(7);
pub(crate) const L4PROTO: Field = Field::Meta(16);
const CT_STATE: Field = Field::Conntrack(0);
const CT_DIRECTION: Field = Field::Conntrack(1);
const ETHER_DADDR: Field = Field::Header { layer: 0, offset: 0, len: 6 };
const ETHER_SADDR: Field = Field::Header { layer: 0, offset: 6, len: 6 };
const ETHER_TYPE: Field = Field::Header { layer: 0, offset: 12, len: 2 };
const ARP_SENDER_MAC: Field = Field::Header { layer: 1, offset: 8, len: 6 };
const ARP_SENDER: Field = Field::Header { layer: 1, offset: 14, len: 4 };
pub(crate) const SADDR: Field = Field::Header { layer: 1, offset: 12, len: 4 };
pub(crate) const DADDR: Field = Field::Header { layer: 1, offset: 16, len: 4 };
const SADDR_LAST: Field = Field::Header { layer: 1, offset: 15, len: 1 };
const DADDR_LAST: Field = Field::Header { layer: 1, offset: 19, len: 1 };
const ICMP_TYPE: Field = Field::Header { layer: 2, offset: 0, len: 1 };
const SPORT: Field = Field::Header { layer: 2, offset: 0, len: 2 };
pub(crate) const DPORT: Field = Field::Header { layer: 2, offset: 2, len: 2 };
const TCP_FLAGS: Field = Field::Header { layer: 2, offset: 13, len: 1 };
const SYN: u32 = u32::from_ne_bytes([2, 0, 0, 0]);
const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
const ICMP_REDIRECT: u8 = 5;
const ICMP_ECHO: u8 = 8;
const RELATED: u32 = 4;
const NEW: u32 = 8;
const REPLY: u8 = 1;
const PREROUTING: u32 = 0;
const FORWARD: u32 = 2;
pub(crate) const OUTPUT: u32 = 3;
pub(crate) const POSTROUTING: u32 = 4;
/// After connection tracking and `mangle`, before the NAT of published ports.
const PRIORITY: i32 = -140;
/// Types and lengths of keys.
const ADDRESS: (u32, usize) = (TYPE_ADDRESS, 4);
const MAC: (u32, usize) = (9, 6);
const PORT: (u32, usize) = (TYPE_IFNAME, 16);
const BINDING: (u32, usize) = (PORT.0 << 12 | MAC.0 << 6 | ADDRESS.0, 28);
const TYPE_SERVICE: u32 = 13;
const CONNECTION: (u32, usize) =
    (ADDRESS.0 << 18 | ADDRESS.0 << 12 | TYPE_SERVICE << 6 | TYPE_SERVICE, 16);

/// TCP connections, by their two ends, that are treated apart from their networks.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Exceptions {
    /// Their packets pass.
    pub(crate) kept: BTreeSet<[SocketAddrV4; 2]>,
    /// Their packets are answered with a reset.
    pub(crate) broken: BTreeSet<[SocketAddrV4; 2]>,
}

/// The keys for both directions of each connection.
fn connection_keys(connections: &BTreeSet<[SocketAddrV4; 2]>) -> Vec<u8> {
    let mut keys = Vec::new();
    for [from, to] in connections.iter().flat_map(|&[one, other]| [[one, other], [other, one]]) {
        keys.extend([from, to].iter().flat_map(|end| end.ip().octets()));
        keys.extend([from, to].iter().flat_map(|end| (u32::from(end.port()) << 16).to_be_bytes()));
    }
    keys
}

fn of_connections(rule: Rule, set: &str) -> Rule {
    rule.is(L4PROTO, &[TCP]).in_set(&[SADDR, DADDR, SPORT, DPORT], set)
}

/// Everything that the rules depend on.
#[derive(PartialEq, Eq)]
pub(crate) struct Ruleset {
    pub(crate) range: Ipv4Net,
    pub(crate) block: Ipv4Net,
    pub(crate) networks: Vec<Network>,
    pub(crate) bindings: Vec<Binding>,
    pub(crate) exceptions: Exceptions,
}

fn from_device(name: &str) -> Rule {
    rule().is(IIFNAME, format!("{name:\0<16}").as_bytes())
}

impl Ruleset {
    /// Replaces both tables atomically, and returns their fingerprint.
    pub(crate) fn install(&self) -> io::Result<Fingerprint> {
        let mut change = Transaction::default();
        self.bridge_table(&mut change);
        self.ip_table(&mut change);
        Ok((change.commit()?, table_handle(NFPROTO_IPV4)?))
    }

    /// Not all kernels can match a bridge's name, so an unbound port is found by its addresses.
    fn bridge_table(&self, change: &mut Transaction) {
        change.table(NFPROTO_BRIDGE);
        let mut ports = Vec::new();
        let mut macs = Vec::new();
        let mut bound = Vec::new();
        for Binding { port, mac, address, .. } in &self.bindings {
            let port = format!("{port:\0<16}");
            ports.extend(port.as_bytes());
            macs.extend(mac);
            bound.extend([port.as_bytes(), mac, &[0; 2], &address.octets()].concat());
        }
        change.set("ports", PORT, &ports);
        change.set("macs", MAC, &macs);
        change.set("bound", BINDING, &bound);
        let ip = || rule().is(ETHER_TYPE, &[8, 0]);
        let arp = || rule().is(ETHER_TYPE, &[8, 6]);
        let on_port = |field| rule().in_set(&[field], "ports").deny();
        let sources = vec![
            ip().in_set(&[IIFNAME, ETHER_SADDR, SADDR], "bound").accept(),
            // Proxy ARP needs a route, and so the mark.
            arp()
                .in_set(&[IIFNAME, ETHER_SADDR, ARP_SENDER], "bound")
                .in_set(&[IIFNAME, ARP_SENDER_MAC, ARP_SENDER], "bound")
                .mark(MARK)
                .accept(),
            on_port(IIFNAME),
            rule().in_set(&[ETHER_SADDR], "macs").deny(),
            ip().within(SADDR, self.range).deny(),
            arp().within(ARP_SENDER, self.range).deny(),
        ];
        change.chain("prerouting", Some((PREROUTING, PRIORITY)), sources);
        change.chain(
            "forward",
            Some((FORWARD, PRIORITY)),
            vec![on_port(IIFNAME), on_port(OIFNAME)],
        );
        // The bridge floods frames for MAC addresses that it has not learned.
        let destinations = vec![
            ip().in_set(&[OIFNAME, ETHER_DADDR, DADDR], "bound").accept(),
            ip().within(DADDR, self.range).deny(),
        ];
        change.chain("output", Some((OUTPUT, PRIORITY)), destinations);
    }

    fn ip_table(&self, change: &mut Transaction) {
        change.table(NFPROTO_IPV4);
        let allow = |rule: Rule| rule.mark(MARK).accept();
        let reply = || rule().is(CT_DIRECTION, &[REPLY]);
        let icmp = || rule().is(L4PROTO, &[ICMP]);
        let dns = |protocol| from_device(BRIDGE).is(L4PROTO, &[protocol]).is(DPORT, &[0, 53]);
        let to_node = [reply(), icmp().is(ICMP_TYPE, &[ICMP_ECHO]), dns(UDP), dns(TCP)];
        change.chain("node", None, to_node.into_iter().map(allow).chain([rule().deny()]).collect());
        let mut rules = vec![
            allow(icmp().has_bit(CT_STATE, RELATED)),
            rule().is(DADDR, &node_address(self.block).octets()).goto("node"),
        ];
        for (number, network) in self.networks.iter().enumerate() {
            let members = format!("members{number}");
            let callers = format!("callers{number}");
            let keys: Vec<_> = network.members.iter().flat_map(Ipv4Addr::octets).collect();
            change.set(&members, ADDRESS, &keys);
            rules.push(allow(rule().in_set(&[SADDR], &members).in_set(&[DADDR], &members)));
            if !network.callers.is_empty() {
                let keys: Vec<_> = network.callers.iter().flat_map(Ipv4Addr::octets).collect();
                change.set(&callers, ADDRESS, &keys);
                rules.push(allow(rule().in_set(&[SADDR], &callers).in_set(&[DADDR], &members)));
                rules.push(allow(reply().in_set(&[SADDR], &members).in_set(&[DADDR], &callers)));
            }
        }
        for (from, to) in [(1, CALLER), (CALLER, CALLER), (CALLER, LISTENER)] {
            rules.push(allow(rule().is(SADDR_LAST, &[from]).is(DADDR_LAST, &[to])));
            rules.push(allow(reply().is(SADDR_LAST, &[to]).is(DADDR_LAST, &[from])));
        }
        change.set("kept", CONNECTION, &connection_keys(&self.exceptions.kept));
        change.set("broken", CONNECTION, &connection_keys(&self.exceptions.broken));
        rules.push(allow(of_connections(rule(), "kept")));
        change.chain("networks", None, rules);
        // Older kernels can only reject after routing, so a new connection is checked again there.
        let refuse = [rule().is(L4PROTO, &[TCP]).reject(true), rule().reject(false)];
        change.chain("refuse", None, [rule().jump("networks")].into_iter().chain(refuse).collect());
        let local = || from_device(BRIDGE).within(SADDR, self.block).within(DADDR, self.range);
        let new = || local().has_bit(CT_STATE, NEW);
        let inside = || rule().within(SADDR, self.range).within(DADDR, self.range);
        // So that TCP does not depend on ICMP, which a host's firewall may drop.
        let clamp = inside().is(L4PROTO, &[TCP]).has_bit(TCP_FLAGS, SYN).clamp_mss();
        let reset = |rule: Rule| of_connections(rule, "broken").reject(true);
        let forward = vec![clamp, reset(inside()), new().goto("refuse")];
        change.chain("forward", Some((FORWARD, PRIORITY)), forward);
        // Before the host's own rules for NAT, for example those for a VPN in 10.0.0.0/8.
        let keep_source = vec![inside().load(&[SADDR]).nat(Nat::Source)];
        change.typed_chain("postrouting", "nat", Some((POSTROUTING, PRIORITY)), keep_source);
        let entry = vec![
            local().jump("networks"),
            from_device(TUNNEL).within(DADDR, self.block).jump("networks"),
            allow(new()),
            allow(of_connections(local(), "broken")),
            from_device("lo").accept(),
            from_device(BRIDGE).deny(),
            rule().within(SADDR, self.range).deny(),
            rule().within(DADDR, self.range).deny(),
        ];
        change.chain("prerouting", Some((PREROUTING, PRIORITY)), entry);
        // Packets between local containers leave through the device that they came from.
        let redirect = icmp().is(ICMP_TYPE, &[ICMP_REDIRECT]).within(DADDR, self.range).deny();
        let from_node = rule().is(SADDR, &node_address(self.block).octets());
        change.chain("output", Some((OUTPUT, PRIORITY)), vec![redirect, reset(from_node)]);
    }
}

/// The number of rules, and a table's handle, which changes when a saved ruleset is loaded.
pub(crate) type Fingerprint = (usize, Option<[u8; 8]>);

pub(crate) fn fingerprint() -> io::Result<Fingerprint> {
    Ok((count_rules(NFPROTO_IPV4)? + count_rules(NFPROTO_BRIDGE)?, table_handle(NFPROTO_IPV4)?))
}

pub(crate) fn remove() -> io::Result<()> {
    let mut change = Transaction::default();
    change.delete_table(NFPROTO_IPV4);
    change.delete_table(NFPROTO_BRIDGE);
    change.commit().map(drop)
}
