//! Podman behind the socket where Docker's engine is expected, as `podman-docker` puts it there.

use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;

use crate::support::docker::{IMAGE, docker_at, make_image, read, wait_for_running};
use crate::support::{Cluster, LONG, Process, wait_until};

/// A Podman of the test's own.
struct Podman {
    directory: tempfile::TempDir,
    process: Option<Process>,
}

impl Podman {
    fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("orch-podman-").tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).display().to_string();
        // It raises limits by itself, which not every machine lets it.
        let settings =
            "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=4096:4096\"]\n";
        std::fs::write(path("containers.conf"), settings).unwrap();
        let mut command = Command::new("podman");
        command
            .env("CONTAINERS_CONF", path("containers.conf"))
            .args(["--root", &path("root"), "--runroot", &path("run"), "--storage-driver", "vfs"])
            // Its own choice refuses hosts with cgroups of both versions.
            .args(["--runtime", "runc", "--cgroup-manager", "cgroupfs", "--events-backend", "file"])
            .args(["system", "service", "--time", "0", &format!("unix://{}", path("socket"))]);
        let log = directory.path().join("log");
        let process = Some(Process::start("podman", &mut command, &log));
        let podman = Self { directory, process };
        wait_until("Podman to answer", LONG, || read(Some(&podman.socket()), "/version"));
        podman
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    fn call(&self, arguments: &[&str]) -> String {
        docker_at(Some(&self.socket()), arguments).unwrap()
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        let socket = self.socket();
        for id in docker_at(Some(&socket), &["ps", "--all", "--quiet"]).unwrap_or_default().lines()
        {
            let _ = docker_at(Some(&socket), &["rm", "--force", id]);
        }
        if let Some(mut process) = self.process.take() {
            process.signal(Signal::TERM);
            process.wait(LONG);
            if std::thread::panicking() {
                process.show_log();
            }
        }
        let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
        let path = self.directory.path().display().to_string();
        for mount in mounts.lines().filter_map(|line| line.split(' ').nth(1)) {
            if mount.starts_with(&path) {
                let _ = Command::new("umount").args(["--lazy", mount]).output();
            }
        }
    }
}

#[test]
fn podman_does_what_the_docker_engine_does() {
    let podman = Podman::start();
    make_image(Some(&podman.socket())).unwrap();
    let mut cluster = Cluster::start(1);
    let socket = podman.socket().display().to_string();
    cluster.agent("n1", &["--runtime", "docker", "--docker-socket", &socket]);
    // What somebody else left in a state that Docker has no word for.
    podman.call(&["run", "--detach", "--name", "other", IMAGE, "sleep", "1000"]);
    podman.call(&["stop", "--time", "0", "other"]);
    cluster.run(&format!(
        "job: web\nreplicas: 2\nimage: {IMAGE}\ncommand: [sh, -c, \"echo hello; exec sleep 1000\"]\n\
         stop_signal: SIGKILL\nresources: {{ cpu: 0.1, memory: 16Mi }}\n"
    ));
    let rows = cluster.wait_healthy("web", 2);
    cluster.orch(&["logs", "web"]).ok().says(&["hello"]);
    cluster.orch(&["exec", "web", "--", "echo", "inside"]).ok().says(&["inside"]);
    let restore = "/v1/volumes/data/archive?node=n1&dry_run=true";
    let refused = cluster.http("s1").json("PUT", restore, &().into());
    assert!(refused.text().contains("runs Podman"), "{}", refused.text());
    cluster.orch(&["network", "status"]).says(&["its engine is Podman"]);
    // One that ends is started again, in the container that it had.
    let id = rows[0]["container_id"].as_str().unwrap().to_owned();
    podman.call(&["kill", &id]);
    wait_until("it to be started again", LONG, || {
        let rows = cluster.allocations("web")?;
        let back = rows.iter().any(|row| row["restarts"] == 1 && row["health"] == "healthy");
        if back { Ok(()) } else { Err(format!("{rows:?}")) }
    });
    // An image that is nowhere is looked for in its registry, and named.
    let absent =
        "job: absent\nimage: 127.0.0.1:9/absent:1\nresources: { cpu: 0.1, memory: 16Mi }\n";
    cluster.submit(absent);
    wait_until("it to say that the image can't be had", LONG, || {
        let said = cluster.orch(&["status", "absent"]).to_string();
        if said.contains("127.0.0.1:9/absent:1") && said.contains("registry") {
            Ok(())
        } else {
            Err(said)
        }
    });
    cluster.orch(&["stop", "web"]).ok();
    cluster.orch(&["stop", "absent"]).ok();
    wait_for_running(&podman.socket(), 0);
    drop(cluster);
    drop(podman);
}
