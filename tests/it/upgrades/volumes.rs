//! A cluster of release 0.3.0 with every kind of volume is upgraded, and no task moves or waits.

use std::path::PathBuf;

use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, make_image};
use crate::support::shell::Shell;

#[test]
#[ignore = "needs release 0.3.0; scripts/test --slow upgrade runs it"]
fn no_task_with_a_volume_moves_or_waits() {
    let old = PathBuf::from(std::env::var_os("ORCH_OLD_BINARY").expect("ORCH_OLD_BINARY"));
    let engines = [Engine::start(), Engine::start()];
    let mut cluster = Cluster::empty();
    cluster.set_secure(true);
    cluster.add_server("s1", &[]);
    cluster.set_binary("s1", Some(old.clone()));
    cluster.start_member("s1");
    for (node, engine) in ["n1", "n2"].into_iter().zip(&engines) {
        make_image(Some(&engine.socket())).unwrap();
        let socket = engine.socket().display().to_string();
        cluster.add_agent(
            node,
            &["--docker-socket", &socket, "--volume-root", "/tmp", "--allow-privileged"],
        );
        cluster.set_binary(node, Some(old.clone()));
        cluster.start_member(node);
    }
    let shell = Shell::admin(&cluster);
    // Each release has its own command line.
    let old_orch = &old.display().to_string();
    let idle = "command: [sleep, '1000'], stop_signal: SIGKILL, shutdown_delay: 0s, update: { min_healthy: 0s }";
    let service = |program: &str, name: &str, node: &str, keys: &str| {
        let file = format!(
            "{{ job: {name}, {idle}, placement: {{ prefer: [{{ 'node.name == {node}': 100 }}] }}, {keys} }}"
        );
        shell.write("job.yaml", &file);
        shell.run(&format!("{program} run job.yaml")).ok();
    };
    let driver =
        "{ source: memory, target: /m, volume: { driver_opts: { type: tmpfs, device: tmpfs } } }";
    for (name, keys) in [
        ("db", "replicas: 1, volumes: ['db:/d']".to_owned()),
        ("reader", "replicas: 1, volumes: ['db:/d:ro']".to_owned()),
        ("many", "replicas: 3, volumes: ['many:/d']".to_owned()),
        ("logs", "per: node, volumes: ['logs:/d']".to_owned()),
        (
            "others",
            format!(
                "replicas: 1, volumes: [{driver}, '/tmp:/h:ro', {{ type: volume, target: /a }}]"
            ),
        ),
        ("purged", "replicas: 1, volumes: ['kept:/d']".to_owned()),
    ] {
        service(old_orch, name, "n1", &format!("image: {IMAGE}, {keys}"));
    }
    service(old_orch, "notes", "n2", "replicas: 1, volumes: ['notes:db']");
    let run_on = |program: &str, node: &str| {
        let keys = format!(
            "image: {IMAGE}, command: ['true'], volumes: ['cache:/c'], placement: {{ require: ['node.name == {node}'] }}"
        );
        shell.write("job.yaml", &format!("{{ job: build, {keys} }}"));
        shell.run(&format!("{program} run job.yaml; {program} stop build --purge --wait")).ok();
    };
    ["n1", "n2"].into_iter().for_each(|node| run_on(old_orch, node));
    shell.run(&format!("{old_orch} exec purged -- touch /d/rows")).ok();
    shell.run(&format!("{old_orch} stop purged --purge --wait")).ok();
    let tasks = |program: &str| {
        let jobs = ["db", "reader", "many", "logs", "others", "notes"].into_iter();
        let rows = jobs.flat_map(|job| cluster_rows(&shell, program, job));
        rows.collect::<Vec<_>>()
    };
    let before = tasks(old_orch);

    shell.run(&format!("{old_orch} snapshot save old.snap")).ok();

    for member in ["s1", "n1", "n2"] {
        cluster.stop(member);
        cluster.set_binary(member, None);
        cluster.start_member(member);
    }
    shell.wait("orch volume status notes | grep 'on n2: present'");
    service("orch", "purged", "n2", &format!("image: {IMAGE}, replicas: 1, volumes: ['kept:/d']"));
    shell.run("orch exec purged -- ls /d/rows").ok();
    shell.run("orch volume status cache").ok().says(&["was on several nodes before the upgrade"]);
    assert_eq!(tasks("orch"), before);
    ["n1", "n2"].into_iter().for_each(|node| run_on("orch", node));
    // The snapshot has the old release of each agent.
    shell.run("orch snapshot restore old.snap --yes; orch volume save notes notes.tar.gz").ok();
    for job in ["db", "reader", "many", "logs", "others", "notes"] {
        shell.run(&format!("orch restart {job}; orch stop {job} --purge --wait")).ok();
    }
}

fn cluster_rows(shell: &Shell, program: &str, job: &str) -> Vec<String> {
    let rows = shell.run(&format!("{program} ps {job} -o json")).ok().json();
    let describe = |row: &serde_json::Value| {
        format!("{} {} {} {}", row["id"], row["state"], row["restarts"], row["container_id"])
    };
    rows.as_array().unwrap().iter().map(describe).collect()
}
