//! One volume's setting and one job's failure leave the others alone.

use super::{BackupSite, SERVICE};
use crate::support::SmallDisk;

#[test]
fn a_volume_or_a_job_is_handled_without_the_others() {
    let site = BackupSite::start();
    site.cluster.submit(&format!(
        "{{ job: web, replicas: 1, {SERVICE}, command: sleep 999, \
         volumes: [{{ source: photos, target: p }}, {{ source: rows, target: r }}], \
         placement: {{ prefer: [{{ 'node.name == n1': 100 }}] }} }}"
    ));
    site.wait("orch exec web -- true; orch status web | grep -c 'on n1, present' | grep -x 2");
    let disk = SmallDisk::mount(&site.cluster.member("n1").data_dir.join("backups"), "1m");
    site.run("head -c 2M /dev/urandom > $V/photos/f; put --all-projects")
        .code(1)
        .says(&["not enough free disk space", "orch backup put b --live-volume photos"]);
    drop(disk);

    // The command hangs, and a file of the live volume grows all the time.
    site.shell.write("write", &format!("{}while echo >> $V/photos/log; do :; done", site.prelude));
    let mut writer = site.shell.start("sh write");
    site.wait("ls $V/photos/log");
    site.run("orch backup put b --live-volume photos --before 'db=sleep 999' --before-timeout 1s")
        .ok();
    let run = site.run("orch backup run b");
    writer.0.kill().unwrap();
    writer.0.wait().unwrap();
    run.code(1).says(&["--before of db failed", "--before-timeout", "log changed while"]);
    site.run("orch backup ls b").ok().says(&["photos (may be torn)", "rows"]);
    site.run("orch backup restore b photos --as trial").ok().says(&["may be torn"]);

    // A dump is complete before it is read.
    let put = "orch backup put b --before 'db=echo > d/dump' --before-timeout ''";
    site.run(&format!("{put} --live-volume data --exclude-volume photos --exclude-volume typo"))
        .ok()
        .says(&["excluded: photos", "live: data", "typo matches no volume"]);
    let row = site.run("orch backup put b --exclude-volume trial > log; orch backup run b -o json");
    let last = row.ok().json()["runs"][0].take();
    assert_eq!(last["saved"], 2, "{last}");
    assert_eq!(last["changed"], serde_json::json!([]));

    site.run("orch backup put b --include-volume photos --live").ok().says(&["all volumes of"]);
    site.run("orch stop db --wait; orch backup put b --volume data")
        .code(1)
        .says(&["no longer saves photos, rows", "orch backup put b --before db="]);
}
