//! The survey of a Mesos site, and imports that are repeated.

use serde_json::{Value, json};

use crate::migrate::source;
use crate::support::docker::{Container, require_image};
use crate::support::{Cluster, LONG, Output, wait_until};

fn survey(cluster: &Cluster, state: &Value, more: &[&str]) -> Output {
    let master = source(cluster, "state.json", state);
    cluster.orch(&[&["migrate", "survey", &master, "-o", "json"], more].concat()).ok()
}

/// The states of a section's items.
fn states(survey: &Output, section: &str) -> String {
    let all = survey.json();
    let items = all[section].as_array().unwrap().iter();
    items.map(|item| item["state"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn stopped(name: &str, tasks: Value) -> Value {
    json!({ "name": name, "active": false, "tasks": tasks })
}

fn scheduled(name: &str, more: Value) -> Value {
    let mut job = json!({
        "name": name, "command": "true", "schedule": "R/2999-01-01T02:00:00Z/P1D", "disk": 256.0,
    });
    job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    job
}

#[test]
fn a_job_counts_for_the_marathon_whose_containers_it_has_adopted() {
    let cluster = Cluster::single("docker");
    let address = cluster.member("n1").address.to_string();
    let mark = std::process::id();
    let [first, second] = ["a", "b"].map(|own| format!("web.instance-{mark}-{own}._app.1"));
    let _old = Container::of_mesos(&format!("mesos-{mark}-s"), &second, true, &address, 31_001);
    // The two apps differ only in their tasks.
    let [one, other] = [&first, &second].map(|task| {
        let apps = json!({ "apps": [{
            "id": "/web", "instances": 1, "cpus": 0.1, "mem": 16, "cmd": "exec sleep 1000",
            "container": { "docker": { "image": require_image() } }, "portDefinitions": [],
            "networks": [{ "mode": "container/bridge" }], "taskKillGracePeriodSeconds": 0,
            "tasks": [{ "id": task, "appId": "/web", "host": address, "state": "TASK_RUNNING" }],
        }] });
        source(&cluster, &format!("{task}.json"), &apps)
    });
    let mut state = json!({ "slaves": [{ "hostname": "h" }], "frameworks": [
        stopped("marathon", json!([{ "id": first }])),
        stopped("marathon-staging", json!([
            { "id": second }, { "id": "web.instance-c._app.1", "state": "TASK_KILLED" },
        ])),
    ] });
    let sources = ["--marathon", &one, "--marathon", &other];
    let import = |file: &str, more: &[&str]| {
        let flags = ["migrate", "marathon", file, "--adopt", "--rename", "/web=front"];
        cluster.orch(&[&flags, more].concat())
    };
    import(&other, &[]).ok();
    cluster.wait_healthy("front", 1);
    let seen = survey(&cluster, &state, &sources).says(&["front counts for marathon-staging"]);
    assert_eq!(states(&seen, "marathon"), "done todo done done", "{seen}");
    assert_eq!(seen.json()["steps"][5]["state"], "blocked");
    import(&one, &[]).ok().says(&["does not list it as adopted"]);
    import(&one, &["--update"]).code(4);

    state["frameworks"][1]["tasks"][1]["state"] = json!("TASK_RUNNING");
    let seen = survey(&cluster, &state, &sources).says(&["has not adopted 1 task"]);
    assert_eq!(states(&seen, "marathon"), "done todo done todo", "{seen}");

    state["frameworks"][1]["tasks"][1]["state"] = json!("TASK_KILLED");
    cluster.orch(&["scale", "front=0"]).ok();
    let seen = survey(&cluster, &state, &sources).says(&["it has no replicas"]);
    assert_eq!(states(&seen, "marathon"), "done todo done todo", "{seen}");
}

#[test]
fn a_scheduled_job_is_done_with_its_own_definition_and_its_schedule() {
    let cluster = Cluster::single("process");
    let billing = |stage: &str, disabled: bool| {
        let variables = json!([{ "name": "STAGE", "value": stage }]);
        let more = json!({ "environmentVariables": variables, "disabled": disabled });
        source(&cluster, &format!("{stage}-{disabled}.json"), &json!([scheduled("billing", more)]))
    };
    let [live, test] = ["live", "test"].map(|stage| billing(stage, false));
    let mut state = json!({
        "slaves": [], "frameworks": [stopped("chronos", json!([]))],
        "completed_frameworks": [{ "name": "chronos-test" }],
    });
    let both = ["--chronos", &live, "--chronos", &test];
    let check = |state: &Value, flags: &[&str], expected: &str| {
        let seen = survey(&cluster, state, flags);
        assert_eq!(states(&seen, "chronos"), expected, "{seen}");
        seen
    };
    cluster.orch(&["migrate", "cron", &test]).ok();
    check(&state, &both, "done todo done done");
    check(&state, &both[..2], "done todo unknown").says(&["from the source in environment;"]);
    check(&state, &["--chronos", &live, "--accept-job", "billing"], "done done unknown");

    // A repeated import shows the differences, and applies them only with the flag.
    let change = "~ environment.STAGE: changed";
    cluster.orch(&["migrate", "cron", &live]).code(4).says(&[change, "--update"]);
    cluster.orch(&["migrate", "cron", &live, "--update"]).ok().says(&[change, "updated"]);
    let disabled = billing("live", true);
    cluster.orch(&["migrate", "cron", &disabled, "--update"]).ok().says(&["unchanged"]);
    check(&state, &both, "done done done todo");
    cluster.orch(&["migrate", "cron", &test, "-p", "test", "--rename", "billing=bills"]).ok();
    check(&state, &both, "done done done done");
    // The second source was its first version, but the first one has overwritten that.
    cluster
        .orch(&["migrate", "cron", &live, "-p", "test", "--rename", "billing=bills", "--update"])
        .ok();
    check(&state, &both, "done done done todo");
    cluster.orch(&["runs", "pause", "billing"]).ok();
    cluster.orch(&["stop", "test/bills"]).ok();
    check(&state, &both, "done todo done todo").says(&["runs resume", "orch start test/bills"]);

    // Metronome has a job of the same name.
    let jobs = json!([{
        "id": "billing", "run": { "cpus": 0.1, "mem": 32, "disk": 0, "cmd": "true" },
        "schedules": [{ "id": "default", "cron": "0 2 1 1 *" }],
    }]);
    let file = source(&cluster, "metronome.json", &jobs);
    state = json!({ "slaves": [], "frameworks": [stopped("metronome", json!([]))] });
    let step = || survey(&cluster, &state, &["--metronome", &file]).json()["steps"][1].take();
    assert_eq!(step()["state"], "todo");
    cluster.orch(&["migrate", "cron", &file, "--update"]).code(4).says(&["of another job"]);
    cluster.orch(&["migrate", "cron", &file, "-p", "dcos"]).ok();
    assert_eq!(step()["state"], "done");

    // Under a second name, it would run twice.
    let renamed = ["migrate", "cron", &file, "-p", "dcos", "--rename", "billing=bills"];
    cluster.orch(&[&renamed[..], &["--update"]].concat()).code(4).says(&["runs twice"]);
    cluster.orch(&renamed).ok().says(&["is already job dcos/billing"]);
    assert_eq!(step()["state"], "todo");
    cluster.orch(&["stop", "dcos/billing"]).ok();
    assert_eq!(step()["state"], "done");
    cluster.orch(&["start", "dcos/billing"]).ok().says(&["is starting"]);
}

#[test]
fn a_job_of_an_earlier_translation_is_kept_until_it_is_updated() {
    let cluster = Cluster::start(1);
    let app = json!([{ "id": "/web", "cmd": "true", "instances": 0, "disk": 256 }]);
    for (verb, jobs) in [("cron", json!([scheduled("dump", json!({}))])), ("marathon", app)] {
        let file = source(&cluster, "jobs.json", &jobs);
        let import = |more: &[&str]| cluster.orch(&[&["migrate", verb, &file], more].concat()).ok();
        cluster.submit(&import(&["--dry-run"]).stdout.replace("  disk: unlimited\n", "")).ok();
        import(&[]).says(&["keeping the earlier translation", "+ limits.disk", "unchanged"]);
        import(&["--update"]).says(&["+ limits.disk", "updated"]);
    }

    // As release 0.3.0 made it: without its arguments, and without the label.
    let jobs = json!([scheduled("purge", json!({ "arguments": ["--dry-run"] }))]);
    let import = ["migrate", "cron", &source(&cluster, "jobs.json", &jobs)];
    let file = cluster.orch(&[&import[..], &["--dry-run"]].concat()).ok().stdout;
    let lines = file.lines().filter(|line| !line.contains("chronos.job") && *line != "labels:");
    cluster.submit(&Vec::from_iter(lines).join("\n").replace(" --dry-run", "")).ok();
    cluster.orch(&import).ok().says(&["~ command: changed"]);
    cluster.orch(&import).ok().says(&["~ command: changed", "unchanged"]);
}

#[test]
fn nothing_is_done_that_no_node_can_run() {
    let mut cluster = Cluster::start(1);
    let address = cluster.agent("n1", &["--runtime", "docker"]).to_string();
    let directory = cluster.path().join("backups").display().to_string();
    std::fs::create_dir(&directory).unwrap();
    let login = source(&cluster, "login.json", &json!({}));
    let container = |path: &str| {
        let volume = json!({ "hostPath": path, "containerPath": "/backups", "mode": "RW" });
        json!({ "type": "DOCKER", "image": require_image(), "volumes": [volume] })
    };
    let plain = json!({ "type": "DOCKER", "image": require_image() });
    let rack = json!([["rack", "EQUALS", "r9"]]);
    let jobs = json!([
        scheduled("backup", json!({ "container": container(&directory) })),
        scheduled("fetch", json!({ "container": plain, "uris": [format!("file://{login}")] })),
        scheduled("large", json!({ "container": plain, "mem": 99_999 })),
        scheduled("racked", json!({ "container": container("/srv/r9"), "constraints": rack })),
    ]);
    let file = source(&cluster, "jobs.json", &jobs);
    let state = json!({
        "slaves": [{ "hostname": address }], "frameworks": [stopped("chronos", json!([]))],
    });
    let sources = ["--chronos", &file];
    survey(&cluster, &state, &sources).says(&["no node can run 4 apps and jobs"]);
    cluster.orch(&["migrate", "cron", &file]).ok().says(&["large: no node fits this job"]);
    let seen = survey(&cluster, &state, &sources).says(&["node n1 lacks --volume-root"]);
    assert_eq!(states(&seen, "chronos"), "done todo todo todo todo", "{seen}");

    let flags = seen.json()["hosts"][0]["flags"].take();
    let flags: Vec<String> = serde_json::from_value(flags).unwrap();
    let is_new = |flag: &String| flag.starts_with("--volume-root") || flag.starts_with("--attr");
    cluster.arguments("n1").extend(flags.into_iter().filter(is_new));
    cluster.restart("n1");
    let seen = wait_until("the host", LONG, || {
        let seen = survey(&cluster, &state, &sources);
        let is_right = states(&seen, "chronos") == "done done done todo todo";
        if is_right && states(&seen, "hosts") == "done" { Ok(seen) } else { Err(seen.to_string()) }
    });
    assert!(states(&seen, "steps").starts_with("todo todo "), "{seen}");
}

#[test]
fn an_overdue_single_run_is_done_when_it_has_succeeded() {
    let cluster = Cluster::single("process");
    let once = |name: &str| {
        scheduled(
            name,
            json!({ "command": name, "schedule": "R1/2020-01-01T00:00:00Z/P1D", "retries": 0 }),
        )
    };
    let file = source(&cluster, "jobs.json", &json!([once("false"), once("true")]));
    let state = json!({ "slaves": [], "frameworks": [] });
    let seen = || survey(&cluster, &state, &["--chronos", &file]);
    cluster.orch(&["migrate", "cron", &file]).code(4);
    cluster.orch(&["migrate", "cron", &file, "--accept-losses", "--node", "n1"]).ok();
    assert_eq!(states(&seen(), "chronos"), "done todo todo");
    cluster.orch(&["runs", "start", "false"]).code(1);
    cluster.orch(&["runs", "start", "true"]).ok();
    assert_eq!(states(&seen().says(&["its last run has failed"]), "chronos"), "done todo done");
    cluster.orch(&["migrate", "cron", &file, "--node", "n1"]).ok().says(&["unchanged"]);
    cluster.orch(&["migrate", "cron", &file, "--update"]).code(4).says(&["repeat its --node"]);
}
