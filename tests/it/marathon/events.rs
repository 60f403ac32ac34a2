//! `/v2/events`.

use serde_json::{Value, json};

use super::stream::Stream;
use super::{each, sleeper, start};
use crate::support::LONG;

/// Fails unless the events have these types in this order, among others.
#[track_caller]
fn has_in_order(events: &Value, wanted: &[&str]) {
    let kinds = each(events, "eventType");
    let mut rest = kinds.iter();
    assert!(wanted.iter().all(|one| rest.any(|kind| kind == one)), "{kinds:?}");
}

fn of_type(events: &Value, kind: &str) -> Value {
    events.as_array().unwrap().iter().filter(|one| one["eventType"] == kind).cloned().collect()
}

#[test]
fn events_come_in_marathons_names_and_order() {
    let (cluster, marathon) = start(&["process"]);
    let mut whole = Stream::open(&marathon, "");
    let mut light = Stream::open(&marathon, "?plan-format=light&event_type=deployment_success");
    let mut quiet = Stream::open(&marathon, "?event_type=pod_created_event");
    let sick = cluster.path().join("sick");
    let check = json!({
        "protocol": "COMMAND", "command": { "value": format!("true hush-1; test ! -e {}", sick.display()) },
        "intervalSeconds": 1, "gracePeriodSeconds": 0, "maxConsecutiveFailures": 1, "delaySeconds": 0,
    });
    let app = sleeper("/shop/web", json!({ "healthChecks": [check], "env": { "PW": "hush-1" } }));
    let made = marathon.post("/v2/apps", &app).ok().value();
    let events = whole.through("deployment_success");
    has_in_order(
        &events,
        &[
            "event_stream_attached",
            "api_post_event",
            "group_change_success",
            "add_health_check_event",
            "deployment_info",
            "deployment_step_success",
            "deployment_info",
            "status_update_event",
            "instance_changed_event",
            "health_status_changed_event",
            "instance_health_changed_event",
            "deployment_step_success",
            "deployment_success",
        ],
    );
    let updates = of_type(&events, "status_update_event");
    let task = &marathon.tasks("/shop/web", 1)[0];
    assert_eq!(each(&updates, "taskStatus"), ["TASK_STAGING", "TASK_RUNNING"]);
    assert_eq!((&updates[1]["taskId"], &updates[1]["host"]), (&task["id"], &task["host"]));
    assert_eq!(of_type(&events, "api_post_event")[0]["appDefinition"]["cmd"], app["cmd"]);
    let success = &of_type(&events, "deployment_success")[0];
    assert_eq!(success["id"], made["deployments"][0]["id"]);
    assert_eq!(each(&success["plan"]["target"]["apps"], "id"), ["/shop/web"]);
    let only = light.through("deployment_success");
    assert_eq!(only.as_array().unwrap().len(), 1);
    assert_eq!(only[0]["plan"]["steps"], success["plan"]["steps"]);
    assert!(only[0]["plan"].get("target").is_none());

    std::fs::write(&sick, "").unwrap();
    let events = whole.through("unhealthy_instance_kill_event");
    has_in_order(&events, &["failed_health_check_event", "health_status_changed_event"]);
    assert_eq!(of_type(&events, "health_status_changed_event")[0]["alive"], false);
    let reason = of_type(&events, "unhealthy_instance_kill_event")[0]["reason"].to_string();
    assert!(reason.contains("(hidden) exited with code 1") && !reason.contains("hush"), "{reason}");

    marathon.delete("/v2/apps/shop/web").ok();
    let events = whole.through("deployment_success");
    has_in_order(&events, &["remove_health_check_event", "app_terminated_event"]);
    assert!(quiet.line().starts_with(':'), "a sign of life");
}

#[test]
fn clients_that_never_read_hold_nobody_up() {
    let (_cluster, marathon) = start(&[]);
    let _deaf: Vec<Stream> = (0..3).map(|_| Stream::open(&marathon, "")).collect();
    let mut reader = Stream::open(&marathon, "?event_type=group_change_success");
    // Each change sends the app several times: far more than sockets hold.
    for turn in 0..60 {
        let env = json!({ "FILL": "x".repeat(30_000), "TURN": turn.to_string() });
        let app = sleeper("/big", json!({ "instances": 0, "env": env }));
        let changed = marathon.put("/v2/apps/big?force=true", &app).ok().value();
        assert_eq!(reader.through("group_change_success")[0]["version"], changed["version"]);
    }
}

#[test]
fn a_stream_that_falls_behind_the_kept_events_is_closed() {
    let (cluster, mut marathon) = start(&[]);
    // A change of 250 apps takes seconds of CPU time.
    marathon.http = marathon.http.timeout(LONG);
    let stream = Stream::open(&marathon, "");
    // The plans fill the socket, and each app is several events.
    let env = json!({ "FILL": "x".repeat(30_000) });
    for turn in 0..40 {
        let app = sleeper("/big", json!({ "instances": 0, "mem": 16 + turn, "env": env }));
        marathon.put("/v2/apps/big?force=true", &app).ok();
    }
    let oldest = || {
        let events = cluster.http("s1").get("/v1/events?follow=false&since=1&limit=1");
        events.status
    };
    let mut turn = 0;
    while oldest() == 200 {
        turn += 1;
        let app =
            |i| json!({ "id": format!("/a{i}"), "cmd": format!("sleep {turn}"), "instances": 0 });
        marathon.put("/v2/apps?force=true", &(0..250).map(app).collect()).ok();
    }
    stream.read_to_end();
}
