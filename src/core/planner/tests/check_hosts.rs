//! The host names of health checks.

use super::*;
use crate::jobfile::{self, Format};

fn web(check: &str, host: &str) -> JobSpec {
    let file = format!(
        "{{ job: web, image: 'a:1', replicas: 1, ports: {{ http: 80 }}, readiness: {{ {check} }}, \
         expose: {{ http: {{ host: {host} }} }} }}"
    );
    jobfile::read(&file, Format::Yaml).unwrap().remove(0)
}

#[test]
fn another_exposed_host_reaches_http_checks() {
    for (check, is_sent) in [("http: /", true), ("tcp: http", false)] {
        let mut cluster = Cluster::new(1);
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
