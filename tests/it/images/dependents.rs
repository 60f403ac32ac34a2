//! Services that wait for the check of another one's image, and restart with it.

use super::{compose, container, run, shell};
use crate::support::built_image::BuiltImage;
use crate::support::docker::{docker, runs};
use crate::support::{Cluster, LONG, wait_until};

fn wait_for(cluster: &Cluster, job: &str, text: &str) {
    wait_until(text, LONG, || {
        let status = cluster.orch(&["status", job]).to_string();
        if status.contains(text) { Ok(()) } else { Err(status) }
    });
}

#[test]
fn they_wait_for_a_slow_start_an_update_and_a_reboot() {
    let image = BuiltImage::unique();
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "docker"]);
    image.build(&["VOLUME /data", "HEALTHCHECK --interval=1h --retries=1 CMD test -e /data/up"]);
    let text = |value: u32| {
        format!(
        "  web:
    image: '{0}'
    healthcheck: {{ disable: true }}
    network_mode: none
    depends_on: {{ db: {{ condition: service_healthy, restart: true }} }}
  db: {{ image: '{0}', healthcheck: {{ interval: 300ms }}, network_mode: none, environment: {{ A: {value} }} }}
", image.name)
    };
    let file = compose(&cluster, &text(1));
    cluster.orch(&["run", &file, "--detach"]).ok();
    wait_for(&cluster, "db", "unhealthy");
    cluster.orch(&["status", "web"]).ok().says(&["db is not healthy yet"]);
    shell(&cluster, "db", "touch /data/up");
    run(&cluster, &file).ok().says(&["unchanged: web, db", "is live"]);
    assert_eq!(cluster.ps("db")[0]["restarts"], 0);

    let file = compose(&cluster, &text(2));
    cluster.orch(&["plan", &file]).ok().says(&["web: version 1 to 2\n"]);
    run(&cluster, &file).ok().says(&["web version 2 is up"]);
    let [db, web] = ["db", "web"].map(|job| container(&cluster, job));
    assert!(web["Created"].as_str() > db["Created"].as_str());
    run(&cluster, &file).ok().says(&["unchanged: web, db"]);

    cluster.stop("n1");
    let [db, web] = [&db, &web].map(|one| one["Id"].as_str().unwrap());
    docker(&["exec", db, "rm", "/data/up"]).unwrap();
    docker(&["kill", db, web]).unwrap();
    cluster.start_member("n1");
    wait_for(&cluster, "db", "unhealthy");
    wait_for(&cluster, "web", "waiting for db to start first");
    assert!(!runs(web));
    shell(&cluster, "db", "touch /data/up");
    cluster.wait_healthy("web", 1);

    cluster.orch(&["stop", "web", "db"]).ok();
    let restart = cluster.orch(&["restart", "web", "--timeout", "100s"]);
    restart.code(1).says(&["db is stopped; start it with: orch start db"]);
    cluster.orch(&["restart", "db"]).ok().says(&["web version 3 is up"]);
}
