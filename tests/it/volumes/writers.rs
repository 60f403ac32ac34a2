//! A database has one writer: beside another service, in an update, and after its node is lost.

use crate::support::Cluster;
use crate::support::shell::Shell;

#[test]
fn a_database_never_has_two_writers() {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    // A second server finds the lock taken, and leaves a file.
    let serve = "cd d; touch PG_VERSION; exec 9>lock; flock -n 9 || touch twice; exec sleep 999";
    for name in ["db", "pg"] {
        let file = format!(
            "{{ job: {name}, replicas: 1, command: [sh, -c, '{serve}'], volumes: ['data:d'], \
             shutdown_delay: 0s, update: {{ order: start-first, min_healthy: 0s }} }}"
        );
        shell.write(&format!("{name}.yaml"), &file);
    }
    shell.run("orch run db.yaml").ok().says(&["with start-first, two allocations"]);
    // A disk is recognized on another node by its identity, which a restore records for certain.
    shell.run("orch stop db --wait; orch volume save data a; orch volume restore data a").ok();
    shell.run("orch start db").ok();
    for command in ["plan", "run --detach"] {
        shell.run(&format!("orch {command} pg.yaml")).code(4).says(&["db writes to volume data"]);
    }
    shell.run("orch run --detach db.yaml pg.yaml").ok();
    shell.wait("orch status pg | grep 'has a PostgreSQL database, and db.0 .* is its writer'");
    shell.wait("orch status db | grep 'updates are stop-first'");
    shell.run("orch restart db").ok().says(&["updates are stop-first"]);
    shell.run("orch stop db --wait").ok().says(&["db has stopped"]);
    cluster.wait_healthy("pg", 1);
    shell.wait("orch volume status data | grep 'on n1: present'");

    // The host returns as another node, and the job under another name.
    cluster.kill("n1");
    let stopped = shell.run("orch stop --file pg.yaml --purge --wait");
    stopped.code(1).says(&["it may still run on n1, which is lost"]);
    shell.run("orch node remove n1 --switched-off").ok();
    cluster.add_agent("n2", &["--runtime", "process"]);
    let [old, new] = ["n1", "n2"].map(|name| cluster.member(name).data_dir.display().to_string());
    shell.run(&format!("mkdir -p -m 711 {new}; mv {old}/volumes {new}")).ok();
    cluster.start_member("n2");
    shell.run("orch start db --detach").ok();
    shell.wait(
        "orch status db | grep 'a process of the former node n1 still writes to volume data'",
    );
    shell.run("eval \"$(orch status db | grep -o 'kill [0-9]*' | head -n 1)\"").ok();
    cluster.wait_healthy("db", 1);
    shell.run(&format!("[ ! -e {new}/volumes/data/twice ]; orch stop db --purge --wait")).ok();
}
