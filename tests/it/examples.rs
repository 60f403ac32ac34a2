//! The files under config/ are right: every example reads, the reference names every key, and the
//! workflows run from start to end.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::PathBuf;

use orch::jobfile::{Format, KNOWN_KEYS, read};
use serde_json::Value;

use crate::support::docker::{Volumes, require_image};
use crate::support::{Cluster, Http, LONG, wait_until};

fn examples() -> Vec<(PathBuf, String)> {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("config/examples");
    let mut files: Vec<_> = [directory.clone(), directory.join("workflows")]
        .into_iter()
        .flat_map(|directory| std::fs::read_dir(directory).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file())
        .map(|path| (path.clone(), std::fs::read_to_string(path).unwrap()))
        .collect();
    files.sort();
    files
}

#[test]
fn every_example_reads_without_a_problem() {
    let examples = examples();
    assert!(examples.len() >= 6, "{examples:?}");
    for (path, text) in examples {
        let format = Format::of_file_name(&path.to_string_lossy());
        if let Err(problems) = read(&text, format) {
            let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
            panic!("{}:\n{}", path.display(), problems.join("\n"));
        }
    }
}

#[test]
fn the_reference_names_every_key_of_a_job_file() {
    let (_, reference) =
        examples().into_iter().find(|(path, _)| path.ends_with("reference.yaml")).unwrap();
    // Compose's other names for keys that are there, and what only its list forms have.
    let left_out =
        ["mem_limit", "cpus", "disable", "test", "type", "source", "target", "mode", "name"];
    let words: Vec<&str> = reference.split(|c: char| !(c.is_alphanumeric() || c == '_')).collect();
    let missing: Vec<_> = KNOWN_KEYS
        .iter()
        .flat_map(|(_, keys)| keys.iter())
        .map(|key| key.name)
        .filter(|key| !left_out.contains(key) && !words.contains(key))
        .collect();
    assert!(missing.is_empty(), "not in config/examples/reference.yaml: {missing:?}");
}

/// An example of a workflow, with an image that is there instead of each of its own.
fn workflow(name: &str) -> String {
    let found = examples().into_iter().find(|(path, _)| path.ends_with(name));
    let (_, text) = found.unwrap_or_else(|| panic!("there is no {name}"));
    let lines = text.lines().map(|line| match line.split_once("image: ") {
        Some((before, _)) => format!("{before}image: {}\n", require_image()),
        None => format!("{line}\n"),
    });
    lines.collect()
}

/// Waits until a step of a workflow's last run is in a state; returns its row.
#[track_caller]
fn wait_for_step(cluster: &Cluster, job: &str, step: &str, state: &str) -> Value {
    wait_until(&format!("{step} of {job} to be {state}"), LONG, || {
        let last = cluster.api().read(&format!("/v1/runs?job={job}&limit=1"))?;
        let found = cluster.api().read(&format!("/v1/runs/{job}.{}", last["items"][0]["run"]))?;
        let rows = found["tree"].as_array().unwrap();
        let row = rows.iter().find(|row| row["step"] == step).expect("the step");
        if row["state"] == state { Ok(row.clone()) } else { Err(found.to_string()) }
    })
}

/// The page of a job's only replica, from its published port.
fn page(cluster: &Cluster, job: &str, path: &str) -> String {
    let row = cluster.wait_healthy(job, 1).remove(0);
    let port = row["ports"]["http"].as_u64().unwrap();
    let address = format!("{}:{port}", cluster.member("n1").address);
    Http::new(address).get(path).ok().text()
}

#[test]
fn a_todo_list_is_made_tested_shipped_and_served() {
    let cluster = Cluster::single("docker");
    cluster.run(&workflow("todo-app.yaml"));
    assert!(page(&cluster, "todo", "/").contains("water the plants"));
    cluster.orch(&["runs", "start", "todo-app", "-i", "list=<b>cake, call Ada"]).ok();
    let next = page(&cluster, "todo", "/");
    assert!(next.contains("&lt;b>cake<li>") && next.contains("call Ada"), "{next}");
    cluster.orch(&["runs", "start", "todo-app"]).ok().says(&["cached from todo-app.1"]);
    assert!(page(&cluster, "todo", "/").contains("water the plants"));
}

#[test]
fn five_hundred_sensors_are_collected_summed_up_and_shown() {
    let _volumes = Volumes("sensor-page".to_owned());
    let cluster = Cluster::single("docker");
    cluster.submit(&workflow("sensors.yaml"));
    let schedules = cluster.orch(&["runs", "schedules", "-o", "json"]).ok().json();
    assert_eq!(schedules[0]["job"], "sensors");
    cluster.orch(&["runs", "start", "sensors", "-i", "limit=0"]).ok().says(&["cache miss"]);
    let page = page(&cluster, "sensor-page", "/");
    assert!(page.contains("500 sensors, 500 above 0"), "{page}");
}

/// A chat that takes one message, and its address.
fn chat() -> (String, std::thread::JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}/hook", listener.local_addr().unwrap());
    let message = std::thread::spawn(move || {
        let (mut connection, _) = listener.accept().unwrap();
        let mut text = String::new();
        let mut buffer = [0; 4096];
        while !text.ends_with('}') {
            let read = connection.read(&mut buffer).unwrap();
            assert!(read > 0, "it ends after {text:?}");
            text.push_str(&String::from_utf8_lossy(&buffer[..read]));
        }
        connection.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        text
    });
    (address, message)
}

#[test]
fn a_release_waits_for_approval_and_comes_back_if_it_is_not_healthy() {
    let cluster = Cluster::single("docker");
    let (address, message) = chat();
    let text = workflow("health-release.yaml")
        .replace("https://chat.example.org/hooks/releases", &address)
        .replace("for: 15m", "for: 1s")
        .replace("every: 10s", "every: 1s");
    assert_eq!(text.matches("gate: check").count(), 11);
    let release = |file: &str, version: &str, state: &str| {
        let file = cluster.job_file(file);
        let input = format!("version={version}");
        cluster.orch(&["run", "--detach", &file, "-i", &input]).ok();
        cluster.wait_healthy("portal", 1);
        for (step, answer) in [("quality", "ticket=HP-812"), ("safety", "replicas=1")] {
            let row = wait_for_step(&cluster, "health-release", step, "waiting");
            let (name, _) = answer.split_once('=').unwrap();
            let message = row["message"].as_str().unwrap();
            assert!(message.ends_with(&format!("{step} --answer {name}=VALUE")), "{message}");
            let approve = ["runs", "approve", "health-release", step, "--answer", answer];
            cluster.orch(&approve).ok();
        }
        wait_until(&format!("the release of {version} to be {state}"), LONG, || {
            let last = cluster.api().read("/v1/runs?job=health-release&limit=1")?;
            if last["items"][0]["state"] == state { Ok(()) } else { Err(last.to_string()) }
        });
        ["records", "portal"].map(|job| page(&cluster, job, "/version").trim().to_owned())
    };
    assert_eq!(release(&text, "4.3.0", "succeeded"), ["4.3.0", "4.3.0"]);

    // One with critical findings is not offered for approval, and is not released.
    let (_, only_workflow) = text.rsplit_once("---\n# --- how").unwrap();
    let only_workflow =
        format!("# {only_workflow}").replace("[records, consent, audit-trail]", "[records]");
    let unsafe_release = only_workflow
        .replace("\"critical\": 0", "\"critical\": 3")
        .replace("timeout: 5m", "timeout: 1s")
        .replace("on_failure:", "x-unused:");
    let run = cluster.orch(&["run", &cluster.job_file(&unsafe_release), "-i", "version=4.3.1"]);
    run.code(1).says(&[
        "3 critical findings",
        "cached from health-release.1",
        "cache miss: inputs changed since health-release.1",
        "objections skipped: quality was skipped",
        "records skipped",
    ]);

    // One that is never healthy as a whole.
    let broken = only_workflow
        .replace("steps.watch.portal ==", "'none' ==")
        .replace("timeout: 10m", "timeout: 1s");
    assert_eq!(release(&broken, "4.4.0", "failed"), ["4.3.0", "4.3.0"]);
    let message = message.join().unwrap();
    assert!(message.contains("health-release") && message.contains("healthy"), "{message}");
}
