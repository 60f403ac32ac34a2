//! `orch bench` removes nothing of its user's, and prints no figure without a measurement.

use crate::support::{Cluster, orch};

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
