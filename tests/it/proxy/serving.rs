//! A job with a route is up only if it serves.

use super::{browser, get, runtime};
use crate::support::Cluster;

/// A service without a check.
fn web(script: &str, expose: &str) -> String {
    format!(
        "job: web\nreplicas: 1\ncommand: [sh, -c, '{script}']\nports: {{ http: auto }}\n\
         expose: {{ http: {{ {expose} }} }}\nupdate: {{ deadline: 8s, min_healthy: 0s }}\n\
         shutdown_delay: 0s\n"
    )
}

#[test]
fn run_succeeds_only_when_requests_do() {
    let mut cluster = Cluster::single("process");
    let serve = "echo hello >index.html; sleep 1; exec busybox httpd -f -p $ORCH_HOST:$PORT_HTTP";
    let host = "host: web.example";
    cluster.run(&web(serve, host)).says(&["no proxy runs", "--proxy"]);
    let proxy = cluster.proxy("p1", &[]);
    let (runtime, client) = (runtime(), browser(&cluster, &["web.example"], &[proxy]));
    let status = || runtime.block_on(get(&client, "http://web.example/")).unwrap().0;
    let run = |file: String| cluster.orch(&["run", &cluster.job_file(&file)]);

    run(web(&format!("true; {serve}"), host)).ok().says(&["is up", "http://web.example"]);
    assert_eq!(status(), 200);
    run(web("exec sleep 300", host)).code(1).says(&["connection refused", "reverted"]);
    assert_eq!(status(), 200);

    let _taken = std::net::TcpListener::bind(proxy.port(10_080)).unwrap();
    run(web(serve, "port: 10080")).code(1).says(&["no proxy serves", "port 10080 is not open"]);
    cluster.orch(&["inspect", "web"]).ok().says(&["10080"]);
}
