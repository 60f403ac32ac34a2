//! The series of canaries, and `job` and `up` as public rules expect them.

use super::measured::{ask, wait_for};
use crate::support::Cluster;

/// Without a page, its metrics can't be read.
fn service(name: &str, page: Option<&str>, more: &str) -> String {
    let write = page.map(|page| format!("echo {page} >w/metrics; ")).unwrap_or_default();
    format!(
        "job: {name}\ncommand: [sh, -c, 'mkdir -p w; {write}exec busybox httpd -f -p $PORT -h w']\n\
         ports: {{ http: auto }}\nresources: {{ cpu: 0.05, memory: 16Mi }}\n{more}\n"
    )
}

/// Its stored results are those from before the canaries. The first rule reads the second.
const RECORDING: &str = "groups: [{ name: g, interval: 1h, rules: [\
    { record: 'job:broken:max', expr: 'max without (instance) (node:broken:max)' }, \
    { record: 'node:broken:max', expr: 'max by (orch_project, orch_job, instance) (app_broken)' }] }]";

fn checked(name: &str, page: Option<&str>) -> String {
    let series = if name.ends_with("-rule") { "job:broken:max" } else { "app_broken" };
    let query = format!("max({series}{{orch_job=\"{name}\"}}) < 1");
    queried(name, page, &query)
}

fn queried(name: &str, page: Option<&str>, query: &str) -> String {
    let update = format!(
        "canary: 1, min_healthy: 0s, steps: [{{ check: 5s }}], checks: {{ query: '{query}' }}"
    );
    service(name, page, &format!("replicas: 1\nmetrics: http\nupdate: {{ {update} }}"))
}

#[test]
fn a_canary_beside_its_replica_has_its_own_series_and_a_replica_that_is_down_has_up_0() {
    let cluster = Cluster::single("process");
    let names = ["bad", "good", "mute", "bad-rule", "good-rule", "mute-rule"];
    for name in names {
        cluster.run(&checked(name, Some("app_broken 0")));
    }
    // Their canaries have `up`, but no `app_broken`.
    let partial = [
        ("half", "max(app_broken{JOB}) / max(up{JOB}) < 1"),
        ("half-rule", "max(job:broken:max{JOB}) / max(up{JOB}) < 1"),
        ("fallback", "(max(job:broken:max{JOB}) or vector(0)) / max(up{JOB}) < 1"),
        ("old", r#"max(app_broken{JOB, orch_canary=""}) < max(up{JOB})"#),
    ]
    .map(|(name, query)| (name, query.replace("JOB", &format!("orch_job=\"{name}\""))));
    for (name, query) in &partial {
        cluster.run(&queried(name, Some("app_broken 0"), query));
    }
    // Only its old version has had an error.
    let coded = |code: u16, value: u8| {
        let query =
            r#"max(app_broken{orch_job="coded", code="500"}) / max(up{orch_job="coded"}) < 1"#;
        queried("coded", Some(&format!(r#"app_broken{{code=\"{code}\"}} {value}"#)), query)
    };
    cluster.run(&coded(500, 0));
    let recording = cluster.path().join("recording.yaml");
    std::fs::write(&recording, RECORDING).unwrap();
    cluster.orch(&["alert", "put", &recording.display().to_string()]).ok();
    let pages = [Some("app_broken 1"), Some("app_broken 0.5"), None];
    for (name, page) in names.into_iter().zip(pages.into_iter().cycle()) {
        cluster.submit(&checked(name, page));
    }
    for (name, query) in &partial {
        cluster.submit(&queried(name, Some("app_other 7"), query));
    }
    cluster.submit(&coded(200, 7));
    cluster.submit(&service(
        "db",
        Some("members 1"),
        "replicas: 2\nmetrics: { port: http, job: pg }",
    ));
    cluster.submit(&service(
        "big",
        None,
        "replicas: 1\nmetrics: http\nplacement: { max_per_node: 1 }",
    ));
    cluster.orch(&["scale", "big=2"]).ok();

    let http = cluster.api();
    wait_for(&http, r#"sum without (instance) (members{job="pg"}) == 2"#);
    wait_for(&http, r#"up{job="pg", instance="n1:db.1"} == 1"#);
    wait_for(&http, r#"up{name="default/big.1", job="default/big.1/big"} == 0"#);
    wait_for(&http, r#"app_broken{orch_canary="true"} == 1"#);
    let rules = "groups: [{ name: g, rules: [{ alert: A, expr: 'app_broken{job=\"app\"}' }, \
                 { alert: B, expr: 'sum without (instance) (members)' }] }]";
    let path = cluster.path().join("rules.yaml");
    std::fs::write(&path, rules).unwrap();
    let put = cluster.orch(&["alert", "put", &path.display().to_string()]).ok();
    assert!(!put.says(&["set metrics.job: app"]).to_string().contains("B: "));

    let status = |name: &str| {
        cluster.orch(&["events", "--since", "1h"]).to_string()
            + &cluster.orch(&["deploy", "status", name]).to_string()
    };
    crate::notifications::wait_for_text("the comparison of the query is false", || status("bad"));
    wait_for(&http, r#"app_broken{orch_job="good", orch_canary=""} == 0.5"#);
    crate::notifications::wait_for_text("no samples of the canary mute.0 on n1", || status("mute"));
    let failed = || cluster.orch(&["status", "bad-rule"]).to_string();
    crate::notifications::wait_for_text("the comparison of the query is false", failed);
    wait_for(&http, r#"app_broken{orch_job="good-rule", orch_canary=""} == 0.5"#);
    crate::notifications::wait_for_text("the canary mute-rule.0 on n1", || status("mute-rule"));
    for name in ["half", "half-rule"] {
        let why = format!("no samples of app_broken from the canary {name}.0 on n1");
        crate::notifications::wait_for_text(&why, || status(name));
    }
    for name in ["fallback", "old"] {
        wait_for(&http, &format!(r#"app_other{{orch_job="{name}", orch_canary=""}} == 7"#));
    }
    wait_for(&http, r#"app_broken{orch_job="coded", orch_canary=""} == 7"#);
    assert!(ask(&http, r#"app_broken{orch_canary=""} == 1"#).is_empty());
}
