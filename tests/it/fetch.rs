//! `fetch`, `scratch`, and what else a task finds in its directory.

use serde_json::{Value, json};

use crate::support::docker::{containers_of, docker, inspect, require_image};
use crate::support::files::FileServer;
use crate::support::{Cluster, LONG, wait_until};

fn start(runtime: &str) -> (Cluster, FileServer) {
    let mut cluster = Cluster::start(1);
    let files = FileServer::start(cluster.path().join("files"));
    cluster.agent("n1", &["--runtime", runtime, "--volume-root", files.dir.to_str().unwrap()]);
    (cluster, files)
}

/// A batch job that is tried once.
fn job(name: &str, script: &str, more: &Value) -> String {
    let mut job = json!({
        "job": name, "command": ["sh", "-ec", script], "retries": 0,
        "resources": { "cpu": 0.1, "memory": "32Mi" },
    });
    job.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    job.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    job.to_string()
}

#[track_caller]
fn wait_for_status(cluster: &Cluster, job: &str, text: &str) {
    wait_until(text, LONG, || {
        let status = cluster.orch(&["status", job]);
        if status.stdout.contains(text) { Ok(()) } else { Err(status.to_string()) }
    });
}

#[test]
fn a_process_gets_its_files_from_every_source_and_format() {
    let (cluster, files) = start("process");
    let url = &files.url;
    cluster.put_secret(&["login"], "me:hush-1").ok();
    let fetch = json!([
        { "url": format!("{url}/app.tar"), "extract": true, "to": "1" },
        { "url": format!("{url}/app.tar.gz?sig=a/b"), "extract": true, "to": "2/" },
        { "url": format!("{url}/moved/app.tar.bz2"), "extract": true, "to": "3" },
        { "url": format!("file://{}/app.tar.xz", files.dir.display()), "extract": true, "to": "4" },
        { "url": format!("{url}/app.zip"), "extract": true, "to": "5", "sha256": files.sha256("app.zip") },
        { "url": format!("{url}/run.gz"), "extract": true },
        { "url": format!("{url}/private/run.gz"), "secret": "login", "to": "a/b", "executable": true },
    ]);
    let script = "cd /; cd $ORCH_SANDBOX; for i in 1 2 3 4 5; do test -L $i/link; $i/link; done
        test 1/hard -ef 1/bin/run; sh run; test -x a/b; touch 1/bin/new";
    let more = json!({ "fetch": fetch, "completions": 3, "parallelism": 3 });
    cluster.run(&job("all", script, &more));
    assert_eq!(cluster.orch(&["logs", "all"]).ok().stdout.matches("ran").count(), 18);
    // Only a file that can't change is cached.
    assert_eq!((files.count("/app.zip"), files.count("/app.tar")), (1, 3));
}

#[test]
fn a_file_that_can_not_be_fetched_fails_the_task_and_says_why() {
    let (cluster, files) = start("process");
    let url = &files.url;
    std::fs::write(files.dir.join("page.tgz"), "<html>Please log in</html>").unwrap();
    std::fs::write(cluster.path().join("outside"), "").unwrap();
    std::os::unix::fs::symlink("../outside", files.dir.join("link")).unwrap();
    let cases = [
        (json!(format!("{url}/gone?token=abc")), "/gone: the server answered 404"),
        (json!(format!("{url}/private/run.gz")), "answered 401"),
        (json!({ "url": format!("{url}/page.tgz"), "extract": true }), "not an archive"),
        (
            json!({ "url": format!("{url}/page.tgz"), "sha256": "0".repeat(64) }),
            "checksum mismatch",
        ),
        (json!(format!("file://{}/link", files.dir.display())), "--volume-root"),
    ];
    for (i, (fetch, _)) in cases.iter().enumerate() {
        cluster.submit(&job(&format!("j{i}"), "true", &json!({ "fetch": [fetch] })));
    }
    for (i, (_, said)) in cases.iter().enumerate() {
        wait_for_status(&cluster, &format!("j{i}"), said);
    }
}

#[test]
fn a_start_shows_its_download_and_an_old_replica_stops_only_when_the_new_files_are_there() {
    let (cluster, files) = start("process");
    let version = |path: &str| {
        let more = json!({
            "fetch": format!("{}{path}", files.url), "replicas": 1, "retries": null,
            "update": { "order": "stop-first", "min_healthy": "0s" }, "restart": { "delay": "200ms" },
        });
        job("web", "exec sleep 1000", &more)
    };
    cluster.submit(&version("/slow/first"));
    wait_for_status(&cluster, "web", "fetching (hidden)");
    files.copy("run.gz", "first");
    let old = cluster.wait_healthy("web", 1)[0]["id"].clone();

    cluster.submit(&version("/slow/second"));
    wait_until("the download", LONG, || {
        (files.count("/slow/second") == 1).then_some(()).ok_or(String::new())
    });
    assert_eq!(cluster.wait_healthy("web", 1)[0]["id"], old);
    files.copy("run.gz", "second");
    cluster.run(&version("/slow/second"));
    let new = cluster.wait_healthy("web", 1)[0]["id"].clone();
    assert!(new != old && files.count("/slow/second") == 1);

    cluster.submit(&version("/third"));
    wait_for_status(&cluster, "web", "answered 404");
    assert_eq!(cluster.wait_healthy("web", 1)[0]["id"], new);
}

#[test]
fn a_download_that_fails_is_tried_again_and_another_user_owns_its_files() {
    let (cluster, files) = start("process");
    let more = json!({
        "fetch": [{ "url": format!("{}/late", files.url), "extract": true }], "user": "nobody",
        "replicas": 1, "retries": null, "restart": { "attempts": 100, "delay": "200ms" },
        "healthcheck": { "command": "test -e bin/new", "interval": "200ms", "start_period": "1m" },
    });
    cluster.submit(&job("web", "touch bin/new; exec sleep 1000", &more));
    wait_for_status(&cluster, "web", "answered 404");
    files.copy("app.tar.gz", "late");
    cluster.wait_healthy("web", 1);
}

#[test]
fn containers_have_their_files_and_share_localhost_and_scratch_directories() {
    let (cluster, files) = start("docker");
    let task = |script: &str| {
        json!({
            "image": require_image(), "command": ["sh", "-ec", script], "stop_grace_period": "0s",
            "resources": { "cpu": 0.1, "memory": "32Mi" }, "scratch": ["www:/www"],
        })
    };
    let mut a = task("exec httpd -f -p 127.0.0.1:8080 -h /www");
    let mut b = task("sh $ORCH_SANDBOX/run >/www/index.html; touch /sandbox/new; exec sleep 1000");
    a["scratch"] = json!(["www:/www:ro"]);
    b["fetch"] =
        json!([{ "url": format!("file://{}/run.gz", files.dir.display()), "extract": true }]);
    (b["network_mode"], b["user"]) = (json!("task:a"), json!("1000"));
    b["healthcheck"] = json!({
        "test": "wget -qO- 127.0.0.1:8080 | grep ran", "interval": "200ms", "start_period": "1m",
    });
    let update = json!({ "min_healthy": "0s" });
    cluster.run(
        &json!({ "job": "pair", "replicas": 1, "update": update, "tasks": { "a": a, "b": b } })
            .to_string(),
    );
    cluster.orch(&["exec", "pair", "--task", "a", "--", "touch", "/www/x"]).code(1);

    // The network of a container that has ended is gone.
    let first = containers_of(&[cluster.member("n1").address.to_string()], false);
    let is_a = |id: &&String| inspect(id)["Name"].as_str().unwrap().contains("-0-a-");
    docker(&["kill", first.iter().find(is_a).unwrap()]).unwrap();
    wait_until("both to run again", LONG, || {
        let asked =
            cluster.orch(&["exec", "pair", "--task", "b", "--", "wget", "-qO-", "127.0.0.1:8080"]);
        if asked.stdout.contains("ran") { Ok(()) } else { Err(asked.to_string()) }
    });

    // It could not reach the node's loopback addresses itself.
    let more = json!({ "image": require_image(), "fetch": format!("{}/run.gz", files.url) });
    cluster.submit(&job("local", "true", &more));
    wait_for_status(&cluster, "local", "loopback address");
    assert_eq!(files.count("/run.gz"), 0);
}
