//! Deployments whose checks use the counts of a proxy.

use std::time::Duration;

use super::{browser, get, runtime, wait_for, web};
use crate::support::Cluster;

const URL: &str = "http://web.example/";
const STEPS: &str = "expose: { http: { host: web.example } }
shutdown_delay: 0s
update:
  canary: 1
  min_healthy: 0s
  steps: [{ traffic: 50% }, { check: 8s }, { pause: manual }]
";
/// Its first run has no canary.
const SMOKE: &str = "job: smoke
resources: { cpu: 0.05, memory: 16Mi }
command: [sh, -c, 'test -z \"$CANARY_ADDRESS\" || busybox wget -Y off -qO- http://$CANARY_ADDRESS/ | grep \"version 3\"']
";
/// Counts as ready, but nothing listens on its port.
const BROKEN: &str = "job: web
replicas: 1
command: [sleep, '600']
ports: { http: auto }
readiness: { command: 'true' }
resources: { cpu: 0.05, memory: 16Mi }
";
/// Announces more than it sends.
const TRUNCATING: &str = r#"job: web
replicas: 1
command:
  - /usr/bin/python3
  - -c
  - |
    import http.server, os
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 5000\r\n\r\nshort")
    address = (os.environ["ORCH_HOST"], int(os.environ["PORT_HTTP"]))
    http.server.socketserver.TCPServer(address, Handler).serve_forever()
ports: { http: auto }
readiness: { tcp: http, interval: 200ms }
resources: { cpu: 0.05, memory: 64Mi }
"#;

#[test]
fn a_check_finds_failures_that_retries_hide_and_passes_a_good_version() {
    let mut cluster = Cluster::single("process");
    let proxy = cluster.proxy("p1", &[]);
    cluster.run(SMOKE);
    cluster.run(&web(1, 1, STEPS));
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &[proxy]);
    wait_for(&runtime, &client, URL, "version 1");
    // A check needs 100 requests to each version, more than one client sends on a busy machine.
    let load = [&client; 4].map(Clone::clone).map(|client| {
        runtime.spawn(async move {
            while matches!(get(&client, URL).await, Ok((200, _))) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        })
    });

    let broken = cluster.job_file(&format!("{BROKEN}{STEPS}  checks: {{ errors: 5% }}"));
    cluster.orch(&["run", &broken]).code(1).says(&["error rate 100.00%", "reverted to version 1"]);
    cluster.orch(&["deploy", "status", "web"]).ok().says(&["VERSION 1", "VERSION 2", "100.00%"]);

    let more = format!("{STEPS}  checks: {{ errors: 5%, query: 'vector(0) < 1', job: smoke }}");
    let good = cluster.job_file(&web(3, 1, &more));
    cluster.orch(&["plan", &good]).says(&["traffic 50%, check 8s, pause manual"]);
    cluster.orch(&["run", &good]).ok().says(&["waiting for promotion"]);
    let row = cluster.orch(&["deploy", "status", "web", "-o", "json"]).ok().json();
    let criteria = row["steps"]["check"]["criteria"].as_array().unwrap();
    assert_eq!(criteria.iter().filter(|one| one["result"] == "passed").count(), 4, "{row}");
    cluster.orch(&["logs", "smoke"]).ok().says(&["version 3 of 0"]);
    assert!(load.iter().all(|client| !client.is_finished()), "a client has seen an error");
    cluster.orch(&["deploy", "promote", "web"]).ok();
    cluster.orch(&["deploy", "status", "web", "-w"]).ok();

    let client = browser(&cluster, &["web.example"], &[proxy]);
    runtime.spawn(async move {
        loop {
            drop(get(&client, URL).await);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    });
    let truncating = cluster.job_file(&format!("{TRUNCATING}{STEPS}  checks: {{ errors: 5% }}"));
    cluster.orch(&["run", &truncating]).code(1).says(&["error rate", "reverted to version"]);
}
