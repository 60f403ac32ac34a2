//! `orch bench` removes all of its own and nothing of its user's, and prints no figure without a measurement.

use rustix::process::Signal;

use crate::support::docker::require_image;
use crate::support::{Cluster, LONG, Process, command, orch, wait_until};

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

#[test]
fn flags_that_leave_nothing_to_measure_are_refused() {
    for (line, flag) in [
        ("store --runs 0", "--runs"),
        ("store --run 0s", "--run"),
        ("store --servers 0", "--servers"),
        ("store --api --outstanding 0", "--outstanding"),
        ("names --changes 0", "--changes"),
        ("workflow --servers 0", "--servers"),
        ("nodes --heartbeat 2s --node-timeout 500ms", "--heartbeat"),
        ("start --image none --containers 0", "--containers"),
    ] {
        orch(&words(&format!("bench {line}"))).code(2).says(&[flag]);
    }
}

#[test]
fn files_below_the_directory_stay() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("bench-store-1/mine");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    std::fs::write(&file, "mine").unwrap();
    let line = "bench store --servers 1 --outstanding 1 --runs 1 --run 100ms --dir";

    orch(&words(&format!("{line} {}", dir.path().display()))).ok();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "mine");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);

    orch(&words(&format!("{line} {}", file.display()))).code(1).says(&["--dir", "mine"]);
}

#[test]
fn variables_of_the_project_stay() {
    let cluster = Cluster::start(1);
    cluster.orch(&words("var put bench/0 mine --project bench")).ok();

    cluster.orch(&words("bench store --api --outstanding 1 --runs 1 --run 100ms")).ok();

    cluster.orch(&words("var get bench/0 --project bench")).ok().says(&["mine"]);
    let left = cluster.orch(&words("var ls --project bench -o json")).ok().json();
    assert_eq!(left.as_array().unwrap().len(), 1, "{left}");
}

/// Sends a signal to the benchmark as soon as `list` shows something, which must then be removed.
fn interrupt(cluster: &Cluster, benchmark: &str, signal: Signal, list: &str) {
    let address = format!("http://{}", cluster.api_address("s1"));
    let mut command = command(&[("ORCH_ADDR", &address)], &words(benchmark));
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut process = Process::start("bench", &mut command, log.path());
    let count = || cluster.orch(&words(list)).ok().json().as_array().unwrap().len();
    wait_until(list, LONG, || if count() > 0 { Ok(()) } else { Err(process.log()) });

    process.signal(signal);

    assert_eq!(process.wait(LONG).code(), Some(1), "{}", process.log());
    assert!(process.log().contains("had started was removed"), "{}", process.log());
    assert_eq!(count(), 0, "{benchmark}");
}

#[test]
fn an_interrupted_benchmark_leaves_no_variable_and_no_job() {
    // Without a node, the jobs wait until the signal.
    let cluster = Cluster::start(1);
    let image = require_image();
    let variables = "var ls --project bench -o json";
    let jobs = "status -o json";

    interrupt(&cluster, "bench store --api --outstanding 64 --run 10m", Signal::INT, variables);
    interrupt(&cluster, &format!("bench workflow --image {image}"), Signal::TERM, jobs);
    interrupt(&cluster, &format!("bench start --image {image} --containers 1"), Signal::INT, jobs);
}
