//! A database never starts empty by accident.

use crate::engine::Engine;
use crate::support::docker::{IMAGE, docker_at, make_image};
use crate::support::shell::Shell;
use crate::support::{Cluster, SmallDisk};

fn quick_cluster() -> Cluster {
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.server("s1", &["--node-timeout", "4s"]);
    cluster
}

/// The programs of the host's PostgreSQL.
pub(crate) fn postgres() -> String {
    let versions =
        std::fs::read_dir("/usr/lib/postgresql").expect("PostgreSQL; scripts/test installs it");
    let found = versions
        .map(|version| version.unwrap().path().join("bin"))
        .find(|bin| bin.join("initdb").exists());
    found.unwrap().display().to_string()
}

/// The mounts with which a container can run those programs, each followed by a comma.
pub(crate) fn system_mounts() -> String {
    let system = ["/usr", "/lib", "/lib64", "/etc/passwd"]
        .into_iter()
        .filter(|path| std::fs::exists(path).unwrap());
    system.map(|path| format!("'{path}:{path}:ro', ")).collect()
}

#[test]
fn postgresql_keeps_its_rows_or_waits() {
    let engines = [Engine::start(), Engine::start()];
    let sockets = engines.each_ref().map(Engine::socket);
    let mut cluster = quick_cluster();
    for (node, socket) in ["n1", "n2"].into_iter().zip(&sockets) {
        make_image(Some(socket)).unwrap();
        let socket = socket.display().to_string();
        cluster.agent(
            node,
            &["--runtime", "docker", "--docker-socket", &socket, "--volume-root", "/"],
        );
    }
    let shell = Shell::admin(&cluster);
    let bin = postgres();
    let system = system_mounts();
    let serve = format!(
        "[ -e /d/pg ] || {bin}/initdb -N -U db /d/pg; exec {bin}/postgres -D /d/pg -k /tmp -h '' -F"
    );
    let write = |name: &str, placement: &str| {
        // The image's /www is writable for all, and so is a new volume there.
        let file = format!(
            "job: {name}\nimage: {IMAGE}\nreplicas: 1\nuser: nobody\nstop_signal: SIGINT\n\
             shutdown_delay: 0s\nupdate: {{ min_healthy: 0s }}\ncommand: [/bin/sh, -c, \"{serve}\"]\n\
             volumes: [{system}'data:/d']\nplacement: {{ {placement} }}\n"
        );
        shell.write(
            "db.yaml",
            &file.replace("/d/", "/www/").replace(":/d'", ":/www'").replace("nobody", "'65534'"),
        );
    };
    let sql = |job: &str, text: &str| {
        format!("orch exec {job} -- {bin}/psql -h /tmp -U db -Atqc '{text}' postgres")
    };
    let has_rows = |job: &str, node: &str, count: u32| {
        shell.wait(&format!("{} | grep -x {count}", sql(job, "select count(*) from t")));
        shell
            .run(&format!("orch status {job}"))
            .says(&[&format!("volume: data on {node}, present")]);
    };
    let waits = |why: &str| shell.wait(&format!("orch status pg | grep '{why}'"));
    let insert = "insert into t select generate_series(1, 3)";
    let on_n2 = "prefer: [{ 'node.name == n2': 100 }]";

    write("db", "prefer: [{ 'node.name == n1': 100 }]");
    shell.run("orch run --detach db.yaml").ok();
    shell.wait(&sql("db", &format!("create table t (i int); {insert}")));

    // A purge, a backup and a scheduled job, which would all rather run on n2.
    write("db", on_n2);
    shell.run("orch stop db --purge --wait; orch run --detach db.yaml").ok();
    has_rows("db", "n1", 3);
    let reader = format!(
        "image: {IMAGE}, command: [ls, /v/pg/PG_VERSION], volumes: ['data:/v:ro'], placement: {{ {on_n2} }}"
    );
    shell.write("backup.yaml", &format!("{{ job: backup, {reader} }}"));
    shell.write(
        "nightly.yaml",
        &format!("{{ job: nightly, trigger: {{ cron: '0 0 1 1 *' }}, {reader} }}"),
    );
    shell.run("orch run backup.yaml; orch run nightly.yaml; orch runs start nightly").ok();

    // Another name, while the old one still runs.
    write("pg", on_n2);
    shell.run("orch plan db.yaml || true").says(&["db writes to volume data too"]);
    shell.run("orch stop db; orch run --detach db.yaml").ok();
    has_rows("pg", "n1", 3);
    shell
        .run("sed 's/replicas: 1/replicas: 3/' db.yaml > three.yaml; orch plan three.yaml || true")
        .says(&["per_replica: true", "2 replicas get a new, empty copy"]);

    // A snapshot from before a move.
    write("pg", "require: ['node.name == n2']");
    shell
        .run("orch snapshot save old.snap; orch stop pg --wait; orch volume save data data.tar.gz")
        .ok();
    shell.run("orch volume restore data data.tar.gz --node n2; orch run --detach db.yaml").ok();
    shell.wait(&sql("pg", insert));
    shell.run("orch snapshot restore old.snap --yes").ok();
    has_rows("pg", "n2", 6);

    // A host is installed again.
    shell.run("orch volume rm data --node n1 --yes").ok();
    cluster.wipe("n2");
    for id in docker_at(Some(&sockets[1]), &["ps", "--all", "--quiet"]).unwrap().lines() {
        docker_at(Some(&sockets[1]), &["rm", "--force", id]).unwrap();
    }
    docker_at(Some(&sockets[1]), &["volume", "rm", "data"]).unwrap();
    cluster.wait_for_node("n2", "lost");
    shell.run("orch volume ls").code(1).says(&["unreachable"]);
    cluster.start_member("n2");
    waits("volume data is missing on n2");
    shell.wait("orch alert ls | grep VolumeMissing");
    assert_eq!(docker_at(Some(&sockets[1]), &["volume", "ls", "--quiet"]).unwrap(), "");
    shell.run("orch volume save --all saved").code(1).says(&["no longer on n2"]);
    shell.run("orch volume restore data data.tar.gz").ok();
    has_rows("pg", "n2", 3);

    // Its node is removed.
    cluster.kill("n2");
    cluster.wait_for_node("n2", "lost");
    shell
        .run("orch node remove n2 --switched-off")
        .ok()
        .says(&["n2 had the only copy of volume data"]);
    waits("was on n2, which was removed");
    shell.run("orch volume rm data --yes").code(4).says(&["pg waits for the data"]);
    shell.run("orch volume reset data").ok();
    shell.wait(&format!(
        "{} | grep -x 0",
        sql("pg", "select count(*) from pg_tables where tablename = $$t$$")
    ));
}

#[test]
fn a_host_that_returns_as_another_node_does_not_run_its_database_twice() {
    let engine = Engine::start();
    let socket = engine.socket();
    make_image(Some(&socket)).unwrap();
    let mut cluster = quick_cluster();
    let flags = ["--runtime", "docker", "--docker-socket", socket.to_str().unwrap()];
    cluster.agent("n1", &flags);
    cluster.submit(&format!(
        "{{ job: db, replicas: 1, image: {IMAGE}, command: sleep 999, stop_signal: SIGKILL, \
         volumes: ['data:/d'] }}"
    ));
    let shell = Shell::admin(&cluster);
    shell.wait("orch exec db -- touch /d/rows");
    // After a restore, its identity is recorded for certain.
    shell.run("orch stop db --wait; orch volume save data a; orch volume restore data a").ok();
    shell.run("orch restart db --detach").ok();
    cluster.wait_healthy("db", 1);
    let old = docker_at(Some(&socket), &["ps", "--quiet"]).unwrap();
    cluster.kill("n1");
    cluster.wait_for_node("n1", "lost");
    shell.run("orch node remove n1 --switched-off").ok();
    cluster.agent("n2", &flags);
    shell.wait("orch status db | grep 'former node n1 still writes to volume data'");
    docker_at(Some(&socket), &["kill", old.trim()]).unwrap();
    shell.wait("orch exec db -- ls /d/rows");
}

#[test]
fn the_volumes_of_processes_are_listed_saved_restored_and_checked() {
    let mut cluster = quick_cluster();
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    shell.write(
        "notes.yaml",
        "job: notes\nreplicas: 2\nshutdown_delay: 0s\nupdate: { min_healthy: 0s }\n\
         command: [sh, -c, 'echo $ORCH_INDEX >> db/starts; while :; do date +%N > db/now; sleep 0.1; done']\n\
         volumes: [{ source: notes, target: db, per_replica: true }]\n",
    );
    let starts = |index: u32, count: u32| {
        shell.wait(&format!("orch exec notes.{index} -- cat db/starts | wc -l | grep -x {count}"));
    };
    shell.run("orch run notes.yaml").ok().says(&["2 replicas get a new, empty copy"]);
    [0, 1].into_iter().for_each(|index| starts(index, 1));
    shell.wait("orch volume status notes | grep -c 'on n1: present' | grep -x 2");
    shell.run("orch volume save --all saved; tar xOf saved/notes@n1.tar.gz volume/starts").ok();
    // They were paused, and continue.
    shell.wait("[ $(orch exec notes.0 -- cat db/now) != $(orch exec notes.0 -- cat db/now) ]");
    shell.run("orch volume rm notes").code(4).says(&["in use by notes"]);

    // As after "Majority lost" without the step for volumes.
    let volumes = cluster.member("n1").data_dir.join("volumes").display().to_string();
    shell
        .run(&format!(
            "orch stop notes --purge --wait; mv {volumes} old; orch run --detach notes.yaml"
        ))
        .ok();
    shell.wait("orch status notes | grep 'volume notes is missing on n1'");
    shell.run(&format!("[ ! -e {volumes}/notes ]; mv old {volumes}")).ok();
    cluster.restart("n1");
    [0, 1].into_iter().for_each(|index| starts(index, 2));

    // Somebody makes it again, empty, whether the leader has noticed or not.
    shell.run(&format!("orch stop notes --wait; rm -r {volumes}/notes")).ok();
    let save = format!("mkdir {volumes}/notes; orch volume save --all saved");
    shell.run(&save).code(1).says(&["warning: notes on n1: ", "1 of 2 volumes were not saved"]);
    shell.run("orch volume restore notes saved/notes@n1.tar.gz").ok();
    let mounted = SmallDisk::mount(format!("{volumes}/orch-copy-1.notes/share").as_ref(), "1m");
    shell.run("! orch volume rm orch-copy-1.notes --yes").ok().says(&["share; unmount it first"]);
    drop(mounted);
    shell.run("orch volume rm orch-copy-1.notes --yes; orch restart notes").ok();
    starts(0, 2);
    starts(1, 1);
    shell.run("orch stop notes --purge --wait").ok();
}

#[test]
fn a_process_that_is_starting_another_is_paused() {
    let mut cluster = quick_cluster();
    cluster.agent("n1", &["--runtime", "process"]);
    let shell = Shell::admin(&cluster);
    // The child opens this pipe before its program starts, and the parent waits for that.
    let pipe = cluster.path().join("pipe").display().to_string();
    shell.run(&format!("mkfifo {pipe}")).ok();
    let script = format!(
        "import os; os.posix_spawnp('sleep', ['sleep', '999'], {{}}, \
         file_actions=[(os.POSIX_SPAWN_OPEN, 5, '{pipe}', os.O_RDONLY, 0)]); os.wait()"
    );
    cluster.submit(&format!(
        "{{ job: db, replicas: 1, command: [/usr/bin/python3, -c, {script:?}], volumes: ['data:d'] }}"
    ));
    cluster.wait_healthy("db", 1);
    let find = format!("pgrep --full '^/usr/bin/python3 .*{pipe}'");
    shell.wait(&format!("{find} --count | grep -x 2"));
    let _writer = shell
        .start(&format!("sh -c \"until {find} --runstates T; do sleep 0.05; done; : > {pipe}\""));
    shell.run("orch volume save data data.tar.gz").ok();
}
