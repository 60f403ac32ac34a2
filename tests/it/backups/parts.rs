//! One volume's setting and one job's failure leave the others alone.

use super::lifecycle::FILES;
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

#[test]
fn a_host_directory_is_saved_and_restored_and_a_file_fails_alone() {
    let site = BackupSite::start();
    let [up, file] = ["up", "file"].map(|name| site.host.path().join(name).display().to_string());
    site.run(&format!("touch {file}; mkdir {up}; cd {up}; {FILES}")).ok();
    site.cluster.submit(&format!(
        "{{ job: web, replicas: 2, {SERVICE}, command: sleep 999, \
         volumes: [{{ source: '{up}', target: u }}, {{ source: '{file}', target: f }}] }}"
    ));
    site.wait(&format!("orch status web | grep 'volume: {up} on n1, present, no backup'"));
    let exclude = format!("orch backup put b --exclude-volume {file}");
    site.run("put").code(1).says(&["a single file", &exclude]);
    site.run("orch backup ls b").ok().says(&["data", &up]);
    site.run(&format!("{exclude}; orch backup run b")).ok().says(&["saved 2 volumes"]);
    site.run("orch status web").says(&[&format!("{up} on n1, present, last backup")]);

    let restore = format!("orch backup restore b {up}");
    site.run(&restore).code(4).says(&["--replace"]);
    site.run(&format!("{restore} --replace")).code(4).says(&["in use by web"]);
    site.run(&format!("orch stop web --wait; cp -a {up} old; rm -r {up}/a; touch {up}/new")).ok();
    site.run(&format!("{restore} --replace")).ok();
    let id = site.run(&format!("orch backup ls b | grep {up}")).ok().stdout[..8].to_owned();
    site.run(&format!("restic restore {id} --target out")).ok();
    for copy in [&up, "out/*"] {
        let compare = format!("rsync -aHAXniO -f '-x user.orch.*' --checksum --delete old/ {copy}");
        assert_eq!(site.run(&compare).ok().stdout, "");
    }
    site.run("orch restart web").ok();
}
