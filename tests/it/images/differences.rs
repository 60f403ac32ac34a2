//! Nodes whose engines have different images under one name, or none.

use std::path::Path;

use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, docker_at, make_image};
use crate::support::shell::Shell;

/// Each engine has a network of its own, in which no registry listens.
const NAME: &str = "127.0.0.1:9/app:1";
const TASK: &str = "command: [sleep, '1000'], stop_signal: SIGKILL, network_mode: none";

#[test]
fn another_image_under_a_name_is_noticed_by_plan_status_and_move() {
    let engines = [Engine::start(), Engine::start()];
    let [one, two] = engines.each_ref().map(Engine::socket);
    let mut cluster = Cluster::secure(1);
    for (node, socket) in [("n1", &one), ("n2", &two)] {
        make_image(Some(socket)).unwrap();
        cluster.agent(node, &["--docker-socket", &socket.display().to_string()]);
    }
    let shell = Shell::admin(&cluster);
    let host = |socket: &Path| format!("DOCKER_HOST=unix://{}", socket.display());
    let build = |socket: &Path, code: u32| {
        shell.write("Dockerfile", &format!("FROM {IMAGE}\nENV CODE={code}\n"));
        shell.run(&format!("{} docker build -t {NAME} .", host(socket))).ok();
        docker_at(Some(socket), &["image", "inspect", "-f", "{{.Id}}", NAME]).unwrap()
    };
    let service =
        format!("image: '{NAME}', {TASK}, shutdown_delay: 0s, update: {{ min_healthy: 0s }}");
    let push = format!("orch image push {NAME}");

    let first = build(&one, 1);
    let job = format!("{{ job: web, per: node, {service} }}");
    shell.write("web.yaml", &job);
    shell.run("orch plan web.yaml").ok().says(&["is missing on n2, and can't be pulled", &push]);
    shell.run("orch run web.yaml --detach").ok();
    shell.wait("orch status web 2>&1 | grep 'is missing on n2, and'");
    shell.run("orch stop web --purge").ok();

    build(&two, 2);
    let differs = ["differs between nodes", push.as_str()];
    shell.write("web.yaml", &job.replace("job: web", "job: mixed"));
    shell.run("orch plan web.yaml").ok().says(&differs);
    shell.run("orch run web.yaml").ok().says(&differs);
    shell.run("orch status mixed").ok().says(&differs);

    // The same content has another ID in each engine.
    assert_ne!(build(&two, 1), first);
    for line in ["orch restart mixed", "orch status mixed", "orch plan web.yaml"] {
        let output = shell.run(line).ok().to_string();
        assert!(!output.contains("between nodes"), "{output}");
    }

    let placement = "placement: { prefer: [{ 'node.name == n1': 100 }] }";
    let job = format!("{{ job: db, replicas: 1, {service}, {placement}, volumes: ['data:/d'] }}");
    shell.write("db.yaml", &job);
    shell.run("orch run db.yaml").ok();
    shell.run("orch volume move data --to n2 --dry-run").ok();
    build(&two, 2);
    let moved = shell.run("orch volume move data --to n2").ok();
    moved.says(&["would change", &format!("on n1, run {push}, then orch restart")]);
    shell.run("orch node drain n2 --move-volumes").ok().says(&["was built or loaded on n2"]);
}
