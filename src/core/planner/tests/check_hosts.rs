//! The host names of health checks, with older agents and formats.

use super::*;
use crate::jobfile::{self, Format};
use crate::model::capability::Capabilities;
use crate::model::node::NodeSpec;

fn web(check: &str, host: &str) -> JobSpec {
    let file = format!(
        "{{ job: web, image: 'a:1', replicas: 1, ports: {{ http: 80 }}, readiness: {{ {check} }}, \
         expose: {{ http: {{ host: {host} }} }} }}"
    );
    jobfile::read(&file, Format::Yaml).unwrap().remove(0)
}

/// A cluster with one agent of release 0.4.0.
fn cluster(format: u32) -> Cluster {
    let mut cluster = Cluster::new(0);
    cluster.apply(Command::RaiseFormat { format });
    let mut spec = Node::example("n0").spec;
    spec.version = "0.4.0".into();
    spec.attributes.insert(NodeSpec::OPTIONS.into(), "yes".into());
    cluster.apply(Command::RegisterNode { spec });
    cluster
}

#[test]
fn another_exposed_host_reaches_http_checks_from_format_5_on() {
    for (format, check, is_sent) in
        [(4, "http: /", false), (5, "http: /", true), (5, "tcp: http", false)]
    {
        let mut cluster = cluster(format);
        cluster.submit(web(check, "a.example"));
        cluster.settle();
        let before = cluster.running("web")[0].clone();
        cluster.submit(web(check, "b.example"));
        cluster.settle();
        let after = cluster.running("web")[0];
        assert_eq!(after.id, before.id);
        assert_eq!(after.grant.generation > before.grant.generation, is_sent);
    }
}

#[test]
fn a_check_with_a_host_waits_for_an_agent_that_sends_it() {
    let spec = web("http: /, host: a.example", "a.example");
    assert_eq!(Command::SubmitJob { spec: spec.clone().into(), if_version: None }.format(), 5);
    let mut cluster = cluster(5);
    cluster.submit(spec);
    cluster.settle();
    assert!(cluster.running("web").is_empty());

    let mut spec = Node::example("n0").spec;
    spec.capabilities = Some(Capabilities::of_agent());
    cluster.apply(Command::RegisterNode { spec });
    cluster.settle();
    assert_eq!(cluster.running("web").len(), 1);
}
