//! What must fail a backup or a restore, and leave the repository and the volume intact.

use super::bucket::BucketFault::{HalfBody, NoAnswer, Status};
use super::bucket::TestBucket;
use super::{BackupSite, SERVICE};
use crate::support::{SmallDisk, processes_with};

#[test]
fn nothing_that_is_incomplete_counts_as_saved_or_restored() {
    let site = BackupSite::start();
    let fails = |line: &str, why: &[&str]| {
        site.run(&format!("{line}; orch backup run b")).code(1).says(why);
    };
    site.run("head -c 2M /dev/urandom > $V/data/f; put --before 'db=echo dump > d/dump'").ok();
    fails(
        "orch backup put b --before 'db=echo why >&2; (exit 7) | cat'",
        &["exit code 7 on n1: why"],
    );
    let disk = SmallDisk::mount(&site.cluster.member("n1").data_dir.join("backups"), "1m");
    fails("orch backup put b --before db=", &["not enough free disk space", "--live-volume data"]);
    let database = site.run("touch $V/data/PG_VERSION; orch backup run b").code(1);
    let database = database.says(&["not enough free disk space"]);
    assert!(!(database.stdout + &database.stderr).contains("--live"));
    site.run("rm $V/data/PG_VERSION").ok();
    drop(disk);
    // Not even root can read this file.
    let mount = "touch $V/data/bad; mount --bind /sys/class/net/lo/speed $V/data/bad";
    for flag in ["--max-pause 30s", "--live"] {
        let run = site.run(&format!("orch backup put b {flag} > log; {mount}; orch backup run b"));
        site.run("umount $V/data/bad").ok();
        run.code(1).says(&["/bad", "Invalid argument"]);
    }
    fails("mv $R $R.away", &["has no repository"]);
    fails("mv -T $R.away $R; mv $R/keys keys", &["no password opens it"]);
    let pack = site.run("mv keys $R; ls -S $R/data/*/* | head -1").ok().stdout;
    let pack = pack.trim();
    fails(&format!("mv {pack} pack"), &["has lost data"]);
    assert_eq!(site.snapshots().len(), 1);

    let restore = "orch backup restore b data --replace";
    site.run(&format!("cp pack {pack}; echo damage | dd of={pack} seek=9 conv=notrunc")).ok();
    site.run("orch stop db --wait; echo newer > $V/data/dump").ok();
    site.run(restore).code(4).says(&["damaged data", "nothing was changed"]);
    fails("grep newer $V/data/dump", &["is damaged", "A damaged repository"]);
    let [first] = site.snapshots().try_into().unwrap();
    site.run(&format!("rm {pack}; restic rebuild-index; echo dump > $V/data/dump")).ok();
    site.run(&format!("orch backup run b; {restore} --snapshot {first}")).ok();
    site.run("grep dump $V/data/dump; [ ! -e $V/data/bad ]").ok();
    // An image with an old dash, and without bash.
    site.shell.write("sh", "#!/bin/sh\n[ \"$1\" != -o ] || exit 2\nexec /bin/sh \"$@\"\n");
    let bin = site.run("install -D sh bin/sh; cp /bin/cat /bin/sleep bin; echo $PWD/bin").ok();
    site.cluster.submit(&format!(
        "{{ job: db, replicas: 1, {SERVICE}, command: sleep 999, environment: {{ PATH: {} }}, \
         volumes: [{{ source: data, target: d }}] }}",
        bin.stdout.trim()
    ));
    site.cluster.wait_healthy("db", 1);
    fails("orch backup put b --before 'db=(exit 7) | cat'", &["has a pipe", "install bash"]);
    site.run("orch backup put b --before 'db=false || true'; orch backup run b").ok();
    site.run("orch backup put b --volume data --volume typo").code(1).says(&["typo not found"]);
}

#[test]
fn locks_are_honoured_and_a_killed_agent_leaves_a_sound_repository() {
    let mut site = BackupSite::start();
    site.run("echo rows > $V/data/f; put --keep 0s --keep-last 1").ok();
    site.shell.write("other", &format!("{}restic backup --stdin", site.prelude));
    let mut other = site.shell.start("sh other");
    site.wait("ls $R/locks | grep .");
    site.run("orch backup run b").ok().says(&["old snapshots stay for now", "locked by process"]);
    drop(other.0.stdin.take());
    other.0.wait().unwrap();
    assert_eq!(site.snapshots().len(), 2);

    // The hole costs no space, and takes hours to save.
    site.run("head -c 50M /dev/urandom > $V/data/big; truncate -s 1T $V/data/big").ok();
    site.run("orch backup run b --detach").ok();
    site.wait("find $R/data -size +10M | grep .");
    site.run("orch exec db -- true; restic prune").code(1).says(&["already locked"]);
    site.cluster.kill("n1");
    site.wait("orch backup status b | grep 'b failed'");
    site.wait("[ -z \"$(ls $R/locks)\" ]");
    site.run("restic check --read-data; rm $V/data/big").ok();
    site.cluster.start_member("n1");
    site.wait("rmdir $V/../backups");
    site.wait("orch backup run b");
    site.run("restic check --read-data; restic restore latest -H n1 -t .; grep rows data/f").ok();
    assert_eq!(site.run("find $R/data -size +10M").ok().stdout, "");
}

#[test]
fn removing_a_snapshot_frees_a_full_target() {
    let site = BackupSite::start();
    let _disk = SmallDisk::mount(&site.cluster.path().join("targets"), "8m");
    let change = "head -c 2M /dev/urandom > $V/data/f";
    site.run(&format!("{change}; head -c 99K /dev/urandom > $V/data/same; put")).ok();
    site.run(&format!("for i in 1 2; do {change}; orch backup run b; done")).ok();
    site.run("cat /dev/zero > $R/../other || truncate -s -99K $R/../other").ok();
    site.run("echo > $V/data/new; orch backup run b").code(1).says(&["--snapshot ID"]);
    site.run(&format!("orch backup rm b -y --snapshot {}", site.snapshots()[1])).ok();
    site.run("orch backup run b; restic check --read-data").ok();
}

#[test]
fn a_restore_outlasts_faults_of_s3_and_saves_what_damage_has_left() {
    let mut site = BackupSite::start();
    let bucket = TestBucket::start(site.cluster.path().join("targets"));
    site.cluster.set_environment("n2", "ORCH_TEST_S3_SECOND_MS", Some("20"));
    site.cluster.set_environment("n2", "ORCH_TEST_WORKER_SILENCE_MS", Some("2000"));
    site.cluster.restart("n2");
    let volumes = site.cluster.member("n2").data_dir.join("volumes");
    site.prelude += &format!(
        "W={}; export AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b
         restore() {{ orch backup restore b data --node n2 --as \"$@\"; }}\n",
        volumes.display()
    );
    site.run(&format!(
        "head -c 99K /dev/urandom > $V/data/kept
         orch backup put b --to s3:http://{}/bucket/b --password-file pw --every 3650d
         head -c 300K /dev/urandom > $V/data/lost; orch backup run b",
        bucket.address
    ))
    .ok();

    let outage = [Status(503), Status(429), NoAnswer, HalfBody];
    bucket.fail(&outage.repeat(2));
    site.run("restore whole; restic restore latest -t .; diff -r data $W/whole").ok();
    bucket.fail(&[Status(403)]);
    site.run("! restore denied --allow-damaged; [ ! -e $W/denied ]").ok().says(&["answered 403"]);

    bucket.fail(&[Status(503); 999]);
    site.run("exec > log 2>&1; restore hung &").ok();
    site.wait("orch status | grep 'waiting for S3'");
    let parent = format!("PPid:\t{}\n", site.cluster.process("n2").id());
    let worker = processes_with(&["orch", "backup-worker"]).into_iter().find(|pid| {
        std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains(&parent))
    });
    site.run(&format!("kill -STOP {}", worker.unwrap())).ok();
    site.wait("grep 'has hung' log");
    bucket.fail(&[]);

    let pack = "$(ls -S $R/data/*/* | head -1)";
    site.run(&format!("echo damage | dd of={pack} seek=9 conv=notrunc")).ok();
    site.run("for index in $R/index/*; do echo damage > $index; done").ok();
    site.run("! restore rest").ok().says(&["lost can't be read", "--allow-damaged"]);
    site.run("restore rest --allow-damaged").code(1).says(&["1 path", "lost"]);
    for command in ["status", "volume status rest", "volume operations"] {
        site.run(&format!("orch {command}")).ok().says(&["incomplete"]);
    }
    site.run("rm data/lost; diff -r data $W/rest").ok();
}

#[test]
fn a_reverted_disk_is_not_saved_and_its_job_recovers_from_the_newer_backup() {
    let site = BackupSite::start();
    let stamped_at = "orch volume status data -o json | jq -e '.[0].record.stamped_at'";
    site.wait(stamped_at);
    site.run("echo old > $V/data/f; cp -a $V/data old").ok();
    // The start makes the stamp rise, so that the record can't be behind what was copied.
    let before = site.run(&format!("orch restart db >&2; {stamped_at}")).ok().stdout;
    site.run("echo new > $V/data/f; orch stop db --wait").ok();
    site.wait(&format!("[ \"$({stamped_at})\" != '{}' ]", before.trim()));
    site.run("put; restic snapshots --json | grep orch-stamp=data/").ok();

    site.run("cp -a old/. $V/data; orch backup run b").code(1).says(&["has the data of"]);
    assert_eq!(site.snapshots().len(), 1);
    site.run("orch start db --detach").ok();
    site.wait("orch status db | grep 'continue with the backup of.*orch volume recover'");
    site.run("orch volume recover --yes").ok();
    site.wait("orch exec db -- grep new d/f");
}
