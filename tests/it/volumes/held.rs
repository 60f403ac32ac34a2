//! Data in a host path keeps its replica, and no command takes a job back in time or starts a second
//! writer without consent.

use super::dropped::answering;
use crate::support::Cluster;
use crate::support::shell::Shell;

const AGENT: &[&str] = &["--runtime", "process", "--volume-root", "/"];

/// With the node n1, which is lost soon.
fn start() -> (Cluster, Shell) {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster.agent("n1", AGENT);
    let shell = Shell::admin(&cluster);
    (cluster, shell)
}

/// Writes `NAME.yaml` for a service that runs a script, and has a mount at `d`.
fn write_service(shell: &Shell, name: &str, mount: &str, script: &str) {
    let file = format!(
        "{{ job: {name}, replicas: 1, command: [sh, -c, '{script}'], shutdown_delay: 0s, \
         update: {{ min_healthy: 0s }}, volumes: [{{ target: d, {mount} }}] }}"
    );
    shell.write(&format!("{name}.yaml"), &file);
}

#[test]
fn a_host_path_keeps_its_replica_unless_it_is_shared_or_disposable() {
    let (mut cluster, shell) = start();
    // Paths below /tmp are no data.
    let top = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let top = top.path().display();
    shell.run(&format!("cd {top}; mkdir db cache share")).ok();
    // The agent recognizes a network file system by the name of its source.
    shell.run(&format!("mount -t tmpfs files.example:/share {top}/share")).ok();
    let _share = Unmount(format!("{top}/share"));
    for (name, keys) in [("db", ""), ("cache", "disposable: true"), ("share", "")] {
        write_service(&shell, name, &format!("source: {top}/{name}, {keys}"), "exec sleep 999");
    }
    shell.run("orch run db.yaml cache.yaml share.yaml").ok();
    let stays = format!("the host path {top}/db of db.0 stays on n1");
    shell.wait(&format!("(orch node drain n1 --dry-run || true) | grep -F '{stays}'"));
    cluster.agent("n2", AGENT);

    shell.run("orch node drain n1 --wait").code(1).says(&[&stays]);
    let node_of = |job: &str| cluster.wait_healthy(job, 1)[0]["node"].clone();
    assert_eq!(["db", "cache", "share"].map(node_of), ["n1", "n2", "n2"]);

    shell.run("orch node eligible n1").ok();
    cluster.stop("n1");
    cluster.wait_for_node("n1", "lost");
    shell.wait("orch status db | grep 'its data is on n1, which is lost'");
    shell.run("orch status db").ok().says(&["add disposable: true to its mount"]);
    shell.run("orch node remove n1").code(4).says(&["the data of db.0", "--switched-off"]);
    write_service(&shell, "db", &format!("source: {top}/db, disposable: true"), "exec sleep 999");
    shell.run("orch run db.yaml; orch node remove n1").ok();
    assert_eq!(cluster.wait_healthy("db", 1)[0]["node"], "n2");
}

struct Unmount(String);

impl Drop for Unmount {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").args(["--lazy", &self.0]).status();
    }
}

#[test]
fn a_drain_moves_volumes_and_a_cut_off_host_has_to_be_switched_off() {
    let (mut cluster, shell) = start();
    write_service(&shell, "db", "source: rows", "echo $ORCH_NODE >> d/starts; exec sleep 999");
    write_service(&shell, "notes", "source: notes, move: manual", "exec sleep 999");
    shell.run("orch run db.yaml notes.yaml; orch stop notes --wait").ok();
    cluster.agent("n2", AGENT);
    let left = shell.run("orch node drain n1 --no-move-volumes --wait");
    left.code(1).says(&["volume rows stays on n1", "volume notes stays on n1"]);
    shell.run("orch node drain n1 --wait").code(1).says(&["incomplete for volume notes"]);
    shell.wait("orch exec db -- cat d/starts | xargs | grep -x 'n1 n2'");
    shell.run("orch volume rm notes").code(4).says(&["is the last copy of its data", "--yes"]);
    shell.run("orch volume rm notes --yes; orch node drain n1 --wait").ok().says(&["n1 is empty"]);

    shell.run("orch node eligible n1").ok();
    cluster.stop("n2");
    cluster.wait_for_node("n2", "lost");
    shell.run("orch volume rm rows --node n1").code(4).says(&["is the last copy"]);
    shell.run("orch node remove n2").code(4).says(&["volume rows", "--switched-off"]);
    shell.run(&answering("no", "orch node remove n2")).code(4).says(&["n2 switched off?"]);
    let choose = "orch volume use rows --node n1 --yes";
    shell.run(choose).code(4).says(&["--switched-off n2"]);
    shell.run(&format!("{choose} --switched-off n2")).ok();
    shell.wait("orch exec db -- cat d/starts | xargs | grep -x 'n1 n1'");
}

#[test]
fn no_way_in_returns_a_service_to_an_older_volume_without_a_choice() {
    let (_cluster, shell) = start();
    let write = |volume: &str, script: &str| {
        write_service(&shell, "db", &format!("source: {volume}"), script);
    };
    let has_rows =
        |rows: &str| shell.wait(&format!("orch exec db -- ls d | xargs | grep -x '{rows}'"));
    write("rows", "exec sleep 999");
    shell.run("orch run db.yaml; orch exec db -- touch d/a; orch snapshot save old.snap").ok();
    // A restore is the consent to its volume.
    shell.run("orch volume save rows file; orch volume restore fixed file --node n1").ok();
    write("fixed", "exec sleep 999");
    shell.run("orch run db.yaml; orch exec db -- touch d/b").ok();

    let choose = "orch volume use rows --node n1 -p default";
    let refusal = ["would leave volume fixed on n1", "for volume rows on n1", choose];
    shell
        .run("orch snapshot restore old.snap --dry-run")
        .ok()
        .says(&refusal)
        .says(&["the restore changes jobs: db", "the volumes of job db from fixed to rows"]);
    write("rows", "exec sleep 999");
    for command in [
        "rollback db --yes --accept-empty",
        "run db.yaml --yes --accept-empty",
        "snapshot restore old.snap --yes",
    ] {
        shell.run(&format!("orch {command}")).code(4).says(&refusal);
    }
    has_rows("a b");
    shell.run(&format!("{choose}; orch rollback db")).ok();
    has_rows("a");

    // The earlier consent has ended, and a failure is not reverted over what its version wrote.
    write("fixed", "touch d/c; exit 1");
    shell.run("orch run db.yaml").code(4).says(&["would leave volume rows on n1"]);
    shell.run("sed -i 's/min_healthy: 0s/min_healthy: 2s, deadline: 4s/' db.yaml").ok();
    shell.run("orch volume use fixed --node n1").ok();
    shell.run("orch run db.yaml").code(1).says(&["not reverted", "written to volume fixed"]);
    shell.run("orch inspect db | grep 'source: fixed'").ok();
}
