//! Decides what each node is sent, and what its acknowledgements allow. No I/O and no clock.
//!
//! A change of a network is encoded once, and all its nodes get the same bytes. Nothing is queued
//! for a node: when it is ready, it gets the differences since the digest that it has.
//!
//! Peers count for acknowledgements, and so do nodes that have yet to learn that they have left a
//! network. A node that is revoked, or lost without a member, is dropped from the tunnels of the
//! others, so that its stale routes have no effect. A lost one loses its key before any address that
//! it knew is freed, and has one again only when it has applied all removals. Until it is revoked or
//! removed, the others keep its key for the connections that were open.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64;

use super::catalog::{NetworkCatalog, NetworkLayout, hosts_proxy};
use super::commands::CommandClaims;
use super::service_addresses;
use crate::limits::{LOST_ADDRESS_HOLD_MS, NETWORK_DELTAS_KEPT, SCARCE_ADDRESSES_LEASED};
use crate::model::jobs::allocation::AllocStatus;
use crate::model::name::{AllocId, NodeName};
use crate::model::networks::topology::{NetworkContents, NetworkDelta, NodeAddressing};
use crate::model::networks::{AddressBlock, NetworkId, NetworkRange, PROXY_ATTRIBUTE};
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::rpc::{self, v1};
use crate::state::State;
use crate::state::networks::{AnnouncedTunnel, NetworkEdit, NetworkHost};

fn encode(value: &impl serde::Serialize) -> Bytes {
    // Plain data can always be packed.
    rpc::pack(value).unwrap_or_default().into()
}

/// The sum of the hashes of these rows, so that a digest changes by the changed rows alone.
fn hash_rows<K: Ord + serde::Serialize, V: serde::Serialize>(
    map: &BTreeMap<K, V>,
    rows: &[(K, Option<V>)],
) -> u64 {
    let present = rows.iter().filter_map(|(key, _)| map.get_key_value(key));
    present.map(|row| xxh3_64(&encode(&row))).fold(0, u64::wrapping_add)
}

/// Whether a node is lost, and was not revoked.
fn may_return(state: &State, node: &NodeName) -> bool {
    state.is_node_lost(node) && !state.is_node_revoked(node)
}

#[derive(Debug, Default)]
struct PublishedNetwork {
    layout: NetworkLayout,
    /// The last differences, oldest first, each with the digest that it applies to.
    deltas: VecDeque<(u64, Bytes)>,
    /// The encoded contents, once a node has needed them.
    whole: Option<Bytes>,
}

/// A node that has connected in this term.
#[derive(Debug, Default)]
struct NodeSubscription {
    /// Also identifies the newest stream.
    wake: Arc<Notify>,
    own: NodeAddressing,
    /// The digests that it has once the last update is applied.
    sent: BTreeMap<NetworkId, u64>,
    sent_position: u64,
    applied: u64,
    announced: Option<AnnouncedTunnel>,
}

/// The leader's memory of one term.
#[derive(Debug, Default)]
pub struct NetworkHub {
    /// Counts the calls of `advance`.
    position: u64,
    catalog: NetworkCatalog,
    networks: BTreeMap<NetworkId, PublishedNetwork>,
    networks_of: BTreeMap<AddressBlock, BTreeSet<NetworkId>>,
    subscriptions: BTreeMap<NodeName, NodeSubscription>,
    /// Addresses that a peer may still route: the networks that they have left, and at which
    /// position. Without a network, they left before this term.
    withdrawn: BTreeMap<Ipv4Addr, BTreeMap<Option<NetworkId>, u64>>,
    /// The position at which a network has last ceased to hold an address in `withdrawn`. A node
    /// without a key is not waited for, so it gets one only when it is that far.
    settled: u64,
    /// Nodes that have left a network, with the position that they have yet to acknowledge.
    former_peers: BTreeMap<(Option<NetworkId>, NodeName), u64>,
    /// The position at which a next key was published, until it is confirmed.
    rotations: BTreeMap<AddressBlock, u64>,
    confirmed: BTreeSet<AddressBlock>,
    range: NetworkRange,
    blocks: BTreeMap<NodeName, AddressBlock>,
    /// The numbers of the blocks whose nodes are lost, and may return.
    lost_blocks: Vec<u32>,
    pub(super) commands: CommandClaims,
}

impl NetworkHub {
    /// Publishes a newer state, and wakes the streams of the nodes that it concerns.
    pub fn advance(&mut self, state: &State) {
        self.position += 1;
        let mut changes = self.catalog.advance(state);
        for block in &changes.peers {
            changes.networks.extend(self.networks_of.get(block).into_iter().flatten().cloned());
            self.confirmed.remove(block);
            if self.catalog.peer(*block).is_some_and(|peer| peer.tunnel.next_key.is_some()) {
                self.rotations.insert(*block, self.position);
            } else {
                self.rotations.remove(block);
            }
        }
        for (id, network) in &self.networks {
            if changes.proxies || !network.layout.allow.is_disjoint(&changes.jobs) {
                changes.networks.insert(id.clone());
            }
        }
        let mut concerned = BTreeSet::new();
        for id in changes.networks {
            self.publish(id, &mut concerned);
        }
        self.networks_of.retain(|_, networks| !networks.is_empty());
        let hosts = state.networks().hosts();
        self.range = state.networks().range();
        self.blocks = hosts.iter().map(|(node, host)| (node.clone(), host.block)).collect();
        let lost = self.blocks.iter().filter(|(node, _)| may_return(state, node));
        let lost_blocks: Vec<_> = lost.map(|(_, block)| block.0).collect();
        if lost_blocks != self.lost_blocks {
            concerned.extend(self.blocks.values().copied());
            self.lost_blocks = lost_blocks;
        }
        if self.position == 1 {
            self.withdraw_inherited(state);
        }
        self.wake(&concerned);
    }

    fn withdraw_inherited(&mut self, state: &State) {
        for (node, host) in state.networks().hosts() {
            self.former_peers.insert((None, node.clone()), self.position);
            let has_ended = |id: AllocId| state.alloc(id).is_none_or(|alloc| alloc.ended());
            let ended = host.leases.iter().filter(|(_, id)| has_ended(**id));
            let ended = ended.map(|(last, _)| host.block.address(*last));
            for address in ended.chain([host.block.node_address()]) {
                self.withdrawn.entry(address).or_default().insert(None, self.position);
            }
        }
    }

    fn publish(&mut self, id: NetworkId, concerned: &mut BTreeSet<AddressBlock>) {
        let mut network = self.networks.remove(&id).unwrap_or_default();
        let old = std::mem::replace(&mut network.layout, self.catalog.layout(&id));
        let new = &mut network.layout;
        let mut delta = NetworkDelta::between(&id, &old.contents, &new.contents);
        let [removed, added] = [&old.contents, &new.contents].map(|contents| {
            hash_rows(&contents.members, &delta.members)
                .wrapping_add(hash_rows(&contents.peers, &delta.peers))
                .wrapping_add(hash_rows(&contents.services, &delta.services))
        });
        delta.to = delta.from.wrapping_sub(removed).wrapping_add(added);
        new.contents.digest = delta.to;
        for block in old.blocks.symmetric_difference(&new.blocks) {
            let networks = self.networks_of.entry(*block).or_default();
            if !networks.remove(&id) {
                networks.insert(id.clone());
            }
            concerned.insert(*block);
        }
        // A node that is no peer yet has got the network too, and may get its key before the removal.
        let left = old.blocks.difference(&new.blocks);
        for block in left.filter(|block| !old.contents.peers.contains_key(block)) {
            let node = self.blocks.iter().find(|row| row.1 == block).map(|row| row.0);
            let has_network = |one: &NodeSubscription| one.sent.contains_key(&id);
            if let Some(node) = node
                && self.subscriptions.get(node).is_some_and(has_network)
            {
                self.former_peers.insert((Some(id.clone()), node.clone()), self.position);
            }
        }
        if delta.to != delta.from {
            concerned.extend(new.blocks.iter().copied());
            let members = delta.members.iter().filter(|row| row.1.is_none()).map(|row| row.0);
            let peers = delta.peers.iter().filter(|row| row.1.is_none());
            for peer in peers.clone().filter_map(|row| old.contents.peers.get(&row.0)) {
                self.former_peers.insert((Some(id.clone()), peer.node.clone()), self.position);
            }
            for address in members.chain(peers.map(|row| row.0.node_address())) {
                self.withdrawn.entry(address).or_default().insert(Some(id.clone()), self.position);
            }
            if network.deltas.len() >= NETWORK_DELTAS_KEPT {
                network.deltas.pop_front();
            }
            if delta.from != 0 {
                network.deltas.push_back((delta.from, encode(&delta)));
            }
            network.whole = None;
        }
        if !network.layout.contents.members.is_empty() {
            self.networks.insert(id, network);
        }
    }

    fn addressing(&self, node: &NodeName) -> NodeAddressing {
        let block = self.blocks.get(node).copied();
        let confirmed = block.filter(|block| self.confirmed.contains(block));
        let confirmed_key = confirmed.and_then(|block| self.catalog.peer(block)?.tunnel.next_key);
        NodeAddressing { range: self.range, block, confirmed_key }
    }

    /// Whether a node has announced a key, and is no peer yet.
    pub(super) fn awaits_key(&self, node: &NodeName) -> bool {
        self.blocks.get(node).is_some_and(|block| self.catalog.peer(*block).is_none())
            && self.subscriptions.get(node).is_some_and(|one| one.announced.is_some())
    }

    fn wake(&self, concerned: &BTreeSet<AddressBlock>) {
        for (node, subscription) in &self.subscriptions {
            let own = self.addressing(node);
            let is_behind = self.awaits_key(node) && subscription.sent_position < self.settled;
            if is_behind
                || own != subscription.own
                || own.block.is_some_and(|at| concerned.contains(&at))
            {
                subscription.wake.notify_one();
            }
        }
    }

    /// Begins a node's stream, in place of its earlier one. The result is notified whenever
    /// [`Self::update`] is due.
    pub fn subscribe(&mut self, node: &NodeName, known: Vec<(NetworkId, u64)>) -> Arc<Notify> {
        let new = NodeSubscription { sent: known.into_iter().collect(), ..Default::default() };
        let wake = new.wake.clone();
        wake.notify_one();
        if let Some(earlier) = self.subscriptions.insert(node.clone(), new) {
            earlier.wake.notify_one();
        }
        wake
    }

    /// Whether this is the node's newest stream.
    pub(super) fn is_current(&self, node: &NodeName, wake: &Arc<Notify>) -> bool {
        self.subscriptions.get(node).is_some_and(|known| Arc::ptr_eq(&known.wake, wake))
    }

    /// What has changed for a subscribed node since its last update; without a term.
    pub fn update(&mut self, node: &NodeName) -> v1::NetworkUpdate {
        let own = self.addressing(node);
        let subscription = self.subscriptions.entry(node.clone()).or_default();
        let mut earlier = std::mem::take(&mut subscription.sent);
        let mut deltas = Vec::new();
        for id in own.block.and_then(|block| self.networks_of.get(&block)).into_iter().flatten() {
            let Some(network) = self.networks.get_mut(id) else { continue };
            let known = earlier.remove(id);
            let contents = &network.layout.contents;
            subscription.sent.insert(id.clone(), contents.digest);
            if known == Some(contents.digest) {
                continue;
            }
            match network.deltas.iter().rposition(|(from, _)| Some(*from) == known) {
                Some(first) => {
                    deltas.extend(network.deltas.range(first..).map(|one| one.1.clone()))
                }
                None => {
                    let whole = || encode(&NetworkDelta::whole(id, contents));
                    deltas.push(network.whole.get_or_insert_with(whole).clone());
                }
            }
        }
        let empty = NetworkContents::default();
        deltas.extend(earlier.keys().map(|id| encode(&NetworkDelta::whole(id, &empty))));
        (subscription.own, subscription.sent_position) = (own, self.position);
        let lost_blocks = if own.block.is_some() { self.lost_blocks.clone() } else { Vec::new() };
        v1::NetworkUpdate {
            term: 0,
            position: self.position,
            own: encode(&own),
            deltas,
            lost_blocks,
        }
    }

    /// Records that a node has applied the update with this position.
    pub fn acknowledge(&mut self, node: &NodeName, position: u64) {
        if let Some(subscription) = self.subscriptions.get_mut(node) {
            subscription.applied = position.min(subscription.sent_position);
        }
    }

    /// Records a node's keys for [`Self::edits`].
    pub fn announce(&mut self, node: &NodeName, tunnel: AnnouncedTunnel) {
        if let Some(subscription) = self.subscriptions.get_mut(node) {
            subscription.announced = Some(tunnel);
        }
    }

    fn has_exposed(&self) -> bool {
        let mut members =
            self.networks.values().flat_map(|one| one.layout.contents.members.values());
        members.any(|member| member.exposed)
    }

    /// The range, keys, blocks of proxies and service addresses that the state lacks. Comes after
    /// the [`Self::sweep`] of the same state.
    pub fn edits(&self, state: &State, range: NetworkRange) -> Vec<NetworkEdit> {
        let mut edits = vec![NetworkEdit::SetRange(range)];
        let has_exposed = self.has_exposed();
        for (node, subscription) in &self.subscriptions {
            if self.blocks.contains_key(node) {
                let is_current = subscription.applied >= self.settled.max(1)
                    && state.node(node).is_some_and(|known| known.state == NodeState::Ready);
                if let Some(new) = subscription.announced
                    && (is_current || !self.awaits_key(node))
                {
                    edits.push(NetworkEdit::SetTunnel(node.clone(), new));
                }
            } else if has_exposed && hosts_proxy(state, node) {
                edits.push(NetworkEdit::AssignBlock(node.clone()));
            }
        }
        edits.extend(service_addresses::assign(state, &self.catalog.without_address));
        edits.retain(|edit| state.accepts_network_edit(edit));
        edits
    }

    /// Confirms the next keys that all peers know, and returns the addresses and blocks that none
    /// routes any more. `state` is that of the last [`Self::advance`].
    pub fn sweep(&mut self, state: &State, now: Timestamp) -> Vec<NetworkEdit> {
        self.subscriptions.retain(|node, _| state.node(node).is_some());
        let is_outside = |node: &NodeName| {
            self.blocks.get(node).is_some_and(|block| !self.networks_of.contains_key(block))
        };
        let mut outdated = BTreeSet::new();
        self.former_peers.retain(|(_, node), position| {
            if self.subscriptions.get(node).is_some_and(|one| one.applied >= *position) {
                return false;
            }
            let Some(known) = state.node(node) else { return false };
            // One that still has a member keeps its key, since it may only lack the servers.
            let is_lost_with_key = known.state == NodeState::Lost && state.tunnel(node).is_some();
            outdated.extend((is_lost_with_key && is_outside(node)).then(|| node.clone()));
            is_lost_with_key || known.state == NodeState::Ready
        });
        self.settle_acknowledged();
        // A lost peer acknowledges nothing, so the addresses that are held for it would run out.
        if state.networks().hosts().values().any(|host| self.lacks_held_addresses(host)) {
            let lost = self.blocks.keys().filter(|node| state.is_node_lost(node));
            outdated.extend(lost.filter(|node| state.tunnel(node).is_some()).cloned());
        }
        let mut edits: Vec<_> = outdated.into_iter().map(NetworkEdit::DropTunnel).collect();
        edits.extend(service_addresses::release(state));
        edits.extend(self.commands.sweep(state, now));
        for (node, host) in state.networks().hosts() {
            // A lost replica may still run, until its agent is back and has stopped it.
            let is_settled = state.node(node).is_none_or(|known| {
                known.state == NodeState::Left
                    || (known.state == NodeState::Ready
                        && now.since(known.state_since).0 >= LOST_ADDRESS_HOLD_MS)
            });
            for (last, id) in &host.leases {
                let is_gone = match state.alloc(*id).map(|alloc| alloc.status) {
                    None if host.commands.contains_key(id) => false,
                    None => is_settled || self.commands.has_exited(node, *id),
                    Some(AllocStatus::Lost) => is_settled,
                    Some(status) => status.ended(),
                };
                if is_gone && !self.withdrawn.contains_key(&host.block.address(*last)) {
                    edits.push(NetworkEdit::ReleaseAddress(node.clone(), *id));
                }
            }
            // A proxy has no lease, but may have connections that the loss of a node leaves open.
            let may_have_connections = !self.lost_blocks.is_empty()
                && state.node(node).is_some_and(|one| one.attributes.contains_key(PROXY_ATTRIBUTE));
            if host.leases.is_empty()
                && !may_have_connections
                && !self.networks_of.contains_key(&host.block)
                && !self.withdrawn.contains_key(&host.block.node_address())
            {
                edits.push(NetworkEdit::ReleaseBlock(node.clone()));
            }
        }
        edits
    }

    fn lacks_held_addresses(&self, host: &NetworkHost) -> bool {
        host.leases.len() >= SCARCE_ADDRESSES_LEASED
            && host
                .leases
                .keys()
                .any(|last| self.withdrawn.contains_key(&host.block.address(*last)))
    }

    fn settle_acknowledged(&mut self) {
        if self.withdrawn.is_empty() && self.rotations.is_empty() {
            return;
        }
        // The position that all peers of each network have applied.
        let mut floors: BTreeMap<&NetworkId, u64> = BTreeMap::new();
        for (id, network) in &self.networks {
            let peers = network.layout.contents.peers.values();
            let applied =
                peers.map(|peer| self.subscriptions.get(&peer.node).map_or(0, |one| one.applied));
            floors.insert(id, applied.min().unwrap_or(u64::MAX));
        }
        let mut inherited = u64::MAX;
        for (id, node) in self.former_peers.keys() {
            let floor =
                id.as_ref().map_or(&mut inherited, |id| floors.entry(id).or_insert(u64::MAX));
            *floor = (*floor).min(self.subscriptions.get(node).map_or(0, |one| one.applied));
        }
        let lowest = floors.values().copied().fold(inherited, u64::min);
        let floor = |id: &NetworkId| floors.get(id).copied().unwrap_or(u64::MAX);
        let mut has_settled = false;
        self.withdrawn.retain(|_, left| {
            let before = left.len();
            left.retain(|id, position| {
                id.as_ref().map_or(lowest, floor).min(inherited) < *position
            });
            has_settled |= left.len() < before;
            !left.is_empty()
        });
        if has_settled {
            self.settled = self.position;
        }
        for (block, position) in &self.rotations {
            if self.networks_of.get(block).into_iter().flatten().all(|id| floor(id) >= *position) {
                self.confirmed.insert(*block);
            }
        }
        self.rotations.retain(|block, _| !self.confirmed.contains(block));
        self.wake(&BTreeSet::new());
    }
}
