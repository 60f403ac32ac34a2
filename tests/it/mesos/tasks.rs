//! Tasks and their status updates, and the end of frameworks.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::framework::{Framework, JSON, SCHEDULER, request, send, subscription};
use super::{SLEEP, assert_status, named, orch, read_until, scalar, server, start, task};
use super::{wait_for_output, with};
use crate::support::docker::require_image;
use crate::support::files::FileServer;
use crate::support::{Cluster, Http, SHORT, wait_until};

const REMOVED: &str = "Framework has been removed";

/// Checks that the tasks of a framework end, and that it can't subscribe again.
#[track_caller]
fn assert_removed(master: SocketAddr, id: &Value) {
    read_until(master, "/tasks", |all| {
        let mut tasks = all["tasks"].as_array().unwrap().iter();
        !tasks.any(|task| task["framework_id"] == id["value"] && task["state"] == "TASK_RUNNING")
    });
    let mut response = send(master, &[], &subscription("removed", json!({ "id": id })));
    response.assert(200, "");
    assert_eq!(response.event()["error"]["message"], REMOVED);
}

#[test]
fn updates_are_repeated_until_acknowledged_and_tasks_outlive_a_failover() {
    let (cluster, master) = start();
    // Never acknowledges; checked at the end.
    let mut silent = Framework::subscribe(master, "silent", json!({}));
    let offer = silent.offer();
    silent.call("SUPPRESS", Value::Null);
    let unacknowledged = silent.accept(&[&offer], &task("short", "true"));
    assert_status(&unacknowledged, "TASK_RUNNING", "uuid");

    // Its ID is from a real master.
    let info = json!({ "id": { "value": "0b5e7c1a-93f4-4d26-8a70-5c1d2e3f4a5b-0007" } });
    let mut old = Framework::subscribe(master, "Nightly ETL", info.clone());
    assert_eq!(old.id, info["id"]);
    let offer = old.offer_of(4.0);
    let running = old.accept(&[&offer], &task("long", "echo in $MESOS_TASK_ID; exec sleep 1000"));
    assert_eq!(cluster.ps("nightly-etl")[0]["state"], "running");
    wait_for_output(&cluster, "logs nightly-etl", "in long");
    orch(&cluster, "restart nightly-etl").code(4).says(&["framework"]);

    let mut new = Framework::subscribe(master, "Nightly ETL", info.clone());
    assert_eq!(old.error(), "Framework failed over");
    old.try_call("TEARDOWN", Value::Null).assert(403, "");
    assert_eq!(new.status("long")["uuid"], running["uuid"]);
    new.acknowledge(&running);
    new.acknowledge(&running);
    new.call("RECONCILE", json!({ "tasks": [] }));
    for status in [new.status("long"), new.reconcile("long")] {
        assert_status(&status, "TASK_RUNNING", "REASON_RECONCILIATION");
        assert!(status.get("uuid").is_none(), "{status}");
    }
    assert_status(&new.reconcile("größe"), "TASK_LOST", "REASON_RECONCILIATION");
    assert_status(&new.kill("unknown"), "TASK_LOST", "REASON_RECONCILIATION");
    new.run(&task("fails", "exit 7"));
    let failed = new.status("fails");
    assert_status(&failed, "TASK_FAILED", "uuid");
    assert!(failed["message"].as_str().unwrap().contains('7'), "{failed}");

    drop(new);
    read_until(master, "/state", |all| named(&all["frameworks"], "Nightly ETL")["active"] == false);
    let mut new = Framework::subscribe(master, "Nightly ETL", info);
    assert_eq!(new.end("fails")["uuid"], failed["uuid"]);
    assert_status(&new.kill("long"), "TASK_KILLED", "uuid");
    new.run(&task("last", SLEEP));
    new.call("TEARDOWN", Value::Null);
    assert_removed(master, &new.id);

    let mut stopped = Framework::subscribe(master, "stopped", json!({}));
    stopped.run(&task("a", SLEEP));
    orch(&cluster, "stop stopped").ok();
    assert_eq!(stopped.error(), REMOVED);
    assert_removed(master, &stopped.id);

    let mut brief = Framework::subscribe(master, "brief", json!({ "failover_timeout": 0.2 }));
    brief.run(&task("a", SLEEP));
    let id = brief.id.clone();
    drop(brief);
    assert_removed(master, &id);

    assert_eq!(silent.status("short")["uuid"], unacknowledged["uuid"]);
    silent.acknowledge(&unacknowledged);
    assert_status(&silent.end("short"), "TASK_FINISHED", "uuid");
    silent.call("REVIVE", Value::Null);
    silent.offer_of(4.0);
}

#[test]
fn unsupported_calls_are_refused_by_name_and_an_unread_stream_is_closed() {
    let (cluster, master) = start();
    let protobuf = "application/x-protobuf";
    let call = subscription("etl", json!({}));
    let mut framework = Framework::open(master, &[], &call);
    request(master, SCHEDULER, &[("content-type", protobuf)], "\x10\x01")
        .assert(400, "framework_info");
    request(master, SCHEDULER, &[("content-type", protobuf)], "{}").assert(400, "protobuf");
    request(master, SCHEDULER, &[("content-type", "text/xml")], "").assert(415, "protobuf");
    send(master, &[("accept", "text/xml")], &call).assert(406, "protobuf");
    request(master, SCHEDULER, &[JSON], "{").assert(400, "");
    let teardown = json!({ "type": "TEARDOWN", "framework_id": framework.id });
    send(master, &[("mesos-stream-id", "wrong")], &teardown).assert(403, "");
    for kind in ["MESSAGE", "SHUTDOWN"] {
        framework.try_call(kind, json!({})).assert(400, kind);
    }
    let offer = framework.offer();
    for kind in ["RESERVE", "CREATE", "LAUNCH_GROUP"] {
        let accept = json!({ "offer_ids": [offer["id"]], "operations": [{ "type": kind }] });
        framework.try_call("ACCEPT", accept).assert(400, kind);
    }
    framework.decline(&offer, 0.0);

    framework.run(&task("taken", SLEEP));
    let executor = json!({ "executor_id": { "value": "e" }, "command": { "value": "true" } });
    let reserved = with(scalar("cpus", 1.0), json!({ "reservation": { "principal": "me" } }));
    for (fields, part) in [
        (json!({ "command": null, "executor": executor }), "executor"),
        (json!({ "resources": [reserved, scalar("mem", 32.0)] }), "reservation"),
        (json!({ "task_id": { "value": "taken" } }), "duplicate"),
    ] {
        let status = framework.launch(&with(task("refused", SLEEP), fields));
        assert_status(&status, "TASK_ERROR", "REASON_TASK_INVALID");
        assert!(status["message"].as_str().unwrap().contains(part), "{status}");
    }

    // Each call adds about 2 MiB of answers.
    let unknown = |number| json!({ "task_id": { "value": format!("{number:0250}") } });
    let tasks = json!({ "tasks": (0..4000).map(unknown).collect::<Vec<_>>() });
    let mut statuses = (0..40).map(|_| framework.try_call("RECONCILE", tasks.clone()).status);
    assert_eq!(statuses.find(|status| *status != 202), Some(403));
    let mut again = Framework::subscribe(master, "etl", json!({ "id": framework.id }));
    assert_status(&again.reconcile("taken"), "TASK_RUNNING", "n1");
    assert_eq!(cluster.ps("etl").len(), 1);
}

#[test]
fn a_container_has_its_files_port_volume_and_health_check() {
    let mut cluster = Cluster::empty();
    let master = server(&mut cluster, "s1", &[]);
    let files = FileServer::start(cluster.path().join("files"));
    let root = files.dir.to_str().unwrap();
    let node = cluster.agent("n1", &["--runtime", "docker", "--volume-root", root]);
    let mut framework = Framework::subscribe(master, "site", json!({}));
    let first_port =
        |offer: &Value| named(&offer["resources"], "ports")["ranges"]["range"][0]["begin"].clone();
    let offer = framework.offer();
    let port = first_port(&offer);
    let ranges = json!({ "range": [{ "begin": port, "end": port }] });
    let ports = json!({ "name": "ports", "type": "RANGES", "ranges": ranges });
    let script = "echo $($MESOS_SANDBOX/bin/run) $WORD $MESOS_SANDBOX >/data/index.html; \
                  exec httpd -f -p 8080 -h /data";
    let web = json!({
        "name": "web", "task_id": { "value": "web" },
        "resources": [scalar("cpus", 0.5), scalar("mem", 64.0), ports],
        "command": {
            "value": script, "uris": [{ "value": format!("{root}/app.tar.gz") }],
            "environment": { "variables": [{ "name": "WORD", "value": "in" }] },
        },
        "container": {
            "type": "DOCKER",
            "volumes": [{ "host_path": root, "container_path": "/data", "mode": "RW" }],
            "docker": {
                "image": require_image(), "network": "BRIDGE",
                "port_mappings": [{ "host_port": port, "container_port": 8080 }],
            },
        },
        "health_check": {
            "type": "HTTP", "http": { "port": 8080, "path": "/index.html" },
            "delay_seconds": 0, "interval_seconds": 1, "consecutive_failures": 1,
        },
        "kill_policy": { "grace_period": { "nanoseconds": 0 } },
    });
    let mut first = Some(framework.accept(&[&offer], &web));
    wait_until("a healthy task", SHORT, || {
        let status = first.take().unwrap_or_else(|| framework.status("web"));
        assert_status(&status, "TASK_RUNNING", "uuid");
        framework.acknowledge(&status);
        if status["healthy"] == true { Ok(()) } else { Err(status.to_string()) }
    });
    let page = Http::new(format!("{node}:{port}")).get("/index.html").ok().text();
    assert_eq!(page, "ran in /mnt/mesos/sandbox\n");
    assert_ne!(first_port(&framework.offer()), port);

    std::fs::remove_file(files.dir.join("index.html")).unwrap();
    assert_status(&framework.end("web"), "TASK_KILLED", r#""healthy":false"#);
}
