//! The containers of `orch exec --new`, and the names that callers outside of a network get.

use super::*;
use crate::state::networks::NetworkEdit;

const COMPOSE: &str = "legacy_environment: compose, networks: { shop: { scope: cluster } }";

impl Cluster {
    fn start_command(&mut self, job: &str, node: u8) -> (AllocId, Ipv4Addr) {
        let id = AllocId::of_command(u64::MAX);
        let edit = NetworkEdit::StartCommand(name(node), id, job.parse().unwrap());
        self.apply(NetworkChange(vec![edit]).into());
        self.settle();
        (id, self.state.networks().hosts()[&name(node)].address_of(id).unwrap())
    }

    fn claim_commands(&mut self, node: u8, commands: &[AllocId]) {
        self.hub.commands.report(&name(node), commands.iter().copied().collect());
        self.settle();
    }
}

#[test]
fn a_command_calls_the_members_from_a_node_without_a_replica_and_has_no_name() {
    let mut cluster = Cluster::new();
    let (_, web) = cluster.run("web", SHOP, 1);
    let (_, db) = cluster.run("db", COMPOSE, 2);
    let (id, own) = cluster.start_command("db", 3);
    cluster.claim_commands(3, &[id]);
    assert!(cluster.nodes[&3].routes(own, id));
    assert_eq!(cluster.nodes[&3].resolve(own, "web", true), Some(vec![web]));
    let service = cluster.nodes[&1].resolve(web, "db", true);
    assert_eq!(cluster.nodes[&3].resolve(own, "db", true), service);
    assert_eq!(cluster.nodes[&3].resolve(own, "db", false), Some(vec![db]));
    for name in ["tasks.db", "0.db"] {
        assert_eq!(cluster.nodes[&1].resolve(web, name, true), Some(vec![db]), "{name}");
    }
    assert!(cluster.nodes[&1].networks.values().all(|network| network.members[&own].is_caller));

    cluster.hub = NetworkHub::default();
    (1..=4).for_each(|node| cluster.connect(node));
    cluster.claim_commands(3, &[id]);
    assert!(cluster.nodes[&1].routes(own, id));
    // A command that has exited and an agent that was restarted report the same.
    cluster.claim_commands(3, &[]);
    assert_eq!((cluster.nodes[&1].routes(own, id), cluster.leases(3)), (false, None));
}

#[test]
fn a_command_ends_if_it_is_never_claimed_or_its_node_is_lost() {
    let mut cluster = Cluster::new();
    cluster.run("web", SHOP, 1);
    let (id, own) = cluster.start_command("web", 2);
    cluster.claim_commands(2, &[]);
    let end = NetworkEdit::EndCommand(name(2), id);
    assert!(!cluster.hub.sweep(&cluster.state, Timestamp(20_000)).contains(&end));
    assert!(cluster.hub.sweep(&cluster.state, Timestamp(40_000)).contains(&end));
    cluster.claim_commands(2, &[id]);
    assert!(!cluster.hub.sweep(&cluster.state, Timestamp(40_000)).contains(&end));
    cluster.lose(2);
    assert_eq!((cluster.nodes[&1].routes(own, id), cluster.leases(2)), (false, Some(1)));
}

#[test]
fn a_member_has_its_node_s_address_only_if_it_publishes_a_port_there() {
    let mut cluster = Cluster::new();
    for (job, port, is_published) in [("db", "5432", false), ("web", "'20000:80'", true)] {
        let (_, own) = cluster.run(
            job,
            &format!("{SHOP}, ports: {{ main: {port} }}"),
            1 + u8::from(is_published),
        );
        let service = crate::endpoints::convert::service(&cluster.state, &job.parse().unwrap());
        assert_eq!(!service.replicas[0].host.is_empty(), is_published);
        assert_eq!(service.protected.unwrap().members, [u32::from(own)]);
    }
}
