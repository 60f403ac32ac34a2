//! Fields that say where tasks run, which of them end, and when they start again.

use serde_json::{Value, json};

use super::{each, sleeper, start, warnings};

#[test]
fn constraints_and_roles_choose_the_nodes() {
    let (mut cluster, marathon) = start(&[]);
    for (name, rack, class) in
        [("n1", "rack=a1", "x"), ("n2", "rack=a1", "public"), ("n3", "rack=b2", "x")]
    {
        cluster.agent(name, &["--runtime", "process", "--attr", rack, "--class", class]);
    }
    let cases = [
        ("/like", 2, json!({ "constraints": [["rack", "LIKE", "b[0-9]+"]] })),
        ("/unlike", 2, json!({ "constraints": [["rack", "UNLIKE", "a.*"]] })),
        ("/role", 2, json!({ "acceptedResourceRoles": ["public"] })),
        ("/unique", 3, json!({ "constraints": [["rack", "UNIQUE"]] })),
        ("/cluster", 3, json!({ "constraints": [["rack", "CLUSTER"]] })),
    ];
    for (id, instances, more) in cases {
        let mut app = sleeper(id, more);
        app["instances"] = json!(instances);
        marathon.post("/v2/apps", &app).ok();
    }
    let nodes = |id, count| each(&marathon.tasks(id, count), "slaveId");
    let in_b = |id, count| nodes(id, count).iter().filter(|node| *node == "n3").count();
    assert_eq!([in_b("/like", 2), in_b("/unlike", 2), in_b("/unique", 2)], [2, 2, 1]);
    assert_eq!(nodes("/role", 2), ["n2"; 2]);
    assert_eq!(in_b("/cluster", 3) % 3, 0);
    let waits = sleeper("/waits", json!({ "acceptedResourceRoles": ["other"] }));
    marathon.post("/v2/apps", &waits).ok();
    let queue = marathon.get("/v2/queue")["queue"].take();
    let reasons = &queue[1]["processedOffersSummary"]["rejectSummaryLastOffers"];
    assert_eq!(each(reasons, "reason"), ["UnfulfilledRole"]);
    assert_eq!((&queue[0]["app"]["id"], &queue[0]["count"]), (&json!("/unique"), &json!(1)));
    let reasons = &queue[0]["processedOffersSummary"]["rejectSummaryLastOffers"];
    assert_eq!(each(reasons, "reason"), ["UnfulfilledConstraint"]);
}

#[test]
fn the_tasks_that_end_are_those_that_were_chosen() {
    let (_cluster, marathon) = start(&["process"]);
    let ids = |count| each(&marathon.tasks("/web", count), "id");
    let scale = |count: usize, selection: &str| {
        let app = sleeper("/web", json!({ "instances": count, "killSelection": selection }));
        marathon.deploy("/v2/apps/web", &app);
        ids(count)
    };
    scale(1, "OLDEST_FIRST");
    scale(2, "OLDEST_FIRST");
    let all = scale(4, "OLDEST_FIRST");
    assert_eq!(scale(3, "OLDEST_FIRST").iter().filter(|id| all[1..].contains(id)).count(), 3);
    marathon.ended(marathon.delete(&format!("/v2/apps/web/tasks/{}?scale=true", all[1])));
    assert_eq!(marathon.app("/web")["instances"], 2);
    assert!(ids(2).iter().all(|id| all[2..].contains(id)));

    let killed = marathon.post("/v2/tasks/delete?wipe=true", &json!({ "ids": [all[2]] })).ok();
    assert_eq!(each(&killed.value()["tasks"], "id"), [all[2].clone()]);
    let now = ids(2);
    assert!(now[0] == all[3] && !all.contains(&now[1]), "{now:?}");
    let oldest = scale(1, "YOUNGEST_FIRST");
    scale(3, "YOUNGEST_FIRST");
    assert_eq!(scale(1, "YOUNGEST_FIRST"), oldest);
}

#[test]
fn a_failing_app_backs_off_until_its_delay_is_reset() {
    let (cluster, marathon) = start(&["process"]);
    let mended = cluster.path().join("mended");
    let cmd = format!("test -e {} && exec sleep 1000", mended.display());
    let more = json!({ "cmd": cmd, "backoffSeconds": 600, "maxLaunchDelaySeconds": 3600 });
    let made = marathon.post("/v2/apps", &sleeper("/web", more));
    let waits = |queue: &Value| queue["queue"][0]["delay"]["timeLeftSeconds"].as_u64() > Some(300);
    marathon.until("/v2/queue", waits);
    assert_eq!(marathon.app("/web")["lastTaskFailure"]["state"], "TASK_FAILED");
    std::fs::write(mended, "").unwrap();
    assert_eq!(marathon.delete("/v2/queue/web/delay").status, 204);
    marathon.ended(made);
    assert_eq!(marathon.app("/web")["tasksRunning"], 1);
}

#[test]
fn an_app_is_the_job_of_a_migration_and_what_is_not_honoured_is_reported() {
    let (cluster, marathon) = start(&[]);
    let app = sleeper(
        "/shop/web",
        json!({
            "instances": 4, "taskKillGracePeriodSeconds": 45, "executor": "/opt/custom",
            "upgradeStrategy": { "minimumHealthCapacity": 0.5, "maximumOverCapacity": 0 },
            "unreachableStrategy": { "inactiveAfterSeconds": 120, "expungeAfterSeconds": 600 },
        }),
    );
    let made = marathon.post("/v2/apps", &app).ok();
    assert!(warnings(&made).contains("/shop/web: executor"), "{}", warnings(&made));
    cluster.orch(&["status"]).ok().says(&["shop-web", "not honoured"]);
    cluster.orch(&["status", "shop-web"]).ok().says(&["executor"]);
    let job = cluster.orch(&["inspect", "shop-web"]).ok();
    job.says(&[
        "stop_grace_period: 45s",
        "order: stop-first",
        "max_parallel: 2",
        "replace_after: 2m",
    ]);
    let address = format!("http://{}", marathon.address);
    let again = cluster.orch(&["migrate", "marathon", &address, "--accept-losses"]).ok();
    again.says(&["unchanged"]);
}

#[test]
fn a_deployment_waits_for_no_other_and_a_cancelled_one_can_be_sent_again() {
    let (cluster, marathon) = start(&["process"]);
    let ready = cluster.path().join("ready");
    let check = json!({
        "protocol": "COMMAND", "command": { "value": format!("test -e {}", ready.display()) },
        "intervalSeconds": 1, "delaySeconds": 0,
    });
    marathon.post("/v2/apps", &sleeper("/db", json!({ "cpus": 500 }))).ok();
    marathon.deploy("/v2/apps/web", &sleeper("/web", json!({ "dependencies": ["/db"] })));
    let change = json!({ "healthChecks": [check] });
    let stuck = marathon.put("/v2/apps/web", &change).ok().value()["deploymentId"].take();
    marathon.tasks("/web", 2);
    marathon.delete(&format!("/v2/deployments/{}?force=true", stuck.as_str().unwrap())).ok();
    std::fs::write(ready, "").unwrap();
    let version = marathon.deploy("/v2/apps/web", &change).value()["version"].take();
    assert_eq!(each(&marathon.tasks("/web", 1), "version"), [version]);
}

#[test]
fn a_bad_update_leaves_the_task_with_a_fixed_port_running() {
    let (_cluster, marathon) = start(&["process", "process"]);
    let fixed = json!({ "requirePorts": true, "portDefinitions": [{ "port": 18556 }] });
    marathon.ended(marathon.post("/v2/apps", &sleeper("/lb", fixed)));
    let running = each(&marathon.app("/lb")["tasks"], "id");
    marathon.put("/v2/apps/lb", &json!({ "cmd": "exit 1", "backoffSeconds": 600 })).ok();
    marathon.until("/v2/apps/lb", |one| one["app"]["lastTaskFailure"]["state"] == "TASK_FAILED");
    assert!(each(&marathon.app("/lb")["tasks"], "id").contains(&running[0]));
}
