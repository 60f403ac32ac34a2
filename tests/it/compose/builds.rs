//! Builds with buildx on the engine that also runs the replicas, and the releases that they make.

use super::engine::Images;
use crate::support::Cluster;
use crate::support::docker::require_image;
use crate::support::shell::Shell;

const COMPOSE: &str = "\
services:
  web: &app
    build:
      context: .
      secrets: [npm, token]
      ssh: [deploy=../key]
      additional_contexts: { docs: ../docs, base: 'service:base' }
      cache_to: [type=inline, 'type=local,dest=../cache']
    command: sh /code
    network_mode: none
    stop_signal: SIGKILL
    restart: 'no'
    healthcheck: { test: test -e /up, interval: 1s }
    x-orch: { update: { min_healthy: 0s } }
  nightly:
    <<: *app
    command: cat /code /seen
    x-orch: { trigger: { cron: 0 0 29 2 * } }
  base: { build: { dockerfile_inline: \"FROM IMAGE\\nLABEL MARK\" }, profiles: [base] }
secrets: { npm: { file: ../npm }, token: { environment: TOKEN } }
";

const DOCKERFILE: &str = "\
FROM base
COPY --from=docs page /page
RUN --network=none --mount=type=secret,id=npm --mount=type=secret,id=token \\
    --mount=type=ssh,id=deploy,required \\
    test -S $SSH_AUTH_SOCK && echo $(cat /page /run/secrets/npm /run/secrets/token) >/seen
COPY code /code
";

/// A checkout, and a `docker` that has buildx.
const PREPARE: &str = "\
mkdir -p docs docker/cli-plugins
ln -s \"$(command -v docker-buildx || ls /usr/lib*/docker/cli-plugins/docker-buildx)\" docker/cli-plugins
DOCKER_CONFIG=docker docker buildx version
openssl genrsa -out key 2048
echo docs >docs/page
echo file >npm
git init --quiet app";

#[test]
fn each_release_keeps_its_build_and_its_commit() {
    let project = format!("builds{}", std::process::id());
    let images = Images(format!("built={project}"));
    let mut cluster = Cluster::secure(1);
    cluster.agent("n1", &["--runtime", "docker"]);
    let shell = Shell::admin(&cluster);
    shell.run(PREPARE).ok();
    let file = COMPOSE.replace("IMAGE", require_image()).replace("MARK", &images.0);
    shell.write("app/compose.yaml", &format!("name: {project}\n{file}"));
    shell.write("app/Dockerfile", DOCKERFILE);
    let run = |line: &str| {
        shell.run(&format!(
            "export DOCKER_CONFIG=$PWD/docker TOKEN=variable ORCH_PROJECT={project}; cd app; {line}"
        ))
    };
    let commit = |name: &str, code: &str| {
        shell.write("app/code", &format!("# {name}\n{code}\n"));
        run(&format!(
            "git add .; git -c user.name=ci -c user.email=ci@example.org commit -m {name}"
        ))
        .ok();
    };
    let serves = "touch /up; exec sleep 1000";
    let expect_code = |name: &str| {
        run("orch exec web -- cat /code").ok().says(&[name]);
        run("orch runs start nightly >&2; orch logs nightly --tail 3")
            .ok()
            .says(&[name, "docs file variable"]);
    };

    commit("First", serves);
    run("orch run").ok().says(&["built 2 images for base, web, nightly", "release 1 of"]);
    assert_eq!(run("orch secret ls -o json").ok().stdout.trim(), "[]");
    let containers = || run("orch ps web -o json").ok().json()[0]["container_id"].take();
    let first = containers();
    let again = run("orch run --build; test -s ../cache/index.json").ok().says(&["sent 0"]);
    assert_eq!(containers(), first, "{again}");

    commit("Second", serves);
    let unbuilt = run("orch run").ok().stderr;
    let last = unbuilt.lines().last().unwrap();
    assert!(last.starts_with("no new code") && last.contains("\"First\""), "{unbuilt}");
    run("orch run --build").ok();
    for status in ["orch status", "orch status web"] {
        let text = run(status).ok().stdout;
        let head = text.lines().next().unwrap();
        assert!(head.starts_with("release 2") && head.contains("\"Second\""), "{text}");
    }

    commit("Broken", "exit 1");
    run("orch run --build").code(1).says(&["undoing it as release 4"]);
    expect_code("Second");
    run("orch release undo --yes").ok().says(&["undoes it already"]);
    run("orch scale web=2 --wait; orch run").ok().says(&["no new code", "\"Second\""]);

    run("sed -i 's/interval: 1s/interval: 900ms/' compose.yaml; orch run; orch status")
        .ok()
        .says(&["\"Broken\" with uncommitted changes; the code is of commit"]);

    run("orch release undo --to 1").ok().says(&["return to release 1", "2 of 2 healthy"]);
    expect_code("First");
    let newest = run("orch release ls -o json").ok().json()[0].take();
    assert_eq!((&newest["live"], &newest["commit"]["subject"]), (&true.into(), &"First".into()));
    run("orch stop web --wait; orch release undo --to 2 --dry-run")
        .ok()
        .says(&["web is stopped, and starts again", "--except web"]);
}
