//! A real cluster that measures itself, and is asked about it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::node_exporter::NodeExporter;
use crate::support::{Cluster, Http, LONG, wait_until};

/// The series of an answer in PromQL: their labels and numbers.
pub(super) fn ask(http: &Http, query: &str) -> Vec<(Value, f64)> {
    let form = format!("query={}", query.replace('+', "%2B").replace('&', "%26"));
    let kind = [("content-type", "application/x-www-form-urlencoded")];
    let reply = http.send("POST", "/prometheus/api/v1/query", &kind, form.into()).unwrap();
    let answer: Value = serde_json::from_slice(&reply.body).unwrap();
    assert_eq!(answer["status"], "success", "{query}: {answer}");
    let rows = answer["data"]["result"].as_array().unwrap().clone();
    let value = |row: &Value| row["value"][1].as_str().unwrap().parse().unwrap();
    rows.iter().map(|row| (row["metric"].clone(), value(row))).collect()
}

pub(super) fn wait_for(http: &Http, query: &str) -> Vec<(Value, f64)> {
    wait_until(query, LONG, || match ask(http, query) {
        rows if rows.is_empty() => Err("no series".to_owned()),
        rows => Ok(rows),
    })
}

/// Its `/metrics` redirects to `/metrics/`.
const WEB: &str = r#"
job: web
replicas: 1
command:
  - sh
  - -c
  - mkdir -p w/metrics; printf '# TYPE jobs_done_total counter\njobs_done_total{kind="a"} 5\nname{instance="x",orch_project="bank"} 1\n' >w/metrics/index.html; exec busybox httpd -f -p $PORT -h w
ports: { http: auto }
metrics: http
expose: { http: { mode: tcp, port: 7610 } }
"#;

/// For the dashboards: a service that calls itself through the proxy, and a workflow.
const SITE: &str = r#"
job: site
replicas: 1
command: [sh, -c, "busybox httpd -f -p $PORT & while sleep 1; do busybox wget -Y off -qO- http://PROXY:7611/; done"]
resources: { cpu: 0.1, memory: 64Mi }
ports: { http: auto }
expose: { http: { mode: http, port: 7611 } }
"#;
const REPORT: &str = "job: report\nsteps: { sum: { run: 'echo rows=1 >> $ORCH_USAGE' } }\n";

fn each_panel_has_data(http: &Http) {
    for (text, job) in [
        (include_str!("../../../config/grafana/cluster.json"), ""),
        (include_str!("../../../config/grafana/job.json"), "site"),
        (include_str!("../../../config/grafana/runs.json"), "report"),
        (include_str!("../../../config/grafana/costs.json"), "report"),
    ] {
        let text = text.replace("$node", "n1").replace("$project", "default").replace("$job", job);
        let dashboard: Value =
            serde_json::from_str(&text.replace("$__rate_interval", "1m")).unwrap();
        for variable in &dashboard["templating"]["list"].as_array().unwrap()[1..] {
            let call = variable["query"].as_str().unwrap().strip_prefix("label_values(").unwrap();
            let (series, label) = call.trim_end_matches(')').rsplit_once(", ").unwrap();
            assert!(wait_for(http, series)[0].0[label].is_string(), "{variable}");
        }
        for panel in dashboard["panels"].as_array().unwrap() {
            for target in panel["targets"].as_array().unwrap() {
                wait_for(http, target["expr"].as_str().unwrap());
            }
        }
    }
}

#[test]
fn what_was_there_is_seen_later_and_outlives_a_server() {
    let exporter = NodeExporter::start();
    let mut cluster = Cluster::start(3);
    // Also without DNS, it knows where connections lead.
    cluster.add_agent("n1", &["--runtime", "process"]);
    let proxy = cluster.add_proxy("p1", &[]);
    cluster.start_member("p1");
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
    cluster.submit(WEB);
    cluster.submit(&SITE.replace("PROXY:", &format!("{proxy}:")));
    cluster.orch(&["project", "set", "default", "--budget", "rows=100"]).ok();
    cluster.submit(REPORT);
    cluster.wait_healthy("web", 1);
    let rows = cluster.orch(&["endpoints", "web", "-o", "json"]).ok().json();
    let address = rows["endpoints"][0]["address"].as_str().unwrap().to_owned();
    let (host, port) = address.rsplit_once(':').unwrap();
    cluster.submit(&format!(
        "job: caller\nreplicas: 1\ncommand: [sh, -c, \"while true; do sleep 50 | busybox nc {host} {port}; done & \
         while sleep 1; do busybox nc {proxy} 7610 -e sleep 50; done\"]\n"
    ));
    cluster.wait_healthy("caller", 1);

    let http = cluster.http("s1");
    let web = "{orch_job=\"web\"}";
    let memory = wait_for(&http, &format!("container_memory_working_set_bytes{web}"));
    let (labels, bytes) = &memory[0];
    assert!(*bytes > 1000.0, "{memory:?}");
    for (label, value) in [
        ("instance", "n1"),
        ("job", "cadvisor"),
        ("name", "default/web.0"),
        ("orch_project", "default"),
        ("orch_replica", "0"),
        ("orch_task", "web"),
    ] {
        assert_eq!(labels[label], value, "{labels}");
    }
    for query in [
        "node_load1{instance=\"n1\"} >= 0",
        "container_cpu_usage_seconds_total{orch_job=\"web\"}",
        "container_processes{orch_job=\"caller\"} > 1",
        "container_file_descriptors{orch_job=\"web\"} > 2",
        "up{orch_job=\"web\"} == 1",
        "jobs_done_total{kind=\"a\",orch_job=\"web\"} == 5",
        "name{exported_instance=\"x\",instance=\"n1\"}",
        "name{exported_orch_project=\"bank\",orch_project=\"default\"}",
        "orch_connections{orch_job=\"caller\",to=\"default/web\"} == 1",
        "orch_proxy_callers{orch_job=\"web\"} == 1 and on (source, to) orch_connections_source_info",
        "orch_allocation_info{orch_job=\"web\",state=\"running\"}",
        "orch_node_info{instance=\"n1\",state=\"ready\"}",
        "up{job='default/web.0/web'} * container_cpu_user_seconds_total",
        "sum by (instance) (container_memory_rss) / node_memory_MemTotal_bytes < 1",
        "time() - container_last_seen{orch_job='web'} < 60",
        "container_oom_events_total{orch_job='web'} == 0",
        "orch_job_ready_replicas{orch_job='web'} * orch_job_desired_replicas == 1",
        "orch_job_runs{state='succeeded'} * orch_job_steps == 1",
        // Without a project, so that tokens of projects don't find them.
        "count(orch_nodes{job='orch-server',state='ready',orch_project=''} == 1) == 3",
        "orch_raft_fsync_seconds_bucket{instance='s2',le='+Inf'} > 0",
    ] {
        wait_for(&http, query);
    }
    exporter.compare(&http);
    let refused = http.get("/prometheus/api/v1/query?query=limitk(1,up)");
    assert_eq!((refused.status, refused.text().contains("limitk() is not supported")), (400, true));
    let names = http.get("/prometheus/api/v1/label/orch_job/values").ok().value();
    assert_eq!(names["data"], serde_json::json!(["caller", "report", "site", "web"]));
    let metadata = http.get("/prometheus/api/v1/metadata").ok().value();
    assert_eq!(metadata["data"]["jobs_done_total"][0]["type"], "counter");
    for path in
        ["query?query=orch_allocation_info&", "series?", "labels?", "label/orch_job/values?"]
    {
        let reply = http.get(&format!("/prometheus/api/v1/{path}limit=1")).ok().value();
        let results = reply["data"].get("result").unwrap_or(&reply["data"]);
        assert_eq!(results.as_array().unwrap().len(), 1, "{path}");
        assert_eq!(reply["warnings"][0], "results truncated due to limit", "{path}");
        assert_eq!(http.get(&format!("/prometheus/api/v1/{path}limit=x")).status, 400);
    }

    // A map of now, and of the time before the job was stopped.
    let jobs = |map: &Value| -> BTreeSet<String> {
        let replicas = map["replicas"].as_array().unwrap();
        let names = replicas.iter().map(|replica| replica["job"].as_str().unwrap());
        names.filter(|name| !["report", "site"].contains(name)).map(str::to_owned).collect()
    };
    let both = BTreeSet::from(["caller", "web"].map(str::to_owned));
    let before = http.get("/v1/map").ok().value();
    assert_eq!(jobs(&before), both, "{before}");
    let edge =
        before["connections"].as_array().unwrap().iter().find(|edge| edge["job"] == "caller");
    assert_eq!(edge.unwrap()["to"], "default/web");
    assert_eq!(edge.unwrap()["via_proxy"], true, "{before}");
    cluster.orch(&["stop", "web"]).ok();
    wait_until("web to be gone", LONG, || {
        let map = http.get("/v1/map").ok().value();
        if jobs(&map).contains("web") { Err(map.to_string()) } else { Ok(()) }
    });
    let at = before["at"].as_str().unwrap();

    // By now there are enough measurements for rates.
    each_panel_has_data(&http);

    http.get("/v1/snapshot").ok();
    wait_until("the snapshot to be recorded", LONG, || {
        let is_recorded = http.get("/metrics").text().contains("{command=\"record_backup\"} 1");
        if is_recorded { Ok(()) } else { Err("not applied".to_owned()) }
    });

    // Each node's measurements are on two servers.
    wait_for_server_down(&cluster, false);
    cluster.kill("s1");
    for server in ["s2", "s3"] {
        let http = cluster.http(server);
        let map = http.get(&format!("/v1/map?at={at}")).ok().value();
        assert_eq!(jobs(&map), both, "{server}: {map}");
        assert!(map["gaps"][0].as_str().unwrap().contains("server s1 can't be asked"), "{map}");
        let past = format!("container_memory_working_set_bytes{web} @ {}", memory_time(at));
        assert_eq!(ask(&http, &past).len(), 1, "{server}");
    }
    let top = cluster.orch_at("s2", &["top", "--at", at]).ok();
    top.says(&["n1", "web.0", "caller.0"]);
    cluster.orch_at("s2", &["top", "web", "--since", "10m"]).ok().says(&[
        "web.0",
        "MOST",
        "each column",
    ]);
    cluster.orch_at("s2", &["top", "--at", "2999-01-01"]).code(4).says(&["in the future"]);

    // What a killed server had taken is there when it is back.
    wait_for_server_down(&cluster, true);
    cluster.start_member("s1");
    cluster.wait_ready("s1");
    let back = cluster.http("s1").get(&format!("/v1/map?at={at}")).ok().value();
    assert_eq!((jobs(&back), back.get("gaps")), (both, None), "{back}");
    cluster.orch(&["events", "--since", "1h", "--job", "web"]).ok().says(&["created as version 1"]);
    let none = cluster.orch(&["events", "--since", "0s"]).ok();
    assert_eq!(none.stdout, "");
    wait_for_server_down(&cluster, false);
}

fn wait_for_server_down(cluster: &Cluster, is_listed: bool) {
    wait_until("the alert ServerDown to change", LONG, || {
        let alerts = cluster.orch_at("s2", &["alert", "ls", "-o", "json"]).stdout;
        let is_done =
            !alerts.is_empty() && alerts.contains("server s1 does not answer") == is_listed;
        if is_done { Ok(()) } else { Err(alerts) }
    });
}

fn memory_time(at: &str) -> i64 {
    at.parse::<jiff::Timestamp>().unwrap().as_second()
}
