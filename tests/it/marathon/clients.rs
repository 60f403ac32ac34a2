//! Real clients, and the requests of others, with containers behind them.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::stream::Stream;
use super::{each, start};
use crate::support::docker::{Container, require_image, runs};
use crate::support::{Http, LONG, wait_until};

/// An app whose containers serve a page with this text.
fn web(id: &str, text: &str) -> Value {
    json!({
        "id": id, "instances": 1, "cpus": 0.1, "mem": 16, "taskKillGracePeriodSeconds": 0,
        "cmd": format!("mkdir -p /www; echo {text} $MESOS_TASK_ID >/www/index.html; exec httpd -f -p 8080 -h /www"),
        "container": { "type": "DOCKER", "docker": { "image": require_image(), "network": "BRIDGE",
            "portMappings": [{ "containerPort": 8080, "hostPort": 0, "name": "http" }] } },
        "healthChecks": [{ "protocol": "HTTP", "path": "/", "intervalSeconds": 1, "delaySeconds": 0 }],
    })
}

/// What a task serves, at the address that a load balancer would take.
fn page(task: &Value) -> String {
    let address = format!("{}:{}", task["host"].as_str().unwrap(), task["ports"][0]);
    Http::new(address).get("/").ok().text().trim().to_owned()
}

#[test]
fn every_method_of_marathon_python_works() {
    let (_cluster, marathon) = start(&["docker"]);
    let python = Path::new(env!("CARGO_TARGET_TMPDIR")).join("marathon-python/bin/python");
    let done = Command::new(python)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/marathon/every_method.py"))
        .args([&format!("http://{}", marathon.address), require_image()])
        .env("no_proxy", "*")
        .output()
        .expect("marathon-python, which scripts/test installs");
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}

#[test]
fn marathon_lb_finds_its_backends_and_deploys_blue_and_green() {
    let (_cluster, marathon) = start(&["docker"]);
    let wanted = "event_type=api_post_event&event_type=health_status_changed_event&event_type=status_update_event";
    let mut events = Stream::open(&marathon, &format!("?plan-format=light&{wanted}"));
    let coloured = |colour: &str, port: u16| {
        let mut app = web(&format!("/web-{colour}"), colour);
        app["container"]["docker"]["portMappings"][0]["servicePort"] = json!(port);
        app["labels"] = json!({
            "HAPROXY_GROUP": "external", "HAPROXY_0_VHOST": "shop.example.org",
            "HAPROXY_DEPLOYMENT_GROUP": "web", "HAPROXY_DEPLOYMENT_COLOUR": colour,
        });
        app
    };
    let mut backends = |count: usize| {
        assert_eq!(
            each(&events.through("health_status_changed_event"), "eventType")[0],
            "api_post_event"
        );
        let apps = marathon.get("/v2/apps?embed=apps.tasks")["apps"].take();
        let app = &apps[count - 1];
        assert_eq!(app["labels"]["HAPROXY_GROUP"], "external");
        assert_eq!(app["container"]["portMappings"][0]["servicePort"], 10_000 + count);
        assert_eq!(app["networks"][0]["mode"], "container/bridge");
        let task = &app["tasks"][0];
        assert_eq!(
            (&task["state"], &task["healthCheckResults"][0]["alive"]),
            (&json!("TASK_RUNNING"), &json!(true))
        );
        task.clone()
    };
    let made = marathon.post("/v2/apps", &coloured("blue", 10_001));
    let blue = backends(1);
    assert_eq!(page(&blue), format!("blue {}", blue["id"].as_str().unwrap()));
    marathon.ended(made);
    let text = marathon.http.send("GET", "/v2/tasks", &[("accept", "text/plain")], Vec::new());
    let line =
        format!("web-blue\t10001\t{}:{}\t\n", blue["host"].as_str().unwrap(), blue["ports"][0]);
    assert_eq!(text.unwrap().ok().text(), line);

    let made = marathon.post("/v2/apps", &coloured("green", 10_002));
    assert!(page(&backends(2)).starts_with("green"));
    marathon.ended(made);
    marathon.ended(marathon.post("/v2/tasks/delete?scale=true", &json!({ "ids": [blue["id"]] })));
    marathon.ended(marathon.delete("/v2/apps/web-blue"));
    assert_eq!(each(&marathon.get("/v2/tasks")["tasks"], "appId"), ["/web-green"]);
}

/// Go refuses a whole response if one value has another type than its field.
fn fits(shape: &Value, value: &Value, at: &str) {
    match shape {
        Value::Object(fields) => {
            fields.iter().for_each(|(key, shape)| fits(shape, &value[key], &format!("{at}.{key}")));
        }
        Value::Array(shape) => {
            let items = value.as_array().filter(|items| !items.is_empty());
            let items = items.unwrap_or_else(|| panic!("{at}: {value}"));
            items.iter().for_each(|item| fits(&shape[0], item, at));
        }
        Value::Number(number) if number.is_u64() => assert!(value.is_u64(), "{at}: {value}"),
        _ => assert_eq!(
            std::mem::discriminant(shape),
            std::mem::discriminant(value),
            "{at}: {value}"
        ),
    }
}

#[test]
fn go_marathon_and_traefik_read_what_they_expect() {
    let (_cluster, marathon) = start(&["docker"]);
    assert_eq!(marathon.http.get("/ping").ok().text(), "pong");
    let mut events = Stream::open(&marathon, "");
    let mut app = web("/shop/web", "hello");
    app["labels"] =
        json!({ "traefik.frontend.rule": "Host:shop.example.org", "traefik.portIndex": "0" });
    app["healthChecks"] = json!([app["healthChecks"][0], app["healthChecks"][0]]);
    app["readinessChecks"] = json!([{ "name": "up", "portName": "http", "intervalSeconds": 1 }]);
    // go-marathon writes fields without a value as null.
    (app["args"], app["env"], app["fetch"]) = (Value::Null, Value::Null, Value::Null);
    let made = marathon.post("/v2/apps", &app).ok();
    fits(&json!({ "id": "", "deployments": [{ "id": "" }] }), &made.value(), "created");
    let action = json!({ "action": "", "app": "" });
    let plan = json!({ "id": "", "version": "", "steps": [{ "actions": [action] }], "original": { "id": "" }, "target": { "id": "" } });
    let address = json!([{ "ipAddress": "", "protocol": "" }]);
    for event in events.through("deployment_success").as_array().unwrap() {
        let shape = match event["eventType"].as_str().unwrap() {
            "status_update_event" => {
                json!({ "slaveId": "", "taskId": "", "appId": "", "host": "", "ports": [0], "ipAddresses": address, "version": "" })
            }
            "health_status_changed_event" => {
                json!({ "appId": "", "taskId": "", "version": "", "alive": true })
            }
            "deployment_info" => json!({ "plan": plan, "currentStep": { "actions": [action] } }),
            "deployment_success" => json!({ "id": "", "plan": plan }),
            _ => json!({}),
        };
        fits(&shape, event, "event");
    }
    let task = json!({
        "id": "", "appId": "", "host": "", "slaveId": "", "state": "", "ports": [0], "servicePorts": [0],
        "ipAddresses": address, "stagedAt": "", "startedAt": "", "version": "",
        "healthCheckResults": [{ "alive": true, "consecutiveFailures": 0, "firstSuccess": "" }],
    });
    let shape = json!({ "apps": [{
        "id": "", "instances": 0, "cpus": 0.5, "mem": 0.5, "backoffSeconds": 0.5, "requirePorts": true,
        "labels": { "traefik.portIndex": "" }, "tasksRunning": 0, "tasksHealthy": 0, "tasks": [task],
        "container": { "type": "", "portMappings": [{ "containerPort": 0, "hostPort": 0, "servicePort": 0 }] },
        "healthChecks": [{ "portIndex": 0, "maxConsecutiveFailures": 0, "intervalSeconds": 0 }],
        "upgradeStrategy": { "minimumHealthCapacity": 0.5 }, "versionInfo": { "lastScalingAt": "" },
    }]});
    // The readiness check ends the deployment, and can pass before the health checks have a result.
    wait_until("the task to be healthy", LONG, || {
        let app = marathon.get("/v2/apps?embed=apps.tasks")["apps"][0].take();
        if app["tasksHealthy"] == 1 { Ok(()) } else { Err(app.to_string()) }
    });
    let apps =
        marathon.get("/v2/apps?embed=apps.tasks&embed=apps.deployments&embed=apps.readiness");
    fits(&shape, &apps, "list");
    let app = &apps["apps"][0];
    assert_eq!((&app["deployments"], &app["readinessCheckResults"]), (&json!([]), &json!([])));
    assert_eq!(
        each(&app["tasks"][0]["healthCheckResults"], "taskId"),
        vec![each(&app["tasks"], "id").concat(); 2]
    );
    assert!(page(&app["tasks"][0]).starts_with("hello"));
    let info = json!({ "name": "", "version": "", "leader": "", "frameworkId": "", "http_config": { "http_port": 0 } });
    fits(&info, &marathon.get("/v2/info"), "info");
    assert_eq!(marathon.http.send("HEAD", "/v2/pods", &[], Vec::new()).unwrap().status, 200);
}

#[test]
fn after_a_migration_an_old_client_scales_updates_and_rolls_back() {
    let (cluster, marathon) = start(&["docker"]);
    let host = cluster.member("n1").address.to_string();
    let mark = std::process::id();
    let task = format!("shop_web.instance-{mark}-api._app.1");
    let old = Container::of_mesos(&format!("mesos-{mark}-api"), &task, true, &host, 31_001);
    let mut app = web("/shop/web", "first");
    app["container"]["docker"]["portMappings"][0]["servicePort"] = json!(10_080);
    app["version"] = json!("2021-03-04T05:06:07.089Z");
    app["tasks"] = json!([{ "id": task, "appId": "/shop/web", "host": host, "ports": [31_001], "state": "TASK_RUNNING" }]);
    let file = cluster.job_file(&json!({ "apps": [app] }).to_string());
    cluster.orch(&["migrate", "marathon", &file, "--adopt"]).ok().says(&["1 adopted"]);
    marathon.until("/v2/deployments", |all| *all == json!([]));
    let read = marathon.app("/shop/web");
    assert_eq!((&read["version"], &read["cmd"]), (&app["version"], &app["cmd"]));
    assert_eq!(
        (&read["tasks"][0]["id"], &read["tasks"][0]["servicePorts"]),
        (&json!(task), &json!([10_080]))
    );

    let pages = |count| {
        let tasks = marathon.tasks("/shop/web", count);
        let first_word = |task| page(task).split(' ').next().unwrap().to_owned();
        tasks.as_array().unwrap().iter().map(first_word).collect::<Vec<_>>()
    };
    // The pipeline sends the file that it always has.
    marathon.deploy("/v2/apps/shop/web", &web("/shop/web", "first"));
    let scaled = marathon.deploy("/v2/apps/shop/web", &json!({ "instances": 2 })).value();
    assert_eq!(pages(2), ["hello", "first"], "the adopted container stays");
    marathon.deploy("/v2/apps/shop/web", &json!({ "cmd": web("", "second")["cmd"] }));
    assert_eq!(pages(2), ["second"; 2]);
    assert!(!runs(&old.0));
    marathon.deploy("/v2/apps/shop/web", &json!({ "version": scaled["version"] }));
    assert_eq!(pages(2), ["first"; 2]);
    assert_eq!(marathon.get("/v2/apps/shop/web/versions")["versions"][3], app["version"]);
}
