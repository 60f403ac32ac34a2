//! Service addresses, and the names of single replicas.

use super::*;
use crate::model::name::JobId;

const COMPOSE: &str =
    "legacy_environment: compose, networks: { shop: { scope: cluster, aliases: [SQL] } }";

fn db() -> JobId {
    "db".parse().unwrap()
}

impl Cluster {
    fn service_address(&self) -> Option<Ipv4Addr> {
        self.state.networks().services().get(&db()).copied()
    }

    fn change(&mut self, command: Command) {
        self.apply(command);
        self.settle();
    }
}

#[test]
fn a_service_address_outlives_replicas_leaders_and_stops() {
    let mut cluster = Cluster::new();
    let (_, web) = cluster.run("web", SHOP, 1);
    let (old, own) = cluster.run("db", COMPOSE, 2);
    let address = cluster.service_address().unwrap();
    let resolve = |cluster: &Cluster, name| cluster.nodes[&1].resolve(web, name, true);
    assert_eq!(cluster.nodes[&2].resolve(own, "db", true), Some(vec![own]));
    assert_eq!(cluster.nodes[&1].resolve(web, "db", false), Some(vec![own]));
    assert_eq!(resolve(&cluster, "tasks.db"), Some(vec![own]));
    assert_eq!(cluster.nodes[&1].name_of(web, address).unwrap(), "db.default.orch");
    cluster.report(old, AllocStatus::Failed);
    cluster.hub = NetworkHub::default();
    (1..=4).for_each(|node| cluster.connect(node));
    for name in ["db", "sql", "db.default.orch"] {
        assert_eq!(resolve(&cluster, name), Some(vec![address]), "{name}");
    }
    let (new, own) = cluster.run("db", COMPOSE, 3);
    cluster.change(Command::ScaleJob { job: db(), replicas: 2 });
    assert_eq!(resolve(&cluster, "db"), Some(vec![own]));
    assert!(cluster.nodes[&1].networks.values().all(|one| one.services.contains_key(&address)));
    cluster.change(Command::StopJob { job: db(), purge: false });
    cluster.report(new, AllocStatus::Stopped);
    assert_eq!((resolve(&cluster, "db"), cluster.service_address()), (None, Some(address)));
    cluster.change(Command::StopJob { job: db(), purge: true });
    assert_eq!(cluster.service_address(), None);
}

#[test]
fn only_the_default_of_compose_waits_for_all_agents() {
    let vip = format!("endpoint_mode: vip, {SHOP}");
    let dnsrr = format!("endpoint_mode: dnsrr, {COMPOSE}");
    for (keys, expected) in
        [(COMPOSE, [false, true]), (&vip, [true; 2]), (&dnsrr, [false; 2]), (SHOP, [false; 2])]
    {
        let mut cluster = Cluster::new();
        let mut spec = cluster.state.node(&name(3)).unwrap().spec.clone();
        spec.attributes.remove(VIP_ATTRIBUTE);
        cluster.apply(Command::RegisterNode { spec });
        cluster.run("db", keys, 1);
        let before = cluster.service_address().is_some();
        cluster.register(3);
        cluster.settle();
        assert_eq!([before, cluster.service_address().is_some()], expected, "{keys}");
    }
}

#[test]
fn a_host_name_resolves_both_ways_on_its_networks_only() {
    let mut cluster = Cluster::new();
    let (_, web) = cluster.run("web", SHOP, 1);
    let (_, stranger) = cluster.run("x", OTHER, 1);
    let (id, db) = cluster.run("db", SHOP, 2);
    cluster.report(id, AllocStatus::Starting);
    let known = &cluster.nodes[&1];
    let full = format!("db-{id}.default.orch");
    assert_eq!(known.name_of(web, db), Some(full.clone()));
    for name in [full, format!("db-{id}")] {
        assert_eq!(known.resolve(web, &name, true), Some(vec![db]));
        assert_eq!(known.resolve(stranger, &name, true), None);
    }
    assert_eq!(known.resolve(web, &format!("web-{id}"), true), None);
    assert_eq!(known.name_of(stranger, db), None);
}
