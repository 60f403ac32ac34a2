//! Disks on which the next snapshot does not fit.

use crate::support::{Cluster, LONG, SmallDisk, wait_until};

/// Variables of 60 kB each.
fn fill(cluster: &Cluster, server: &str, count: usize) {
    let http = cluster.http(server);
    for number in 0..count {
        let path = format!("/v1/variables/fill/{number}");
        http.send("PUT", &path, &[], vec![number as u8; 60_000]).unwrap().ok();
    }
}

fn wait_for_words(cluster: &Cluster, server: &str, words: &[&str]) {
    wait_until(&format!("{server} to say {words:?}"), LONG, || {
        let log = cluster.log(server);
        if words.iter().all(|word| log.contains(word)) { Ok(()) } else { Err(log) }
    });
}

fn snapshots(cluster: &Cluster, server: &str) -> usize {
    let files = std::fs::read_dir(cluster.member(server).data_dir.join("snapshots")).unwrap();
    files
        .filter(|file| file.as_ref().unwrap().path().extension().is_some_and(|e| e == "snapshot"))
        .count()
}

#[test]
fn a_snapshot_that_does_not_fit_stops_no_server() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    let disk = SmallDisk::mount(&cluster.member("s1").data_dir, "46m");
    cluster.start_member("s1");
    fill(&cluster, "s1", 290);
    let directory = cluster.member("s1").data_dir.join("snapshots").display().to_string();
    wait_for_words(
        &cluster,
        "s1",
        &["no snapshot could be written", &directory, "free disk space"],
    );
    fill(&cluster, "s1", 1);
    // Nor does it when it starts like that.
    cluster.restart("s1");
    fill(&cluster, "s1", 1);
    assert_eq!(snapshots(&cluster, "s1"), 0);
    disk.resize("300m");
    wait_until("a snapshot, now that there is room", LONG, || {
        if snapshots(&cluster, "s1") == 1 { Ok(()) } else { Err(cluster.log("s1")) }
    });
    cluster.kill("s1");
    // First, or the cluster's directory can't go.
    drop(disk);
}

#[test]
fn a_server_without_capacity_for_the_leaders_snapshot_says_so_and_joins_once_there_is() {
    let mut cluster = Cluster::empty();
    cluster.add_server("s1", &[]);
    // So that only a snapshot brings a new server up to date.
    cluster.set_environment("s1", "ORCH_TEST_SNAPSHOT_ENTRIES", Some("50"));
    cluster.set_environment("s1", "ORCH_TEST_KEEP_ENTRIES", Some("5"));
    cluster.start_member("s1");
    fill(&cluster, "s1", 290);
    wait_until("the leader to have a snapshot", LONG, || {
        if snapshots(&cluster, "s1") == 1 { Ok(()) } else { Err("none yet".to_owned()) }
    });
    cluster.add_server("s2", &[]);
    let disk = SmallDisk::mount(&cluster.member("s2").data_dir, "16m");
    cluster.spawn("s2");
    wait_for_words(
        &cluster,
        "s2",
        &["server s2 can't store the leader's snapshot", "free disk space in"],
    );
    wait_for_words(&cluster, "s1", &["server s2 can't store the leader's snapshot", "retrying in"]);
    disk.resize("300m");
    cluster.wait_for_voters(2);
    cluster.kill("s2");
    drop(disk);
}
