//! A pause that can't fit does not begin, and none depends on the agent for its end.

use std::io::Read as _;

use rustix::process::Signal;

use super::{BackupSite, SERVICE};
use crate::support::Cluster;
use crate::support::docker::{Volumes, inspect, require_image};
use crate::support::shell::Shell;
use crate::support::small_disk::SmallDisk;

/// Keeps the tasks paused for this long before the last pass.
const DELAY: &str = "ORCH_TEST_LAST_PASS_DELAY_MS";

#[test]
fn a_process_is_only_paused_for_a_pass_that_may_fit_and_resumes_without_its_agent() {
    let mut site = BackupSite::start();
    site.cluster.set_environment("n1", DELAY, Some("1000"));
    site.cluster.restart("n1");
    let pid = site.run("orch ps db -o json").ok().json()[0]["container_id"].clone();
    let pid = pid.as_str().unwrap().trim_start_matches("pid:");
    site.prelude += &format!(
        "is_paused() {{ grep -q 'State:.T' /proc/{pid}/status; }}
         await_pause() {{
             timeout 60 sh -c 'until grep -q State:.T /proc/{pid}/status; do sleep 0.01; done'
         }}\n"
    );
    site.wait("orch exec db -- true");

    let refused = site.run("head -c 64M /dev/urandom > $V/data/f; put --max-pause 1ms");
    refused.code(1).says(&["more than 1ms", "were not paused", "--before", "dump"]);

    // The transfer of `orch volume save` reads a copy, which ends with its client.
    let mut save = site.shell.start("orch volume save data -");
    save.0.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    site.run("! is_paused").ok();
    drop(save);
    site.wait("[ -z \"$(ls $V/../backups | grep local-copy)\" ]");
    let disk = SmallDisk::mount(&site.cluster.member("n1").data_dir.join("backups"), "1m");
    let long = site.run("truncate -s 2M $V/data/f; touch a; orch volume save data a; tar tf a");
    long.ok().says(&["paused for the whole transfer", "not enough free disk space", "volume/f"]);
    drop(disk);

    let agent = site.cluster.process("n1").id();
    site.run(&format!(
        "rm $V/data/f; orch backup put b --max-pause 900ms
         orch backup run b > log 2>&1 &
         await_pause; kill -STOP {agent}; sleep 0.5"
    ))
    .ok();
    site.wait("! is_paused");
    site.cluster.process("n1").signal(Signal::CONT);
    site.wait("grep 'agent stood still' log");

    site.run(&format!(
        "orch backup put b --max-pause 1h
         orch backup run b > log 2>&1 &
         await_pause; kill -KILL {agent}"
    ))
    .ok();
    site.wait("! is_paused");
    assert_eq!(site.snapshots().len(), 0);
}

#[test]
fn a_container_resumes_while_its_agent_hangs_and_an_operators_pause_stays() {
    let project = format!("guarded{}", std::process::id());
    let _volumes = Volumes(project.clone());
    let mut cluster = Cluster::secure(1);
    let root = cluster.path().display().to_string();
    cluster.add_agent("n1", &["--volume-root", &root]);
    cluster.set_environment("n1", DELAY, Some("3600000"));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
    let volume = format!("{project}_data");
    cluster.submit(&format!(
        "{{ job: db, replicas: 1, {SERVICE}, image: '{}', command: [sleep, '999'], \
         volumes: [{{ source: {volume}, target: /d }}] }}",
        require_image()
    ));
    let id = cluster.wait_healthy("db", 1)[0]["container_id"].as_str().unwrap().to_owned();
    let shell = Shell::admin(&cluster);
    shell.wait("orch status db | grep present");
    shell
        .run(&format!(
            "echo sesame > pw; date +%s > since
             orch backup put b --to n1:{root}/b --password-file pw --every 3650d \
                 --max-pause 1s --detach"
        ))
        .ok();
    shell.wait(&format!(
        "docker events --since $(cat since) --until $(date +%s) -f container={id} | grep ' unpause '"
    ));
    shell.wait(&format!("test $(docker ps -aq -f volume={volume} | wc -l) = 1"));

    shell.run(&format!("docker pause {id}")).ok();
    cluster.kill("n1");
    cluster.start_member("n1");
    shell.wait("orch volume ls");
    let is_paused = inspect(&id)["State"]["Paused"].clone();
    shell.run(&format!("docker unpause {id}"));
    assert_eq!(is_paused, true);
}
