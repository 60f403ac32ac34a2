//! Service addresses, and the names of single replicas.

use super::*;

const COMPOSE: &str =
    "legacy_environment: compose, networks: { shop: { scope: cluster, aliases: [SQL] } }";

fn db() -> JobId {
    "db".parse().unwrap()
}

impl Cluster {
    fn service_address(&self) -> Option<Ipv4Addr> {
        self.state.networks().services().get(&(db(), 0)).copied()
    }

    fn change(&mut self, command: Command) {
        self.apply(command);
        self.settle();
    }

    /// Runs the replicas of `db` on node 2.
    fn run_db(&mut self, replicas: u32, keys: &str) -> Vec<(AllocId, Ipv4Addr)> {
        let text = format!("{{ job: db, image: a, replicas: {replicas}, {keys} }}");
        let spec = orch_jobfile::read(&text, orch_jobfile::Format::Yaml).unwrap().remove(0);
        self.apply(Command::SubmitJob { spec: spec.into(), if_version: None });
        (0..replicas).map(|index| self.place(db(), index, Vec::new(), 2)).collect()
    }

    /// Where a service address leads on node 1.
    fn targets(&self, address: Ipv4Addr) -> Vec<Ipv4Addr> {
        let known = &self.nodes[&1];
        let contents = known.networks.values().next().unwrap();
        contents.service_targets(&known.ready_jobs())[&address].iter().copied().collect()
    }
}

#[test]
fn each_replica_has_an_address_that_leads_to_it_or_else_to_a_ready_one() {
    let mut cluster = Cluster::new();
    let web = cluster.run("web", SHOP, 1).1;
    let replicas = cluster.run_db(3, COMPOSE);
    let real: Vec<_> = replicas.iter().map(|one| one.1).collect();
    let resolve = |cluster: &Cluster, name| cluster.nodes[&1].resolve(web, name, true).unwrap();
    let stable = resolve(&cluster, "db");
    assert_eq!(stable.len(), 3);
    for (address, own) in stable.iter().zip(&real) {
        assert!(!real.contains(address));
        assert_eq!(cluster.targets(*address), [*own]);
    }
    assert_eq!(resolve(&cluster, "tasks.db"), real);
    assert_eq!(resolve(&cluster, "1.db"), [real[1]]);
    assert_eq!(cluster.nodes[&2].resolve(real[0], "db", true).unwrap(), real);
    assert_eq!(cluster.nodes[&1].resolve(web, "db", false).unwrap(), real);

    cluster.report(replicas[0].0, AllocStatus::Failed);
    assert_eq!(cluster.targets(stable[0]), [real[1], real[2]]);
    let new = cluster.place(db(), 0, Vec::new(), 3);
    assert_eq!(cluster.targets(stable[0]), [new.1]);
    cluster.report_readiness(new.0, AllocStatus::Running, false);
    assert_eq!(cluster.targets(stable[0]), [real[1], real[2]]);
    assert_eq!(resolve(&cluster, "sql"), stable);

    cluster.change(Command::ScaleJob { job: db(), replicas: 2 });
    cluster.report(replicas[2].0, AllocStatus::Stopped);
    assert_eq!(resolve(&cluster, "db"), [stable[0], stable[1]]);
    assert_eq!(cluster.targets(stable[2]), [real[1]]);

    cluster.change(Command::StopJob { job: db(), purge: true });
    cluster.report(new.0, AllocStatus::Stopped);
    cluster.report(replicas[1].0, AllocStatus::Stopped);
    assert!(cluster.state.networks().services().is_empty());
}

#[test]
fn replicas_of_compose_are_reached_before_any_is_ready() {
    for keys in [COMPOSE.to_owned(), format!("endpoint_mode: dnsrr, {COMPOSE}")] {
        let mut cluster = Cluster::new();
        let web = cluster.run("web", SHOP, 1).1;
        let replicas = cluster.run_db(2, &keys);
        let real = [replicas[0].1, replicas[1].1];
        let reached = |cluster: &Cluster| {
            let mut all = cluster.nodes[&1].resolve(web, "db", true).unwrap();
            if cluster.service_address().is_some() {
                all = all.iter().flat_map(|address| cluster.targets(*address)).collect();
            }
            all.dedup();
            all
        };
        for replica in &replicas {
            cluster.report_readiness(replica.0, AllocStatus::Running, false);
        }
        assert_eq!(reached(&cluster), real, "{keys}");
        assert_eq!(cluster.nodes[&1].resolve(web, "tasks.db", true), Some(Vec::new()));
        cluster.report(replicas[1].0, AllocStatus::Running);
        assert_eq!(reached(&cluster), [real[1]], "{keys}");
        assert_eq!(cluster.nodes[&2].resolve(real[0], "db", true).unwrap(), real);
        assert_eq!(cluster.nodes[&2].resolve(real[1], "db", true).unwrap(), [real[1]]);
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
    assert_eq!(resolve(&cluster, "db"), Some(vec![address]));
    assert_eq!(cluster.targets(address), [own]);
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
