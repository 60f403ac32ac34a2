//! The procedures of `volumes.md` as they stand there, between two engines.

use crate::engine::Engine;
use crate::support::docker::{Volumes, docker_at, make_image, require_image};
use crate::support::shell::Shell;
use crate::support::{Cluster, program};

#[test]
fn databases_move_to_another_node_and_are_backed_up() {
    let key = format!("moved{}", std::process::id());
    let _volumes = Volumes(key.clone());
    let page = include_str!("../../../src/manual/volumes.md").replace("data", &key);
    let block = |part: &str| {
        let found = page.split("```").skip(1).step_by(2).find(|block| block.contains(part));
        found.unwrap().split_once('\n').unwrap().1
    };
    let engine = Engine::start();
    let socket = engine.socket();
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &[]);
    let shell = Shell::admin(&cluster);
    let task =
        format!("image: {}, command: [sleep, '1000'], stop_signal: SIGKILL", require_image());
    let write_files = |placement: &str, deploy: &str| {
        let db = "job: db, replicas: 1, shutdown_delay: 0s, update: { min_healthy: 0s }";
        shell.write(
            "db.yaml",
            &format!("{{ {db}, {task}, volumes: ['db-{key}:/d'], {placement} }}"),
        );
        let compose = format!(
            "name: shop\nvolumes: {{ {key}: }}\nservices:\n  app: {{ {task}, {deploy} }}\n  \
             db: {{ {task}, volumes: ['{key}:/d'], {deploy} }}\n"
        );
        shell.write("compose.yaml", &compose);
    };
    write_files("", "");
    shell.run("orch run --detach db.yaml; orch run --detach compose.yaml").ok();
    for job in ["db", "shop/db"] {
        shell.wait(&format!("orch exec {job} -- sh -c 'echo {job} > /d/rows'"));
    }

    cluster.agent("n2", &["--docker-socket", &socket.display().to_string()]);
    let inline = |key: &str| page.split('`').find(|text| text.starts_with(key)).unwrap();
    write_files(inline("placement:"), inline("deploy:"));
    let (copy, start) = block("orch run db.yaml").trim().rsplit_once('\n').unwrap();
    shell.run(copy).ok().says(&["stay with their data on n1"]);
    assert_eq!(docker_at(Some(&socket), &["images", "--all", "--quiet"]).unwrap(), "");
    make_image(Some(&socket)).unwrap();
    shell.run(start).ok();
    shell.run(&format!("{} --detach", block("orch run compose.yaml").trim())).ok();
    for job in ["db", "shop/db"] {
        let read = "sh -c 'echo $ORCH_NODE $(cat /d/rows)'";
        shell.wait(&format!("orch exec {job} -- {read} | grep -x 'n2 {job}'"));
    }
    shell.run(&format!("orch volume rm db-{key}")).code(2).says(&["--node n1", "--node n2"]);
    shell.run(&format!("orch volume rm db-{key} shop_{key} --node n1")).ok();
    shell.wait("orch volume ls -o json -p shop | grep '\"size\": *8'");

    let directory = cluster.path().join("backup").display().to_string();
    // A job can save them with its own identity.
    let job = format!(
        "job: backup\nproject: shop\ntrigger: {{ cron: '30 2 * * *' }}\nidentity: true\n\
         command: [{}, volume, save, --all, {directory}/today]\n",
        program().display()
    );
    shell.write("backup.yaml", &job);
    shell
        .run("orch role put saver read:job exec:job; orch role bind saver job:backup -p shop")
        .ok();
    shell.run("orch run backup.yaml; orch runs start backup -p shop").ok();
    shell.wait(&format!("tar xOf {directory}/*/shop_{key}@n2.tar.gz | grep shop/db"));
    assert_eq!(shell.run(&format!("ls {directory}/*")).stdout.lines().count(), 1);
}
