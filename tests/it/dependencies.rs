//! Jobs that need others: they start after them, stop before them, and never in a circle.

use serde_json::Value;

use crate::support::{Cluster, LONG, wait_steadily, wait_until};

fn sleeper(name: &str, more: &str) -> String {
    format!("job: {name}\ncommand: [sleep, \"1000\"]\nstop_grace: 1s\n{more}")
}

/// When the first replica of a job was placed.
fn placed_at(cluster: &Cluster, job: &str) -> String {
    let rows = cluster.ps(job);
    rows.iter().map(|row| row["created_at"].as_str().unwrap().to_owned()).min().expect("a replica")
}

#[test]
fn jobs_start_after_those_they_depend_on_and_stop_before_them() {
    let cluster = Cluster::single("process");
    // The last one first: it waits, and says for what.
    let web = sleeper(
        "web",
        "replicas: 2\ndepends_on: { db: healthy, shop/queue: started, setup: completed }\n",
    );
    cluster.submit(&web);
    let status = |part: &str| {
        wait_until(&format!("web to say {part:?}"), LONG, || {
            let output = cluster.orch(&["status", "web"]).ok();
            if output.stdout.contains(part) { Ok(()) } else { Err(output.stdout) }
        });
    };
    status("there is no job db yet");
    cluster.orch(&["status"]).ok().says(&["there is no job db yet"]);
    cluster.orch(&["ps", "web"]).ok().says(&["there is no job db yet"]);
    let ready = "readiness: { command: [test, -e, ready], interval: 200ms }\n";
    let directory = cluster.path().join("ready");
    let ready = ready.replace("ready]", &format!("'{}']", directory.display()));
    cluster.submit(&sleeper("db", &format!("replicas: 1\n{ready}")));
    status("db is not healthy yet (0 of 1 replicas ready)");
    assert!(cluster.ps("web").iter().all(|row| row["node"].is_null()));
    std::fs::write(&directory, "").unwrap();
    status("there is no job setup yet");
    cluster.submit("job: setup\ncommand: [sh, -c, 'sleep 1; exit 0']\n");
    status("there is no job shop/queue yet");
    cluster.run(&sleeper("queue", "project: shop\nreplicas: 1\n"));
    cluster.wait_healthy("web", 2);
    assert!(placed_at(&cluster, "web") > placed_at(&cluster, "db"));

    // A circle is refused, with its way, and changes nothing.
    let circle = sleeper("db", "replicas: 1\ndepends_on: [web]\n");
    let refused = cluster.orch(&["run", &cluster.job_file(&circle)]);
    assert_ne!(refused.code, 0);
    refused.says(&["db -> web -> db"]);
    let rows = cluster.orch(&["graph", "-o", "json"]).ok().json();
    let needs: Vec<_> = rows
        .as_array()
        .unwrap()
        .iter()
        .map(|row| (row["needs"].as_str().unwrap(), row["until"].as_str().unwrap(), &row["met"]))
        .collect();
    let yes = &Value::Bool(true);
    assert_eq!(
        needs,
        [("db", "healthy", yes), ("setup", "completed", yes), ("queue", "started", yes)]
    );
    cluster.orch(&["graph", "-o", "dot"]).ok().says(&["\"web\" -> \"shop/queue\""]);

    // Everything stops in reverse: db goes on as long as web runs.
    cluster.orch(&["stop", "--all"]).ok().says(&["web is stopping\ndb is stopping"]);
    wait_steadily("all to stop", LONG, || {
        let running = |job: &str| {
            let rows = cluster.allocations(job);
            rows.map(|rows| rows.iter().filter(|row| row["state"] == "running").count())
        };
        let db = running("db")?;
        let web = running("web")?;
        assert!(web == 0 || db == 1, "db stopped while {web} replicas of web run");
        if db == 0 { Ok(()) } else { Err(format!("{web} {db}")) }
    });
}

#[test]
fn a_plan_places_the_jobs_that_wait_for_a_migration() {
    let cluster = Cluster::single("process");
    let waits = "replicas: 2\ndepends_on: { migrate: completed }\n";
    let file = [
        "job: migrate\ncommand: ['true']\ncompletions: 2\nparallelism: 1\n".to_owned(),
        sleeper("web", waits),
        sleeper("large", &format!("{waits}resources: {{ memory: 64Gi }}\n")),
    ];
    let file = cluster.job_file(&file.join("---\n"));
    let plan = cluster.orch(&["plan", &file, "-o", "json"]).ok().json();
    assert_eq!(plan[1]["placements"].as_array().unwrap().len(), 2, "{plan}");
    assert_eq!(plan[2]["unplaced"]["replicas"], 2, "{plan}");
}

#[test]
fn a_job_runs_on_the_nodes_of_the_one_that_it_is_placed_with() {
    let mut cluster = Cluster::start(1);
    for name in ["n1", "n2", "n3"] {
        cluster.agent(name, &["--runtime", "process"]);
    }
    cluster.submit(&sleeper("cache", "replicas: 1\nplacement: { with: db }\n"));
    cluster.orch(&["status", "cache"]).ok().says(&["db"]);
    assert!(cluster.ps("cache").iter().all(|row| row["state"] != "running"));
    cluster.run(&sleeper("db", "replicas: 1\nplacement: { require: [\"node.name == n3\"] }\n"));
    let node = |job: &str| cluster.wait_healthy(job, 1)[0]["node"].as_str().unwrap().to_owned();
    assert_eq!(node("cache"), "n3");
    cluster.run(&sleeper("db", "replicas: 1\nplacement: { require: [\"node.name == n1\"] }\n"));
    wait_until("cache to follow db", LONG, || {
        let rows = cluster.allocations("cache")?;
        let runs = |row: &Value| row["state"] == "running";
        let there = rows.iter().filter(|row| runs(row)).all(|row| row["node"] == "n1");
        if there && rows.iter().any(runs) { Ok(()) } else { Err(format!("{rows:?}")) }
    });
}

#[test]
fn the_rollback_of_a_failed_migration_names_the_version_that_it_withdraws() {
    let cluster = Cluster::single("process");
    let release = |number: u32, migration: &str| {
        let rest = format!(
            "replicas: 1\nupdate: {{ min_healthy: 0s }}\nenvironment: {{ RELEASE: r{number} }}\n\
             depends_on: {{ migrate: completed, db: {{ condition: healthy, restart: true }} }}\n"
        );
        let text =
            format!("job: migrate\ncommand: ['{migration}']\n---\n{}", sleeper("web", &rest));
        cluster.orch(&["run", "--atomic=false", &cluster.job_file(&text)])
    };
    cluster.run(&sleeper("db", "replicas: 1\nupdate: { min_healthy: 0s }\n"));
    release(1, "true").ok();
    assert_ne!(release(2, "false").code, 0);
    // The failure of the migration is not that of a later command.
    cluster.orch(&["restart", "db"]).ok().says(&["not waiting for web", "migrate has failed"]);
    let back = cluster
        .orch(&["rollback", "migrate", "--to", "1"])
        .ok()
        .says(&["version 2 of web has not started and is withdrawn: web reverts to version 1"]);
    assert!(!back.stderr.contains("still runs release"), "{back}");
    cluster.orch(&["history", "web"]).ok().says(&["reverted"]);
}

#[test]
fn a_version_that_is_sent_before_its_migration_gets_a_warning() {
    let cluster = Cluster::single("process");
    let http = cluster.api();
    let sent = std::cell::Cell::new(0);
    let post = |file: &str| {
        let key = format!("key-{}", sent.replace(sent.get() + 1));
        let headers = [("content-type", "application/yaml"), ("idempotency-key", key.as_str())];
        let body = file.as_bytes().to_vec();
        http.send("POST", "/v1/jobs", &headers, body).unwrap().ok().text()
    };
    let service = "replicas: 1\nupdate: { min_healthy: 0s }\n";
    let needs = "depends_on: { migrate: completed }\n";
    let web = |number: u32| {
        sleeper("web", &format!("{service}{needs}environment: {{ RELEASE: r{number} }}\n"))
    };
    let backend = |command: &str| {
        format!("job: migrate\ncommand: [sh, -c, '{command}']\n---\n{}", sleeper("worker", service))
    };
    let run = |file: &str| cluster.orch(&["run", &cluster.job_file(file)]).ok();
    run(&format!("{}---\n{}", backend("exit 0"), web(1)));

    post(&web(2));
    let reply = post(&backend("true"));
    assert!(reply.contains("version 2 of web was submitted just before"), "{reply}");

    let site = |tag: u32| {
        format!("job: site\nimage: app:{tag}\nreplicas: 0\ndepends_on: {{ schema: completed }}\n")
    };
    let both = |tag: u32| format!("job: schema\nimage: app:{tag}\n---\n{}", site(tag));
    post(&both(1));
    assert!(!post(&both(2)).contains("still has"));
    let reply = post(&site(3));
    assert!(reply.contains("its image changes, but schema still has app:2"), "{reply}");
}
