//! Docker, through its own command line and API: an independent check of what the agent does.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{LONG, wait_until};

/// The image of the tests: a static busybox and nothing else.
pub const IMAGE: &str = "orch-test-busybox:latest";

/// Runs `docker ARGUMENTS`; its standard output, or its standard error.
pub fn docker(arguments: &[&str]) -> Result<String, String> {
    docker_at(None, arguments)
}

/// The same against the engine behind a socket.
pub fn docker_at(socket: Option<&Path>, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("docker");
    if let Some(socket) = socket {
        command.arg("--host").arg(format!("unix://{}", socket.display()));
    }
    let done = command
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("docker can't be run: {error}"))?;
    if done.status.success() {
        Ok(String::from_utf8_lossy(&done.stdout).trim().to_owned())
    } else {
        Err(String::from_utf8_lossy(&done.stderr).trim().to_owned())
    }
}

/// One request to an engine's API, which costs far less than a start of `docker`: the status, and
/// the body if it is JSON.
fn request(socket: Option<&Path>, method: &str, path: &str) -> Result<(u16, Value), String> {
    let host = std::env::var("DOCKER_HOST").unwrap_or_default();
    let default = PathBuf::from(host.strip_prefix("unix://").unwrap_or("/var/run/docker.sock"));
    let socket = socket.unwrap_or(&default);
    let exchange = || {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(LONG))?;
        // With HTTP/1.0, the body is not chunked and ends with the connection.
        stream.write_all(format!("{method} {path} HTTP/1.0\r\nHost: docker\r\n\r\n").as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).map(|_| reply)
    };
    let reply = exchange().map_err(|error| format!("{}: {error}", socket.display()))?;
    let (head, body) = reply.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or_else(|| format!("{method} {path}: invalid reply {reply:?}"))?;
    Ok((status, serde_json::from_str(body).unwrap_or_default()))
}

/// GET from an engine's API. `Err` unless the status is 200.
pub fn read(socket: Option<&Path>, path: &str) -> Result<Value, String> {
    match request(socket, "GET", path)? {
        (200, body) => Ok(body),
        (status, body) => Err(format!("GET {path}: status {status}: {body}")),
    }
}

/// The items of a list in the engine's API; none without an engine.
fn list(path: &str) -> Vec<Value> {
    serde_json::from_value(read(None, path).unwrap_or_default()).unwrap_or_default()
}

fn volumes() -> Vec<Value> {
    let mut all = read(None, "/volumes").unwrap_or_default();
    serde_json::from_value(all["Volumes"].take()).unwrap_or_default()
}

fn text<'v>(object: &'v Value, field: &str) -> &'v str {
    object[field].as_str().unwrap_or_default()
}

fn remove(path: &str) {
    let _ = request(None, "DELETE", path);
}

/// Waits until the engine answers 404 for a path of its API, for example `/volumes/NAME`.
#[track_caller]
pub fn wait_for_removal(path: &str) {
    wait_until(&format!("the removal of {path}"), LONG, || match request(None, "GET", path)? {
        (404, _) => Ok(()),
        (status, body) => Err(format!("status {status}: {body}")),
    });
}

/// Waits until that many containers run on the engine behind a socket.
#[track_caller]
pub fn wait_for_running(socket: &Path, count: usize) {
    wait_until(&format!("{count} running containers"), LONG, || {
        let running = read(Some(socket), "/containers/json")?;
        if running.as_array().map(Vec::len) == Some(count) {
            Ok(())
        } else {
            Err(running.to_string())
        }
    });
}

/// Ensures that an engine answers and has the image. A missing engine is a failure, never a skipped
/// test.
#[track_caller]
pub fn require_image() -> &'static str {
    if let Err(problem) = make_image(None) {
        panic!(
            "{problem}\nThis test needs a Docker engine and a static busybox; scripts/test installs and starts them."
        );
    }
    IMAGE
}

/// Imports the image into an engine, unless it is there. Its content is the same in all engines.
pub fn make_image(socket: Option<&Path>) -> Result<(), String> {
    let exists = || {
        request(socket, "GET", &format!("/images/{IMAGE}/json")).map(|(status, _)| status == 200)
    };
    if exists()? {
        return Ok(());
    }
    let busybox = static_busybox()?;
    // A second import would give the name to another image, while a test uses the first.
    let lock = std::fs::File::open(busybox).map_err(|error| error.to_string())?;
    lock.lock().map_err(|error| error.to_string())?;
    if exists()? {
        return Ok(());
    }
    let root = tempfile::tempdir().map_err(|error| error.to_string())?;
    let script = format!(
        "set -e; cd '{root}'; mkdir -p bin tmp www etc; chmod 1777 tmp www; cp {busybox} bin/busybox; \
         for a in $({busybox} --list); do [ $a = busybox ] || ln -s busybox bin/$a; done; \
         echo root:x:0:0:root:/:/bin/sh >etc/passwd; \
         tar --sort=name --mtime=@0 -c . | docker {host} import --change 'CMD [\"sh\"]' - {IMAGE}",
        root = root.path().display(),
        host = socket.map(|s| format!("--host unix://{}", s.display())).unwrap_or_default(),
    );
    let done = Command::new("sh").args(["-c", &script]).output().map_err(|e| e.to_string())?;
    if done.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&done.stderr).into_owned())
    }
}

/// The busybox that needs no libraries, from Debian's busybox-static.
pub fn static_busybox() -> Result<&'static str, String> {
    // ldd fails on a file that needs no libraries.
    let is_static = |path: &&str| {
        Path::new(path).exists()
            && Command::new("ldd").arg(path).output().is_ok_and(|done| !done.status.success())
    };
    ["/bin/busybox", "/usr/bin/busybox"]
        .into_iter()
        .find(is_static)
        .ok_or_else(|| "no static busybox; apt-get install busybox-static".to_owned())
}

/// Everything the engine knows of a container.
#[track_caller]
pub fn inspect(id: &str) -> Value {
    read(None, &format!("/containers/{id}/json")).unwrap_or_else(|error| panic!("{error}"))
}

/// Whether the engine is Podman, which describes some things in other words.
pub fn is_podman() -> bool {
    read(None, "/libpod/_ping").is_ok()
}

/// The capabilities that the processes of a container can have, a bit for each.
#[track_caller]
pub fn capabilities(container: &Value) -> u64 {
    let path = format!("/proc/{}/status", container["State"]["Pid"]);
    let status = std::fs::read_to_string(path).unwrap();
    let bits = status.lines().find_map(|line| line.strip_prefix("CapBnd:")).unwrap();
    u64::from_str_radix(bits.trim(), 16).unwrap()
}

/// Whether a container runs.
pub fn runs(id: &str) -> bool {
    read(None, &format!("/containers/{id}/json")).is_ok_and(|all| all["State"]["Running"] == true)
}

/// IDs of running containers whose environment has `ORCH_HOST=` with one of these addresses: those
/// of the agents with these addresses.
pub fn containers_of(addresses: &[String], all: bool) -> Vec<String> {
    let is_ours = |id: &&str| {
        let container = read(None, &format!("/containers/{id}/json")).unwrap_or_default();
        let environment = container["Config"]["Env"].as_array().into_iter().flatten();
        let mut hosts = environment.filter_map(|line| line.as_str()?.strip_prefix("ORCH_HOST="));
        text(&container, "Name").contains("orch-")
            && hosts.any(|host| addresses.iter().any(|address| address == host))
    };
    let containers = list(&format!("/containers/json?all={all}"));
    containers.iter().map(|one| text(one, "Id")).filter(is_ours).map(str::to_owned).collect()
}

/// Removes the containers of the agents with these addresses.
pub fn remove_containers_of(addresses: &[String]) {
    if addresses.is_empty() {
        return;
    }
    std::thread::scope(|scope| {
        for id in containers_of(addresses, true) {
            scope.spawn(move || remove_container(&id));
        }
    });
}

/// Removes the containers of the node with this name.
pub fn remove_containers_of_node(node: &str) {
    for container in list("/containers/json?all=true") {
        if container["Labels"]["orch.node"] == node {
            remove_container(text(&container, "Id"));
        }
    }
}

fn remove_container(id: &str) {
    remove(&format!("/containers/{id}?force=true&v=true"));
}

/// The names of all networks.
pub fn networks() -> Vec<String> {
    let all = read(None, "/networks").unwrap_or_else(|error| panic!("{error}"));
    all.as_array().into_iter().flatten().map(|one| text(one, "Name").to_owned()).collect()
}

/// Removes the networks and anonymous volumes that the agent with this data directory has created,
/// once its containers are removed. An engine has addresses for about 30 networks, and keeps them
/// when it is restarted.
pub fn remove_networks_of(data_dir: &Path) {
    let identity = std::fs::read(data_dir.join("identity.json")).unwrap_or_default();
    let identity: Value = serde_json::from_slice(&identity).unwrap_or_default();
    let Some(cluster) = identity["cluster_id"].as_u64() else { return };
    let is_ours = |object: &&Value| object["Labels"]["orch.cluster"] == format!("{cluster:016x}");
    for network in list("/networks").iter().filter(is_ours) {
        remove(&format!("/networks/{}", text(network, "Id")));
    }
    for volume in volumes().iter().filter(is_ours) {
        if volume["Labels"]["orch.target"].is_string() {
            remove(&format!("/volumes/{}", text(volume, "Name")));
        }
    }
}

/// The volumes with this in their names. They are removed at the end: declare it before the cluster.
pub struct Volumes(pub String);

impl Drop for Volumes {
    fn drop(&mut self) {
        for name in
            volumes().iter().map(|one| text(one, "Name")).filter(|name| name.contains(&self.0))
        {
            remove(&format!("/volumes/{name}"));
        }
    }
}

/// A container as Marathon's would be, removed at the end.
pub struct Container(pub String);

impl Container {
    /// Starts one that serves `hello`.
    pub fn of_mesos(name: &str, task: &str, label: bool, address: &str, port: u16) -> Self {
        let label = if label { format!("MESOS_TASK_ID={task}") } else { "other=x".to_owned() };
        let task = format!("MESOS_TASK_ID={task}");
        let publish = format!("{address}:{port}:8080");
        let script =
            "echo up; mkdir -p /www; echo hello >/www/index.html; exec httpd -f -p 8080 -h /www";
        let id = docker(&[
            "run",
            "--detach",
            "--name",
            name,
            "--label",
            &label,
            "--env",
            &task,
            "--publish",
            &publish,
            require_image(),
            "sh",
            "-c",
            script,
        ])
        .unwrap_or_else(|error| panic!("{error}"));
        Self(id)
    }

    /// The properties that a restart would change.
    pub fn restart_fingerprint(&self) -> (Value, Value, Value) {
        let state = inspect(&self.0)["State"].clone();
        (state["Pid"].clone(), state["StartedAt"].clone(), state["Running"].clone())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        remove_container(&self.0);
    }
}
