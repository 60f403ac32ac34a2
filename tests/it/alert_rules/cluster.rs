//! The verbs, and the loss of a leader.

use serde_json::{Value, json};

use crate::support::{Cluster, LONG, wait_until};

const RULES: &str = "
groups:
- name: g
  interval: 1s
  rules:
  - { record: 'shop:one', expr: vector(1) }
  - { alert: Now, expr: 'shop:one', annotations: { summary: 'it is {{ $value }}' } }
  - { alert: Later, expr: vector(1), for: 6s }
  - { alert: Foreign, expr: 'count({job=\"orch-server\"}) or no_such_metric or up{job=\"x\"}' }
";

fn alert(cluster: &Cluster, server: &str, name: &str, states: &[&str]) -> Value {
    wait_until(name, LONG, || {
        let page = cluster.http(server).try_get(&format!("/v1/alerts?name={name}"))?.value();
        let row = &page["items"][0];
        if states.iter().any(|state| row["state"] == *state) {
            Ok(row.clone())
        } else {
            Err(page.to_string())
        }
    })
}

#[test]
fn alerts_and_recorded_series_outlast_their_leader() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let other = cluster.servers().into_iter().find(|name| *name != leader).unwrap();
    let orch = |cluster: &Cluster, line: &str| {
        cluster.orch_at(&other, &line.split(' ').collect::<Vec<_>>())
    };
    let wrong = cluster.job_file(&RULES.replace("for:", "during:"));
    orch(&cluster, &format!("alert put {wrong}")).code(1).says(&[&format!("{wrong}:8:")]);
    let resource = cluster.job_file("kind: PrometheusRule\nspec: { groups: [] }");
    orch(&cluster, &format!("alert put {resource}")).code(1).says(&["below spec:"]);
    let file = cluster.job_file(RULES);
    let put = orch(&cluster, &format!("alert put {file} --name own -p shop -o json")).ok().json();
    assert!(put["warnings"].to_string().contains("no_such_metric has no series"), "{put}");
    assert!(put["warnings"].to_string().contains("up{job="), "{put}");
    let firing = alert(&cluster, &other, "Now", &["firing"]);
    let pending = alert(&cluster, &other, "Later", &["pending", "firing"]);
    orch(&cluster, "status").ok().says(&["firing", "it is 1"]);
    let recorded = |cluster: &Cluster| {
        let path = "/prometheus/api/v1/query?query=shop:one%5B5m%5D";
        cluster.http(&other).get(path).ok().value()["data"]["result"][0].clone()
    };
    let before = wait_until("a recorded sample", LONG, || {
        Some(recorded(&cluster)).filter(|series| !series.is_null()).ok_or_else(String::new)
    });
    assert_eq!(before["metric"], json!({ "__name__": "shop:one", "orch_project": "shop" }));

    cluster.kill(&leader);
    assert_eq!(recorded(&cluster)["values"][0], before["values"][0]);
    assert_eq!(
        alert(&cluster, &other, "Later", &["firing"])["active_since"],
        pending["active_since"]
    );
    assert_eq!(alert(&cluster, &other, "Now", &["firing"]), firing);
    let foreign = orch(&cluster, "alert status Foreign -o json").ok().json();
    assert!(foreign["rules"][0]["health"] == "ok" && foreign["alerts"] == json!([]), "{foreign}");
    let groups = cluster.http(&other).get("/prometheus/api/v1/rules?type=record").ok().value();
    assert_eq!(groups["data"]["groups"][0]["file"], "shop/own");
    orch(&cluster, &format!("alert test {file} -p shop --since 1m")).ok().says(&["still firing"]);

    orch(&cluster, "alert disable CrashLoop -p shop").ok();
    orch(&cluster, "alert status CrashLoop -p shop").ok().says(&["is disabled"]);
    orch(&cluster, "alert status CrashLoop").ok().says(&["is inactive"]);
    orch(&cluster, "alert rm own -p shop").ok();
    assert_eq!(orch(&cluster, "alert ls -p shop -o json").ok().json(), json!([]));
}
