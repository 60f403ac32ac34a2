//! Tokens of one project, and permissions that are given one by one.

use serde_json::{Value, json};

use super::with_token;
use crate::support::{Cluster, Http, LONG, Reply, wait_until};

#[track_caller]
fn forbidden(reply: &Reply, part: &str) {
    assert_eq!(reply.status, 403, "{}", reply.text());
    let problem = reply.value();
    assert_eq!(problem["code"], "forbidden");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains(part), "expected {part:?} in {detail}");
}

fn submit(http: &Http, file: &str) -> Reply {
    let yaml = [("content-type", "application/yaml")];
    http.send("POST", "/v1/jobs", &yaml, file.into()).unwrap()
}

fn jobs(http: &Http, query: &str) -> Vec<Value> {
    let rows = http.get(&format!("/v1/jobs{query}")).ok().value()["items"].clone();
    rows.as_array().unwrap().iter().map(|row| row["job"].clone()).collect()
}

#[test]
fn a_token_of_a_project_reaches_nothing_else() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let admin = cluster.http("s1");
    for project in ["shop", "other"] {
        let file =
            format!("job: {project}-web\nproject: {project}\ncommand: sleep 600\nreplicas: 1\n");
        submit(&admin, &file).ok();
    }
    let ids = wait_until("both jobs to be placed", LONG, || {
        let rows = admin.get("/v1/allocations").ok().value()["items"].clone();
        let id = |project: &str| {
            let row = rows.as_array()?.iter().find(|row| row["project"] == project)?;
            row["id"].as_str().map(str::to_owned)
        };
        id("shop").zip(id("other")).ok_or_else(|| rows.to_string())
    });
    let request = json!({ "name": "ci", "role": "developer", "project": "shop" });
    let shop = with_token(&cluster, "s1", &request);

    // A list is that of the project.
    assert_eq!(jobs(&shop, ""), ["shop-web"]);
    assert_eq!(jobs(&shop, "?project=shop"), ["shop-web"]);
    let rows = shop.get("/v1/allocations").ok().value();
    assert_eq!(rows["items"].as_array().unwrap().len(), 1, "{rows}");
    let usage = shop.get("/v1/usage").ok().value();
    assert_eq!(usage["nodes"], json!([]));
    assert_ne!(admin.get("/v1/usage").ok().value()["nodes"], json!([]));
    let events = shop.get("/v1/events?follow=false").ok().value();
    let events = events["items"].as_array().unwrap();
    assert!(!events.is_empty() && events.iter().all(|event| event["project"] == "shop"));

    forbidden(
        &shop.get("/v1/jobs?project=other"),
        "token ci (role developer, project shop) lacks read:job in project other; an administrator \
         can create one with: orch token create NAME --project other --allow read:job",
    );
    forbidden(&shop.get("/v1/jobs/shop-web"), "lacks read:job in project default");
    forbidden(&shop.get("/v1/jobs/shop-web"), "own project: --project shop");
    shop.get("/v1/jobs/shop-web?project=shop").ok();
    shop.get(&format!("/v1/allocations/{}", ids.0)).ok();
    forbidden(&shop.get(&format!("/v1/allocations/{}", ids.1)), "lacks read:job in project other");
    assert_eq!(shop.get("/v1/allocations/a999").status, 404);
    let deployments = admin.get("/v1/deployments?project=other").ok().value();
    let id = deployments["items"][0]["id"].as_str().unwrap();
    forbidden(&shop.get(&format!("/v1/deployments/{id}")), "lacks read:job in project other");
    forbidden(&shop.get("/v1/nodes"), "lacks read:node");
    forbidden(
        &shop.get(&format!("/v1/allocations/{}/exec?command=id", ids.0)),
        "token ci (role developer, project shop) lacks exec:job; an administrator can create one \
         with: orch token create NAME --project shop --allow exec:job",
    );

    // The body counts, not only the parameter; nothing of it is submitted.
    let two = "job: a\nimage: x:1\nproject: shop\n---\njob: b\nimage: x:1\nproject: other\n";
    let yaml = [("content-type", "application/yaml")];
    let reply = shop.send("POST", "/v1/jobs?project=shop", &yaml, two.into()).unwrap();
    forbidden(&reply, "job other/b: token ci (role developer, project shop) lacks write:job");
    forbidden(&submit(&shop, "job: b\nimage: x:1\n"), "lacks write:job in project default");
    assert_eq!(jobs(&admin, ""), ["other-web", "shop-web"]);
    submit(&shop, "job: a\nimage: x:1\nproject: shop\n").ok();
    let reply = shop.send("POST", "/v1/plan", &yaml, two.into()).unwrap();
    forbidden(&reply, "lacks read:job in project other");
}

#[test]
fn power_over_a_host_takes_a_permission_of_its_own() {
    let cluster = Cluster::secure(1);
    let developer = with_token(&cluster, "s1", &json!({ "name": "dev", "role": "developer" }));
    for (number, (permission, options, what)) in [
        ("host-path:job", "image: x:1\nvolumes: [ '/srv:/srv' ]", "mounts /srv of the host"),
        ("privileged:job", "image: x:1\nprivileged: true", "runs a privileged container"),
        ("privileged:job", "image: x:1\ndevices: [ /dev/fuse ]", "uses the device /dev/fuse"),
        ("privileged:job", "command: id", "runs a process on the host"),
        ("capabilities:job", "image: x:1\ncap_add: [ NET_ADMIN ]", "adds the capability NET_ADMIN"),
    ]
    .into_iter()
    .enumerate()
    {
        let file = format!("job: j{number}\nreplicas: 1\n{options}\n");
        let refused = submit(&developer, &file);
        forbidden(&refused, &format!("job j{number} {what}"));
        forbidden(&refused, &format!("token dev (role developer) lacks {permission}; "));
        let request =
            json!({ "name": format!("t{number}"), "role": "developer", "allow": [permission] });
        let allowed = with_token(&cluster, "s1", &request);
        submit(&allowed, &file).ok();
        // Whoever may control a job may do so whatever it runs with.
        let path = format!("/v1/jobs/j{number}/scale");
        developer.json("PUT", &path, &json!({ "replicas": 2 })).ok();
    }
}

#[test]
fn a_token_gets_no_more_than_its_creator_has() {
    let cluster = Cluster::secure(1);
    let request = json!({ "name": "gate", "role": "viewer", "allow": ["write:token"] });
    let gate = with_token(&cluster, "s1", &request);
    let create = |request: Value| gate.json("POST", "/v1/tokens", &request);
    forbidden(
        &create(json!({ "name": "root", "role": "admin" })),
        "token root would have more permissions than its creator: token gate (role viewer) lacks ",
    );
    forbidden(&create(json!({ "name": "x", "allow": ["exec"] })), "lacks exec:job");
    assert_eq!(create(json!({ "name": "x", "role": "viewer" })).status, 201);
    assert_eq!(create(json!({ "name": "x", "role": "viewer" })).status, 409);
    let join = |role: &str| gate.json("POST", "/v1/join-tokens", &json!({ "role": role }));
    forbidden(&join("server"), "role server includes all permissions, and token gate");
    assert_eq!(join("agent").status, 201);
}
