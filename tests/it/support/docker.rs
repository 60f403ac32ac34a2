//! Docker, through its own command line: an independent check of what the agent does.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::Value;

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

/// Ensures that an engine answers and has the image. A missing engine is a failure, never a skipped
/// test.
#[track_caller]
pub fn require_image() -> &'static str {
    static MADE: OnceLock<Result<(), String>> = OnceLock::new();
    if let Err(problem) = MADE.get_or_init(|| make_image(None)) {
        panic!(
            "{problem}\nThis test needs a Docker engine and a static busybox; scripts/test installs and starts them."
        );
    }
    IMAGE
}

/// Imports the image into an engine, unless it is there.
pub fn make_image(socket: Option<&Path>) -> Result<(), String> {
    docker_at(socket, &["version"])?;
    if docker_at(socket, &["image", "inspect", IMAGE]).is_ok() {
        return Ok(());
    }
    let busybox = static_busybox()?;
    let root = tempfile::tempdir().map_err(|error| error.to_string())?;
    let script = format!(
        "set -e; cd '{root}'; mkdir -p bin tmp www etc; chmod 1777 tmp www; cp {busybox} bin/busybox; \
         for a in $({busybox} --list); do [ $a = busybox ] || ln -s busybox bin/$a; done; \
         echo root:x:0:0:root:/:/bin/sh >etc/passwd; tar -c . | docker {host} import --change 'CMD [\"sh\"]' - {IMAGE}",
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
    let text = docker(&["container", "inspect", id]).unwrap_or_else(|error| panic!("{error}"));
    serde_json::from_str::<Value>(&text).unwrap()[0].clone()
}

/// Whether a container runs.
pub fn runs(id: &str) -> bool {
    docker(&["container", "inspect", "--format", "{{.State.Running}}", id]).as_deref() == Ok("true")
}

/// IDs of running containers whose environment has `ORCH_HOST=` with one of these addresses: those
/// of the agents with these addresses.
pub fn containers_of(addresses: &[String], all: bool) -> Vec<String> {
    let mut arguments = vec!["ps", "--quiet", "--no-trunc", "--filter", "name=orch-"];
    if all {
        arguments.push("--all");
    }
    let Ok(ids) = docker(&arguments) else { return Vec::new() };
    let is_ours = |id: &&str| {
        let format = "{{range .Config.Env}}{{println .}}{{end}}";
        docker(&["container", "inspect", "--format", format, id]).is_ok_and(|environment| {
            environment.lines().any(|line| {
                line.strip_prefix("ORCH_HOST=")
                    .is_some_and(|host| addresses.iter().any(|a| a == host))
            })
        })
    };
    ids.lines().filter(is_ours).map(str::to_owned).collect()
}

/// Removes the containers of the agents with these addresses.
pub fn remove_containers_of(addresses: &[String]) {
    if addresses.is_empty() {
        return;
    }
    let ids = containers_of(addresses, true);
    if !ids.is_empty() {
        let mut arguments = vec!["rm", "--force", "--volumes"];
        arguments.extend(ids.iter().map(String::as_str));
        let _ = docker(&arguments);
    }
}

/// Removes the networks and anonymous volumes that the agent with this data directory has created,
/// once its containers are removed. An engine has addresses for about 30 networks, and keeps them
/// when it is restarted.
pub fn remove_networks_of(data_dir: &Path) {
    let identity = std::fs::read(data_dir.join("identity.json")).unwrap_or_default();
    let identity: Value = serde_json::from_slice(&identity).unwrap_or_default();
    let Some(cluster) = identity["cluster_id"].as_u64() else { return };
    let filter = format!("label=orch.cluster={cluster:016x}");
    for id in docker(&["network", "ls", "--quiet", "--filter", &filter]).unwrap_or_default().lines()
    {
        let _ = docker(&["network", "rm", id]);
    }
    let list = ["volume", "ls", "--quiet", "--filter", &filter, "--filter", "label=orch.target"];
    for name in docker(&list).unwrap_or_default().lines() {
        let _ = docker(&["volume", "rm", name]);
    }
}

/// The volumes with this in their names. They are removed at the end: declare it before the cluster.
pub struct Volumes(pub String);

impl Drop for Volumes {
    fn drop(&mut self) {
        let names = docker(&["volume", "ls", "--quiet"]).unwrap_or_default();
        for name in names.lines().filter(|name| name.contains(&self.0)) {
            let _ = docker(&["volume", "rm", name]);
        }
    }
}

/// A container as Marathon's would be, removed at the end.
pub struct Container(pub String);

impl Container {
    /// Starts one that serves `hello`.
    pub fn of_mesos(name: &str, task: &str, label: bool, address: &str, port: u16) -> Self {
        let label = if label { format!("MESOS_TASK_ID={task}") } else { "other=x".to_owned() };
        let (task, publish) = (format!("MESOS_TASK_ID={task}"), format!("{address}:{port}:8080"));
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
        let _ = docker(&["rm", "--force", &self.0]);
    }
}
