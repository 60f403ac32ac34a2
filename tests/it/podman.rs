//! Podman behind the socket where Docker's engine is expected, as `podman-docker` puts it there.

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::docker::{IMAGE, docker_at, make_image, read, require_image, wait_for_running};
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

/// A paused process, which continues when this is dropped.
struct Paused(Pid);

impl Drop for Paused {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Kills the only replica of a job while the engine's monitor of its container is paused, as on a
/// busy host. The replica must not stay ready, and is restarted once the engine reports the exit.
fn kill_unreported(cluster: &Cluster, socket: Option<&Path>, job: &str, container: &str) {
    let found = read(socket, &format!("/containers/{container}/json")).unwrap();
    let pid = |text: &str| Pid::from_raw(text.trim().parse().unwrap()).unwrap();
    let process = found["State"]["Pid"].to_string();
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let monitor = pid(status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap());
    let wait_for = |is_ready: bool, restarts: u32| {
        wait_until(&format!("a replica with ready {is_ready}, {restarts} restarts"), LONG, || {
            let rows = cluster.allocations(job)?;
            let is_reached = rows[0]["ready"] == is_ready && rows[0]["restarts"] == restarts;
            if is_reached { Ok(()) } else { Err(format!("{rows:?}")) }
        });
    };
    let paused = Paused(monitor);
    kill_process(monitor, Signal::STOP).unwrap();
    kill_process(pid(&process), Signal::KILL).unwrap();
    wait_for(false, 0);
    drop(paused);
    wait_for(true, 1);
}

#[test]
fn a_replica_is_not_ready_while_docker_has_not_reported_its_exit() {
    let image = require_image();
    let cluster = Cluster::single("docker");
    cluster.run(&format!(
        "job: web\nreplicas: 1\nimage: {image}\ncommand: [sleep, '1000']\nstop_signal: SIGKILL\n"
    ));
    let rows = cluster.wait_healthy("web", 1);
    kill_unreported(&cluster, None, "web", rows[0]["container_id"].as_str().unwrap());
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
    let job = |name: &str, script: &str, more: &str| {
        format!(
            "job: {name}\nreplicas: 1\nimage: {IMAGE}\ncommand: [sh, -c, '{script}; exec sleep 1000']\n\
             stop_signal: SIGKILL\nresources: {{ cpu: 0.1, memory: 16Mi }}\n{more}"
        )
    };
    // Podman stores the long line in parts, and the last one has no ending.
    let script = "printf %020000d 7; echo; seq 3; printf last";
    cluster.run(&job("web", script, "volumes: ['data:/data']"));
    let rows = cluster.wait_healthy("web", 1);
    wait_until("all lines", LONG, || {
        let lines = cluster.orch(&["logs", "web"]).ok().stdout;
        if lines == format!("{:020000}\n1\n2\n3\nlast\n", 7) { Ok(()) } else { Err(lines) }
    });
    cluster.submit(&job("logged", "true", "logging: { driver: syslog }"));
    wait_until("the reason why it is not placed", LONG, || {
        let said = cluster.orch(&["status", "logged"]).to_string();
        if said.contains("no logging.driver without Docker") { Ok(()) } else { Err(said) }
    });
    cluster.orch(&["network", "status"]).says(&["its engine is Podman"]);
    // One that ends is started again, in the container that it had.
    let id = rows[0]["container_id"].as_str().unwrap().to_owned();
    kill_unreported(&cluster, Some(&podman.socket()), "web", &id);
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
    // A volume comes back from a file, with its owners.
    let inside =
        |script: &str| cluster.orch(&["exec", "web", "--", "sh", "-ec", script]).ok().stdout;
    inside("cd /data; echo rows >a; mkfifo b; chown 70:71 . a; chmod 2750 . a");
    let files = "cd /data; stat -c '%n %f %u %g' . *; cat a";
    let before = inside(files);
    let file = cluster.path().join("data.tgz").display().to_string();
    cluster.orch(&["volume", "save", "data", &file]).ok();
    inside("touch /data/later");
    cluster.orch(&["stop", "web", "--wait"]).ok();
    cluster.orch(&["volume", "restore", "data", &file]).ok();
    cluster.orch(&["start", "web"]).ok();
    assert_eq!(inside(files), before);
    cluster.orch(&["stop", "web"]).ok();
    cluster.orch(&["stop", "absent"]).ok();
    wait_for_running(&podman.socket(), 0);
    drop(cluster);
    drop(podman);
}
