//! The kernel's WireGuard, configured as `linux/wireguard.h` describes.
//!
//! A block can belong to one key only. So a peer's next key is a second peer without allowed IPs,
//! and gets the block once it has had a handshake.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use ipnet::Ipv4Net;
use rustix::net::netlink::GENERIC;

use crate::host::{Peers, Tunnel};
use crate::netlink::{AF_INET, Attributes, NLM_F_DUMP, Payload, attrs, request};
use crate::types::{
    Config, KEEPALIVE_SECONDS, PeerStatus, PrivateKey, PublicKey, TUNNEL, node_address,
};
use crate::{links, ping};

const GENL_ID_CTRL: u16 = 16;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;
const WG_GENL_VERSION: u8 = 1;
const WG_CMD_GET_DEVICE: u8 = 0;
const WG_CMD_SET_DEVICE: u8 = 1;
const WGDEVICE_A_IFNAME: u16 = 2;
const WGDEVICE_A_PRIVATE_KEY: u16 = 3;
const WGDEVICE_A_LISTEN_PORT: u16 = 6;
const WGDEVICE_A_PEERS: u16 = 8;
const WGPEER_A_PUBLIC_KEY: u16 = 1;
const WGPEER_A_FLAGS: u16 = 3;
const WGPEER_A_ENDPOINT: u16 = 4;
const WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL: u16 = 5;
const WGPEER_A_LAST_HANDSHAKE_TIME: u16 = 6;
const WGPEER_A_RX_BYTES: u16 = 7;
const WGPEER_A_TX_BYTES: u16 = 8;
const WGPEER_A_ALLOWEDIPS: u16 = 9;
const WGPEER_F_REMOVE_ME: u32 = 1;
const WGPEER_F_REPLACE_ALLOWEDIPS: u32 = 2;
const WGALLOWEDIP_A_FAMILY: u16 = 1;
const WGALLOWEDIP_A_IPADDR: u16 = 2;
const WGALLOWEDIP_A_CIDR_MASK: u16 = 3;
const AF_INET6: u16 = 10;

/// The endpoint and allowed IPs of a key.
type PeerConfig = (SocketAddr, Option<Ipv4Net>);

pub(crate) struct KernelTunnel {
    family: u16,
    /// The keys in the kernel; none for settings that must be written again.
    configured: BTreeMap<PublicKey, Option<PeerConfig>>,
}

/// The ID of the netlink family. Asking loads the module.
pub(crate) fn family() -> io::Result<u16> {
    let query = Payload(vec![CTRL_CMD_GETFAMILY, 1, 0, 0]).text(CTRL_ATTR_FAMILY_NAME, "wireguard");
    let replies = request(Some(GENERIC), GENL_ID_CTRL, 0, &query)?;
    let id =
        replies.iter().find_map(|reply| Attributes::after(4, reply).array(CTRL_ATTR_FAMILY_ID));
    Ok(u16::from_ne_bytes(id.ok_or(io::ErrorKind::InvalidData)?))
}

fn device(command: u8) -> Payload {
    Payload(vec![command, WG_GENL_VERSION, 0, 0]).text(WGDEVICE_A_IFNAME, TUNNEL)
}

impl KernelTunnel {
    /// An existing device keeps its sessions, since the kernel ignores an unchanged key and port.
    pub(crate) fn open(config: &Config) -> io::Result<Self> {
        links::create(TUNNEL, "wireguard", attrs())?;
        let mut this = Self { family: family()?, configured: BTreeMap::new() };
        this.set(
            &device(WG_CMD_SET_DEVICE).bytes(WGDEVICE_A_LISTEN_PORT, &config.port.to_ne_bytes()),
        )?;
        this.set_key(&config.key)?;
        Ok(this)
    }

    fn set(&self, settings: &Payload) -> io::Result<()> {
        request(Some(GENERIC), self.family, 0, settings).map(drop)
    }
}

impl Tunnel for KernelTunnel {
    fn set_peers(&mut self, peers: &Peers) -> io::Result<()> {
        let is_rotating = peers.values().any(|peer| peer.next_key.is_some());
        let wanted = by_key(peers, &if is_rotating { self.status()? } else { Vec::new() });
        let mut changes = Vec::new();
        let mut changed_blocks = Vec::new();
        for (key, config) in &wanted {
            let known = self.configured.entry(*key).or_default();
            if *known != Some(*config) {
                *known = None;
                changes.push(encode_peer(key, *config));
                changed_blocks.extend(config.1);
            }
        }
        for (key, known) in self.configured.iter_mut().filter(|(key, _)| !wanted.contains_key(*key))
        {
            *known = None;
            changes.push(
                attrs().bytes(WGPEER_A_PUBLIC_KEY, key).u32(WGPEER_A_FLAGS, WGPEER_F_REMOVE_ME),
            );
        }
        for chunk in changes.chunks(200) {
            let list = chunk.iter().fold(attrs(), |list, peer| list.nest(0, peer.clone()));
            self.set(&device(WG_CMD_SET_DEVICE).nest(WGDEVICE_A_PEERS, list))?;
        }
        self.configured = wanted.into_iter().map(|(key, config)| (key, Some(config))).collect();
        for block in changed_blocks {
            // Starts a handshake; if it fails, the first packet does.
            let _ = ping::send_one(node_address(block));
        }
        Ok(())
    }

    fn set_key(&mut self, key: &PrivateKey) -> io::Result<()> {
        self.configured = self.status()?.into_iter().map(|peer| (peer.key, None)).collect();
        self.set(&device(WG_CMD_SET_DEVICE).bytes(WGDEVICE_A_PRIVATE_KEY, &key.to_bytes()))
    }

    fn status(&self) -> io::Result<Vec<PeerStatus>> {
        let replies = request(Some(GENERIC), self.family, NLM_F_DUMP, &device(WG_CMD_GET_DEVICE))?;
        let lists = replies.iter().map(|reply| Attributes::after(4, reply).get(WGDEVICE_A_PEERS));
        // A peer that continues from the previous message has no counters, and is skipped.
        let peers = lists.flat_map(Attributes).filter_map(|(_, peer)| {
            let peer = Attributes(peer);
            Some(PeerStatus {
                key: peer.array(WGPEER_A_PUBLIC_KEY)?,
                has_handshake: peer.array(WGPEER_A_LAST_HANDSHAKE_TIME)? != [0; 16],
                received_bytes: u64::from_ne_bytes(peer.array(WGPEER_A_RX_BYTES)?),
                sent_bytes: u64::from_ne_bytes(peer.array(WGPEER_A_TX_BYTES)?),
            })
        });
        Ok(peers.collect())
    }

    fn is_running(&self) -> bool {
        true
    }
}

pub(crate) fn by_key(peers: &Peers, status: &[PeerStatus]) -> BTreeMap<PublicKey, PeerConfig> {
    let used: BTreeMap<_, _> = status.iter().map(|peer| (peer.key, peer.has_handshake)).collect();
    let mut keys = BTreeMap::new();
    for peer in peers.values() {
        let active = peer.next_key.filter(|key| used.get(key) == Some(&true)).unwrap_or(peer.key);
        for key in peer.next_key.into_iter().chain([peer.key]) {
            keys.insert(key, (peer.endpoint, (key == active).then_some(peer.block)));
        }
    }
    keys
}

fn encode_peer(key: &PublicKey, (endpoint, block): PeerConfig) -> Payload {
    let inet = u16::from(AF_INET).to_ne_bytes();
    let port = endpoint.port().to_be_bytes();
    // A `sockaddr_in` or `sockaddr_in6`.
    let endpoint = match endpoint {
        SocketAddr::V4(to) => [&inet[..], &port, &to.ip().octets(), &[0; 8]].concat(),
        SocketAddr::V6(to) => {
            let scope = to.scope_id().to_ne_bytes();
            [&AF_INET6.to_ne_bytes()[..], &port, &[0; 4], &to.ip().octets(), &scope].concat()
        }
    };
    let peer = attrs()
        .bytes(WGPEER_A_PUBLIC_KEY, key)
        .u32(WGPEER_A_FLAGS, WGPEER_F_REPLACE_ALLOWEDIPS)
        .bytes(WGPEER_A_ENDPOINT, &endpoint);
    let Some(block) = block else { return peer };
    let allowed = attrs()
        .bytes(WGALLOWEDIP_A_FAMILY, &inet)
        .bytes(WGALLOWEDIP_A_IPADDR, &block.network().octets())
        .bytes(WGALLOWEDIP_A_CIDR_MASK, &[block.prefix_len()]);
    peer.bytes(WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL, &KEEPALIVE_SECONDS.to_ne_bytes())
        .nest(WGPEER_A_ALLOWEDIPS, attrs().nest(0, allowed))
}
