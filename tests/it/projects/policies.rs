//! Rules, what they would refuse, and a scanner.

use std::sync::{Arc, Mutex};

use axum::routing::post;
use axum::{Json, Router};
use serde_json::{Value, json};

use super::{REFUSED, json, orch, try_run};
use crate::support::{Cluster, LoopbackAddress};

const BASE: &str = "
policy: base
rules:
  - { images: [shop.example/*], message: only our own images run here }
  - digest: true
  - labels: [team]
  - capabilities: [NET_BIND_SERVICE]
  - privileged: false
  - host_network: false
  - host_paths: [/srv/shared]
  - largest: { cpu: 4 }
  - min_replicas: 2
";

fn digest() -> String {
    format!("sha256:{}", "1".repeat(64))
}

/// A job that keeps all rules, but for these keys.
fn job(changes: &Value) -> String {
    let mut job = json!({
        "job": "web",
        "project": "shop",
        "image": format!("shop.example/web@{}", digest()),
        "replicas": 2,
        "labels": { "team": "a" },
    });
    job.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    job.to_string()
}

#[test]
fn each_rule_refuses_with_its_sentence() {
    let cluster = Cluster::start(1);
    cluster.submit(&job(&json!({ "replicas": 1 })));
    cluster.submit(&job(&json!({})));
    let file = cluster.job_file(BASE);
    let tested = orch(&cluster, &format!("policy test {file} -o json")).code(1).json();
    let refusal = &tested["refusals"][0];
    assert!(refusal["versions"] == json!([1]) && refusal["current"] == false, "{tested}");
    assert_eq!(json(&cluster, "policy ls"), json!([]), "a test changes nothing");

    json(&cluster, &format!("policy put {file} -p shop"));
    assert_eq!(json(&cluster, "policy ls")[0]["rules"].as_array().unwrap().len(), 9);
    let bound = json!({ "type": "volume", "source": "a", "target": "/a", "volume": { "driver_opts": { "o": "bind" } } });
    for (changes, said) in [
        (json!({ "image": format!("web@{}", digest()) }), "only our own images run here"),
        (json!({ "image": "shop.example/web:1" }), "digest"),
        (json!({ "labels": {} }), "team"),
        (json!({ "cap_add": ["SYS_ADMIN"] }), "SYS_ADMIN"),
        (json!({ "privileged": true }), "privileged"),
        (json!({ "network_mode": "host" }), "network"),
        (json!({ "volumes": ["/srv/shared-not:/data"] }), "/srv/shared-not"),
        (json!({ "volumes": [bound] }), "driver_opts can mount any path"),
        (json!({ "resources": { "cpu": 2.5 } }), "cpu"),
        (json!({ "replicas": 1 }), "replica"),
    ] {
        try_run(&cluster, &job(&changes)).code(REFUSED).says(&[said, "policy base"]);
    }
    orch(&cluster, "scale shop/web=1").code(REFUSED).says(&["policy base"]);
    let one = cluster.job_file(&job(&json!({ "replicas": 1 })));
    orch(&cluster, &format!("plan {one}")).code(REFUSED).says(&["policy base"]);
    assert_eq!(json(&cluster, "status shop/web")["version"], 2);
    cluster.submit(&job(&json!({ "project": "lab", "privileged": true })));
    assert_eq!(json(&cluster, "policy rm base -p shop"), json!({ "removed": "base" }));
    cluster.submit(&job(&json!({ "replicas": 1 })));

    let wrong = cluster.job_file("policy: base\nrules:\n  - imgaes: [a]\n");
    orch(&cluster, &format!("policy put {wrong}")).code(1).says(&[":3:", "imgaes", "images"]);
}

#[test]
fn a_scanner_is_asked_and_its_digest_runs() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let noted = asked.clone();
    let scan = move |Json(ask): Json<Value>| async move {
        let image = ask["image"].as_str().unwrap().to_owned();
        noted.lock().unwrap().push(image.clone());
        if image == "slow:1" {
            std::future::pending::<()>().await;
        }
        Json(json!({ "allowed": image == "good:1", "digest": digest(), "message": "CVE-1" }))
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let address = LoopbackAddress::next();
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address.port(8080))).unwrap();
    runtime.spawn(async { axum::serve(listener, Router::new().route("/", post(scan))).await });

    let cluster = Cluster::start(3);
    let leader = cluster.leader();
    let follower = cluster.servers().into_iter().find(|server| *server != leader).unwrap();
    let scanner = |more: &str| {
        let url = format!("http://{}/", address.port(8080));
        let file = cluster.job_file(&format!("policy: scan\nscanner: {{ url: '{url}', {more} }}"));
        orch(&cluster, &format!("policy put {file}")).ok();
    };
    let run = |image: &str| {
        let file = cluster.job_file(&job(&json!({ "image": image })));
        cluster.orch_at(&follower, &["run", "--detach", &file])
    };
    let image = || json(&cluster, "status shop/web")["spec"].to_string();
    scanner("timeout: 20s");
    run("bad:1").code(REFUSED).says(&["image bad:1: CVE-1 (policy scan)"]);
    run("good:1").ok();
    assert!(image().contains(&format!("good:1@{}", digest())), "{}", image());
    // A new leader asks again.
    let mut asked = asked.lock().unwrap().clone();
    asked.dedup();
    assert_eq!(asked, ["bad:1", "good:1"]);

    scanner("timeout: 200ms");
    run("slow:1").code(REFUSED).says(&["the scanner gave no verdict: timed out"]);
    scanner("timeout: 200ms, silent: allow");
    run("slow:1").ok();
    assert!(image().contains("\"slow:1\""), "{}", image());
}
