//! The health of tasks, their IDs and variables, and how they end.

use serde_json::{Value, json};

use super::stream::Stream;
use super::{each, sleeper, start};

#[test]
fn the_first_failed_check_makes_a_task_unhealthy_and_zero_never_kills_it() {
    let (cluster, marathon) = start(&["process"]);
    let page = cluster.path().join("ok");
    let address = cluster.member("n1").address;
    std::fs::write(&page, "").unwrap();
    // The app does not declare the port.
    let more = json!({
        "cmd": format!("exec busybox httpd -f -p {address}:18081 -h {}", cluster.path().display()),
        "portDefinitions": [{ "port": 0 }],
        "healthChecks": [{
            "protocol": "HTTP", "path": "/ok", "port": 18_081, "intervalSeconds": 1,
            "maxConsecutiveFailures": 0,
        }],
    });
    marathon.deploy("/v2/apps/web", &sleeper("/web", more));
    let result = |app: &Value| app["app"]["tasks"][0]["healthCheckResults"][0].clone();
    let first = result(&marathon.get("/v2/apps/web"));
    let endpoints = || cluster.orch(&["endpoints", "web"]).stdout.contains(&format!("{address}:"));
    assert!(first["alive"] == true && endpoints(), "{first}");
    marathon.until("/v2/apps/web", |app| result(app)["lastSuccess"] != first["lastSuccess"]);

    let mut events = Stream::open(&marathon, "");
    std::fs::remove_file(&page).unwrap();
    let sent = events.through("health_status_changed_event");
    assert!(each(&sent, "eventType").contains(&"failed_health_check_event".to_owned()), "{sent}");
    events.through("failed_health_check_event");
    let app = marathon.get("/v2/apps/web");
    assert_eq!(
        (&app["app"]["tasksHealthy"], &app["app"]["tasksUnhealthy"]),
        (&json!(0), &json!(1))
    );
    assert!(result(&app)["consecutiveFailures"].as_u64() >= Some(2) && !endpoints(), "{app}");
    std::fs::write(&page, "").unwrap();
    let app = marathon.until("/v2/apps/web", |app| result(app)["alive"] == true);
    assert_eq!(result(&app)["taskId"], first["taskId"]);
}

#[test]
fn each_start_has_its_own_id_and_exit_code_0_is_no_failure() {
    let (cluster, marathon) = start(&["process"]);
    let mut events = Stream::open(&marathon, "?event_type=status_update_event");
    let starts = cluster.path().join("starts");
    let go = cluster.path().join("go");
    let cmd = format!(
        "echo $MESOS_TASK_ID $PORT_18333 >>{}; until test -e {go}; do sleep 0.1; done; \
         code=$(cat {go}); rm {go}; exit ${{code:-0}}",
        starts.display(),
        go = go.display(),
    );
    let more =
        json!({ "cmd": cmd, "portDefinitions": [{ "port": 18_333 }], "backoffSeconds": 0.1 });
    marathon.deploy("/v2/apps/web", &sleeper("/web", more));
    let mut until = |state: &str| loop {
        let event = events.through("status_update_event")[0].take();
        if event["taskStatus"] == state {
            return event["taskId"].as_str().unwrap().to_owned();
        }
    };
    let mut lines = String::new();
    for (number, code, state) in [(1, "0", "TASK_FINISHED"), (2, "1", "TASK_FAILED")] {
        let id = until("TASK_RUNNING");
        assert!(id.ends_with(&format!("._app.{number}")), "{id}");
        let app = marathon.app("/web");
        assert_eq!((&app["tasks"][0]["id"], &app["lastTaskFailure"]), (&json!(id), &Value::Null));
        lines += &format!("{id} {}\n", app["tasks"][0]["ports"][0]);
        std::fs::write(go.with_extension("new"), code).unwrap();
        std::fs::rename(go.with_extension("new"), &go).unwrap();
        assert_eq!(until(state), id);
    }
    let failure = marathon.app("/web")["lastTaskFailure"].take();
    assert!(failure["taskId"].as_str().is_some_and(|id| id.ends_with("._app.2")), "{failure}");
    assert!(std::fs::read_to_string(starts).unwrap().starts_with(&lines), "{lines}");
}

#[test]
fn an_update_on_a_full_cluster_ends_old_tasks_first_as_far_as_it_may() {
    let (cluster, marathon) = start(&["process", "process"]);
    let strategy = json!({ "minimumHealthCapacity": 0.5 });
    let app = sleeper("/big", json!({ "instances": 2, "mem": 6000, "upgradeStrategy": strategy }));
    marathon.deploy("/v2/apps/big", &app);
    let changed = marathon.deploy("/v2/apps/big", &json!({ "env": { "A": "b" } })).value();
    let tasks = marathon.tasks("/big", 2);
    assert_eq!(each(&tasks, "version"), [changed["version"].clone(), changed["version"].clone()]);

    // A task's host names its node, in kills and in constraints.
    let host = cluster.member("n2").address.to_string();
    let killed = marathon.delete(&format!("/v2/apps/big/tasks?host={host}")).ok().value();
    assert_eq!(each(&killed["tasks"], "slaveId"), ["n2"]);
    let constraints = json!({ "instances": 2, "constraints": [["hostname", "CLUSTER", host]] });
    marathon.deploy("/v2/apps/here", &sleeper("/here", constraints));
    assert_eq!(each(&marathon.tasks("/here", 2), "slaveId"), ["n2"; 2]);
}
