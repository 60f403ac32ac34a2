//! A job does not start on the empty directory below a disk that is not mounted.

use std::process::Command;

use crate::support::Cluster;
use crate::support::shell::Shell;

/// A directory that stands for a disk; unmounted when dropped.
pub(super) struct BindMount(String);

impl BindMount {
    pub(super) fn new(shell: &Shell, from: &str, to: &str) -> Self {
        shell.run(&format!("mount --bind {from} {to}")).ok();
        Self(to.to_owned())
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["--lazy", self.0.as_str()]).output();
    }
}

#[test]
fn a_process_waits_for_the_disk_to_which_its_files_were_moved() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_environment("s1", "ORCH_TEST_MISSING_VOLUME_MS", Some("200"));
    cluster.start_member("s1");
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    let volume = cluster.member("n1").data_dir.join("volumes/data").display().to_string();
    let has_starts =
        |count: u32| shell.wait(&format!("[ $(cat {volume}/starts | wc -l) = {count} ]"));
    cluster.submit(
        "job: db\nreplicas: 1\nshutdown_delay: 0s\nupdate: { min_healthy: 0s }\n\
         command: [sh, -c, 'echo >> db/starts; exec sleep 999']\nvolumes: ['data:db']\n",
    );
    has_starts(1);
    // A backup or save compares with the identity that the leader has recorded.
    shell.run("orch stop db --wait; orch volume save data a; orch volume restore data a").ok();

    shell.run(&format!("mkdir disk; mv {volume}/starts disk")).ok();
    let disk = BindMount::new(&shell, "disk", &volume);
    shell.run("orch restart db --detach").ok();
    has_starts(2);
    shell.run("orch stop db --wait").ok();

    drop(disk);
    shell.run("! orch volume save data b").ok().says(&["not the one with its data"]);
    shell.run("orch restart db --detach").ok();
    shell.wait("orch status db | grep 'may not be mounted'");
    shell.run(&format!("[ ! -e {volume}/starts ]")).ok();

    let _disk = BindMount::new(&shell, "disk", &volume);
    has_starts(3);
    shell.run("orch stop db --purge --wait").ok();
}
