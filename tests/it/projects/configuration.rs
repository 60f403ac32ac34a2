//! Layers of variables, their revisions and schemas, and how a change reaches what runs.

use std::path::Path;

use serde_json::json;

use super::{NOT_FOUND, REFUSED, four_cores, ids, json, orch, try_run, wait_for};
use crate::support::Cluster;
use crate::support::docker::require_image;

#[test]
fn layers_are_merged_and_explained() {
    let cluster = Cluster::start(1);
    for line in [
        r#"db --cluster --json {"host":"main","port":5432,"pool":{"min":1,"max":5},"debug":true}"#,
        r#"db -p shop --json {"host":"shop","pool":{"max":20},"debug":null}"#,
        r#"db/pool/min --job shop/web --json 2"#,
        "tls required --cluster --lock",
    ] {
        orch(&cluster, &format!("var put {line}")).ok();
    }
    let explain = |key: &str| json(&cluster, &format!("var explain {key} --job shop/web"));
    let merged = json!({ "host": "shop", "port": 5432, "pool": { "min": 2, "max": 20 } });
    assert_eq!(explain("db")["value"], merged);
    let layers = ["db/port", "db/host", "db/pool/min"].map(|key| explain(key)["layer"].clone());
    assert_eq!(layers, ["cluster", "project", "job"]);
    orch(&cluster, "var explain db/host -p shop").ok().says(&["from project shop", "overridden"]);
    orch(&cluster, "var put tls off -p shop").code(REFUSED).says(&["tls is locked by the cluster"]);
    orch(&cluster, "var put tls required --cluster --unlock").ok();
    orch(&cluster, "var put tls off --job shop/web").ok();
    orch(&cluster, "var put db/pool plain -p shop").ok();
    assert_eq!(json(&cluster, "var explain db/pool -p shop")["value"], "plain");
    orch(&cluster, "var put db --json {host} -p shop").code(REFUSED).says(&["JSON"]);
    // As in the first release, it reads the project's own variables.
    orch(&cluster, "var get tls -p shop").code(NOT_FOUND);
}

#[test]
fn revisions_are_compared_and_rolled_back() {
    let mut cluster = Cluster::start(1);
    for line in ["put motto one", "put motto two", "rm motto"] {
        orch(&cluster, &format!("var {line}")).ok();
    }
    cluster.restart("s1");
    let history = json(&cluster, "var history motto");
    let values: Vec<_> = history.as_array().unwrap().iter().map(|row| &row["value"]).collect();
    assert_eq!(json!(values), json!([null, "two", "one"]));
    let diff = json(&cluster, "var diff motto 1 2")["diff"].clone();
    assert!(diff.as_str().unwrap().contains("-one\n+two\n"), "{diff}");
    assert_eq!(json(&cluster, "var rollback motto --to 1")["revision"], 4);
    assert_eq!(json(&cluster, "var get motto")["value"], "one");
    orch(&cluster, "var rollback motto --to 9").code(NOT_FOUND).says(&["orch var history motto"]);
}

#[test]
fn a_schema_is_checked_against_everything_below() {
    let cluster = Cluster::start(1);
    let schema = json!({ "properties": { "port": { "type": "integer", "maximum": 65535 } } });
    let set = format!("var schema {} --cluster", cluster.job_file(&schema.to_string()));
    orch(&cluster, "var put port --json 70000 --job shop/web").ok();
    orch(&cluster, &set).code(REFUSED).says(&["shop/web", "port", "65535"]);
    orch(&cluster, "var put port --json 80 --job shop/web").ok();
    orch(&cluster, &set).ok();
    orch(&cluster, "var put port eighty -p lab").code(REFUSED).says(&["port", "integer"]);
    orch(&cluster, "var rollback port --job shop/web").code(REFUSED).says(&["65535"]);
    assert_eq!(json(&cluster, "var get port --job shop/web")["value"], "80");
}

/// Prints its configuration at the start, and its file at each signal.
fn reader(more: &str, path: &str) -> String {
    let file = Path::new("$ORCH_CONFIG").join(path).display().to_string();
    let script = format!(
        "trap 'echo again $(cat {file})' HUP; echo start $LEVEL $MOOD $(cat {file}); \
         while true; do sleep 0.1; done"
    );
    format!(
        "job: web\nreplicas: 1\ncommand: [sh, -c, \"{script}\"]\n{more}
stop_grace_period: 100ms
update: {{ min_healthy: 0s }}
environment:
  LEVEL: {{ var: level }}
  MOOD: {{ var: mood, on_change: none }}
config:
  {path}: {{ template: 'host=${{{{ var.db.host }}}}', on_change: SIGHUP }}"
    )
}

fn changes_reach(cluster: &Cluster, job: &str) {
    try_run(cluster, job).code(REFUSED).says(&["orch var put level VALUE"]);
    for line in ["level info", "mood calm", "db/host a --cluster"] {
        orch(cluster, &format!("var put {line}")).ok();
    }
    cluster.submit(job);
    wait_for(cluster, "logs web", &["start info calm host=a"]);
    let first = ids(cluster, "web", 1);
    orch(cluster, "var put mood wild").ok();
    orch(cluster, "var put db/host b").ok();
    wait_for(cluster, "logs web", &["again host=b"]);
    assert_eq!(ids(cluster, "web", 1), first, "neither has restarted it");
    orch(cluster, "var put level debug").ok();
    wait_for(cluster, "logs web", &["start debug wild host=b"]);
    orch(cluster, "var rm level").code(REFUSED).says(&["job web needs variable level"]);
    assert_eq!(json(cluster, "status web")["version"], 4);
}

#[test]
fn a_change_restarts_signals_or_leaves_a_process() {
    changes_reach(&four_cores(), &reader("", "app.conf"));
}

#[test]
fn a_change_restarts_signals_or_leaves_a_container() {
    let image = format!("image: {}", require_image());
    changes_reach(&Cluster::single("docker"), &reader(&image, "/etc/app.conf"));
}
