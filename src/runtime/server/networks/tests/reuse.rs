//! Addresses under random placements, late updates, lost nodes and new leaders.
//!
//! Checks leases, not new placements: the state seldom picks a free address again at once, but may.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{Cluster, OTHER, SHOP, name};
use crate::limits::LOST_ADDRESS_HOLD_MS;
use crate::model::jobs::allocation::AllocStatus;
use crate::model::name::AllocId;
use crate::model::networks::AddressBlock;
use crate::model::nodes::node::NodeState;
use crate::model::time::Millis;
use crate::networks::NetworkHub;
use crate::rpc::{self, v1};
use crate::state::networks::NetworkChange;

const BOTH: &str = "networks: { shop: { scope: cluster }, other: { scope: cluster } }";

/// What happens to a node, or to the leader.
#[derive(Debug, Clone, Copy)]
enum Step {
    Run(&'static str),
    EndOldest,
    /// It applies the update that is in flight, and the leader sends the next.
    Deliver,
    Reconnect,
    Lose,
    NewLeader,
    PassHoldTime,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => prop::sample::select(vec![SHOP, OTHER, BOTH]).prop_map(Step::Run),
        4 => Just(Step::EndOldest),
        12 => Just(Step::Deliver),
        3 => Just(Step::Reconnect),
        1 => Just(Step::Lose),
        1 => Just(Step::NewLeader),
        1 => Just(Step::PassHoldTime),
    ]
}

/// Its nodes get updates only by [`Step::Deliver`].
struct LaggingCluster {
    cluster: Cluster,
    in_flight: BTreeMap<u8, v1::NetworkUpdate>,
}

fn live_on(cluster: &Cluster, node: u8) -> Vec<AllocId> {
    let live = cluster.state.allocs_on(&name(node)).filter(|alloc| !alloc.ended());
    live.map(|alloc| alloc.id).collect()
}

impl LaggingCluster {
    fn take(&mut self, node: u8, step: Step) {
        let cluster = &mut self.cluster;
        let known = cluster.state.node(&name(node)).unwrap().clone();
        match step {
            Step::Run(keys) if known.is_schedulable() => {
                let job = format!("j{}", cluster.state.stamp().index);
                cluster.run(&job, keys, node);
            }
            Step::EndOldest => {
                let Some(id) = live_on(cluster, node).into_iter().min() else { return };
                cluster.report(id, AllocStatus::Failed);
            }
            Step::Deliver => {
                let Some(update) = self.in_flight.remove(&node) else { return };
                let topology = cluster.nodes.get_mut(&node).unwrap();
                assert!(update.deltas.iter().all(|one| topology.apply(rpc::unpack(one).unwrap())));
                cluster.hub.acknowledge(&name(node), update.position);
                self.in_flight.insert(node, cluster.hub.update(&name(node)));
            }
            Step::Reconnect => {
                cluster.register(node);
                cluster.hub.subscribe(&name(node), cluster.nodes[&node].digests());
                cluster.announce(node, None);
                self.in_flight.insert(node, cluster.hub.update(&name(node)));
            }
            Step::Lose if known.state == NodeState::Ready => {
                self.in_flight.remove(&node);
                cluster.lose(node);
            }
            Step::NewLeader => {
                self.in_flight.clear();
                cluster.hub = NetworkHub::default();
            }
            Step::PassHoldTime => {
                cluster.hub.advance(&cluster.state);
                let later = cluster.state.stamp().at + Millis(LOST_ADDRESS_HOLD_MS);
                let edits = cluster.hub.sweep(&cluster.state, later);
                cluster.apply(NetworkChange(edits).into());
            }
            Step::Run(_) | Step::Lose => {}
        }
        cluster.settle();
        (1..=3).for_each(|node| self.check_leases(node));
    }

    fn take_on_all(&mut self, step: Step) {
        (1..=3).for_each(|node| self.take(node, step));
    }

    /// Each address that this node knows belongs to the allocation that the node has for it, unless
    /// no node would accept its packets.
    fn check_leases(&self, node: u8) {
        let has_key = self.cluster.state.tunnel(&name(node)).is_some();
        if !has_key {
            return;
        }
        let used = self.cluster.nodes[&node].networks.values();
        let hosts = self.cluster.state.networks().hosts();
        for (address, member) in used.flat_map(|network| &network.members) {
            let host = hosts.values().find(|host| host.block == AddressBlock::of(*address));
            let holder = host.and_then(|host| host.leases.get(&address.octets()[3]));
            assert_eq!(holder, Some(&member.alloc), "n{node} still routes {address}");
        }
    }
}

#[test]
fn a_lost_node_has_no_tunnel_until_it_knows_the_freed_addresses() {
    let mut cluster = Cluster::new();
    let (web, _) = cluster.run("web", SHOP, 1);
    let (db, _) = cluster.run("db", SHOP, 2);
    cluster.run("cache", SHOP, 2);
    cluster.report_readiness(web, AllocStatus::Running, false);
    cluster.lose(1);
    cluster.report(db, AllocStatus::Failed);
    assert_eq!(cluster.leases(2), Some(1));
    cluster.hub = NetworkHub::default();
    cluster.connect(2);
    cluster.register(1);
    cluster.report(web, AllocStatus::Running);
    cluster.hub.subscribe(&name(1), cluster.nodes[&1].digests());
    cluster.announce(1, None);
    assert!(cluster.peers(2).is_empty());
    cluster.connect(1);
    assert_eq!(cluster.peers(2), ["n1"]);
}

#[test]
fn a_node_that_leaves_a_network_before_it_has_a_key_is_waited_for() {
    use Step::{Deliver, EndOldest, NewLeader, Reconnect, Run};
    let mut lagging = LaggingCluster { cluster: Cluster::new(), in_flight: BTreeMap::new() };
    lagging.cluster.streams.clear();
    lagging.take(2, Run(SHOP));
    for step in [Run(SHOP), NewLeader, Run(OTHER), Reconnect, EndOldest, Deliver] {
        lagging.take(1, step);
    }
    for step in [Reconnect, Deliver, Deliver] {
        lagging.take(2, step);
    }
    assert!(lagging.cluster.state.tunnel(&name(1)).is_some());
    assert_eq!(lagging.cluster.leases(1), Some(2));
}

#[test]
fn a_node_gets_no_key_while_it_routes_an_address_that_only_another_network_holds() {
    use Step::{Deliver, EndOldest, NewLeader, Reconnect, Run};
    let mut lagging = LaggingCluster { cluster: Cluster::new(), in_flight: BTreeMap::new() };
    lagging.cluster.streams.clear();
    lagging.take(1, NewLeader);
    let before = [(1, Run(SHOP)), (2, Reconnect), (2, Deliver), (2, Run(OTHER)), (3, Run(BOTH))];
    let stale = [(1, Reconnect), (3, EndOldest), (1, Deliver), (2, Deliver), (2, Deliver)];
    for (node, step) in before.into_iter().chain(stale) {
        lagging.take(node, step);
    }
    assert!(lagging.cluster.state.tunnel(&name(1)).is_none());
    (0..2).for_each(|_| lagging.take(1, Deliver));
    assert!(lagging.cluster.state.tunnel(&name(1)).is_some());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_address_is_free_only_once_no_member_is_routed_to_it(
        steps in prop::collection::vec((1..=3u8, any_step()), 40..100),
    ) {
        let mut lagging = LaggingCluster { cluster: Cluster::new(), in_flight: BTreeMap::new() };
        lagging.cluster.streams.clear();
        lagging.take_on_all(Step::Reconnect);
        for (node, step) in steps {
            lagging.take(node, step);
        }
        // And none is held for ever.
        for step in [Step::Reconnect, Step::Deliver, Step::Deliver, Step::PassHoldTime] {
            lagging.take_on_all(step);
        }
        for node in 1..=3 {
            let cluster = &lagging.cluster;
            prop_assert_eq!(cluster.leases(node).unwrap_or(0), live_on(cluster, node).len());
        }
    }
}

#[test]
fn a_lost_node_that_keeps_its_key_is_waited_for_in_a_network_that_it_has_left() {
    let mut cluster = Cluster::new();
    let (left, _) = cluster.run("left", OTHER, 3);
    cluster.run("kept", SHOP, 3);
    let (other, _) = cluster.run("other", OTHER, 1);
    cluster.streams.remove(&3);
    cluster.report(left, AllocStatus::Failed);
    cluster.lose(3);
    cluster.report(other, AllocStatus::Failed);
    assert_eq!(cluster.leases(1), Some(1));
}
