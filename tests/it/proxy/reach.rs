//! Commands name the proxies that can't reach a job, or have not seen its deployment.

use rustix::process::Signal;

use super::{browser, get, runtime, wait_for, web};
use crate::support::{Cluster, LONG, Namespace, wait_until};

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
fn a_proxy_that_can_not_resolve_a_node_is_named_and_keeps_its_replicas() {
    // The replica on `localhost` listens on all addresses.
    let host = Namespace::new("host");
    host.enter();
    let mut cluster = Cluster::empty();
    cluster.server("s1", &[]);
    // The system refuses a name with an empty label without asking DNS.
    cluster.agent(
        "n1",
        &["--runtime", "process", "--address", "n1..invalid", "--attr", "ip=n1..invalid"],
    );
    let proxy = cluster.proxy("p1", &[]);
    let runtime = runtime();
    let client = browser(&cluster, &["web.example", "only.example"], &[proxy]);

    let unresolved = ["proxy p1 can't resolve the host name n1..invalid", "/etc/hosts"];
    let idle = |name: &str, more: &str| {
        let expose = EXPOSE.replace("web", name);
        cluster.job_file(&format!(
            "job: {name}\nreplicas: 1\ncommand: [sleep, '300']\nports: {{ http: auto }}\n\
             readiness: {{ command: 'true' }}\n{expose}\n{more}\n"
        ))
    };
    cluster.orch(&["run", &idle("only", "")]).ok().says(&unresolved);
    cluster.orch(&["status", "only"]).says(&unresolved);
    cluster.orch(&["proxy", "status"]).ok().says(&unresolved);
    let guarded = cluster.job_file(
        "job: guarded\nreplicas: 0\ncommand: [sleep, '9']\nports: { http: auto }\n\
         expose: { http: { host: a.example, auth: { forward: 'http://only.default.orch/' } } }",
    );
    cluster.orch(&["run", &guarded]).ok().says(&unresolved);
    let update = idle("web", "placement: { require: [node.name == n1] }");

    cluster
        .agent("n2", &["--runtime", "process", "--address", "localhost", "--attr", "ip=localhost"]);
    let on_n2 = format!("{EXPOSE}\nplacement: {{ require: [node.name == n2] }}");
    cluster.submit(&web(1, 1, &on_n2).replace("$ORCH_HOST:", ""));
    wait_for(&runtime, &client, "http://web.example/", "version 1");
    wait_until("p1 to have resolved n2", LONG, || {
        let plan = cluster.orch(&["plan", &update]).to_string();
        if plan.contains("no address at proxy p1") { Ok(()) } else { Err(plan) }
    });
    cluster.orch(&["run", &update, "--detach"]).ok();
    cluster.orch(&["status", "web"]).says(&["no address at proxy p1"]);
    wait_for(&runtime, &client, "http://web.example/", "version 1");

    let (status, text) = runtime.block_on(get(&client, "http://only.example/")).unwrap();
    assert!(status == 503 && text.contains("this proxy can't resolve"), "{status} {text}");
}
