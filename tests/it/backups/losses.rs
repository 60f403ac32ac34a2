//! Volumes that lose their data, with a retention that would keep only the last snapshot.

use super::{BackupSite, SERVICE};
use crate::support::SmallDisk;

#[test]
fn the_last_full_snapshot_stays_until_the_loss_is_accepted_or_repaired() {
    let site = BackupSite::start();
    site.cluster.submit(&format!(
        "{{ job: pair, replicas: 1, {SERVICE}, command: sleep 999, \
         volumes: [{{ source: rows, target: r }}, {{ source: wal, target: w }}], \
         placement: {{ prefer: [{{ 'node.name == n1': 100 }}] }} }}"
    ));
    site.wait("orch exec pair -- true; orch status pair | grep -c 'on n1, present' | grep -x 2");
    let run = |lines: &str| site.run(&format!("{lines} -o json")).ok().json()["losses"].take();
    let init = "mkdir $V/data/base; seq 12 | (cd $V/data/base; split -l 1); seq 9999 > $V/data/log";
    site.run(&format!("{init}; echo row > $V/data/base/table; cp -a $V/data copy")).ok();
    site.run("seq 99999 > $V/wal/f; head -c 10K /dev/urandom > $V/rows/f").ok();
    site.run("put --keep 0s --keep-last 1").ok();

    // `rows` shrinks in two steps beside the larger `wal`, and `data` is initialised again.
    assert_eq!(run("truncate -s 7K $V/rows/f; orch backup run b"), serde_json::json!([]));
    site.run(&format!("truncate -s 4K $V/rows/f; rm -r $V/data/*; {init}; orch backup run b"))
        .ok()
        .says(&["rows on n1 has lost most", "data on n1 has none of", "--accept-loss rows"]);
    site.wait("orch alert ls | grep BackupDataLost | grep -w page");

    // The repository is the only record, and new data is not the lost data.
    site.run("orch backup rm b -y; put --keep 0s --keep-last 1").ok();
    site.run("orch backup restore b rows --as trial")
        .code(4)
        .says(&["has lost most", "--snapshot"]);
    let losses = run("head -c 20K /dev/urandom > $V/rows/f; orch backup run b --accept-expiry");
    assert_eq!(losses.as_array().unwrap().len(), 2, "{losses}");
    let loss = losses.as_array().unwrap().iter().find(|one| one["volume"] == "rows").unwrap();
    let full = loss["snapshot"].as_str().unwrap();
    site.run(&format!("restic dump {full} /rows/f | wc -c | grep -x 10240")).ok();
    site.run(&format!("orch backup rm b --snapshot {full} -y")).code(4).says(&["--accept-loss"]);
    site.run("orch backup run b --accept-loss wal").code(4).says(&["no loss"]);

    let losses = run("cp -a copy/* $V/data; orch backup run b --accept-loss rows");
    assert_eq!(losses, serde_json::json!([]));
    assert!(!site.snapshots().iter().any(|id| id == full));

    // The volume's disk is not mounted, so an empty directory is in its place.
    let volume = site.cluster.member("n1").data_dir.join("volumes/data");
    let _empty = SmallDisk::mount(&volume, "1m");
    site.run("orch backup run b").code(1).says(&[
        "volume data on n1: missing or replaced",
        "mount that",
        "orch volume recover -p default",
    ]);
}

#[test]
fn a_run_warns_of_what_the_repository_lacks() {
    let site = BackupSite::start();
    let attribute = r"import os, sys; os.setxattr(sys.argv[1], b'user.\xff', b'1')";
    site.run(&format!("seq 99 > $V/data/odd; python3 -c \"{attribute}\" $V/data/odd; put"))
        .ok()
        .says(&["not UTF-8", "/data/odd"]);
    site.run("orch backup run b").ok();
    site.run(&format!("orch backup rm b -y --snapshot {}", site.snapshots()[1])).ok();
    let run = site.run("orch backup run b").ok();
    assert!(!run.stderr.contains("has lost"), "{}", run.stderr);

    site.run("rm $R/snapshots/*; orch backup run b").ok().says(&["has lost 2 snapshots"]);
    site.run("rm $R/index/*; seq 999 > $V/data/odd; orch backup run b")
        .ok()
        .says(&["has lost 2 snapshots", "has lost its data (1 in all)"]);
}

#[test]
fn nothing_is_pruned_while_a_snapshot_is_missing() {
    let site = BackupSite::start();
    site.run("seq 999 > $V/data/f; put --keep 0s --keep-last 1").ok();
    let [hidden] = site.snapshots().try_into().unwrap();
    site.run("mkdir away; mv $R/snapshots/* away; seq 2 1000 > $V/data/f").ok();
    for _ in 0..3 {
        site.run("orch backup run b").ok().says(&["has lost 1 snapshot", "--accept-expiry"]);
    }
    site.wait("orch alert ls | grep BackupExpiryHeld");
    let [last, earlier, oldest] = site.snapshots().try_into().unwrap();
    let restore = "orch backup restore b data --as trial";
    site.run(&format!("mv $R/snapshots/{last}* away; {restore}"))
        .code(4)
        .says(&["its last snapshot", &format!("--snapshot {earlier:.8}")]);
    site.run(&format!("{restore} --snapshot {earlier}; mv away/{last}* $R/snapshots")).ok();
    site.run(&format!("orch backup rm b -y --snapshot {oldest}")).code(4).says(&["has lost 1"]);
    site.run(&format!("cp away/* $R/snapshots; restic dump {hidden} /data/f | grep -x 1")).ok();
    site.run("orch backup run b").ok().says(&["removed 4 snapshots"]);

    site.run("rm $R/snapshots/*; orch backup run b").ok().says(&["has lost 1 snapshot"]);
    site.run("orch backup run b --accept-expiry").ok().says(&["removed 1 snapshot"]);
}

#[test]
fn a_restored_volume_gets_no_older_snapshot_in_place_of_a_missing_one() {
    let site = BackupSite::start();
    site.run("seq 9 > $V/data/f; put; orch backup run b; orch stop db --wait").ok();
    let [last, earlier] = site.snapshots().try_into().unwrap();
    let restore = "orch backup restore b data --replace";
    site.run(&format!("{restore} --snapshot {earlier}")).ok();
    site.run(&format!("mkdir away; mv $R/snapshots/{last}* away; {restore}"))
        .code(4)
        .says(&["its last snapshot may be", &format!("--snapshot {earlier:.8}")]);
    let undone = format!("a later snapshot were given up; for that, add --snapshot {last:.8}");
    site.run(&format!("mv away/* $R/snapshots; {restore}")).ok().says(&[&earlier[..8], &undone]);
}
