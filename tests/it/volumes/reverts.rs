//! A job does not start on a disk that has gone back in time, nor on an old copy after the servers
//! have.

use crate::support::shell::Shell;
use crate::support::{Cluster, LONG, wait_until};

const JOB: &str = "{ job: db, replicas: 1, command: [sleep, '999'], shutdown_delay: 0s, \
                   update: { min_healthy: 0s }, volumes: ['rows:d'] }";

fn start() -> (Cluster, Shell) {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    shell.write("db.yaml", JOB);
    shell.run("orch run db.yaml; orch exec db -- touch d/a").ok();
    (cluster, shell)
}

fn has_rows(shell: &Shell, rows: &str) {
    shell.wait(&format!("orch exec db -- ls d | xargs | grep -x '{rows}'"));
}

/// The name and value of the stamp on a directory.
fn stamp_of(directory: &std::path::Path) -> Option<(Vec<u8>, Vec<u8>)> {
    let mut names = [0; 1024];
    let length = rustix::fs::listxattr(directory, &mut names[..]).unwrap();
    let mut names = names[..length].split(|byte| *byte == 0);
    let name = names.find(|name| name.starts_with(b"user.orch."))?;
    let mut value = [0; 1024];
    let length = rustix::fs::getxattr(directory, name, &mut value[..]).unwrap();
    Some((name.to_vec(), value[..length].to_vec()))
}

#[test]
fn a_job_waits_for_a_reset_if_only_the_disk_of_its_volume_was_reverted() {
    let (cluster, shell) = start();
    let volume = cluster.member("n1").data_dir.join("volumes/rows");
    let stamped_at = "orch volume status rows -o json | jq -e '.[0].record.stamped_at'";
    shell.wait(stamped_at);
    let (name, value) = stamp_of(&volume).unwrap();
    // Only the rise at the end of the writer is certain to follow, and the wait has to cover it.
    shell.run("orch exec db -- touch d/b; orch stop db --wait").ok();
    rustix::fs::setxattr(&volume, &name[..], &value, rustix::fs::XattrFlags::REPLACE).unwrap();
    std::fs::remove_file(volume.join("b")).unwrap();

    shell.run("orch start db --detach").ok();
    shell.wait("orch volume status rows | grep 'on n1: replaced'");
    let status = shell.run("orch status db").ok();
    status.says(&["has the data of", "last had that of", "orch volume reset rows --node n1"]);
    shell.run("! orch exec db -- true; orch volume reset rows").ok();
    has_rows(&shell, "a");
    shell.run("orch restart db").ok();
}

#[test]
fn a_job_waits_for_the_directory_of_its_host_path_or_for_a_reset() {
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "process", "--volume-root", "/"]);
    let shell = Shell::admin(&cluster);
    // Paths below /tmp are no data.
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let directory = top.path().join("db");
    let path = directory.display();
    shell.write("db.yaml", &JOB.replace("rows:", &format!("{path}:")));
    shell.run(&format!("mkdir {path}; touch {path}/a; orch run db.yaml")).ok();
    let reset = format!("orch volume reset {path} --node n1 -p default");
    wait_until("the first stamp", LONG, || stamp_of(&directory).ok_or("there is none".into()));
    shell.run(&reset).code(4).says(&["is not known to lack its data"]);
    let waits = format!("orch status db | grep -F '{reset}'");

    shell.run(&format!("orch stop db --wait; mv {path} {path}.disk; orch start db --detach")).ok();
    shell.wait(&waits);
    shell.run("orch status db").ok().says(&["lacks the data", "mount the disk", ":ro"]);
    shell.run("orch volume recover db").code(1).says(&["db waits for a host path"]);
    shell.wait("orch alert ls | grep VolumeMissing");
    shell.run(&format!("[ ! -e {path} ]; mv {path}.disk {path}")).ok();
    has_rows(&shell, "a");

    shell.run("orch stop db --purge --wait").ok().says(&["has data, and stays on n1"]);
    shell.run(&format!("rm -r {path}; mkdir {path}; touch {path}/b")).ok();
    shell.run("orch run db.yaml --detach").ok();
    shell.wait(&waits);
    shell.wait(&reset);
    has_rows(&shell, "b");
    shell.run("orch restart db").ok();

    // A process would write to whatever is at the path now. The end of a run has the node listed.
    shell.write("run.yaml", "{ job: run, command: 'true', volumes: ['other:d'] }");
    shell.run(&format!("mv {path} {path}.disk; mkdir {path}; orch run run.yaml")).ok();
    shell.wait(&waits);
}

#[test]
fn reverted_servers_start_no_job_on_the_copy_that_a_move_has_left() {
    let (mut cluster, shell) = start();
    cluster.agent("n2", &["--runtime", "process"]);
    let server = cluster.member("s1").data_dir.display().to_string();
    cluster.stop("s1");
    shell.run(&format!("cp -a {server} saved")).ok();
    cluster.start_member("s1");
    shell.wait("orch volume move rows --to n2");
    shell.wait("orch exec db -- touch d/b");

    cluster.stop("s1");
    shell.run(&format!("rm -r {server}; cp -a saved {server}")).ok();
    cluster.start_member("s1");
    shell.wait("orch status db | grep 'orch volume use rows'");
    shell.wait("orch volume status rows | grep 'on n2: present'");
    shell.run("! orch exec db -- true; orch volume use rows --node n2 --yes").ok();
    has_rows(&shell, "a b");
}
