//! Scenarios of a node that is known only by name, which a proxy can't resolve.

use super::*;
use crate::jobfile::{self, Format};
use crate::model::nodes::capability::Capabilities;
use crate::state::deployments::releases::{ReleaseChange, ReleaseSubmission};
use crate::state::proxies::ProxyChange;

const EXPOSE: &str = "expose: { http: { host: web.example, group: edge } }";
const ON_NAMED: &str = "placement: { require: ['node.name == named'] }";
const NEAR_NAMED: &str = "placement: { prefer: [{ 'node.name == named': 100 }] }";

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

fn web(job: &str, version: u32, keys: &[&str]) -> JobSpec {
    let keys = keys.join(", ");
    let file = format!(
        "{{ job: {job}, image: 'a:{version}', replicas: 1, ports: {{ http: 80 }}, {keys} }}"
    );
    jobfile::read(&file, Format::Yaml).unwrap().remove(0)
}

impl Cluster {
    /// With the node n0, and the proxies `edge` and `inner` for the groups of those names.
    fn with_proxies() -> Self {
        let mut cluster = Self::new(1);
        cluster.add_proxy("edge");
        cluster.add_proxy("inner");
        cluster
    }

    /// One for the group of its name.
    pub(super) fn add_proxy(&mut self, proxy: &str) {
        let capabilities = Some(Capabilities::of_proxy());
        self.apply(ProxyChange::Report(name(proxy), vec![proxy.parse().unwrap()]).into());
        self.apply(ProxyChange::SetCapabilities(name(proxy), capabilities).into());
    }

    fn add_named_node(&mut self) {
        let mut spec = Node::example("named").spec;
        spec.address = "named.example".into();
        self.apply(Command::RegisterNode { spec });
    }

    fn fail_lookups_of(&mut self, proxy: &str) {
        let host = "named.example".to_owned();
        let proxies = vec![name(proxy)];
        self.apply(ProxyChange::SetUnresolved { node: name("named"), host, proxies }.into());
    }

    /// The nodes of a job's replicas, and their versions, a while after it was submitted.
    fn deploy_on(&mut self, spec: JobSpec) -> String {
        let job = spec.name.to_string();
        self.submit(spec);
        self.settled_places(&job)
    }

    fn settled_places(&mut self, job: &str) -> String {
        self.settle();
        self.live_through(Millis::from_secs(60));
        let running = self.running(job).into_iter();
        Vec::from_iter(running.map(|alloc| format!("{} v{}", alloc.node, alloc.version))).join(", ")
    }
}

#[test]
fn no_update_moves_a_replica_to_a_node_before_its_proxies_have_an_address() {
    let blue_green = "strategy: blue-green, promote: 1s, keep_old: 0s";
    for update in ["order: start-first", "order: stop-first", blue_green] {
        let update = format!("update: {{ {update} }}");
        let mut cluster = Cluster::with_proxies();
        assert_eq!(cluster.deploy_on(web("web", 1, &[EXPOSE, &update])), "n0 v1");
        cluster.add_named_node();
        assert_eq!(
            cluster.deploy_on(web("web", 2, &[EXPOSE, &update, ON_NAMED])),
            "n0 v1",
            "{update}"
        );
        cluster.fail_lookups_of("edge");
        assert_eq!(cluster.settled_places("web"), "n0 v1", "{update}");
        assert!(
            cluster.waits("web").contains("no address at proxy edge"),
            "{}",
            cluster.waits("web")
        );
        cluster.fail_lookups_of("inner");
        assert_eq!(cluster.settled_places("web"), "named v2", "{update}");
    }
}

#[test]
fn new_replicas_and_drains_avoid_the_node_unless_no_proxy_calls_the_job() {
    let mut cluster = Cluster::with_proxies();
    cluster.add_named_node();
    cluster.fail_lookups_of("edge");
    assert_eq!(cluster.deploy_on(web("plain", 1, &[NEAR_NAMED])), "named v1");
    assert_eq!(cluster.deploy_on(web("web", 1, &[EXPOSE, NEAR_NAMED])), "n0 v1");

    assert_eq!(
        cluster.deploy_on(web("auth", 1, &["placement: { require: ['node.name == n0'] }"])),
        "n0 v1"
    );
    let route = "expose: { http: { host: a.example, group: edge, \
                 auth: { forward: 'http://auth.default.orch/' } } }";
    cluster.deploy_on(web("guarded", 1, &[route]));
    assert_eq!(cluster.deploy_on(web("auth", 2, &[ON_NAMED])), "n0 v1");

    cluster.apply(Command::DrainNode { node: name("n0"), deadline: None });
    assert_eq!(cluster.settled_places("web"), "n0 v1");
}

#[test]
fn the_node_stays_open_for_what_has_no_other_or_is_on_it() {
    let mut cluster = Cluster::with_proxies();
    cluster.add_named_node();
    cluster.fail_lookups_of("edge");
    assert_eq!(cluster.deploy_on(web("web", 1, &[EXPOSE, ON_NAMED])), "named v1");
    assert_eq!(cluster.deploy_on(web("web", 2, &[EXPOSE, NEAR_NAMED])), "named v2");
}

#[test]
fn no_replica_is_rebalanced_to_the_node() {
    let mut cluster = Cluster::with_proxies();
    cluster
        .deploy_on(JobSpec { kind: JobKind::Service { replicas: 2 }, ..web("web", 1, &[EXPOSE]) });
    cluster.live_through(Millis::from_secs(3600));
    cluster.add_named_node();
    for (proxy, moves) in [("edge", 0), ("inner", 1)] {
        cluster.fail_lookups_of(proxy);
        assert_eq!(rebalance::propose(&cluster.state, cluster.now, 10).len(), moves);
    }
}

#[test]
fn a_replica_returns_to_the_node_while_an_earlier_one_finds_no_place() {
    let mut cluster = Cluster::with_proxies();
    let large = "resources: { cpu: 3 }";
    let two = JobSpec { kind: JobKind::Service { replicas: 2 }, ..web("web", 1, &[EXPOSE, large]) };
    assert_eq!(cluster.deploy_on(two.clone()), "n0 v1");
    cluster.add_named_node();
    cluster.fail_lookups_of("inner");
    assert_eq!(cluster.settled_places("web"), "n0 v1, named v1");
    cluster.fail_lookups_of("edge");
    cluster.apply(Command::StopJob { job: two.id(), purge: false });
    let on_n0 = "placement: { require: ['node.name == n0'] }";
    assert_eq!(cluster.deploy_on(web("other", 1, &[large, on_n0])), "n0 v1");
    let places = cluster.deploy_on(two);
    assert!(places.starts_with("named v") && !places.contains(','), "{places}");
}

#[test]
fn a_renamed_job_does_not_take_its_route_to_the_node() {
    let mut cluster = Cluster::with_proxies();
    cluster.deploy_on(web("old", 1, &[EXPOSE]));
    cluster.add_named_node();
    cluster.fail_lookups_of("edge");
    let specs = vec![Arc::new(web("new", 1, &[EXPOSE, ON_NAMED]))];
    let removes = ["old".parse().unwrap()].into();
    let release =
        ReleaseSubmission { specs, removes, atomic: false, by: "ann".into(), ..Default::default() };
    cluster.apply(ReleaseChange::Submit(release).into());
    assert_eq!(cluster.settled_places("old"), "n0 v1");
    assert_eq!(cluster.settled_places("new"), "");
    cluster.fail_lookups_of("inner");
    assert_eq!(cluster.settled_places("new"), "named v1");
    assert_eq!(cluster.settled_places("old"), "");
}

#[test]
fn a_proxy_that_has_stopped_keeps_the_node_closed_until_it_is_removed() {
    let mut cluster = Cluster::with_proxies();
    cluster.deploy_on(web("web", 1, &[EXPOSE]));
    cluster.add_named_node();
    cluster.fail_lookups_of("edge");
    cluster.apply(ProxyChange::SetState(name("edge"), NodeState::Left).into());
    assert_eq!(cluster.deploy_on(web("web", 2, &[EXPOSE, ON_NAMED])), "n0 v1");
    cluster.apply(ProxyChange::Remove(name("edge")).into());
    assert_eq!(cluster.settled_places("web"), "named v2");
}
