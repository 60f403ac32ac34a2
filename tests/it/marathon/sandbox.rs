//! What tasks find in their sandbox, and what the containers of a pod share.

use serde_json::{Value, json};

use super::{each, sleeper, start, warnings};
use crate::room::Volume;
use crate::support::built_image::BuiltImage;
use crate::support::docker::{docker, require_image};
use crate::support::files::FileServer;
use crate::support::{SHORT, wait_until};

/// A health check that passes once the task has made this file in its sandbox.
fn has_file(name: &str) -> Value {
    json!([{
        "protocol": "COMMAND", "command": { "value": format!("test -e $MESOS_SANDBOX/{name}") },
        "intervalSeconds": 1, "delaySeconds": 0,
    }])
}

#[test]
fn a_process_has_its_files_and_keeps_its_volume_until_it_is_wiped() {
    let (mut cluster, marathon) = start(&[]);
    let files = FileServer::start(cluster.path().join("files"));
    cluster.agent("n1", &["--runtime", "process", "--volume-root", files.dir.to_str().unwrap()]);
    let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } });
    let app = sleeper(
        "/db",
        json!({
            "cmd": "cd /; cd $MESOS_SANDBOX && bin/run >>data/starts && test -e app.tar.gz -a -x tools/z && \
                    touch start-$(wc -l <data/starts) started && exec sleep 1000",
            "fetch": [
                { "uri": format!("{}/app.tar.gz?op=OPEN", files.url) },
                { "uri": format!("file://{}/app.zip", files.dir.display()), "executable": true, "destPath": "tools/z" },
            ],
            "container": { "type": "MESOS", "volumes": [volume] }, "healthChecks": has_file("started"),
            "upgradeStrategy": { "minimumHealthCapacity": 0, "maximumOverCapacity": 0 },
        }),
    );
    let made = marathon.ended(marathon.post("/v2/apps", &app));
    assert!(!warnings(&made).contains("Mesos agent"), "{}", warnings(&made));
    let task = marathon.tasks("/db", 1)[0].take();
    assert_eq!(each(&task["localVolumes"], "containerPath"), ["data"]);
    marathon.deploy(
        "/v2/apps/db",
        &json!({ "healthChecks": has_file("start-2"), "env": { "A": "b" } }),
    );

    // It waits for the node with its data.
    let check = json!({ "healthChecks": has_file("started"), "env": {} });
    marathon.deploy("/v2/apps/db", &check);
    cluster.agent("n2", &["--runtime", "process", "--volume-root", files.dir.to_str().unwrap()]);
    cluster.orch(&["node", "eligible", "n1", "off"]).ok();
    let id = marathon.tasks("/db", 1)[0]["id"].take();
    let wiped = marathon.post("/v2/tasks/delete?wipe=true", &json!({ "ids": [id] })).ok();
    assert!(warnings(&wiped).contains("the volume stays"));
    marathon.until("/v2/apps/db/tasks", |all| {
        each(&all["tasks"], "slaveId") == ["n2"] && each(&all["tasks"], "state") == ["TASK_RUNNING"]
    });
    let mut moved = json!({ "container": app["container"] });
    moved["container"]["volumes"][0]["containerPath"] = json!("other");
    let refused = marathon.put("/v2/apps/db?force=true", &moved);
    assert_eq!(refused.status, 422);
    for (container, flag, warning) in [
        (&json!({ "type": "MESOS" }), "&accept_empty=true", "no longer mounted"),
        (&app["container"], "", "earlier data"),
    ] {
        let path = format!("/v2/apps/db?force=true{flag}");
        let changed = marathon.put(&path, &json!({ "container": container })).ok();
        assert!(warnings(&changed).contains(warning), "{}", warnings(&changed));
    }

    let dead = sleeper("/dead", json!({ "uris": [format!("{}/gone", files.url)] }));
    marathon.post("/v2/apps", &dead).ok();
    marathon.until("/v2/apps/dead", |app| {
        app["app"]["lastTaskFailure"]["message"].as_str().is_some_and(|why| why.contains("404"))
    });
}

#[test]
fn an_app_of_type_mesos_starts_in_its_sandbox_unless_its_image_names_a_directory() {
    let image = BuiltImage::unique();
    image.build(&["WORKDIR /tmp"]);
    let db = format!("orch-test-sandbox-{}", std::process::id());
    // Before the cluster, so that it goes after the containers that use it.
    let _volume = Volume(format!("{db}.data"));
    let (cluster, marathon) = start(&["docker"]);
    let app = |id: &str, kind: &str, image: &str, cmd: &str| {
        let volume = json!({ "containerPath": "data", "mode": "RW", "persistent": { "size": 10 } });
        let volumes = Vec::from_iter((id == db).then_some(volume));
        let container = json!({ "type": kind, "docker": { "image": image }, "volumes": volumes });
        let strategy = json!({ "minimumHealthCapacity": 0, "maximumOverCapacity": 0 });
        let cmd = format!("{cmd}; exec sleep 1000");
        let more = json!({ "cmd": cmd, "container": container, "upgradeStrategy": strategy });
        marathon.post("/v2/apps", &sleeper(&format!("/{id}"), more))
    };
    let count = "mkdir -p data; echo x >>data/n; echo starts=$(wc -l <data/n)";
    let made = [
        app(&db, "MESOS", require_image(), count),
        app("own", "MESOS", &image.name, "echo in=$PWD."),
        app("docker", "DOCKER", require_image(), "echo in=$PWD."),
    ];
    made.into_iter().for_each(|reply| drop(marathon.ended(reply)));
    let prints = |job: &str, text: &str| {
        wait_until(&format!("{job} to print {text}"), SHORT, || {
            let output = cluster.orch(&["logs", job]).stdout;
            if output.contains(text) { Ok(()) } else { Err(output) }
        });
    };
    prints("own", "in=/tmp.");
    prints("docker", "in=/.");
    prints(&db, "starts=1");
    marathon.ended(marathon.post(&format!("/v2/apps/{db}/restart"), &json!({})));
    prints(&db, "starts=2");
}

#[test]
fn containers_have_a_sandbox_and_those_of_a_pod_share_localhost_and_volumes() {
    let (_cluster, marathon) = start(&["docker"]);
    // Nothing in the definition names the sandbox.
    let script = "touch $(env | sed -n 's/^MESOS_SAND.*=//p')/ok && exec sleep 1000";
    let container = json!({ "type": "DOCKER", "docker": { "image": require_image() } });
    let more = json!({ "cmd": script, "container": container, "healthChecks": has_file("ok") });
    // No other test has this name: all share the engine, and task IDs are unique only in a cluster.
    marathon.deploy("/v2/apps/box", &sleeper("/box", more));
    let label = format!("label=MESOS_TASK_ID={}", each(&marathon.tasks("/box", 1), "id")[0]);
    let id = docker(&["ps", "--quiet", "--filter", &label]).unwrap();
    docker(&["exec", id.trim(), "test", "-e", "/mnt/mesos/sandbox/ok"]).unwrap();
    let limit = crate::support::docker::inspect(id.trim())["HostConfig"]["Memory"].as_f64();
    assert_eq!(limit, marathon.app("/box")["mem"].as_f64().map(|mem| (mem + 32.0) * 1_048_576.0));

    let container = |name: &str, script: &str| {
        json!({
            "name": name, "exec": { "command": { "shell": script } },
            "image": { "kind": "DOCKER", "id": require_image() },
            "resources": { "cpus": 0.1, "mem": 16 }, "lifecycle": { "killGracePeriodSeconds": 0 },
            "volumeMounts": [{ "name": "www", "mountPath": "/www" }],
        })
    };
    let mut writer = container("writer", "echo hi >/www/index.html; exec sleep 1000");
    writer["healthCheck"] = json!({
        "exec": { "command": { "shell": "wget -qO- 127.0.0.1:8080 | grep hi" } },
        "intervalSeconds": 1, "delaySeconds": 0,
    });
    let pod = json!({
        "id": "/pair", "networks": [{ "mode": "container/bridge" }], "volumes": [{ "name": "www" }],
        "containers": [container("server", "exec httpd -f -p 127.0.0.1:8080 -h /www"), writer],
    });
    marathon.ended(marathon.post("/v2/pods", &pod));
    assert_eq!(marathon.get("/v2/pods/pair::status")["status"], "STABLE");
}
