//! Autoscaling with real measurements: to zero and back, by CPU, by a query, and pinned.

use super::{browser, get, runtime, wait_for, web};
use crate::support::{Cluster, LONG, wait_until};

#[test]
fn services_follow_their_load_and_a_request_waits_for_the_first_replica() {
    let mut cluster = Cluster::single("process");
    let proxy = cluster.proxy("p1", &[]);
    let status_shows = |job: &str, text: &str| {
        wait_until(text, LONG, || {
            let output = cluster.orch(&["status", job]);
            if output.stdout.contains(text) { Ok(()) } else { Err(output.to_string()) }
        });
    };
    let job = |name: &str, script: &str, target: &str| {
        format!(
            "job: {name}\ncommand: [sh, -c, '{script}']\nresources: {{ cpu: 0.05, memory: 16Mi }}\n\
             autoscale: {{ max: 2, {target} }}\n"
        )
    };
    let queue = |expr: &str| {
        job("queue", "exec sleep 600", &format!("query: {{ expr: '{expr}', per_replica: 10 }}"))
    };
    cluster.submit(&job("busy", "while :; do sleep 0.02; done", "cpu: 0.1%"));
    cluster.submit(&queue("vector(15)"));
    let refused = cluster.orch(&["run", &cluster.job_file(&queue("a[5m]"))]).to_string();
    assert!(refused.contains("autoscale.query.expr"), "{refused}");
    let more = "expose: { http: { host: web.example } }\nshutdown_delay: 0s\n\
                autoscale: { min: 0, max: 2, requests: 500/s, down: { stabilization: 2s } }";
    cluster.submit(&web(1, 1, more));
    let runtime = runtime();
    let client = browser(&cluster, &["web.example"], &[proxy]);
    wait_for(&runtime, &client, "http://web.example/", "version 1");

    status_shows("queue", "2 replicas, since the query was 15 per replica of a target of 10");
    cluster.submit(&queue(r#"vector(1) + on() (vector(1) or absent(a{b="c"}))"#));
    wait_until("the error of the query", LONG, || {
        let output = cluster.orch(&["status"]).to_string();
        if output.contains("queue: autoscale.query fails") { Ok(()) } else { Err(output) }
    });
    status_shows("busy", "2 replicas, since CPU was");
    status_shows("web", "0 replicas, since it was idle");
    cluster.orch(&["scale", "busy=0", "--for", "2h", "--wait"]).ok().says(&["pinned for 2h"]);
    cluster.orch(&["scale", "busy=auto", "--wait"]).ok().says(&["autoscaled again"]);

    let (status, text) = runtime.block_on(get(&client, "http://web.example/")).unwrap();
    assert_eq!(status, 200, "{text}");
}

#[test]
fn a_proxy_counts_until_it_signs_off_or_is_removed() {
    let mut cluster = Cluster::start(1);
    for name in ["p1", "p2", "p3"] {
        cluster.add_proxy(name, &[]);
        cluster.set_environment(name, "ORCH_TEST_PROXY_SIGN_OFF_MS", Some("20000"));
        cluster.start_member(name);
        cluster.wait_for_proxy(name);
    }
    let is_up = |cluster: &Cluster, expected: &[&str]| {
        wait_until(&format!("{expected:?}"), LONG, || {
            let text = cluster.api().get("/metrics").text();
            let found: Vec<_> =
                text.lines().filter_map(|line| line.strip_prefix("orch_proxy_up")).collect();
            if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    };
    is_up(&cluster, &[r#"{proxy="p1"} 1"#, r#"{proxy="p2"} 1"#, r#"{proxy="p3"} 1"#]);
    cluster.kill("p1");
    cluster.stop("p2");
    cluster.orch(&["proxy", "rm", "p3"]).code(4).says(&["still reports"]);
    is_up(&cluster, &[r#"{proxy="p1"} 0"#, r#"{proxy="p3"} 1"#]);
    cluster.orch(&["proxy", "status"]).ok().says(&["orch proxy rm p1"]);
    cluster.orch(&["proxy", "rm", "p1"]).ok();
    is_up(&cluster, &[r#"{proxy="p3"} 1"#]);
}
