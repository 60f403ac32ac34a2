//! The hub with a real state, and nodes that apply its updates.

mod commands;
mod reuse;
mod services;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::Notify;

use super::{NetworkCatalog, NetworkHub};
use crate::limits::SCARCE_ADDRESSES_LEASED;
use crate::model::access::{MemberId, MemberRole};
use crate::model::jobs::allocation::{AllocReport, AllocStatus, Health};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::networks::topology::NodeTopology;
use crate::model::networks::{
    NetworkRange, PROXY_ATTRIBUTE, SUPPORT_ATTRIBUTE, Tunnel, VIP_ATTRIBUTE,
};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::reason::Reason;
use crate::model::time::Timestamp;
use crate::rpc;
use crate::state::access::AccessChange;
use crate::state::networks::{AnnouncedTunnel, NetworkChange};
use crate::state::projects::ProjectChange;
use crate::state::{Command, Placement, Placements, RestoreOptions, Stamp, State};

const SHOP: &str = "networks: { shop: { scope: cluster } }";
const OTHER: &str = "networks: { other: { scope: cluster } }";

fn name(node: u8) -> NodeName {
    format!("n{node}").parse().unwrap()
}

/// Nodes 1 to 4; the last has a proxy.
struct Cluster {
    state: State,
    hub: NetworkHub,
    streams: BTreeMap<u8, Arc<Notify>>,
    nodes: BTreeMap<u8, NodeTopology>,
    /// Each difference that was sent.
    sent: Vec<bytes::Bytes>,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            state: State::newest(),
            hub: NetworkHub::default(),
            streams: BTreeMap::new(),
            nodes: BTreeMap::new(),
            sent: Vec::new(),
        };
        for node in 1..=4 {
            cluster.register(node);
            cluster.connect(node);
        }
        cluster
    }

    fn apply(&mut self, command: Command) {
        let index = self.state.stamp().index + 1;
        self.state.apply(Stamp { index, at: Timestamp(index) }, &command.into()).reply.unwrap();
    }

    fn register(&mut self, node: u8) {
        let mut spec = Node::example(name(node).as_str()).spec;
        spec.address = format!("192.0.2.{node}");
        spec.attributes.insert(SUPPORT_ATTRIBUTE.into(), "kernel".into());
        spec.attributes.insert(VIP_ATTRIBUTE.into(), "yes".into());
        spec.attributes.extend((node == 4).then(|| (PROXY_ATTRIBUTE.to_owned(), "yes".to_owned())));
        self.apply(Command::RegisterNode { spec });
    }

    fn connect(&mut self, node: u8) {
        let known = self.nodes.entry(node).or_default().digests();
        self.streams.insert(node, self.hub.subscribe(&name(node), known));
        self.announce(node, None);
    }

    fn announce(&mut self, node: u8, next_key: Option<[u8; 32]>) {
        let tunnel = Tunnel { port: 7402, key: [node; 32], next_key };
        self.hub.announce(&name(node), AnnouncedTunnel { tunnel, issue: 0 });
        self.settle();
    }

    fn lose(&mut self, node: u8) {
        self.streams.remove(&node);
        let node = name(node);
        let state = NodeState::Lost;
        let reason = Reason::NONE;
        let agent_id = self.state.node(&node).unwrap().agent_id;
        self.apply(Command::SetNodeState { node, agent_id, state, reason });
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..6 {
            self.hub.advance(&self.state);
            for (node, wake) in &self.streams {
                if wake.notified().now_or_never().is_none() {
                    continue;
                }
                let update = self.hub.update(&name(*node));
                let topology = self.nodes.get_mut(node).unwrap();
                topology.own = rpc::unpack(&update.own).unwrap();
                assert!(update.deltas.iter().all(|one| topology.apply(rpc::unpack(one).unwrap())));
                self.hub.acknowledge(&name(*node), update.position);
                self.sent.extend(update.deltas);
            }
            let mut edits = self.hub.sweep(&self.state, self.state.stamp().at);
            edits.extend(self.hub.edits(&self.state, NetworkRange::default()));
            self.apply(NetworkChange(edits).into());
        }
    }

    /// Runs the only replica of a job.
    fn run(&mut self, job: &str, keys: &str, node: u8) -> (AllocId, Ipv4Addr) {
        let (project, job) = job.split_once('/').unwrap_or(("default", job));
        let text = format!("{{ job: {job}, project: {project}, image: a, replicas: 1, {keys} }}");
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        let job = spec.id();
        let ports = spec.ports().map(|_| 20_000).collect();
        if self.state.job(&job).is_none() {
            self.apply(Command::SubmitJob { spec: spec.into(), if_version: None });
        }
        self.place(job, 0, ports, node)
    }

    fn place(&mut self, job: JobId, index: u32, ports: Vec<u16>, node: u8) -> (AllocId, Ipv4Addr) {
        let mut rows = Placements::default();
        let node = name(node);
        let gpus = Vec::new();
        rows.push(Placement {
            job,
            version: 1,
            index,
            node,
            ports,
            gpus,
            previous: None,
            step: None,
        });
        self.apply(Command::Place(Box::new(rows)));
        let alloc = self.state.allocs().max_by_key(|alloc| alloc.id).unwrap().clone();
        self.report(alloc.id, AllocStatus::Running);
        (alloc.id, alloc.grant.address.unwrap())
    }

    fn report(&mut self, id: AllocId, status: AllocStatus) {
        self.report_readiness(id, status, true);
    }

    fn report_readiness(&mut self, id: AllocId, status: AllocStatus, ready: bool) {
        let alloc = self.state.alloc(id).unwrap();
        let node = alloc.node.clone();
        let generation = alloc.grant.generation;
        let agent_id = self.state.node(&node).unwrap().agent_id;
        let health = Health::Healthy;
        let tasks = BTreeMap::new();
        let message = String::new();
        let reports =
            vec![AllocReport { id, generation, status, health, ready, tasks, message, kind: None }];
        self.apply(Command::ReportAllocs { node, agent_id, reports });
        self.settle();
    }

    fn peers(&self, node: u8) -> Vec<&str> {
        self.nodes[&node].peers().into_values().map(|peer| peer.node.as_str()).collect()
    }

    fn leases(&self, node: u8) -> Option<usize> {
        self.state.networks().hosts().get(&name(node)).map(|host| host.leases.len())
    }
}

#[test]
fn a_rehearsal_names_no_replica_of_the_original_cluster() {
    let mut cluster = Cluster::new();
    cluster.run("db", SHOP, 2);
    for (rehearsal, count) in [(false, 1), (true, 0)] {
        let mut copy = State::newest();
        crate::tests::apply(&mut copy, Command::FoundCluster { cluster_id: 2 });
        let options = RestoreOptions { rehearsal, ..RestoreOptions::default() };
        let copy = copy.after_restore(&cluster.state, &options, cluster.state.stamp().at).unwrap();
        let catalog = NetworkCatalog::of(&copy);
        let members = catalog.ids().map(|id| catalog.layout(id).contents.members.len());
        assert_eq!(members.sum::<usize>(), count, "{rehearsal}");
    }
}

#[test]
fn names_follow_a_replica_that_is_replaced() {
    let mut cluster = Cluster::new();
    let keys = "networks: { shop: { scope: cluster, aliases: [SQL] } }";
    let (_, web) = cluster.run("web", SHOP, 1);
    let (old, _) = cluster.run("db", keys, 2);
    cluster.report(old, AllocStatus::Failed);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", true), None);
    let (new, db) = cluster.run("db", keys, 3);
    for name in ["db", "sql", "tasks.db", "0.db", "0.sql.default.orch", "db.default.orch", "a3.db"]
    {
        assert_eq!(cluster.nodes[&1].resolve(web, name, true), Some(vec![db]), "{name}");
    }
    cluster.report(new, AllocStatus::Starting);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", true), Some(Vec::new()));
    assert_eq!(cluster.nodes[&1].resolve(web, "0.db", true), Some(vec![db]));
    assert_eq!(cluster.nodes[&2], NodeTopology::default());
}

#[test]
fn a_replica_on_two_shared_networks_is_listed_once() {
    let mut cluster = Cluster::new();
    let both = "networks: { a: { scope: cluster }, b: { scope: cluster } }";
    let (_, web) = cluster.run("web", both, 1);
    let (_, db) = cluster.run("db", both, 2);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", true), Some(vec![db]));
}

#[test]
fn a_lost_node_keeps_serving_its_names_and_addresses() {
    let mut cluster = Cluster::new();
    let (_, web) = cluster.run("web", SHOP, 1);
    let (id, db) = cluster.run("db", SHOP, 2);
    cluster.lose(2);
    let serves = |cluster: &Cluster| {
        cluster.nodes[&1].resolve(web, "db", true) == Some(vec![db])
            && cluster.nodes[&1].routes(db, id)
    };
    assert!(serves(&cluster));
    cluster.hub = NetworkHub::default();
    cluster.connect(1);
    assert!(serves(&cluster));
    cluster.register(2);
    cluster.connect(2);
    assert!(serves(&cluster));
    cluster.report(id, AllocStatus::Running);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", true), Some(vec![db]));
    assert_eq!(cluster.nodes[&1].networks, cluster.nodes[&2].networks);
}

#[test]
fn a_lost_replica_leaves_when_its_replacement_is_ready() {
    let mut cluster = Cluster::new();
    let (_, web) = cluster.run("web", SHOP, 1);
    cluster.run("db", SHOP, 2);
    cluster.lose(2);
    let (_, db) = cluster.run("db", SHOP, 3);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", true), Some(vec![db]));
    assert_eq!(cluster.peers(1), ["n3"]);
}

#[test]
fn a_lost_node_leaves_before_the_others_run_out_of_addresses() {
    let mut cluster = Cluster::new();
    cluster.run("db", SHOP, 2);
    cluster.run("web", SHOP, 1);
    cluster.lose(2);
    for held in 1..SCARCE_ADDRESSES_LEASED {
        assert_eq!((cluster.leases(1), cluster.peers(1)), (Some(held), vec!["n2"]));
        let (id, _) = cluster.run("worker", SHOP, 1);
        cluster.report(id, AllocStatus::Failed);
    }
    assert_eq!((cluster.leases(1), cluster.peers(1)), (Some(1), vec![]));
}

#[test]
fn nodes_learn_which_blocks_are_lost_until_their_node_returns_or_is_revoked() {
    let mut cluster = Cluster::new();
    let keys = format!("{SHOP}, ports: {{ http: 80 }}, expose: {{ http: {{ host: a.example }} }}");
    cluster.run("web", SHOP, 1);
    cluster.run("site", &keys, 2);
    let blocks = [2, 4].map(|node| cluster.nodes[&node].own.block.unwrap().0);
    cluster.lose(2);
    cluster.lose(4);
    assert_eq!(cluster.hub.update(&name(1)).lost_blocks, blocks);
    let member = MemberId { role: MemberRole::Agent, name: "n2".into() };
    cluster.apply(Command::ChangeAccess(Box::new(AccessChange::Revoke { member })));
    cluster.register(4);
    cluster.hub.advance(&cluster.state);
    assert!(cluster.streams[&1].notified().now_or_never().is_some());
    assert!(cluster.hub.update(&name(1)).lost_blocks.is_empty());
}

#[test]
fn a_removed_node_leaves_no_member_and_no_block() {
    let mut cluster = Cluster::new();
    cluster.run("web", SHOP, 1);
    let (id, db) = cluster.run("db", SHOP, 2);
    cluster.lose(2);
    cluster.apply(Command::RemoveNode { node: name(2) });
    cluster.settle();
    assert!(!cluster.nodes[&1].routes(db, id) && cluster.leases(2).is_none());
    cluster.run("db", SHOP, 3);
    assert_eq!(cluster.nodes[&3].own.block, cluster.nodes[&2].own.block);
    assert_eq!(cluster.peers(1), ["n3"]);
}

#[test]
fn an_address_is_held_until_each_peer_has_dropped_it_or_is_lost() {
    let mut cluster = Cluster::new();
    let (web, _) = cluster.run("web", SHOP, 1);
    cluster.report_readiness(web, AllocStatus::Running, false);
    let (db, _) = cluster.run("db", SHOP, 2);
    let (other, _) = cluster.run("x", OTHER, 3);
    cluster.streams.remove(&1);
    cluster.report(db, AllocStatus::Failed);
    cluster.report(other, AllocStatus::Failed);
    assert_eq!((cluster.leases(2), cluster.leases(3)), (Some(1), None));
    cluster.hub = NetworkHub::default();
    cluster.connect(2);
    assert_eq!(cluster.leases(2), Some(1));
    cluster.lose(1);
    assert_eq!(cluster.leases(2), None);
}

#[test]
fn a_change_is_encoded_once_and_a_new_leader_repeats_nothing() {
    let mut cluster = Cluster::new();
    let (web, _) = cluster.run("web", SHOP, 1);
    cluster.run("db", SHOP, 2);
    cluster.run("x", OTHER, 3);
    cluster.sent.clear();
    cluster.report(web, AllocStatus::Starting);
    cluster.hub = NetworkHub::default();
    (1..=4).for_each(|node| cluster.connect(node));
    assert_eq!(cluster.sent.len(), 2);
    assert_eq!(cluster.sent[0].as_ptr(), cluster.sent[1].as_ptr());
}

#[test]
fn only_members_admitted_jobs_and_proxies_know_a_network() {
    let mut cluster = Cluster::new();
    let (_, db) = cluster.run("db", "networks: { shop: { scope: cluster, allow: [blog/web] } }", 1);
    let change = ProjectChange::Create { edit: Box::default(), inactive: false, by: "a".into() };
    cluster.apply(Command::ChangeProject { project: "blog".parse().unwrap(), change });
    let (_, web) = cluster.run("blog/web", OTHER, 2);
    let (_, stranger) = cluster.run("blog/x", SHOP, 2);
    cluster.run("y", OTHER, 3);
    assert_eq!(cluster.nodes[&2].resolve(web, "db.default.orch", true), Some(vec![db]));
    assert_eq!(cluster.nodes[&2].resolve(web, "db", true), None);
    assert_eq!(cluster.nodes[&2].resolve(stranger, "db.default.orch", true), None);
    assert_eq!(cluster.nodes[&1].resolve(db, "web", true), None);
    assert_eq!([1, 3, 4].map(|node| cluster.peers(node)), [vec!["n2"], vec![], vec![]]);

    let keys = format!("{OTHER}, ports: {{ http: 80 }}, expose: {{ http: {{ host: a.example }} }}");
    let (_, site) = cluster.run("site", &keys, 3);
    assert_eq!([3, 4].map(|node| cluster.peers(node)), [["n4"], ["n3"]]);
    let service = crate::endpoints::convert::service(&cluster.state, &"site".parse().unwrap());
    let port = &service.replicas[0].ports[0];
    assert_eq!((&port.host, port.number), (&site.to_string(), 80));
}

#[test]
fn proxies_reach_the_job_that_authenticates_for_a_route() {
    let route = |rules: &str| {
        let text = format!(
            "{{ job: site, image: a, replicas: 1, ports: {{ http: 80 }}, expose: {{ http: {{ host: a.example, {rules} }} }} }}"
        );
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        Command::SubmitJob { spec: spec.into(), if_version: None }
    };
    let auth = "auth: { forward: 'http://sso.default.orch/verify' }";
    let mut cluster = Cluster::new();
    cluster.apply(route(auth));
    cluster.settle();
    cluster.run("sso", &format!("{SHOP}, ports: {{ http: 80 }}"), 1);
    assert_eq!(cluster.peers(4), ["n1"]);
    for (rules, peers) in [("compress: true", &[][..]), (auth, &["n1"])] {
        cluster.apply(route(rules));
        cluster.settle();
        assert_eq!(cluster.peers(4), peers);
    }
}

#[test]
fn a_next_key_is_confirmed_once_all_peers_have_it_and_a_revoked_one_is_dropped() {
    let mut cluster = Cluster::new();
    cluster.run("web", SHOP, 1);
    cluster.run("db", SHOP, 2);
    cluster.streams.remove(&2);
    cluster.announce(1, Some([9; 32]));
    assert_eq!(cluster.nodes[&1].own.confirmed_key, None);
    cluster.connect(2);
    assert_eq!(cluster.nodes[&1].own.confirmed_key, Some([9; 32]));
    let member = MemberId { role: MemberRole::Agent, name: "n2".into() };
    cluster.apply(Command::ChangeAccess(Box::new(AccessChange::Revoke { member })));
    cluster.settle();
    assert!(cluster.peers(1).is_empty() && cluster.state.tunnel(&name(2)).is_none());
}
