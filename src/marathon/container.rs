//! Translates the image, the command, and the parameters that Marathon passed to Docker.

use serde_json::{Map, Value, json};

use super::fields::{Fields, said, shortened};
use super::finding::Notes;
use super::secrets::Secrets;

/// The runtime that an app asks for.
#[derive(Debug, Default)]
pub(super) struct Container {
    /// The image; none for a process without a container.
    pub(super) image: Option<String>,
    /// Uses Mesos' own container runtime, which applied the app's user.
    pub(super) mesos: bool,
}

const PULL: &str = "log in to the registry on the nodes, or set registry: { username, password } \
                    in the job file";
const SECCOMP: &str = "set them there";
const ASKS_FOR_HOST: &str = "agents refuse privileged containers and devices by default";
const ALLOW: &str = "start the agents that may run it with --allow-privileged";

/// Converts `type` and `docker` of a container to fields of a task.
pub(super) fn read(
    fields: &mut Fields,
    secrets: &Secrets,
    task: &mut Map<String, Value>,
    notes: &mut Notes,
) -> Container {
    let mut container = Container {
        mesos: fields.text("type", notes).is_some_and(|kind| kind == "MESOS"),
        image: None,
    };
    let why = "seccomp and IPC are settings of the container engine";
    if let Some(mut info) = fields.take("linuxInfo") {
        if let Some(Value::Object(ipc)) = info.get_mut("ipcInfo")
            && let Some(size) = ipc.shift_remove("shmSize")
        {
            task.insert("shm_size".into(), json!(format!("{size}m")));
        }
        notes.lost(&fields.at("linuxInfo"), said(&info), why, SECCOMP);
    }
    let Some(mut docker) = fields.object("docker", notes) else { return container };
    container.image = docker.text("image", notes).filter(|image| !image.is_empty());
    if let Some(image) = &container.image {
        task.insert("image".into(), json!(image));
    }
    if docker.truth("forcePullImage", notes) == Some(true) {
        task.insert("pull_policy".into(), json!("always"));
    }
    if docker.truth("privileged", notes) == Some(true) {
        task.insert("privileged".into(), json!(true));
        notes.adapted(&docker.at("privileged"), "true", ASKS_FOR_HOST, ALLOW);
    }
    docker.miss("credential", notes, "the registry password is in a file of Mesos", PULL);
    secrets.pull(&mut docker, task, notes);
    for fields in docker.objects("parameters", notes) {
        parameter(fields, task, notes);
    }
    docker.finish(notes);
    container
}

/// Converts a flag of `docker run`.
fn parameter(mut fields: Fields, task: &mut Map<String, Value>, notes: &mut Notes) {
    let path = fields.at("");
    let path = path.trim_end_matches('.').to_owned();
    let key = fields.text("key", notes).unwrap_or_default();
    let value = match fields.take("value") {
        Some(Value::String(text)) => text,
        other => other.map(|value| value.to_string()).unwrap_or_default(),
    };
    fields.finish(notes);
    let shown = shortened(&format!("--{key}={value}"));
    let one = |task: &mut Map<String, Value>, name: &str, value: Value| {
        task.entry(name).or_insert(value);
    };
    match key.as_str() {
        "user" | "u" => one(task, "user", json!(value)),
        "workdir" | "w" => one(task, "working_dir", json!(value)),
        "stop-signal" => one(task, "stop_signal", json!(value)),
        "read-only" if value != "false" => one(task, "read_only", json!(true)),
        "entrypoint" => one(task, "entrypoint", json!([value])),
        "cap-add" | "cap-drop" | "tmpfs" | "dns" | "dns-search" | "dns-opt" | "group-add" => {
            push(task, &key.replace('-', "_"), json!(value));
        }
        "dns-option" => push(task, "dns_opt", json!(value)),
        "add-host" => push(task, "extra_hosts", json!(value)),
        "sysctl" => push(task, "sysctls", json!(value)),
        "shm-size" | "pids-limit" => one(task, &key.replace('-', "_"), json!(value)),
        "cpuset-cpus" => one(task, "cpuset", json!(value)),
        "init" if value != "false" => one(task, "init", json!(true)),
        "ulimit" => ulimit(&value, task),
        "device" => {
            push(task, "devices", json!(value));
            notes.adapted(&path, shown, ASKS_FOR_HOST, ALLOW);
        }
        "privileged" if value != "false" => {
            one(task, "privileged", json!(true));
            notes.adapted(&path, shown, ASKS_FOR_HOST, ALLOW);
        }
        "env" | "e" | "label" | "l" => {
            let name = if key.starts_with('e') { "environment" } else { "container_labels" };
            let (key, value) = value.split_once('=').unwrap_or((&value, ""));
            let map = task.entry(name).or_insert_with(|| json!({}));
            if let Value::Object(map) = map {
                map.insert(key.to_owned(), json!(value));
            }
        }
        "volume" | "v" => volume(&path, &value, task, notes),
        "memory" | "m" | "cpus" | "cpu-shares" => {
            let why = "the app's mem and cpus apply instead";
            notes.lost(&path, shown, why, "set resources in the job file");
        }
        "volume-driver" | "volumes-from" | "pid" | "ipc" | "userns" | "uts" | "runtime"
        | "security-opt" | "gpus" | "cgroup-parent" => {
            let why = "orch does not support this option of docker run";
            let remedy = "check whether it runs without; a process has full access to the host";
            notes.essential(&path, shown, why, remedy);
        }
        _ => {
            let why = "orch does not support this option of docker run";
            notes.lost(&path, shown, why, "set it in the image or in the engine's configuration");
        }
    }
}

fn push(task: &mut Map<String, Value>, name: &str, value: Value) {
    if let Value::Array(list) = task.entry(name).or_insert_with(|| json!([]))
        && !list.contains(&value)
    {
        list.push(value);
    }
}

/// Converts `--ulimit nofile=1024:2048`.
fn ulimit(value: &str, task: &mut Map<String, Value>) {
    let (name, limits) = value.split_once('=').unwrap_or((value, ""));
    let entry = match limits.split_once(':') {
        Some((soft, hard)) => json!({ "soft": soft, "hard": hard }),
        None => json!(limits),
    };
    if let Value::Object(map) = task.entry("ulimits").or_insert_with(|| json!({})) {
        map.insert(name.to_owned(), entry);
    }
}

/// Converts `--volume HOST:IN:ro`.
fn volume(path: &str, value: &str, task: &mut Map<String, Value>, notes: &mut Notes) {
    let parts: Vec<&str> = value.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => {
            let why = "a volume without a source is deleted with the container";
            return notes.lost(path, value, why, "set a source under volumes");
        }
    };
    let read_only = options.split(',').any(|option| option == "ro");
    if options.split(',').any(|option| !matches!(option, "" | "ro" | "rw")) {
        let why = "mounts support only the option ro";
        notes.lost(path, value, why, "check whether it works without the others");
    }
    let kind = if source.starts_with('/') { "bind" } else { "volume" };
    let mut entry = json!({ "type": kind, "source": source, "target": target });
    if read_only {
        entry["read_only"] = json!(true);
    }
    push(task, "volumes", entry);
}

/// Converts `cmd` and `args` to fields of a task.
pub(super) fn command(
    cmd: Option<String>,
    args: Vec<String>,
    container: &Container,
    task: &mut Map<String, Value>,
    notes: &mut Notes,
) {
    let process = container.image.is_none();
    match cmd {
        Some(cmd) => {
            if !args.is_empty() {
                let why = "Marathon ignored args if cmd was set";
                notes.lost("args", args.join(" "), why, "no action needed");
            }
            if process {
                task.insert("command".into(), json!(["/bin/sh", "-c", cmd]));
            } else {
                // Mesos' shell replaced the image's entrypoint.
                task.insert("entrypoint".into(), json!(["/bin/sh"]));
                task.insert("command".into(), json!(["-c", cmd]));
            }
        }
        None if !args.is_empty() => {
            task.insert("command".into(), json!(args));
        }
        None if process => {
            let why = "the app has neither an image nor a command";
            notes.blocked("cmd", "", why, "set one of them in Marathon");
        }
        None => {}
    }
}

/// Reports `fetch`: files that Mesos downloaded into the task's directory before the start.
pub(super) fn fetch(list: Vec<Fields>, notes: &mut Notes) {
    for fields in list {
        let path = fields.at("uri");
        // The whole entry is lost, so the finding shows all of it.
        let all: Map<String, Value> =
            fields.entries().map(|(_, key, value)| (key, value)).collect();
        let uri = all.get("uri").map(said).unwrap_or_default();
        let shown = if all.len() > 1 { said(&Value::Object(all)) } else { uri.clone() };
        let login = [".dockercfg", "docker.tar.gz", "config.json"];
        if login.iter().any(|name| uri.ends_with(name)) {
            let why = "it held a registry login, which is now a setting of the container engine";
            notes.essential(&path, shown, why, PULL);
        } else {
            let why = "orch fetches no files before a task starts";
            let remedy = "put it into the image or on a volume, or fetch it in the command";
            notes.essential(&path, shown, why, remedy);
        }
    }
}

/// Whether the task refers to its Mesos directory.
pub(super) fn mentions_sandbox(task: &Map<String, Value>) -> bool {
    let keys = ["command", "environment", "entrypoint", "working_dir"];
    let texts = keys.iter().filter_map(|key| task.get(*key)).map(Value::to_string);
    texts
        .into_iter()
        .any(|text| text.contains("MESOS_SANDBOX") || text.contains("/mnt/mesos/sandbox"))
}
