//! Commands name the proxies that can't reach a job, or have not seen its deployment.

use rustix::process::Signal;

use super::web;
use crate::support::{Cluster, LONG, wait_until};

const EXPOSE: &str = "expose: { http: { host: web.example } }\nupdate: { min_healthy: 0s }";

#[test]
fn a_proxy_without_access_or_contact_is_named() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "ORCH_TEST_PROXY_CONFIRM_MS", Some("1500"));
    cluster.start_member("s1");
    cluster.wait_for_voters(1);
    cluster.agent("n1", &["--runtime", "process"]);
    cluster.proxy("p1", &[]);

    let member = cluster.job_file(&format!(
        "job: shop\nimage: shop:1\nreplicas: 1\nports: {{ http: 80 }}\n\
         networks: {{ shop: {{ scope: cluster }} }}\n{EXPOSE}\n"
    ));
    cluster.orch(&["plan", &member]).says(&["proxy p1 can't reach shop", "--network-proxy"]);

    cluster.process("p1").signal(Signal::STOP);
    let behind = ["proxy p1 has not seen the last change of web", "port 7401"];
    let file = cluster.job_file(&web(1, 1, EXPOSE));
    let rows = cluster.orch(&["run", &file, "-o", "json"]).ok().says(&behind).json();
    assert!(rows[0]["warnings"].to_string().contains(behind[0]), "{rows}");
    cluster.orch(&["plan", &file]).says(&behind);
    cluster.orch(&["status", "web"]).says(&behind);
    cluster.orch(&["proxy", "status"]).ok().says(&behind);
    cluster.orch(&["proxy", "status", "-o", "json"]).ok().says(&behind);

    cluster.process("p1").signal(Signal::CONT);
    wait_until("p1 to catch up", LONG, || {
        let status = cluster.orch(&["status", "web", "-o", "json"]).stdout;
        if status.contains("proxy p1") { Err(status) } else { Ok(()) }
    });
}

#[test]
fn a_proxy_that_can_not_resolve_a_node_is_named() {
    let mut cluster = Cluster::empty();
    cluster.server("s1", &[]);
    // The system refuses a name with an empty label without asking DNS.
    cluster.agent(
        "n1",
        &["--runtime", "process", "--address", "n1..invalid", "--attr", "ip=n1..invalid"],
    );
    cluster.proxy("p1", &[]);

    let unresolved = ["proxy p1 can't resolve the host name n1..invalid", "/etc/hosts"];
    let file = cluster.job_file(&format!(
        "job: web\nreplicas: 1\ncommand: [sleep, '300']\nports: {{ http: auto }}\n{EXPOSE}\n"
    ));
    cluster.orch(&["run", &file]).ok().says(&unresolved);
    cluster.orch(&["status", "web"]).says(&unresolved);
    cluster.orch(&["proxy", "status"]).ok().says(&unresolved);
}
