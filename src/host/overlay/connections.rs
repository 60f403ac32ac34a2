//! Decides what becomes of the open TCP connections of an address that has left the networks.
//!
//! Those of a lost node are kept, since it may only lack the servers. Once its tunnel is silent,
//! connections to it are reset. Those from it stay: no reset would reach its clients, which would
//! wait for ever after its return. All connections of a replica that has ended are reset.
//!
//! A reset needs a sequence number that only the socket knows, and a waiting socket sends nothing.
//! So it gets a SYN in its peer's name, which it must answer with an ACK (RFC 5961, 4.2), and
//! `filter` rejects that ACK.
//!
//! A replica keeps its address through a reboot of its node, and no topology shows that its sockets
//! are gone. So sockets with a peer on another node get that SYN regularly. Their ACK then works as
//! a keepalive: the peer ignores it, or answers with a reset if it does not know the connection.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use rustix::net::{self, AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};

use crate::conntrack::{self, Flow};
use crate::filter::{Exceptions, TCP};
use crate::probes::{CALLER, LISTENER};
use crate::types::{Config, Topology, node_address};

/// Rounds without a packet from a lost node until it counts as silent.
pub(crate) const SILENT_ROUNDS: u32 = 5;
/// Kernels limit the rate of the ACKs, so a reset is tried in several rounds.
const RESET_ROUNDS: u32 = 3;
/// After a change, a second scan finds the connections that were opened during the first.
const SCANS: u32 = 2;
/// Rounds from the last keepalive until the next scan.
const KEEPALIVE_ROUNDS: u32 = 15;
/// Below the 1000 such ACKs that older kernels send in a second.
const KEEPALIVES_PER_ROUND: usize = 500;
const SYN: u8 = 0x02;
const SYN_ACK: u8 = 0x12;

/// What the tunnel has received from a lost node.
#[derive(Default)]
struct Reception {
    bytes: u64,
    silent_rounds: u32,
}

/// The connections that the membership of networks does not cover.
#[derive(Default)]
pub(crate) struct Connections {
    /// The members and callers of all networks, and the node's own address.
    known: BTreeSet<Ipv4Addr>,
    lost: BTreeMap<Ipv4Net, Reception>,
    scans_due: u32,
    kept: BTreeSet<[SocketAddrV4; 2]>,
    /// With the rounds that have tried to reset them.
    broken: BTreeMap<[SocketAddrV4; 2], (Flow, u32)>,
    /// The connections with other nodes whose keepalive is due.
    unverified: Vec<Flow>,
    /// Rounds since `unverified` has become empty.
    idle_rounds: u32,
}

impl Connections {
    /// Must come before the filter gets the topology.
    pub(crate) fn update(&mut self, config: &Config, topology: &Topology) {
        let all = topology.networks.iter().flat_map(|one| one.members.iter().chain(&one.callers));
        let known: BTreeSet<_> = all.copied().chain([node_address(config.block)]).collect();
        let has_removals = self.known.is_empty() || !self.known.is_subset(&known);
        if has_removals || !self.lost.keys().eq(topology.lost.keys()) {
            self.scans_due = SCANS;
        }
        self.known = known;
        self.lost.retain(|block, _| topology.lost.contains_key(block));
        for block in topology.lost.keys() {
            self.lost.entry(*block).or_default();
        }
        self.scan(config);
    }

    pub(crate) fn lost_blocks(&self) -> impl Iterator<Item = Ipv4Net> {
        self.lost.keys().copied()
    }

    /// Counts one round of silence for each lost node whose `received` bytes have not changed.
    pub(crate) fn count_silence(&mut self, received: impl Fn(Ipv4Net) -> u64) {
        for (block, reception) in &mut self.lost {
            let bytes = received(*block);
            let silent_rounds = if bytes == reception.bytes {
                reception.silent_rounds.saturating_add(1)
            } else {
                0
            };
            *reception = Reception { bytes, silent_rounds };
            if silent_rounds == SILENT_ROUNDS {
                self.scans_due = SCANS;
            }
        }
    }

    /// Sorts the host's open connections into kept and broken ones, if that is due.
    pub(crate) fn scan(&mut self, config: &Config) {
        let are_keepalives_due = self.idle_rounds >= KEEPALIVE_ROUNDS;
        if self.scans_due == 0 && !are_keepalives_due {
            return;
        }
        // A node that is lost itself is sent no members, although they may all be running.
        if self.lost.contains_key(&config.block) {
            self.kept.clear();
            return;
        }
        let flows = match conntrack::flows() {
            Ok(flows) => flows,
            Err(error) => {
                tracing::debug!(%error, "can't list connections, and will try again");
                return;
            }
        };
        self.kept.clear();
        self.scans_due = self.scans_due.saturating_sub(1);
        if are_keepalives_due {
            self.idle_rounds = 0;
        }
        let is_inside = |end: &SocketAddrV4| {
            config.range.contains(end.ip()) && !matches!(end.ip().octets()[3], CALLER | LISTENER)
        };
        let lost = |end: &SocketAddrV4| {
            self.lost.get(&Ipv4Net::new_assert(*end.ip(), config.block.prefix_len()).trunc())
        };
        let has_left = |end: &SocketAddrV4| !self.known.contains(end.ip());
        let is_gone = |end: &SocketAddrV4| has_left(end) && lost(end).is_none();
        for flow in flows.into_iter().filter(|flow| flow.is_open) {
            let ends = flow.ends;
            if !ends.iter().all(is_inside) {
                continue;
            }
            // The address of a proxy that was lost comes back later than its node, with its key.
            let has_ended = ends.iter().any(|end| is_gone(end) && end.ip().octets()[3] != 1);
            if has_ended || lost(&ends[1]).is_some_and(|one| one.silent_rounds >= SILENT_ROUNDS) {
                self.broken.entry(ends).or_insert((flow, 0));
                continue;
            }
            if ends.iter().any(has_left) && !ends.iter().any(is_gone) {
                self.kept.insert(ends);
            }
            if are_keepalives_due && !ends.iter().all(|end| config.block.contains(end.ip())) {
                self.unverified.push(flow);
            }
        }
    }

    /// Whether a kept connection needs the tunnel to this block.
    pub(crate) fn needs(&self, block: Ipv4Net) -> bool {
        self.kept.iter().flatten().any(|end| block.contains(end.ip()))
    }

    pub(crate) fn exceptions(&self) -> Exceptions {
        Exceptions { kept: self.kept.clone(), broken: self.broken.keys().copied().collect() }
    }

    /// Runs one round of resets. The filter must have the [`Self::exceptions`].
    pub(crate) fn reset_broken(&mut self, block: Ipv4Net) {
        self.broken.retain(|_, (flow, rounds)| {
            *rounds += 1;
            if *rounds > RESET_ROUNDS {
                // An entry that stays is found by the next scan.
                let _ = flow.delete();
                return false;
            }
            request_acks(flow, block);
            true
        });
    }

    /// Runs one round of keepalives.
    pub(crate) fn send_keepalives(&mut self, block: Ipv4Net) {
        if self.unverified.is_empty() {
            self.idle_rounds = self.idle_rounds.saturating_add(1);
        }
        let first = self.unverified.len().saturating_sub(KEEPALIVES_PER_ROUND);
        for flow in self.unverified.drain(first..) {
            request_acks(&flow, block);
        }
    }
}

/// Makes the flow's sockets within `block` send an ACK.
fn request_acks(flow: &Flow, block: Ipv4Net) {
    // Connection tracking only translates the flags that fit the direction.
    for (from, to, flags) in [(0, 1, SYN), (1, 0, SYN_ACK)] {
        // A socket that has got its peer's FIN does not wait, and may have data to read.
        if block.contains(flow.ends[to].ip()) && !flow.has_closed[from] {
            // This fails where the receiver is the one that has ended.
            let _ = send_segment(flow.ends[from], flow.ends[to], flags);
        }
    }
}

/// Sends a TCP segment without data. The kernel completes the IP header.
fn send_segment(from: SocketAddrV4, to: SocketAddrV4, flags: u8) -> io::Result<()> {
    let mut packet = [0_u8; 40];
    packet[..10].copy_from_slice(&[0x45, 0, 0, 40, 0, 0, 0, 0, 64, TCP]);
    packet[12..16].copy_from_slice(&from.ip().octets());
    packet[16..20].copy_from_slice(&to.ip().octets());
    packet[20..22].copy_from_slice(&from.port().to_be_bytes());
    packet[22..24].copy_from_slice(&to.port().to_be_bytes());
    packet[32..34].copy_from_slice(&[0x50, flags]);
    // The checksum also covers the addresses, the protocol and the segment's length.
    let words = packet[12..].chunks(2).map(|word| u32::from_be_bytes([0, 0, word[0], word[1]]));
    let sum = words.sum::<u32>() + u32::from(TCP) + 20;
    packet[36..38].copy_from_slice(&(!((sum % 0xffff) as u16)).to_be_bytes());
    let raw = Some(ipproto::RAW);
    let socket = net::socket_with(AddressFamily::INET, SocketType::RAW, SocketFlags::CLOEXEC, raw)?;
    net::sendto(&socket, &packet, SendFlags::DONTWAIT, &to)?;
    Ok(())
}
