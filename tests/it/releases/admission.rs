//! Every way in gets the same refusals, and a refusal changes nothing.

use serde_json::{Value, json};

use crate::support::Cluster;
use crate::support::shell::Shell;

#[test]
fn no_way_in_leaves_data_for_an_empty_volume_without_consent() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let jobs = |volume: &str| {
        format!(
            "job: db\nreplicas: 1\ncommand: [sh, -c, 'echo 1 >data/row; exec sleep 300']\n\
             volumes: ['{volume}:data']\nupdate: {{ min_healthy: 0s }}\n---\n\
             job: idle\nreplicas: 0\ncommand: [{volume}]\n"
        )
    };
    shell.write("old.yaml", &jobs("old"));
    shell.write("new.yaml", &jobs("new"));
    shell.run("orch run old.yaml").ok();
    shell.wait("orch plan new.yaml 2>&1 | grep 'empty'");
    let refused = ["volume old", "nothing was changed", "--accept-empty"];
    let refusal = shell.run("orch run new.yaml --yes").code(4).says(&refused);
    assert!(!refusal.stderr.contains("size unknown"), "{refusal}");
    let body = json!({ "files": [{ "name": "new.yaml", "text": jobs("new") }] });
    let reply = cluster.api().json("POST", "/v1/releases", &body);
    assert_eq!((reply.status, &reply.value()["reason_code"]), (409, &json!("empty_volume")));
    shell.run("orch run new.yaml --accept-empty").ok().says(&["db version 2 is up"]);

    // The old volume has its data, until it is removed.
    let refusal = shell.run("orch release undo").code(4).says(&["orch volume use old --node n1"]);
    assert!(!refusal.stderr.contains("size unknown"), "{refusal}");
    shell.run("orch volume use old --node n1; orch release undo").ok();
    shell.wait("orch volume rm new --yes");
    shell.run("orch rollback db --to 2").code(4).says(&refused);
    shell.run("orch rollback db --to 2 --accept-empty").ok();
}

#[test]
fn a_refused_release_changes_no_secret_and_takes_no_value() {
    let cluster = Cluster::secure(1);
    let shell = Shell::admin(&cluster);
    let file = |more: &str| {
        format!(
            "name: default\nsecrets: {{ key: {{ file: key }} }}\nservices:\n  web: {{ image: 'x:1', \
             restart: always, secrets: [key], deploy: {{ replicas: 0 }}, {more} }}\n"
        )
    };
    shell.write("compose.yaml", &file(""));
    shell.run("printf first >key; orch run").ok();
    shell.write("policy.yaml", "policy: plain\nrules: [{ forbid: [privileged] }]\n");
    shell.write("compose.yaml", &file("privileged: true"));
    shell.run("orch policy put policy.yaml; printf second >key; orch run").code(4);
    let value = "orch secret get $(orch secret ls -o json | jq -r '.[0].name')";
    assert_eq!(shell.run(value).ok().stdout, "first");
    shell.write("compose.yaml", &file(""));
    shell.run("orch run").ok().says(&["changes: secret "]);
    assert_eq!(shell.run(value).ok().stdout, "second");

    let pasted = |variables: &str, accept_empty: bool| -> Value {
        let text = "name: default\nservices: { api: { image: 'x:1', environment: { A: $A } } }";
        let files = json!([{ "name": "pasted", "text": text, "variables": variables }]);
        let body = json!({ "files": files, "accept_empty": accept_empty });
        cluster.api().json("POST", "/v1/releases", &body).value()
    };
    pasted("A=1", false);
    assert!(pasted("", false)["detail"].to_string().contains("would lose the value of A"));
    assert_eq!(pasted("", true)["jobs"][0]["version"], 2);
}
