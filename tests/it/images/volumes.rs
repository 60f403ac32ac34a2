//! The anonymous volumes of Compose services, and those that the images of job files declare.

use serde_json::Value;

use super::{compose, container, containers, run, shell};
use crate::support::Cluster;
use crate::support::built_image::BuiltImage;
use crate::support::docker::{docker, inspect, wait_for_removal};

const CHECK: &str = "HEALTHCHECK --interval=1s CMD true";

fn volume_at<'c>(container: &'c Value, target: &str) -> &'c str {
    let mut mounts = container["Mounts"].as_array().unwrap().iter();
    mounts.find(|mount| mount["Destination"] == target).unwrap()["Name"].as_str().unwrap()
}

#[test]
fn each_replica_keeps_them_also_over_a_purge() {
    let image = BuiltImage::with_stop_signal("SIGUSR1");
    let cluster = Cluster::single("docker");
    image.build(&["VOLUME /data", CHECK]);
    let file = |value: u32| {
        compose(
            &cluster,
            &format!(
                "  cache:
    image: '{}'
    command: [sh, -c, 'trap \"echo stopped >>/data/n; exit\" USR1; touch /up; sleep 1000 & wait']
    healthcheck: {{ test: test -e /up }}
    deploy: {{ replicas: 2, update_config: {{ parallelism: 2 }} }}
    network_mode: none
    volumes: [/own/, /tmp/scratch]
    environment: {{ A: {value} }}
",
                image.name
            ),
        )
    };
    run(&cluster, &file(1)).ok();
    for replica in ["cache.0", "cache.1"] {
        shell(&cluster, replica, &format!("echo {replica} | tee /data/n /own/n /tmp/scratch/n"));
    }
    cluster.orch(&["restart", "cache"]).ok();
    run(&cluster, &file(2)).ok();
    let before = containers(&cluster, "cache", 2);
    cluster.orch(&["stop", "cache", "--wait"]).ok();
    // As the agent does after an hour.
    docker(&["rm", "--volumes", before[0]["Id"].as_str().unwrap()]).unwrap();
    run(&cluster, &file(2)).ok();
    for replica in ["cache.0", "cache.1"] {
        let expected = format!("{replica} {replica} stopped stopped stopped");
        assert_eq!(shell(&cluster, replica, "echo $(cat /own/n /data/n)"), expected);
    }

    // The new job gets only the data, even if the old one is still stopping.
    cluster.orch(&["stop", "cache", "--purge"]).ok();
    run(&cluster, &file(2)).ok();
    assert_eq!(shell(&cluster, "cache.0", "echo $(cat /own/n; ls /tmp/scratch)"), "cache.0");
    let after = containers(&cluster, "cache", 2);
    cluster.orch(&["stop", "cache", "--purge", "--wait"]).ok();
    for container in before.iter().chain(&after) {
        wait_for_removal(&format!("/volumes/{}", volume_at(container, "/tmp/scratch")));
    }
    cluster.orch(&["volume", "ls"]).ok().says(&[volume_at(&before[0], "/own")]);
}

#[test]
fn an_update_has_the_first_file_that_its_old_task_writes_when_it_stops() {
    let image = BuiltImage::with_stop_signal("SIGUSR1");
    let cluster = Cluster::single("docker");
    image.build(&["VOLUME /data"]);
    let file = cluster.job_file(&format!(
        "job: db\nreplicas: 1\nimage: {}\nnetwork_mode: none\nupdate: {{ min_healthy: 0s }}\n\
         shutdown_delay: 0s\ncommand: [sh, -c, 'trap \"touch /data/dump; exit\" USR1; sleep 999 & wait']\n",
        image.name
    ));
    run(&cluster, &file).ok();
    assert_eq!(shell(&cluster, "db", "find /data -type f"), "");
    cluster.orch(&["restart", "db"]).ok();
    assert_eq!(shell(&cluster, "db", "find /data -type f"), "/data/dump");
    cluster.orch(&["stop", "db", "--purge", "--wait"]).ok();
}

#[test]
fn a_job_file_keeps_the_volume_of_its_image_once_it_was_written_to() {
    let image = BuiltImage::unique();
    let cluster = Cluster::single("docker");
    image.build(&["VOLUME /data"]);
    let file = cluster.job_file(&format!(
        "job: db\nreplicas: 1\nimage: {}\nnetwork_mode: none\nupdate: {{ min_healthy: 0s }}\n\
         shutdown_delay: 0s\nvolumes: [{{ type: volume, target: /scratch }}]\n",
        image.name
    ));
    run(&cluster, &file).ok();
    let unwritten = container(&cluster, "db");
    cluster.orch(&["restart", "db"]).ok();
    let written = container(&cluster, "db");
    let name = volume_at(&written, "/data");
    assert_ne!(name, volume_at(&unwritten, "/data"));

    shell(&cluster, "db", "touch /data/rows /scratch/file");
    cluster.orch(&["restart", "db"]).ok();
    assert_eq!(shell(&cluster, "db", "find /data /scratch -type f"), "/data/rows");
    cluster.orch(&["stop", "db", "--purge", "--wait"]).ok().says(&["at /data of db.0 has data"]);
    wait_for_removal(&format!("/volumes/{}", volume_at(&unwritten, "/data")));
    cluster.orch(&["volume", "ls"]).ok().says(&[name]);
    cluster.orch(&["volume", "rm", name, "--yes"]).ok();
    wait_for_removal(&format!("/volumes/{name}"));
}

#[test]
fn those_of_an_older_agent_are_kept_and_a_node_learns_of_a_purge_later() {
    let image = BuiltImage::unique();
    let mut cluster = Cluster::start(1);
    cluster.agent("n1", &["--runtime", "docker"]);
    image.build(&["VOLUME /data", CHECK]);
    let file =
        compose(&cluster, &format!("  db: {{ image: '{}', network_mode: none }}\n", image.name));
    let snapshot = cluster.path().join("empty.snap").display().to_string();
    cluster.orch(&["snapshot", "save", &snapshot, "--project", "default"]).ok();
    run(&cluster, &file).ok();

    // Release 0.2.0 had the engine make the volume.
    let own = container(&cluster, "db");
    cluster.stop("n1");
    docker(&["rm", "--force", own["Id"].as_str().unwrap()]).unwrap();
    docker(&["volume", "rm", own["Mounts"][0]["Name"].as_str().unwrap()]).unwrap();
    let labels = own["Config"]["Labels"].as_object().unwrap().iter();
    let labels = labels.map(|(key, value)| format!("--label={key}={}", value.as_str().unwrap()));
    let environment = own["Config"]["Env"].as_array().unwrap().iter();
    let environment = environment.map(|line| format!("--env={}", line.as_str().unwrap()));
    let flags: Vec<String> = labels.chain(environment).collect();
    let mut arguments =
        vec!["run", "--detach", "--network=none", "--name", own["Name"].as_str().unwrap()];
    arguments.extend(flags.iter().chain([&image.name]).map(String::as_str));
    let id = docker(&arguments).unwrap();
    docker(&["exec", &id, "touch", "/data/old"]).unwrap();
    let old = inspect(&id);

    cluster.start_member("n1");
    // The snapshot lacks the job, which is no reason to remove its data.
    cluster.orch(&["snapshot", "restore", &snapshot, "--project", "default", "--yes"]).ok();
    wait_for_removal(&format!("/containers/{id}/json"));
    cluster.restart("n1");
    run(&cluster, &file).ok();
    assert_eq!(shell(&cluster, "db", "ls /data"), "old");
    cluster.orch(&["volume", "ls"]).ok().says(&[old["Mounts"][0]["Name"].as_str().unwrap()]);

    shell(&cluster, "db", "rm /data/old");
    cluster.orch(&["stop", "db", "--wait"]).ok();
    cluster.stop("n1");
    cluster.orch(&["stop", "db", "--purge", "--wait"]).ok();
    cluster.start_member("n1");
    wait_for_removal(&format!("/volumes/{}", volume_at(&old, "/data")));
}
