//! An application goes from a builder's engine to nodes that have never had its image.

use super::wait_for_files;
use crate::engine::Engine;
use crate::support::Cluster;
use crate::support::docker::{IMAGE, docker_at, make_image};
use crate::support::shell::Shell;

const COMPOSE: &str = "\
name: shop
volumes: { data: }
services:
  migrate:
    <<: &common { build: code, volumes: ['data:/d'], network_mode: none, stop_signal: SIGKILL }
    command: cp /code /d/schema
  app:
    <<: *common
    command: sh -c 'cp /d/schema /seen; exec sleep 1000'
    healthcheck: { test: test -e /seen, interval: 1s }
    depends_on: { migrate: { condition: service_completed_successfully } }
    x-orch: { update: { min_healthy: 0s } }
";

const WORKFLOW: &str = "\
job: check
project: shop
steps:
  read:
    image: 'tool:1'
    pull_policy: never
    run: grep -x three /code
    placement: { require: ['node.name == n2'] }
";

#[test]
fn a_build_reaches_each_node_also_after_the_loss_of_its_server() {
    let [builder, first, second] = std::thread::scope(|scope| {
        let starts: [fn() -> Engine; 3] = [Engine::start_builder, Engine::start, Engine::start];
        starts.map(|start| scope.spawn(start)).map(|thread| thread.join().unwrap())
    });
    make_image(Some(&builder.socket())).unwrap();
    let mut cluster = Cluster::secure(3);
    cluster.agent("n1", &["--docker-socket", &first.socket().display().to_string()]);
    let shell = Shell::admin(&cluster);
    shell.run("mkdir code").ok();
    shell.write("code/Dockerfile", &format!("FROM {IMAGE}\nCOPY code /code\n"));
    shell.write("compose.yaml", COMPOSE);
    shell.write("check.yaml", WORKFLOW);
    let laptop = format!(
        "export DOCKER_HOST=unix://{} ORCH_ADDR=https://{}",
        builder.socket().display(),
        cluster.api_address("s2")
    );
    let build = format!("{laptop}; orch run --build compose.yaml --timeout 100s");

    shell.write("code/code", "one\n");
    shell.run(&build).ok().says(&["built 1 image for migrate, app", "app version 1 is up"]);
    wait_for_files(&shell, "shop/app", "/code /seen", "one one");
    let tags =
        docker_at(Some(&first.socket()), &["images", "--format", "{{.Repository}}"]).unwrap();
    assert!(tags.lines().all(|tag| tag.starts_with("orch.invalid/shop/")), "{tags}");
    shell.run(&build).ok().says(&["sent 0", "unchanged: "]);

    // The service starts after the migration of its own build.
    shell.write("code/code", "two\n");
    shell.run(&build).ok().says(&["changes: the image", "app version 2 is up"]);
    wait_for_files(&shell, "shop/app", "/code /seen", "two two");

    // All pushes went to s2.
    shell.write("code/code", "three\n");
    shell
        .run(&format!("{laptop}; docker build -t tool:1 code; orch image push tool:1 -p shop"))
        .ok();
    cluster.wipe("s2");
    cluster.wait_for_voters(2);
    cluster.agent("n2", &["--docker-socket", &second.socket().display().to_string()]);
    shell.run("orch run check.yaml --timeout 100s").ok().says(&["check.1 has succeeded"]);

    // A move keeps the image of the version, whatever its name stands for by then.
    shell.run(&format!("{laptop}; docker save -o tool.tar tool:1")).ok();
    shell.run("orch image push shop-app --file tool.tar -p shop").ok();
    shell.run("orch volume move shop_data --to n2").ok().says(&["moved from n1 to n2"]);
    assert_eq!(cluster.wait_healthy("shop/app", 1)[0]["node"], "n2");
    wait_for_files(&shell, "shop/app", "/code /seen", "two two");
}
