//! Apps, their tasks and deployments, pods, errors, and jobs that were not made here.

use serde_json::{Value, json};

use super::{each, server, sleeper, start, warnings};
use crate::support::{Cluster, LONG, Reply, wait_until};

#[track_caller]
fn refused(reply: Reply, status: u16, message: &str) -> Value {
    let body = reply.value();
    assert_eq!(reply.status, status, "{body}");
    assert!(body["message"].as_str().unwrap().starts_with(message), "{body}");
    body
}

#[test]
fn wrong_requests_get_marathons_messages_and_change_nothing() {
    let (cluster, marathon) = start(&[]);
    let broken = marathon.http.send("POST", "/v2/apps", &[], b"{\"id\": ".to_vec()).unwrap();
    refused(broken, 400, "Invalid JSON");
    for (more, status, path, error) in [
        (json!({ "cpus": "much" }), 400, "/cpus", "error.expected.jsnumber"),
        (json!({ "instances": 1.5 }), 400, "/instances", "error.expected.int"),
        (json!({ "labels": [] }), 400, "/labels", "error.expected.jsobject"),
        (json!({ "instances": -1 }), 422, "/instances", "error.min"),
        (json!({ "id": "/Web" }), 422, "/id", "must fully match regular expression"),
        (json!({ "id": "/a/tasks" }), 422, "/id", "must not end with"),
        (json!({ "cmd": null }), 422, "/", "AppDefinition must either contain"),
        (
            json!({ "constraints": [["rack", "NEAR"]] }),
            422,
            "/constraints(0)",
            "Constraint operator",
        ),
        (json!({ "constraints": [["rack", "LIKE", "(?!a).*"]] }), 422, "/constraints", ""),
        (json!({ "constraints": [["rack", "LIKE", "("]] }), 422, "/constraints", ""),
        (json!({ "constraints": [["rack", "MAX_PER", "x"]] }), 422, "/constraints", ""),
        (json!({ "cpus": 2000 }), 422, "/cpus", ""),
        (json!({ "uris": ["hdfs://a/b"] }), 422, "/fetch", "orch fetches by http"),
        (json!({ "healthChecks": [{}] }), 422, "/healthChecks(0)", "Health check port indices"),
    ] {
        let message = if status == 400 { "Invalid JSON" } else { "Object is not valid" };
        let body = refused(marathon.post("/v2/apps", &sleeper("/web", more)), status, message);
        let detail = &body["details"][0];
        assert!(detail["path"].as_str().unwrap().starts_with(path), "{body}");
        assert!(detail["errors"][0].as_str().unwrap().starts_with(error), "{body}");
    }
    refused(marathon.post("/v2/apps?dryRun=true", &sleeper("/web", json!({}))), 400, "dryRun is");
    refused(marathon.http.get("/v2/apps/web"), 404, "App '/web' does not exist");
    refused(marathon.delete("/v2/apps/web"), 404, "App '/web' does not exist");
    refused(marathon.http.json("PATCH", "/v2/apps/web", &json!({})), 404, "App '/web' does not");
    refused(marathon.http.get("/v2/groups/shop"), 404, "Group '/shop' does not exist");
    refused(marathon.http.get("/v2/pods/web"), 404, "Pod '/web' does not exist");
    refused(marathon.delete("/v2/deployments/1"), 404, "DeploymentPlan 1 does not exist");
    refused(marathon.http.get("/v2/apps?label=a%3D"), 422, "Object is not valid");
    refused(
        marathon.delete("/v2/leader?backup=file:///b"),
        400,
        "?backup= is not supported; use: orch snapshot",
    );
    let groups = (0..=orch::limits::MARATHON_EDITS_MAX).map(|i| json!({ "id": format!("g{i}") }));
    let tree = json!({ "id": "/", "groups": groups.collect::<Vec<_>>() });
    let body = refused(marathon.put("/v2/groups", &tree), 422, "Object is not valid");
    assert!(body.to_string().contains("changes at most 10000"), "{body}");
    assert_eq!(cluster.orch(&["status", "-o", "json"]).ok().json(), json!([]));

    for (accept, pong) in [
        ("application/json", "\"pong\""),
        ("application/json, text/plain", "\"pong\""),
        ("application/json;q=0.5, text/plain", "pong"),
        ("*/*", "pong"),
    ] {
        let reply = marathon.http.send("GET", "/ping", &[("accept", accept)], Vec::new());
        assert_eq!(reply.unwrap().ok().text(), pong, "{accept}");
    }
}

#[test]
fn a_deployment_holds_its_app_until_it_is_forced_rolled_back_or_cancelled() {
    // Without nodes, no deployment with instances ends.
    let (_cluster, marathon) = start(&[]);
    let made =
        marathon.ended(marathon.post("/v2/apps", &sleeper("web", json!({ "instances": 0 }))));
    assert_eq!((made.status, made.headers["location"].as_bytes()), (201, &b"/v2/apps/web"[..]));
    refused(
        marathon.post("/v2/apps", &sleeper("/web", json!({}))),
        409,
        "An app with id [/web] already",
    );

    let mut replies: Vec<Reply> = std::thread::scope(|scope| {
        let marathon = &marathon;
        let scale =
            |n: u32| scope.spawn(move || marathon.put("/v2/apps/web", &json!({ "instances": n })));
        [scale(1), scale(2)].map(|one| one.join().unwrap()).into()
    });
    replies.sort_by_key(|reply| reply.status);
    let second = refused(replies.remove(1), 409, "App is locked by one or more deployments.");
    let first = replies.remove(0).ok().value();
    assert_eq!(second["deployments"], json!([{ "id": first["deploymentId"] }]));
    let running = marathon.get("/v2/deployments");
    let steps = json!([{ "actions": [{ "action": "ScaleApplication", "app": "/web" }] }]);
    assert_eq!((&running[0]["steps"], &running[0]["version"]), (&steps, &first["version"]));
    let queue = marathon.get("/v2/queue")["queue"].take();
    assert_eq!(queue[0]["count"], marathon.app("/web")["instances"]);

    let cancel = |of: &Value, query: &str| {
        marathon.delete(&format!("/v2/deployments/{}{query}", of["deploymentId"].as_str().unwrap()))
    };
    marathon.ended(cancel(&first, ""));
    assert_eq!(marathon.app("/web")["instances"], 0);
    marathon.put("/v2/apps/web", &json!({ "instances": 1 })).ok();
    let forced = marathon.put("/v2/apps/web?force=true", &json!({ "cmd": "true" })).ok().value();
    assert_eq!(each(&marathon.get("/v2/deployments"), "id"), [forced["deploymentId"].clone()]);
    assert_eq!(cancel(&forced, "?force=true").status, 202);
    assert_eq!(marathon.get("/v2/deployments"), json!([]));
    assert_eq!(marathon.app("/web")["cmd"], "true");
}

#[test]
fn lists_are_filtered_and_updates_are_partial_unless_said_otherwise() {
    let (_cluster, marathon) = start(&[]);
    let app = |id, labels| sleeper(id, json!({ "instances": 0, "labels": labels }));
    let apps = [
        app("/a/web", json!({ "tier": "web" })),
        app("/a/db", json!({ "tier": "db" })),
        app("/b", json!({})),
    ];
    marathon.deploy("/v2/apps", &json!(apps));
    let found = |query: &str| each(&marathon.get(&format!("/v2/apps?{query}"))["apps"], "id");
    assert_eq!(found("label=tier"), ["/a/db", "/a/web"]);
    assert_eq!(found("label=tier%20notin%20(db,x)"), ["/a/web"]);
    assert_eq!(found("id=/b&cmd=SLEEP"), ["/b"]);
    assert_eq!(each(&marathon.get("/v2/apps/a/*")["*"], "id"), ["/a/db", "/a/web"]);

    marathon.deploy("/v2/apps/a/web", &json!({ "mem": 32 }));
    assert_eq!(marathon.app("/a/web")["labels"], json!({ "tier": "web" }));
    marathon
        .deploy("/v2/apps/a/web?partialUpdate=false", &json!({ "cmd": "true", "instances": 0 }));
    let app = marathon.app("/a/web");
    assert_eq!((&app["labels"], &app["mem"]), (&json!({}), &json!(128)));
    marathon.ended(marathon.http.json("PATCH", "/v2/apps/a/db", &json!({ "mem": 48 })));
    let app = marathon.app("/a/db");
    assert_eq!((&app["labels"], &app["mem"]), (&json!({ "tier": "db" }), &json!(48)));
    marathon.ended(marathon.http.json("PATCH", "/v2/groups/a", &json!({ "enforceRole": false })));
    let group = marathon.get("/v2/groups/a");
    assert_eq!((&group["enforceRole"], each(&group["apps"], "id").len()), (&json!(false), 2));

    let metrics = marathon.http.get("/metrics/prometheus").ok().text();
    assert!(metrics.contains("\nmarathon_apps_active_gauge 3\n"), "{metrics}");
}

#[test]
fn a_job_that_was_not_made_here_is_an_app_and_keeps_what_only_orch_knows() {
    let (cluster, marathon) = start(&["process"]);
    cluster.run(
        "job: api\nproject: shop\nreplicas: 1\ncommand: sleep 1000\npriority: 70\nstop_signal: SIGINT\n\
         stop_grace_period: 1s\nenvironment: { MODE: old }\nresources: { cpu: 0.1, memory: 16Mi }\n",
    );
    let app = marathon.app("/shop/api");
    assert_eq!(
        (&app["env"], &app["mem"], &app["tasksRunning"]),
        (&json!({ "MODE": "old" }), &json!(16), &json!(1))
    );
    let file = || cluster.orch(&["inspect", "api", "--project", "shop"]).ok().stdout;
    let before = file();
    assert_eq!(marathon.deploy("/v2/apps/shop/api", &app).value()["version"], app["version"]);
    marathon.deploy("/v2/apps/shop/api", &json!({ "env": { "MODE": "new" } }));
    assert_eq!(file(), before.replace("MODE: old", "MODE: new"));
    assert_ne!(marathon.tasks("/shop/api", 1)[0]["id"], app["tasks"][0]["id"]);

    // A script that replaces the whole tree knows nothing of it.
    let emptied = marathon.deploy("/v2/groups", &json!({ "id": "/", "apps": [], "groups": [] }));
    assert!(warnings(&emptied).contains("/shop/api and 0 more"), "{}", warnings(&emptied));
    marathon.tasks("/shop/api", 1);
    marathon.ended(marathon.post("/v2/apps", &sleeper("/shop/api", json!({ "instances": 0 }))));
    assert_eq!(marathon.app("/shop/api")["instances"], 0, "the app wins");
    cluster.orch(&["inspect", "shop-api"]).ok().says(&["marathon.id: /shop/api"]);
    cluster.orch(&["status", "api", "--project", "shop"]).ok().says(&["running"]);
}

#[test]
fn a_pod_is_created_changed_and_removed() {
    let (_cluster, marathon) = start(&["process"]);
    let container = |name: &str| {
        json!({
            "name": name, "exec": { "command": { "shell": "exec sleep 1000" } },
            "resources": { "cpus": 0.1, "mem": 16 }, "lifecycle": { "killGracePeriodSeconds": 0 },
        })
    };
    let mut pod = json!({ "id": "/pair", "containers": [container("a"), container("b")] });
    assert_eq!(marathon.ended(marathon.post("/v2/pods", &pod)).status, 201);
    let status = marathon.get("/v2/pods/pair::status");
    assert_eq!(status["status"], "STABLE");
    assert_eq!(each(&status["instances"][0]["containers"], "status"), ["TASK_RUNNING"; 2]);
    assert_eq!(marathon.get("/v2/apps")["apps"], json!([]));

    let first = status["instances"][0]["id"].as_str().unwrap();
    marathon.delete(&format!("/v2/pods/pair::instances/{first}")).ok();
    marathon.until("/v2/pods/::status", |all| {
        let all = &all[0]["instances"];
        each(all, "status") == ["STABLE"] && all[0]["id"] != first
    });
    pod["scaling"] = json!({ "kind": "fixed", "instances": 2 });
    marathon.deploy("/v2/pods/pair", &pod);
    assert_eq!(each(&marathon.get("/v2/pods/pair::status")["instances"], "status"), ["STABLE"; 2]);
    let versions = marathon.get("/v2/pods/pair::versions");
    let old = marathon.get(&format!("/v2/pods/pair::versions/{}", versions[1].as_str().unwrap()));
    assert_eq!(old["scaling"]["instances"], 1);
    assert_eq!(marathon.ended(marathon.delete("/v2/pods/pair")).status, 202);
    assert_eq!(marathon.get("/v2/pods"), json!([]));
}

#[test]
fn any_server_answers_and_a_deployment_outlasts_its_leader() {
    let mut cluster = Cluster::empty();
    let names = ["s1", "s2", "s3"];
    let all = names.map(|name| server(&mut cluster, name, &[]));
    cluster.wait_for_voters(3);
    for (i, one) in all.iter().enumerate() {
        let id = format!("/app-{i}");
        let made = one.post("/v2/apps", &sleeper(&id, json!({}))).ok().value();
        let read = all[(i + 1) % 3].app(&id);
        assert_eq!(
            (&read["version"], &read["deployments"]),
            (&made["version"], &made["deployments"])
        );
    }
    let place = |name: &str| names.iter().position(|one| *one == name).unwrap();
    let old = place(&cluster.leader());
    let other = &all[(old + 1) % 3];
    other.until("/v2/leader", |now| now["leader"] == all[old].address.to_string());
    let leader = other.http.get("/v2/apps").ok().headers["x-marathon-leader"].clone();
    assert_eq!(leader, format!("http://{}", all[old].address));
    assert_eq!(other.delete("/v2/leader").ok().value()["message"], "Leadership abdicated");
    let new = wait_until("another leader", LONG, || {
        Some(place(&cluster.leader())).filter(|new| *new != old).ok_or("the same".to_owned())
    });
    let running = all[old].get("/v2/deployments");
    cluster.kill(names[new]);
    cluster.agent("n1", &["--runtime", "process"]);
    assert_eq!(running.as_array().unwrap().len(), 3);
    all[old].until("/v2/deployments", |now| *now == json!([]));
    assert_eq!(
        each(&all[old].get("/v2/tasks?status=running")["tasks"], "appId"),
        ["/app-0", "/app-1", "/app-2"]
    );
}
