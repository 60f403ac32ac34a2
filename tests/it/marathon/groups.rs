//! Groups.

use serde_json::{Value, json};

use super::{each, sleeper, start};

/// Each step as text.
fn steps(plan: &Value) -> Vec<String> {
    let step = |step: &Value| {
        let verbs = each(&step["actions"], "action");
        let apps = each(&step["actions"], "app");
        let mut all: Vec<_> =
            verbs.iter().zip(apps).map(|(verb, app)| format!("{verb} {app}")).collect();
        all.sort();
        all.join(", ").replace("Application", "")
    };
    plan["steps"].as_array().unwrap().iter().map(step).collect()
}

#[test]
fn dependencies_start_in_order_in_one_deployment() {
    let (cluster, marathon) = start(&["process"]);
    let ready = cluster.path().join("ready");
    let check = json!({
        "protocol": "COMMAND", "command": { "value": format!("test -e {}", ready.display()) },
        "intervalSeconds": 1, "delaySeconds": 0,
    });
    let shop = json!({ "id": "/shop", "groups": [
        { "id": "front", "dependencies": ["../back"], "apps": [sleeper("web", json!({}))] },
        { "id": "back", "apps": [sleeper("db", json!({ "healthChecks": [check] }))] },
    ]});
    let planned = [
        "Start /shop/back/db, Start /shop/front/web",
        "Scale /shop/back/db",
        "Scale /shop/front/web",
    ];
    assert_eq!(steps(&marathon.put("/v2/groups/shop?dryRun=true", &shop).ok().value()), planned);
    assert_eq!(marathon.get("/v2/apps")["apps"], json!([]));

    let made = marathon.post("/v2/groups", &shop);
    assert_eq!((made.status, marathon.post("/v2/groups", &shop).status), (201, 409));
    marathon.tasks("/shop/back/db", 1);
    let running = marathon.get("/v2/deployments");
    assert_eq!(each(&running, "id"), [made.value()["deploymentId"].clone()]);
    assert_eq!(
        (steps(&running[0]), &running[0]["currentStep"]),
        (planned.map(str::to_owned).into(), &json!(2))
    );
    assert_eq!(marathon.app("/shop/front/web")["tasks"], json!([]));
    std::fs::write(ready, "").unwrap();
    marathon.ended(made);
    assert_eq!(marathon.app("/shop/front/web")["tasksRunning"], 1);

    marathon.deploy("/v2/groups/shop", &json!({ "scaleBy": 1.5 }));
    assert_eq!(marathon.get("/v2/tasks")["tasks"].as_array().unwrap().len(), 4);
    marathon.ended(marathon.delete("/v2/groups/shop"));
    assert_eq!(marathon.get("/v2/groups")["groups"], json!([]));
    assert!(cluster.orch(&["ps", "-o", "json"]).ok().json().as_array().unwrap().is_empty());
}

#[test]
fn relative_dependencies_begin_at_the_group_or_the_root_and_are_read_as_absolute() {
    let (_cluster, marathon) = start(&[]);
    let needs = |id, other| sleeper(id, json!({ "dependencies": [other] }));
    let group = json!({ "id": "/g", "groups": [
        { "id": "db", "apps": [sleeper("one", json!({}))] },
        { "id": "svc", "apps": [needs("two", "../db/one")] },
        { "id": "web", "dependencies": ["../svc"] },
    ]});
    marathon.post("/v2/groups", &group).ok();
    let steps = steps(&marathon.get("/v2/deployments")[0]);
    assert_eq!(steps[1..], ["Scale /g/db/one", "Scale /g/svc/two"]);
    assert_eq!(marathon.app("/g/svc/two")["dependencies"], json!(["/g/db/one"]));
    assert_eq!(marathon.get("/v2/groups/g/web")["dependencies"], json!(["/g/svc"]));
    let made = marathon.post("/v2/apps", &needs("/z/b", "g/db/one")).ok();
    assert_eq!(made.value()["dependencies"], json!(["/g/db/one"]));
    assert!(!super::warnings(&made).contains("no app or group"));
}

#[test]
fn a_whole_tree_creates_changes_and_removes_and_can_be_rolled_back() {
    let (_cluster, marathon) = start(&[]);
    let app = |id: &str, mem: u32| sleeper(id, json!({ "instances": 0, "mem": mem }));
    let first = json!({ "id": "/", "apps": [app("/stays", 16), app("/grows", 16)], "groups": [
        { "id": "/old", "apps": [app("/old/app", 16)] }, { "id": "/empty" },
    ]});
    let version = marathon.deploy("/v2/groups", &first).value()["version"].take();
    let read = marathon.get("/v2/groups");
    assert_eq!(each(&read["groups"], "id"), ["/empty", "/old"]);
    marathon.deploy("/v2/groups", &read);
    assert_eq!(marathon.get("/v2/groups"), read, "what was read changes nothing");

    let second = json!({ "id": "/", "apps": [app("/stays", 16), app("/grows", 32)], "groups": [
        { "id": "/new", "apps": [app("/new/app", 16)] },
    ]});
    let planned = steps(&marathon.put("/v2/groups?dryRun=true", &second).ok().value());
    assert_eq!(planned, ["Stop /old/app", "Start /new/app", "Restart /grows, Scale /new/app"]);
    marathon.deploy("/v2/groups", &second);
    let ids = || each(&marathon.get("/v2/apps")["apps"], "id");
    assert_eq!(ids(), ["/grows", "/new/app", "/stays"]);
    assert_eq!(marathon.app("/stays")["version"], version);
    assert_eq!(each(&marathon.get("/v2/groups")["groups"], "id"), ["/new"]);

    // One wrong app, or a circle, refuses all.
    let needs = |id, other| sleeper(id, json!({ "dependencies": [other] }));
    for apps in [[app("/a", 16), json!({ "id": "/b" })], [needs("/a", "/b"), needs("/b", "/a")]] {
        assert_eq!(marathon.put("/v2/groups", &json!({ "apps": apps })).status, 422);
    }
    assert_eq!(ids(), ["/grows", "/new/app", "/stays"]);

    assert!(marathon.get("/v2/groups/versions").as_array().unwrap().contains(&version));
    marathon.deploy("/v2/groups", &json!({ "version": version }));
    assert_eq!(ids(), ["/grows", "/old/app", "/stays"]);
    assert_eq!(marathon.app("/grows")["mem"], 16);
    assert_eq!(each(&marathon.get("/v2/groups")["groups"], "id"), ["/empty", "/old"]);
}

#[test]
fn a_large_change_is_applied_while_small_ones_outdate_its_draft() {
    let (_cluster, marathon) = start(&[]);
    let app = |id: String| json!({ "id": id, "cmd": "x".repeat(200), "instances": 0 });
    let apps: Vec<_> = (0..100).map(|number| app(format!("/large/a{number}"))).collect();
    let group = json!({ "id": "/large", "apps": apps });
    assert!(group.to_string().len() > orch::limits::API_SMALL_BODY_BYTES);
    let small = std::thread::scope(|scope| {
        let large = scope.spawn(|| marathon.post("/v2/groups", &group).status);
        let mut small = 0;
        while !large.is_finished() {
            assert_eq!(marathon.post("/v2/apps", &app(format!("/s{small}"))).status, 201);
            small += 1;
        }
        assert_eq!(large.join().unwrap(), 201);
        small
    });
    assert_eq!(marathon.get("/v2/apps")["apps"].as_array().unwrap().len(), 100 + small);
}
