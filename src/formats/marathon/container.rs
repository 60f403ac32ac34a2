//! Translates the image, the command, and the parameters that Marathon passed to Docker.

use serde_json::{Map, Value, json};

use super::fields::{JsonFields, format_value, truncate};
use super::finding::{FindingCollector, Weight};
use super::secrets::AppSecrets;
use crate::model::fetch::Fetch;

/// The runtime that an app asks for.
#[derive(Debug, Default)]
pub(super) struct AppRuntime {
    /// The image; none for a process without a container.
    pub(super) image: Option<String>,
    /// Uses Mesos' own container runtime, which applied the app's user.
    pub(super) mesos: bool,
}

const PULL_REMEDY: &str = "log in to the registry on the nodes, or set registry: { username, password } \
                    in the job file";
const SECCOMP_REMEDY: &str = "set them there";
const PRIVILEGED_REASON: &str = "agents refuse privileged containers and devices by default";
const PRIVILEGED_REMEDY: &str = "start the agents that may run it with --allow-privileged";

/// Converts `type` and `docker` of a container to fields of a task.
pub(super) fn read(
    fields: &mut JsonFields,
    secrets: &AppSecrets,
    task: &mut Map<String, Value>,
    notes: &mut FindingCollector,
) -> AppRuntime {
    let mut container = AppRuntime {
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
        notes.lost(&fields.at("linuxInfo"), format_value(&info), why, SECCOMP_REMEDY);
    }
    let Some(mut docker) = fields.object("docker", notes) else { return container };
    container.image = docker.text("image", notes).filter(|image| !image.is_empty());
    if let Some(image) = &container.image {
        task.insert("image".into(), json!(image));
    }
    if docker.boolean("forcePullImage", notes) == Some(true) {
        task.insert("pull_policy".into(), json!("always"));
    }
    if docker.boolean("privileged", notes) == Some(true) {
        task.insert("privileged".into(), json!(true));
        notes.adapted(&docker.at("privileged"), "true", PRIVILEGED_REASON, PRIVILEGED_REMEDY);
    }
    docker.report_essential(
        "credential",
        notes,
        "the registry password is in a file of Mesos",
        PULL_REMEDY,
    );
    secrets.pull(&mut docker, task, notes);
    for fields in docker.objects("parameters", notes) {
        parameter(fields, task, notes);
    }
    docker.finish(notes);
    container
}

/// Adds a flag of `docker run` to the keys of a task; labels go to `container_labels`. False if
/// orch can't express all of it.
pub fn add_docker_parameter(key: &str, value: &str, task: &mut Map<String, Value>) -> bool {
    let mut notes = FindingCollector::default();
    convert_parameter("", key, value, task, &mut notes);
    notes.findings.iter().all(|finding| finding.weight == Weight::Adapted)
}

/// Converts a flag of `docker run`.
fn parameter(mut fields: JsonFields, task: &mut Map<String, Value>, notes: &mut FindingCollector) {
    let path = fields.at("");
    let path = path.trim_end_matches('.').to_owned();
    let key = fields.text("key", notes).unwrap_or_default();
    let value = match fields.take("value") {
        Some(Value::String(text)) => text,
        other => other.map(|value| value.to_string()).unwrap_or_default(),
    };
    fields.finish(notes);
    convert_parameter(&path, &key, &value, task, notes);
}

fn convert_parameter(
    path: &str,
    key: &str,
    value: &str,
    task: &mut Map<String, Value>,
    notes: &mut FindingCollector,
) {
    let shown = truncate(&format!("--{key}={value}"));
    let one = |task: &mut Map<String, Value>, name: &str, value: Value| {
        task.entry(name).or_insert(value);
    };
    match key {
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
        "ulimit" => ulimit(value, task),
        "device" => {
            push(task, "devices", json!(value));
            notes.adapted(path, shown, PRIVILEGED_REASON, PRIVILEGED_REMEDY);
        }
        "privileged" if value != "false" => {
            one(task, "privileged", json!(true));
            notes.adapted(path, shown, PRIVILEGED_REASON, PRIVILEGED_REMEDY);
        }
        "env" | "e" | "label" | "l" => {
            let name = if key.starts_with('e') { "environment" } else { "container_labels" };
            let (key, value) = value.split_once('=').unwrap_or((value, ""));
            let map = task.entry(name).or_insert_with(|| json!({}));
            if let Value::Object(map) = map {
                map.insert(key.to_owned(), json!(value));
            }
        }
        "volume" | "v" => volume(path, value, task, notes),
        "memory" | "m" | "cpus" | "cpu-shares" => {
            let why = "the app's mem and cpus apply instead";
            notes.lost(path, shown, why, "set resources in the job file");
        }
        "volume-driver" | "volumes-from" | "pid" | "ipc" | "userns" | "uts" | "runtime"
        | "security-opt" | "gpus" | "cgroup-parent" | "net" | "network" => {
            let why = "orch does not support this option of docker run";
            let remedy = "check whether it runs without; a process has full access to the host";
            notes.essential(path, shown, why, remedy);
        }
        _ => {
            let why = "orch does not support this option of docker run";
            notes.lost(path, shown, why, "set it in the image or in the engine's configuration");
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
fn volume(path: &str, value: &str, task: &mut Map<String, Value>, notes: &mut FindingCollector) {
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
    container: &AppRuntime,
    task: &mut Map<String, Value>,
    notes: &mut FindingCollector,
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

/// The extensions of the archives that Mesos extracted.
const ARCHIVES: [&str; 9] =
    [".tar", ".tgz", ".gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip", ".tbz"];

/// Converts `fetch`; returns the paths that it reads on the node.
pub(super) fn fetch(
    list: Vec<JsonFields>,
    task: &mut Map<String, Value>,
    notes: &mut FindingCollector,
) -> Vec<String> {
    let mut entries = Vec::new();
    let mut paths = Vec::new();
    for mut fields in list {
        let at = fields.at("uri");
        let uri = fields.text("uri", notes).unwrap_or_default();
        let mut truth = |key, default| fields.boolean(key, notes).unwrap_or(default);
        let extract = truth("extract", true);
        let executable = truth("executable", false);
        let cache = truth("cache", false);
        let to = fields.text("destPath", notes).filter(|path| !path.is_empty());
        fields.finish(notes);
        let file =
            Fetch { url: fetch_url(&uri), extract, executable, to, cache, ..Fetch::default() };
        if !["http://", "https://", "file:///"].iter().any(|scheme| file.url.starts_with(scheme)) {
            let why = "orch fetches by http and https, and from absolute paths of the node";
            notes.essential(
                &at,
                truncate(&file.redacted_url()),
                why,
                "serve the file in one of these ways",
            );
            continue;
        }
        paths.extend(file.local_path().map(str::to_owned));
        add_fetch_entries(file, &mut entries);
    }
    if !entries.is_empty() {
        task.insert("fetch".into(), Value::Array(entries));
    }
    paths
}

/// The URL for a URI of Mesos' fetcher, which may be a path.
pub fn fetch_url(uri: &str) -> String {
    let uri = uri.trim().replace("file://localhost/", "file:///");
    if uri.starts_with('/') { format!("file://{uri}") } else { uri }
}

/// Adds the entries of `fetch` that do what Mesos' fetcher did with these settings.
pub fn add_fetch_entries(file: Fetch, entries: &mut Vec<Value>) {
    let Fetch { extract, executable, cache, .. } = file;
    let file = Fetch { extract: false, cache: cache && file.local_path().is_none(), ..file };
    let is_extracted =
        extract && !executable && ARCHIVES.iter().any(|end| file.path().ends_with(end));
    // Mesos extracted into the sandbox itself, and left the archive there unless it was cached.
    if !is_extracted || !cache {
        entries.push(json!(file));
    }
    if is_extracted {
        entries.push(json!(Fetch { extract, to: None, ..file }));
    }
}

/// Whether the task refers to its Mesos directory, or has files there.
pub(super) fn mentions_sandbox(task: &Map<String, Value>) -> bool {
    let keys = ["command", "environment", "entrypoint", "working_dir"];
    let texts = keys.iter().filter_map(|key| task.get(*key)).map(Value::to_string);
    task.contains_key("fetch")
        || texts
            .into_iter()
            .any(|text| text.contains("MESOS_SANDBOX") || text.contains("/mnt/mesos/sandbox"))
}
