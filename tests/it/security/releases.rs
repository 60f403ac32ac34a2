//! What a rule with a pattern of job names may do with releases, and what it learns of them.

use serde_json::{Value, json};

use super::with_token;
use crate::support::Cluster;

#[test]
fn a_pattern_limits_removals_undos_and_what_a_release_shows() {
    let cluster = Cluster::secure(1);
    let rules = ["read:job:web-*", "write:job:web-*", "control:job:web-*"];
    cluster.orch(&[&["role", "put", "web"][..], &rules].concat()).ok();
    cluster.orch(&["role", "bind", "web", "token:ci"]).ok();
    let ci = with_token(&cluster, "s1", &json!({ "name": "ci" }));
    let operator = with_token(&cluster, "s1", &json!({ "name": "op", "role": "operator" }));
    let files = |names: &[&str]| -> Value {
        let file =
            |name: &&str| json!({ "name": name, "text": format!("job: {name}\nimage: a:1") });
        names.iter().map(file).collect()
    };
    for names in [["web-1", "ledger"], ["ledger-a", "ledger-b"]] {
        cluster.http("s1").json("POST", "/v1/releases", &json!({ "files": files(&names) })).ok();
    }

    let listed = ci.get("/v1/releases").ok().value();
    assert_eq!(listed["items"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["items"][0]["hidden"], 1);
    assert!(!listed.to_string().contains("ledger"), "{listed}");
    for (reply, status) in [
        (ci.get("/v1/releases/1"), 200),
        (ci.get("/v1/releases/2"), 404),
        (ci.json("POST", "/v1/releases/1/undo", &json!({ "dry_run": true })), 403),
        (ci.json("POST", "/v1/releases/2/undo", &json!({})), 404),
    ] {
        assert_eq!(reply.status, status, "{}", reply.text());
        assert!(!reply.text().contains("ledger"), "{}", reply.text());
    }
    let removal = json!({ "files": files(&["web-2"]), "removes": ["ledger"] });
    for path in ["/v1/releases", "/v1/plan/release"] {
        assert_eq!(ci.json("POST", path, &removal).status, 403);
    }
    assert_eq!(ci.get("/v1/jobs/web-2").status, 404);
    let stop = operator.json("POST", "/v1/releases/2/undo", &json!({}));
    assert!(stop.status == 403 && stop.text().contains("lacks write:job"), "{}", stop.text());
    let own = ci.json("POST", "/v1/releases/1/undo", &json!({ "except": ["ledger"] })).ok();
    assert_eq!(own.value()["stops"], json!(["web-1"]));
}
