//! What a row of the audit log says about a change, for every route that has a body.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use super::audit::{files, rows, verify};
use super::exports::Pki;
use crate::support::{Cluster, Http};

/// Routes with a body whose rows need no details, or get them from a request that this test can't make.
const WITHOUT: &[&str] = &[
    // They change nothing.
    "POST /v1/images/missing",
    "POST /v1/jobs/{name}/resources/plan",
    "POST /v1/login",
    "POST /v1/login/device",
    "POST /v1/plan",
    "POST /v1/plan/release",
    "POST /v1/plan/start",
    "POST /v1/plan/volumes",
    "POST /v1/policy-tests",
    "POST /v1/progress",
    "POST /v1/rule-tests",
    "POST /v1/snapshot/plan",
    // They need a query; see `topics`.
    "PUT /v1/topics/{name}/subscription",
    "POST /v1/topics/{name}/redrive",
    // The body is only the contents of what path and query name.
    "POST /v1/zk/imports/{name}/rows",
    "POST /v1/zk/imports/{name}/transactions",
    "PUT /v1/allocations/{id}/files",
    "PUT /v1/images/blobs/{digest}",
    "PUT /v1/volumes/{name}/archive",
    "PUT /v1/zk/node",
    // Messages have no rows.
    "POST /v1/topics/{name}/messages",
    "POST /v1/topics/{name}/pull",
    "POST /v1/topics/{name}/settle",
    // They need a provider, containers, a hook's secret, or a program.
    "POST /v1/hooks/{name}",
    "POST /v1/source-hooks/{name}",
    "POST /v1/jobs/{name}/adopt",
    "POST /v1/login/device/finish",
    "POST /v1/login/finish",
    "POST /v1/volume-recoveries",
    "POST /v1/volumes/{name}/move",
    "POST /v1/volumes/{name}/use",
    "POST /v1/backups/{name}/restore",
    "PUT /v1/backups/{name}",
    "PUT /v1/servers/self/program",
];

const FLOW: &str = "job: flow\ninputs: { key: { type: string } }\nsteps: { one: { command: ls } }\n\
                    trigger: { every: 24h, until: 2024-12-31, inputs: { key: a } }\n\
                    on_failure: { webhook: 'https://chat.example/hush-url' }\n";

/// Route, path, body (a text is sent as it is), and what the details contain.
fn requests(authority: &str, host: &str) -> Vec<(&'static str, &'static str, Value, &'static str)> {
    let policy = "policy: base\nrules: [ { labels: [team] } ]\nproject: shop\n";
    let member = json!({ "members": { "ci": "developer" }, "max": { "memory": "1Gi" } });
    let token =
        json!({ "name": "ci", "role": "admin", "project": "blog", "allow": ["exec"], "ttl": "1h" });
    let binding = json!({ "subject": "token:ci", "project": "shop" });
    let bound = "project=shop role=web subject=token:ci";
    let answer = json!({ "step": "one", "yes": true, "answers": { "key": "hush-answer" } });
    let app = json!({ "definition": { "id": "/web", "cmd": "sleep 9" } });
    let start = json!({ "step": "start", "source": "hush-source", "live": false, "again": false });
    let config = r#"{"os":"linux","architecture":"amd64","rootfs":{},"config":{"Env":["A=hush"]}}"#;
    #[rustfmt::skip]
    let all = vec![
        ("POST /v1/stops", "", json!({ "jobs": ["none"], "purge": true }), "purge=true stops=none"),
        ("POST /v1/projects", "", json!({ "name": "shop", "isolate": true }), "isolate=true project=shop"),
        ("PATCH /v1/projects/{name}", "shop", member, "max.memory=1Gi members.ci=developer project=shop"),
        ("PATCH /v1/projects/{name}/budget", "shop", json!({ "limits": { "cost": 20 } }), "budget=cost=20"),
        ("POST /v1/projects/{name}/names", "shop", json!({ "action": "claim", "kind": "volume", "name": "data" }), "action=claim project=shop volume=data"),
        ("POST /v1/projects/{name}/names", "shop", json!({ "action": "share", "kind": "volume", "name": "data", "with": "*" }), "action=share project=shop volume=data with=*"),
        ("PUT /v1/roles/{name}", "web", json!({ "rules": ["read:job", "logs:job:w*"] }), "role=web rules=read:job,logs:job:w*"),
        ("POST /v1/roles/{name}/bind", "web", binding.clone(), bound),
        ("POST /v1/tokens", "", token.clone(), "member_of.shop=developer project=blog role=admin token=ci"),
        ("POST /v1/tokens", "", token, "allow=exec:job bindings=web to token:ci in project shop expires_at=2"),
        ("POST /v1/roles/{name}/unbind", "web", binding, bound),
        ("POST /v1/join-tokens", "", json!({ "role": "server", "uses": 2 }), "role=server uses=2"),
        ("PUT /v1/issuers/{name}", "cards", json!({ "client_ca": authority }), "client_ca=sha256:"),
        ("POST /v1/certificates", "", json!(host), "hosts=web.example"),
        ("PUT /v1/secrets/{name}", "pw", json!("hush-1"), "project=default secret=pw version=1"),
        ("POST /v1/images", "", json!({ "name": "own", "configs": [config] }), "image=own:latest project=default"),
        ("PUT /v1/receivers/{name}", "ops", json!({ "destination": { "type": "slack", "url": "https://chat.example/hush-url" }, "matchers": { "team": "none" } }), "receiver=ops"),
        ("PUT /v1/pools/{name}", "spare", json!({ "class": "spare", "max": 1, "webhook": "http://127.0.0.1:1/hush-url" }), "pool=spare"),
        ("PUT /v1/sources/{name}", "git", json!({ "git": "https://git.invalid/a", "after": "none" }), "source=git"),
        ("POST /v1/sources/{name}/suspend", "git", json!({ "for": "2h" }), "for=2h"),
        ("POST /v1/sources/{name}/sync", "git", json!({ "prune": true }), "prune=true"),
        ("POST /v1/sources/{name}/rollback", "git", json!({ "to": "abcd" }), "to=abcd"),
        ("PUT /v1/topic-limit", "", json!({ "size": "2Gi" }), "size=2147483648"),
        ("PUT /v1/topics/{name}", "orders", json!({}), "orders"),
        ("PATCH /v1/topics/{name}", "orders", json!({ "keep": "1h" }), "orders"),
        ("POST /v1/topics/{name}/grant", "orders", json!({ "project": "shop", "can": ["publish"] }), "publish"),
        ("POST /v1/topics/{name}/revoke", "orders", json!({ "project": "shop", "can": ["publish"] }), "publish"),
        ("POST /v1/silences", "", json!({ "alert": "JobDown", "duration": "2h" }), "alert=JobDown duration=2h"),
        ("PUT /v1/variables/{path}", "a/b?job=web", json!("hush-2"), "job=web project=default variable=a/b"),
        ("POST /v1/jobs", "", json!("job: web\nreplicas: 1\ncommand: sleep 9\nlabels: { marathon.id: /web }\n"), "job=web project=default"),
        ("PUT /v1/jobs/{name}/marathon", "web", app, "job=web"),
        ("PUT /v1/jobs/{name}/resources", "web", json!({ "if_version": 1, "tasks": [] }), "job=web"),
        ("PUT /v1/jobs/{name}/scale", "web", json!({ "replicas": 3 }), "replicas=3"),
        ("POST /v1/jobs/{name}/rollback", "web", json!({ "version": 1 }), "to=1"),
        ("POST /v1/deployments/{id}/abort", "d1", json!({ "revert": true }), "revert=true"),
        ("POST /v1/releases", "", json!({ "files": [{ "name": "a", "text": "job: site\ncommand: sleep 9" }], "atomic": true }), "releases=1 submits=site"),
        ("POST /v1/releases/{number}/undo", "1", json!({}), "releases=2 undoes=1"),
        ("POST /v1/jobs", "", json!(FLOW), "job=flow"),
        ("POST /v1/runs", "", json!({ "job": "flow", "inputs": { "key": "hush-3" } }), "inputs=key job=flow project=default run=1"),
        ("POST /v1/runs/{id}/answer", "flow.1", answer, "answers=key approved=true job=flow"),
        ("POST /v1/runs/{id}/budget", "flow.1", json!({ "limits": { "cost": 8 } }), "budget=cost=8"),
        ("POST /v1/runs/control", "", json!({ "action": "cancel", "job": "flow" }), "action=cancel job=flow"),
        ("POST /v1/runs/{id}/retry", "flow.1", json!({ "from": "one" }), "from=one"),
        ("POST /v1/runs/backfill", "", json!({ "job": "flow", "from": "2024-06-01", "until": "2024-06-01" }), "from=2024-06-01T00:00:00Z"),
        ("PUT /v1/rule-files/{name}", "own", json!("groups: []"), "file=own"),
        ("POST /v1/policies", "", json!(policy), "policies.shop/base.rules={\"labels\":[\"team\"]"),
        ("POST /v1/nodes/{name}/eligibility", "n1", json!({ "eligible": false }), "eligible=false node=n1"),
        ("POST /v1/nodes/{name}/drain", "n1", json!({ "deadline": "5m" }), "deadline=5m move_volumes=true node=n1"),
        ("POST /v1/rebalance", "", json!({ "dry_run": true }), "dry_run=true"),
        ("POST /v1/servers/transfer", "", json!({ "to": "s1" }), "to=s1"),
        ("POST /v1/servers/self/program/start", "", json!({ "sha256": "00" }), "sha256=00"),
        ("POST /v1/zk/imports/{name}/steps", "old", start, "step=start"),
        ("PUT /v1/snapshot", "", Value::Null, "checksum="),
        ("POST /v1/authorities/rotate", "", json!({ "keep": "1h" }), "old_trusted_until=2"),
    ];
    all
}

fn send(http: &Http, (method, route): (&str, &str), name: &str, body: &Value) -> String {
    let path = ["{name}", "{id}", "{path}", "{number}"]
        .iter()
        .fold(route.to_owned(), |path, part| path.replace(part, name));
    let (kind, bytes) = match (body, route) {
        (Value::Null, _) => {
            ("application/octet-stream", http.get("/v1/snapshot").ok().body.to_vec())
        }
        (Value::String(text), "/v1/jobs" | "/v1/policies" | "/v1/rule-files/{name}") => {
            ("application/yaml", text.clone().into())
        }
        (Value::String(text), _) => ("application/octet-stream", text.clone().into()),
        (body, _) => ("application/json", body.to_string().into()),
    };
    http.send(method, &path, &[("content-type", kind)], bytes).unwrap().text()
}

#[test]
fn a_row_says_what_was_changed_and_has_no_value() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    let marathon = crate::marathon::server(&mut cluster, "s1", &["--marathon-anonymous", "admin"]);
    let http = cluster.http("s1");
    let pki = Pki::new("web.example");
    let host = pki.text("server.pem") + &pki.text("server.key");
    let last = || rows(&cluster, "s1").into_iter().rfind(|row| row["kind"] == "request").unwrap();
    let details = |row: Value| {
        serde_json::from_value::<orch::view::access::audit::AuditRow>(row)
            .unwrap()
            .detail_pairs()
            .join(" ")
    };

    let app = json!({ "id": "/team/app", "cmd": "sleep 9", "env": { "KEY": "hush-env" } });
    marathon.post("/v2/apps", &app).ok();
    marathon.put("/v2/apps/team/app?force=true", &json!({ "instances": 2 })).ok();
    let row = last();
    let listed = http.get("/v1/jobs").ok().value()["items"][0].take();
    let job = json!({ "project": "default", "job": listed["job"], "version": listed["version"] });
    assert_eq!((&row["jobs"], details(row.clone()).as_str()), (&json!([job]), "apps=/team/app"));
    marathon.delete("/v2/apps/team/app?force=true").ok();
    assert!(details(last()).contains("removed_apps=/team/app"), "{}", last());

    let mut covered = BTreeSet::from_iter(WITHOUT.iter().copied());
    let mut wrong = Vec::new();
    let document = http.get("/v1/openapi.json").ok().value();
    for (route, name, body, wanted) in requests(&pki.text("ca.pem"), &host) {
        let answer = send(&http, route.split_once(' ').unwrap(), name, &body);
        let found = details(last());
        if !found.contains(wanted) {
            wrong.push(format!("{route}: {found:?} lacks {wanted:?}; {answer}"));
        }
        covered.insert(route);
    }
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let route = format!("{} {path}", method.to_uppercase());
            if operation.get("requestBody").is_some() && !covered.contains(route.as_str()) {
                wrong.push(format!("{route} has a body, and is not in the table of this test"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let text: String = files(&cluster, "s1").iter().flat_map(fs::read_to_string).collect();
    assert!(!text.contains("hush") && !text.contains("BEGIN"), "{text}");
    let found = cluster.orch(&["audit", "--what", "role=admin"]).ok();
    assert!(!found.stdout.contains("/v1/roles"), "{found}");
    found.says(&["POST /v1/tokens", "project=blog role=admin token=ci"]);
    verify(&cluster, "s1").ok();
}
