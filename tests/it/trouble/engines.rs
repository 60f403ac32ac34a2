//! Engines that can't hold all limits, and agents that can't reach what they have started.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::support::docker::{docker, require_image};
use crate::support::{Cluster, LONG, program, wait_until};

/// Answers as an engine does on a host whose kernel has no memory controller, and runs nothing.
fn answer(mut stream: UnixStream) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
    let path = first.split(' ').nth(1).unwrap_or_default();
    let body = match path.split('?').next().unwrap_or_default() {
        "/version" | "/v1.41/version" => json!({ "Version": "20.10.1", "ApiVersion": "1.41" }),
        "/v1.41/info" => json!({ "MemoryLimit": false, "CpuCfsQuota": true }),
        // The host is so busy that a list of all containers never ends.
        "/v1.41/containers/json" if !path.contains("filters=") => loop {
            std::thread::park();
        },
        "/v1.41/containers/json" => json!([]),
        "/v1.41/volumes" if !path.contains("filters=") => {
            json!({ "Volumes": [{ "Name": "data", "Driver": "local" }] })
        }
        // Nothing ever happens.
        "/v1.41/events" => {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n")?;
            std::thread::park();
            json!(null)
        }
        _ => json!({ "message": format!("{path} is not played") }),
    }
    .to_string();
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\
         content-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// A cluster whose node `n1` has the engine of [`answer`].
fn start_with_stand_in() -> Cluster {
    let mut cluster = Cluster::start(1);
    let socket = cluster.path().join("engine");
    let listener = UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(stream));
        }
    });
    let path = socket.display().to_string();
    cluster.agent("n1", &["--runtime", "docker", "--docker-socket", &path]);
    cluster
}

#[test]
fn volumes_are_listed_without_a_list_of_all_containers() {
    let listed = start_with_stand_in().orch(&["volume", "ls"]).ok().to_string();
    assert!(!listed.contains("did not answer"), "{listed}");
}

#[test]
fn a_node_says_which_limits_its_kernel_does_not_hold() {
    let cluster = start_with_stand_in();
    let node = cluster.orch(&["node", "status", "n1", "-o", "json"]).ok().json();
    assert_eq!(node["attributes"]["docker.limits"], "not enforced: memory", "{node}");
}

/// Relays a connection to the real engine, but answers the first start as if runc had died.
fn fail_first_start(mut agent: UnixStream, has_failed: &AtomicBool) -> std::io::Result<()> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let socket = host.strip_prefix("unix://").unwrap_or("/var/run/docker.sock");
    let mut engine = UnixStream::connect(socket)?;
    let mut from = engine.try_clone()?;
    let mut to = agent.try_clone()?;
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Both)
    });
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = agent.read(&mut buffer) {
        let is_start = String::from_utf8_lossy(&buffer[..length]).contains("/start");
        if is_start && !has_failed.swap(true, Ordering::Relaxed) {
            let message = "OCI runtime create failed: runc create failed: unable to start \
                container process: waiting for init preliminary setup: read init-p: connection \
                reset by peer: unknown";
            let body = json!({ "message": message }).to_string();
            let head = "HTTP/1.1 500 Internal Server Error\r\ncontent-type: application/json";
            write!(agent, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        } else {
            engine.write_all(&buffer[..length])?;
        }
    }
    engine.shutdown(Shutdown::Both)
}

#[test]
fn a_step_does_not_fail_because_the_container_runtime_has_died_once() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let image = require_image();
    let mut cluster = Cluster::start(1);
    let socket = cluster.path().join("engine");
    let listener = UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || {
        for agent in listener.incoming().flatten() {
            std::thread::spawn(move || fail_first_start(agent, &HAS_FAILED));
        }
    });
    cluster.agent("n1", &["--runtime", "docker", "--docker-socket", socket.to_str().unwrap()]);
    let job = format!("job: once\nsteps: {{ it: {{ image: \"{image}\", run: echo }} }}\n");
    cluster.orch(&["run", &cluster.job_file(&job)]).ok();
    assert!(HAS_FAILED.load(Ordering::Relaxed));
}

#[test]
fn checks_that_cannot_be_ended_do_not_pile_up() {
    let image = require_image();
    let mut cluster = Cluster::start(1);
    cluster.add_agent("n1", &["--runtime", "docker"]);
    // As in a container of its own, it does not see the host's processes.
    let apart = cluster.path().join("apart");
    let script = format!(
        "#!/bin/sh\nexec unshare --pid --fork --kill-child --mount-proc {} \"$@\"\n",
        program().display()
    );
    std::fs::write(&apart, script).unwrap();
    std::fs::set_permissions(&apart, std::fs::Permissions::from_mode(0o755)).unwrap();
    cluster.set_binary("n1", Some(apart));
    cluster.start_member("n1");
    cluster.wait_for_node("n1", "ready");
    cluster.submit(&format!(
        "job: web\nimage: {image}\nreplicas: 1\ncommand: [sleep, 1d]\nstop_signal: SIGKILL\n\
         resources: {{ cpu: 0.1, memory: 16Mi }}\n\
         healthcheck: {{ command: [sleep, \"4321\"], interval: 100ms, timeout: 1s, retries: 100 }}\n"
    ));
    wait_until("it to say why it is not asked again", LONG, || {
        let status = cluster.orch(&["status", "web"]).to_string();
        if status.contains("the previous check is still running") { Ok(()) } else { Err(status) }
    });
    let id = cluster.ps("web")[0]["container_id"].as_str().unwrap().to_owned();
    let processes = docker(&["top", &id]).unwrap();
    assert_eq!(processes.matches("sleep 4321").count(), 1, "{processes}");
}
