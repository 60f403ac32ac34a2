//! Which image a version runs after its name has moved, and which images an agent removes.

use super::{compose, container, containers, run};
use crate::registries::Registry;
use crate::support::Cluster;
use crate::support::built_image::BuiltImage;
use crate::support::docker::{docker, require_image, wait_for_removal};

#[test]
fn a_rebuild_replaces_compose_services_and_a_revert_has_the_old_image() {
    let image = BuiltImage::unique();
    let cluster = Cluster::single("docker");
    let name = &image.name;
    let early = compose(
        &cluster,
        &format!("  early: {{ image: '{name}', restart: 'no', network_mode: none }}\n"),
    );
    run(&cluster, &early).code(1);
    let first = image.build(&["ENV CODE=1", "VOLUME /data"]);
    run(&cluster, &early).ok();
    let file = compose(
        &cluster,
        &format!(
            "  migrate: {{ image: '{name}', command: env, network_mode: none }}
  app:
    image: '{name}'
    network_mode: none
    restart: 'no'
    depends_on: {{ migrate: {{ condition: service_completed_successfully }} }}
"
        ),
    );
    let job = cluster.job_file(&format!(
        "job: web\nreplicas: 1\nimage: {name}\nnetwork_mode: none\nupdate: {{ min_healthy: 0s }}\n"
    ));
    cluster.orch(&["run", "--detach", &job]).ok();
    run(&cluster, &file).ok();
    cluster.wait_healthy("web", 1);
    cluster.orch(&["status", "web"]).ok().says(&[&first[7..19]]);
    cluster.orch(&["plan", &file]).ok().says(&["app: no changes"]);

    let second = image.build(&["ENV CODE=2"]);
    let change = format!("{} -> {}", &first[7..19], &second[7..19]);
    cluster.orch(&["plan", &file]).ok().says(&["app: version 1 to 2", &change]);
    run(&cluster, &file).ok().says(&["app version 2 is up"]);
    assert_eq!(container(&cluster, "app")["Image"], second);
    cluster.orch(&["history", "app"]).ok().says(&["version 2, image changed"]);

    // A job file stays as it is, also in a further replica.
    run(&cluster, &job).ok().says(&["web version 1 is up"]);
    cluster.orch(&["scale", "web=2"]).ok();
    assert!(containers(&cluster, "web", 2).iter().all(|one| one["Image"] == first));
    cluster.orch(&["run", &job, "--pull"]).ok().says(&["web version 3 is up"]);
    assert_eq!(container(&cluster, "web")["Image"], second);
    cluster.orch(&["run", &job, "--pull"]).ok().says(&["web version 3 is up"]);

    image.build(&["CMD [\"false\"]"]);
    cluster.orch(&["restart", "app"]).code(1).says(&["reverted to version 2: 1 of 1 ready"]);
    assert_eq!(container(&cluster, "app")["Image"], second);
}

#[test]
fn a_digest_is_pulled_again_and_only_unused_images_of_the_agent_are_removed() {
    let registry = Registry::start();
    let image = BuiltImage::new(registry.image(), "SIGKILL");
    let foreign = BuiltImage::unique();
    let publish = |line: &str| {
        let id = image.build(&[line]);
        registry.push();
        docker(&["rmi", "--force", "--no-prune", &id]).unwrap();
        id
    };
    let mut cluster = Cluster::start(1);
    let flags =
        ["--runtime", "docker", "--image-gc-threshold", "0", "--docker-config", &registry.login()];
    cluster.agent("n1", &flags);
    let text = |job: &str, image: &str| {
        format!(
            "job: {job}\nreplicas: 1\nimage: {image}\nnetwork_mode: none\nupdate: {{ min_healthy: 0s }}\n"
        )
    };
    let exists = |id: &str| docker(&["image", "inspect", id]).is_ok();
    let first = publish("ENV CODE=1");
    let built = foreign.build(&[]);
    let web = cluster.job_file(&text("web", &image.name));
    run(&cluster, &web).ok();
    let old = container(&cluster, "web")["Id"].as_str().unwrap().to_owned();
    cluster.orch(&["run", &web, "--pull"]).ok().says(&["web version 1 is up"]);
    let second = publish("ENV CODE=2");
    cluster.orch(&["plan", &web, "--pull"]).ok().says(&["web: version 1 to 2"]);
    assert!(!exists(&second), "a plan pulls nothing");
    cluster.orch(&["run", &web, "--pull"]).ok().says(&["web version 2 is up"]);
    let new = container(&cluster, "web");
    assert_eq!(new["Image"], second);

    // As on a node that has never had it.
    docker(&["rm", "--force", &old]).unwrap();
    docker(&["rmi", "--force", "--no-prune", &first]).unwrap();
    cluster.orch(&["rollback", "web"]).ok();
    assert_eq!(container(&cluster, "web")["Image"], first);
    docker(&["rm", "--force", new["Id"].as_str().unwrap()]).unwrap();

    let third = publish("ENV CODE=3");
    cluster.run(&format!("{}---\n{}", text("other", &image.name), text("own", &foreign.name)));
    // The name, which `web` still has, goes to an image that the agent has not pulled.
    docker(&["tag", &built, &image.name]).unwrap();
    cluster.orch(&["stop", "other", "own", "--purge"]).ok();
    wait_for_removal(&format!("/images/{third}/json"));
    assert!(exists(&first) && exists(&second) && exists(&built));
}

#[test]
fn an_image_that_somebody_else_has_pulled_is_pinned_by_its_digest() {
    let registry = Registry::start();
    let image = BuiltImage::new(registry.image(), "SIGKILL");
    let id = image.build(&["ENV CODE=pulled"]);
    registry.push();
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "docker", "--docker-config", &registry.login()]);
    let text = format!("job: web\nreplicas: 1\nimage: {}\nnetwork_mode: none\n", image.name);
    cluster.run(&format!("{text}update: {{ min_healthy: 0s }}\n")).ok();
    // A node that lacks the image gets it by its digest, whatever the name stands for by then.
    let old = container(&cluster, "web")["Id"].as_str().unwrap().to_owned();
    image.build(&["ENV CODE=later"]);
    registry.push();
    cluster.orch(&["scale", "web=0"]).ok();
    docker(&["rm", "--force", &old]).unwrap();
    let _ = docker(&["rmi", "--force", "--no-prune", &id]);
    assert!(docker(&["image", "inspect", &id]).is_err());
    cluster.orch(&["scale", "web=1"]).ok();
    assert_eq!(container(&cluster, "web")["Image"], id);
}

#[test]
fn a_changed_secret_shows_in_the_plan_and_a_revert_says_that_it_can_not_help() {
    let cluster = Cluster::single("docker");
    let secret = cluster.path().join("value");
    let file = compose(
        &cluster,
        &format!(
            "  app:
    image: {}
    command: sh -c 'grep -q good /run/secrets/s && sleep 1000'
    network_mode: none
    stop_signal: SIGKILL
    restart: 'no'
    secrets: [s]
secrets: {{ s: {{ file: {} }} }}
",
            require_image(),
            secret.display()
        ),
    );
    std::fs::write(&secret, "good").unwrap();
    let first = cluster.orch(&["plan", &file]).ok().to_string();
    assert!(!first.contains("orch secret put"), "{first}");
    run(&cluster, &file).ok();
    cluster.orch(&["plan", &file]).ok().says(&["app: no changes"]);
    std::fs::write(&secret, "bad").unwrap();
    let changed = ["app: version 1 to 2", "~ secret s", "all replicas restart"];
    cluster.orch(&["plan", &file]).ok().says(&changed);
    let remedy = "orch secret get s -p default --version 1 | orch secret put s -p default";
    run(&cluster, &file).code(1).says(&["a revert can't help without the earlier value", remedy]);
    let earlier = cluster.orch(&["secret", "get", "s", "-p", "default", "--version", "1"]).ok();
    cluster.put_secret(&["s", "-p", "default"], &earlier.stdout).ok();
    cluster.wait_healthy("app", 1);
}
