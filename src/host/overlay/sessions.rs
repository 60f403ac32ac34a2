//! WireGuard's peers in user space: finds the session of each packet, and checks allowed IPs.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use ipnet::Ipv4Net;
use parking_lot::Mutex;

use crate::host::Peers;
use crate::routing::is_inside;
use crate::types::{KEEPALIVE_SECONDS, PeerStatus, PrivateKey, PublicKey};

/// Holds any packet of the tunnel, encrypted or not.
pub(crate) const PACKET_BUFFER: usize = 2048;
/// Above this rate, senders need a cookie. A handshake is counted twice.
pub(crate) const HANDSHAKES_PER_SECOND: u64 = 2000;
const INITIATIONS_PER_TICK: usize = 100;
/// While packets wait for a session, since nodes don't learn of each other at the same moment.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Sends a datagram.
pub(crate) type Transmit<'a> = &'a dyn Fn(SocketAddr, &[u8]);

/// The state for one key of a peer.
pub(crate) struct Session {
    noise: Tunn,
    /// The source of the last authentic packet.
    pub(crate) endpoint: SocketAddr,
    needs_initiation: bool,
    initiated_at: Option<Instant>,
}

impl Session {
    /// Returns the datagram's length; 0 if the packet waits for a handshake.
    pub(crate) fn encrypt(&mut self, packet: &[u8], out: &mut [u8]) -> usize {
        if let TunnResult::WriteToNetwork(datagram) = self.noise.encapsulate(packet, out) {
            return datagram.len();
        }
        self.needs_initiation = true;
        0
    }

    fn is_established(&self) -> bool {
        self.noise.time_since_last_handshake().is_some()
    }
}

struct KeyEntry {
    block: Ipv4Net,
    configured_endpoint: SocketAddr,
    /// Whether the peer has sent data with this key.
    is_used: AtomicBool,
    session: Mutex<Session>,
}

pub(crate) struct SessionTable {
    range: Ipv4Net,
    key: PrivateKey,
    public: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    /// By the upper 24 bits of the receiver index.
    entries: BTreeMap<u32, Box<KeyEntry>>,
    by_key: BTreeMap<PublicKey, u32>,
    /// The entries of the key and the next key, by the first address of the block.
    by_address: BTreeMap<Ipv4Addr, (u32, Option<u32>)>,
    last_index: u32,
}

impl SessionTable {
    pub(crate) fn new(range: Ipv4Net, key: &PrivateKey) -> Self {
        let public = key.public().into();
        Self {
            range,
            key: key.clone(),
            public,
            limiter: Arc::new(RateLimiter::new(&public, HANDSHAKES_PER_SECOND)),
            entries: BTreeMap::new(),
            by_key: BTreeMap::new(),
            by_address: BTreeMap::new(),
            last_index: 0,
        }
    }

    /// Drops all peers.
    pub(crate) fn set_key(&mut self, key: &PrivateKey) {
        *self = Self { last_index: self.last_index, ..Self::new(self.range, key) };
    }

    pub(crate) fn set_peers(&mut self, peers: &Peers) {
        let mut old = std::mem::take(&mut self.by_key);
        self.by_address.clear();
        for peer in peers.values() {
            let mut add = |key: PublicKey| {
                let known = old.remove(&key).or_else(|| self.by_key.get(&key).copied());
                let index = known.unwrap_or_else(|| self.free_index());
                let entry = self.entries.entry(index).or_insert_with(|| {
                    let limiter = Some(self.limiter.clone());
                    Box::new(KeyEntry {
                        block: peer.block,
                        configured_endpoint: peer.endpoint,
                        is_used: AtomicBool::new(false),
                        session: Mutex::new(Session {
                            noise: Tunn::new(
                                self.key.0.clone(),
                                key.into(),
                                None,
                                Some(KEEPALIVE_SECONDS),
                                index,
                                limiter,
                            ),
                            endpoint: peer.endpoint,
                            // The peer may still send in a session of an earlier process.
                            needs_initiation: true,
                            initiated_at: None,
                        }),
                    })
                });
                entry.block = peer.block;
                if entry.configured_endpoint != peer.endpoint {
                    entry.configured_endpoint = peer.endpoint;
                    entry.session.lock().endpoint = peer.endpoint;
                }
                self.by_key.insert(key, index);
                index
            };
            let indexes = (add(peer.key), peer.next_key.map(add));
            self.by_address.insert(peer.block.network(), indexes);
        }
        for index in old.values() {
            self.entries.remove(index);
        }
    }

    fn free_index(&mut self) -> u32 {
        loop {
            self.last_index = (self.last_index + 1) % (1 << 24);
            if !self.entries.contains_key(&self.last_index) {
                return self.last_index;
            }
        }
    }

    /// The session for an outgoing packet.
    pub(crate) fn route(&self, packet: &[u8]) -> Option<&Mutex<Session>> {
        let IpAddr::V4(to) = Tunn::dst_address(packet)? else { return None };
        let (_, (current, next)) = self.by_address.range(..=to).next_back()?;
        let next = next.and_then(|index| self.entries.get(&index));
        let entry = next
            .filter(|entry| entry.is_used.load(Ordering::Relaxed))
            .or_else(|| self.entries.get(current))?;
        entry.block.contains(&to).then_some(&entry.session)
    }

    /// Handles any datagram. Returns the length of the packet that it has decrypted into `out`,
    /// which has `PACKET_BUFFER` bytes.
    pub(crate) fn receive(
        &self,
        (from, datagram): (SocketAddr, &[u8]),
        out: &mut [u8],
        send: Transmit<'_>,
    ) -> Option<usize> {
        // The library panics if the buffer is too small.
        if datagram.len() > out.len() || is_inside(self.range, from) {
            return None;
        }
        let packet = match self.limiter.verify_packet(Some(from.ip()), datagram, out) {
            Ok(packet) => packet,
            Err(TunnResult::WriteToNetwork(cookie)) => {
                send(from, cookie);
                return None;
            }
            Err(_) => return None,
        };
        let entry = self.entries.get(&match &packet {
            Packet::HandshakeInit(init) => {
                let sender = parse_handshake_anon(&self.key.0, &self.public, init).ok()?;
                *self.by_key.get(&sender.peer_static_public)?
            }
            Packet::HandshakeResponse(packet) => packet.receiver_idx >> 8,
            Packet::PacketCookieReply(packet) => packet.receiver_idx >> 8,
            Packet::PacketData(packet) => packet.receiver_idx >> 8,
        })?;
        let mut session = entry.session.lock();
        let len = match session.noise.decapsulate(Some(from.ip()), datagram, out) {
            TunnResult::WriteToTunnelV4(packet, source) => {
                entry.block.contains(&source).then_some(packet.len())
            }
            TunnResult::Done if matches!(packet, Packet::PacketData(_)) => None,
            TunnResult::WriteToNetwork(reply) => {
                send(from, reply);
                // A keepalive completes a handshake. An initiation may be a replay.
                if !matches!(Tunn::parse_incoming_packet(reply), Ok(Packet::PacketData(_))) {
                    return None;
                }
                None
            }
            _ => return None,
        };
        session.endpoint = from;
        entry.is_used.store(true, Ordering::Relaxed);
        if len.is_none() {
            // Packets that have waited for the session.
            while let TunnResult::WriteToNetwork(queued) = session.noise.decapsulate(None, &[], out)
            {
                send(from, queued);
            }
        }
        len
    }

    /// Runs the timers, and starts handshakes.
    pub(crate) fn tick(&self, send: Transmit<'_>) {
        // The library logs an error for each idle session.
        let _quiet = tracing::dispatcher::set_default(&tracing::Dispatch::none());
        self.limiter.reset_count();
        let mut out = [0; PACKET_BUFFER];
        let mut budget = INITIATIONS_PER_TICK;
        for entry in self.entries.values() {
            let mut session = entry.session.lock();
            if session.is_established() {
                session.needs_initiation = false;
            } else {
                session.endpoint = entry.configured_endpoint;
                // The library gives up on a silent peer, which can't reach this node behind NAT.
                let silence = Duration::from_secs(KEEPALIVE_SECONDS.into());
                session.needs_initiation |=
                    session.initiated_at.is_some_and(|at| at.elapsed() >= silence);
            }
            let is_due = session.needs_initiation
                && session.initiated_at.is_none_or(|at| at.elapsed() >= RETRY_DELAY);
            let result = if is_due && budget > 0 {
                budget -= 1;
                (session.needs_initiation, session.initiated_at) = (false, Some(Instant::now()));
                session.noise.format_handshake_initiation(&mut out, true)
            } else {
                session.noise.update_timers(&mut out)
            };
            if let TunnResult::WriteToNetwork(datagram) = result {
                send(session.endpoint, datagram);
            }
        }
    }

    pub(crate) fn status(&self) -> Vec<PeerStatus> {
        let peers = self.by_key.iter().filter_map(|(key, index)| {
            let entry = self.entries.get(index)?;
            let (_, sent, received, ..) = entry.session.lock().noise.stats();
            Some(PeerStatus {
                key: *key,
                has_handshake: entry.is_used.load(Ordering::Relaxed),
                received_bytes: received as u64,
                sent_bytes: sent as u64,
            })
        });
        peers.collect()
    }
}
