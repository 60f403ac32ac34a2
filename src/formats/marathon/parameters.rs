//! The flags of `docker run`, which Mesos passed on as `parameters`: one table for apps, for the jobs
//! of Chronos and Metronome, and for the tasks of frameworks.

use serde_json::{Map, Value, json};

/// What has become of a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParameterEffect {
    Translated,
    /// Translated to a key that agents refuse without `--allow-privileged`.
    HostAccess,
    /// Left out; the task does the same without it.
    Harmless,
    /// Left out, with this remedy. The task of a framework starts all the same.
    Ignored(&'static str),
    /// Left out, or a part of it, with this remedy.
    Unsupported(&'static str),
    NotNumber,
}

const ALIASES: [(&str, &str); 17] = [
    ("a", "attach"),
    ("c", "cpu-shares"),
    ("d", "detach"),
    ("e", "env"),
    ("h", "hostname"),
    ("i", "interactive"),
    ("l", "label"),
    ("m", "memory"),
    ("p", "publish"),
    ("P", "publish-all"),
    ("t", "tty"),
    ("u", "user"),
    ("v", "volume"),
    ("w", "workdir"),
    ("dns-option", "dns-opt"),
    ("net", "network"),
    ("net-alias", "network-alias"),
];

/// Flags that are off by default.
const SWITCHES: &str = "init privileged read-only oom-kill-disable tty interactive publish-all";

/// Flags that tune the kernel, concern only Docker's client, or whose result Mesos did not use.
const HARMLESS: &str = "memory-swappiness memory-reservation kernel-memory oom-score-adj cpu-shares \
    blkio-weight blkio-weight-device cpuset-mems rm name attach detach detach-keys sig-proxy quiet \
    expose no-healthcheck health-cmd health-interval health-retries health-start-interval \
    health-start-period health-timeout";

/// Flags without an equivalent, with their remedy.
const UNSUPPORTED: [(&str, &str); 21] = [
    (
        "env-file",
        "orch reads no variables from files of the host: set them as variables or secrets",
    ),
    ("label-file annotation", "set each as the parameter label"),
    ("mount", "use the parameter volume or tmpfs"),
    ("volumes-from", "mount the same volumes or paths by their names"),
    ("publish publish-all", "declare the ports as port mappings"),
    ("link network-alias", "use the DNS names of jobs: orch help networking"),
    ("ip ip6 link-local-ip mac-address", "let callers use a DNS name instead of a fixed address"),
    ("network", "use host, bridge, none or the name of a network; the tasks of a pod share one"),
    ("domainname uts", "set the whole name as the parameter hostname"),
    ("userns cgroupns cgroup-parent", "set it for all containers, in the engine's configuration"),
    ("tty interactive", "let the program run without a terminal and without input"),
    ("restart", "remove it: the scheduler restarts a task that has ended"),
    ("oom-kill-disable", "raise the task's memory instead"),
    ("gpus", "add the resource gpus"),
    ("device-cgroup-rule", "name each device as the parameter device"),
    (
        "device-read-bps device-read-iops device-write-bps device-write-iops",
        "limit the rate of reads and writes in the program",
    ),
    ("cpu-rt-period cpu-rt-runtime", "let the program run without real-time scheduling"),
    ("storage-opt", "put large files on a volume"),
    ("pull", "use the container's own field that forces a pull"),
    ("platform disable-content-trust", "name the image by its digest"),
    ("cidfile", "find the container by its label orch.job"),
];

/// Log drivers that need no permission.
pub(super) const LOCAL_LOG_DRIVERS: &str = "json-file local none";
/// The engine starts no container that has another option for `json-file`.
const JSON_FILE_OPTIONS: &str =
    "max-size max-file compress labels labels-regex env env-regex tag mode max-buffer-size";
/// Docker's default for `cpu-period`, in microseconds.
const CPU_PERIOD: f64 = 100_000.0;

pub(super) fn is_among(words: &str, word: &str) -> bool {
    words.split(' ').any(|one| one == word)
}

/// The long name of a flag.
pub(super) fn flag_name(key: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == key).map_or(key, |(_, name)| name)
}

/// The parameters of one container, as far as they depend on each other or on its other fields.
#[derive(Debug, Default)]
pub struct DockerParameters {
    /// `host`, `bridge`, `none` or the name of a network, for the caller to apply.
    pub network: Option<String>,
    pub volume_driver: Option<String>,
    log_driver: Option<String>,
    has_gpus: bool,
    cpu_quota: f64,
    cpu_period: f64,
}

impl DockerParameters {
    /// Prepares for `all` keys and values; `has_gpus`: the task has GPUs among its resources.
    pub fn new(all: &[(String, String)], has_gpus: bool) -> Self {
        let log_driver = all.iter().rfind(|(key, _)| key == "log-driver");
        Self { log_driver: log_driver.map(|(_, name)| name.clone()), has_gpus, ..Self::default() }
    }

    /// Whether the APIs for apps and jobs leave a parameter out with a warning. The task works
    /// without it, and its translation may need a permission or another node.
    pub(super) fn is_only_imported(&self, key: &str) -> bool {
        match flag_name(key) {
            "log-driver" | "log-opt" => {
                self.log_driver.as_ref().is_some_and(|name| !is_among(LOCAL_LOG_DRIVERS, name))
            }
            name => name == "memory",
        }
    }

    /// Adds a parameter to the keys of a task; labels go to `container_labels`.
    pub fn add(
        &mut self,
        key: &str,
        value: &str,
        task: &mut Map<String, Value>,
    ) -> ParameterEffect {
        let name = flag_name(key);
        let own = name.replace('-', "_");
        let number = value.parse().ok().filter(|number: &f64| number.is_finite());
        let (left, right) = value.split_once('=').unwrap_or((value, ""));
        if is_among(SWITCHES, name) && is_among("false f 0", &value.to_ascii_lowercase()) {
            return ParameterEffect::Translated;
        }
        match (name, number) {
            ("user" | "stop-signal" | "shm-size" | "pids-limit", _)
            | ("hostname" | "pid" | "ipc" | "runtime", _) => *entry(task, &own) = json!(value),
            ("init" | "privileged" | "read-only", _) => *entry(task, &own) = json!(true),
            ("cap-add" | "cap-drop" | "tmpfs" | "group-add" | "security-opt", _)
            | ("dns" | "dns-search" | "dns-opt", _) => push(task, &own, json!(value)),
            ("workdir", _) => *entry(task, "working_dir") = json!(value),
            ("entrypoint", _) => *entry(task, "entrypoint") = json!([value]),
            ("cpuset-cpus", _) => *entry(task, "cpuset") = json!(value),
            ("add-host", _) => push(task, "extra_hosts", json!(value)),
            ("sysctl", _) => push(task, "sysctls", json!(value)),
            ("device", _) => push(task, "devices", json!(value)),
            ("ulimit", _) => entry(task, "ulimits")[left] = ulimit(right),
            ("env", _) if !value.contains('=') => {
                return ParameterEffect::Ignored("its value came from the host: write NAME=VALUE");
            }
            ("env", _) => entry(task, "environment")[left] = json!(right),
            ("label", _) => entry(task, "container_labels")[left] = json!(right),
            ("volume", _) => return volume(value, task),
            ("volume-driver", _) => self.volume_driver = Some(value.to_owned()),
            ("network", _) if value == "default" => self.network = Some("bridge".to_owned()),
            ("network", _) if !value.contains(':') => self.network = Some(value.to_owned()),
            ("log-driver", _) => entry(task, "logging")["driver"] = json!(value),
            ("log-opt", _) if self.log_driver.is_none() && !is_among(JSON_FILE_OPTIONS, left) => {
                return ParameterEffect::Ignored("name its driver as the parameter log-driver");
            }
            ("log-opt", _) => entry(task, "logging")["options"][left] = json!(right),
            ("memory", _) => entry(task, "limits")["memory"] = json!(memory(value)),
            ("memory-swap", _) => {
                let remedy = "a container may swap as much as its memory: raise that if needed";
                return ParameterEffect::Ignored(remedy);
            }
            ("cpus", Some(cores)) => (self.cpu_quota, self.cpu_period) = (cores, 1.0),
            ("cpu-quota", Some(quota)) => self.cpu_quota = quota,
            ("cpu-period", Some(period)) => self.cpu_period = period,
            ("stop-timeout", Some(time)) => {
                *entry(task, "stop_grace_period") = json!(format!("{time}s"));
            }
            ("cpus" | "cpu-quota" | "cpu-period" | "stop-timeout", None) => {
                return ParameterEffect::NotNumber;
            }
            ("restart", _) if value == "no" => {}
            // The task gets the devices of its resources.
            ("gpus", _) if self.has_gpus => return ParameterEffect::Harmless,
            _ => return left_out(name),
        }
        let has_access = match name {
            "pid" | "ipc" => value == "host",
            "security-opt" => !value.starts_with("no-new-privileges"),
            name => is_among("privileged device", name),
        };
        if has_access { ParameterEffect::HostAccess } else { ParameterEffect::Translated }
    }

    /// Adds the keys that follow from several parameters.
    pub fn finish(&self, task: &mut Map<String, Value>) {
        if self.cpu_quota > 0.0 {
            let period = if self.cpu_period > 0.0 { self.cpu_period } else { CPU_PERIOD };
            let milli = ((self.cpu_quota / period * 1000.0).round() as u64).max(1);
            entry(task, "limits")["cpu"] = json!(format!("{milli}m"));
        }
        if let Some(driver) = self.volume_driver.as_deref().filter(|driver| *driver != "local") {
            let mounts =
                task.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten();
            for mount in mounts.filter(|mount| mount["type"] == "volume") {
                mount["volume"]["driver"] = json!(driver);
            }
        }
    }
}

fn left_out(name: &str) -> ParameterEffect {
    if is_among(HARMLESS, name) {
        return ParameterEffect::Harmless;
    }
    let known = UNSUPPORTED.iter().find(|(names, _)| is_among(names, name));
    let unknown = "check its spelling, and remove it if the task runs without it";
    ParameterEffect::Unsupported(known.map_or(unknown, |(_, remedy)| remedy))
}

/// The value of a key; null at first, which indexing turns into a map.
pub(super) fn entry<'t>(task: &'t mut Map<String, Value>, key: &str) -> &'t mut Value {
    task.entry(key).or_insert(Value::Null)
}

fn push(task: &mut Map<String, Value>, name: &str, value: Value) {
    if let Value::Array(list) = task.entry(name).or_insert_with(|| json!([]))
        && !list.contains(&value)
    {
        list.push(value);
    }
}

/// Docker's `512M` is a power of 1024, which a job file writes as `512Mi`.
fn memory(size: &str) -> String {
    if size.ends_with(['K', 'M', 'G']) { format!("{size}i") } else { size.to_owned() }
}

/// Converts `1024:2048`.
fn ulimit(limits: &str) -> Value {
    match limits.split_once(':') {
        Some((soft, hard)) => json!({ "soft": soft, "hard": hard }),
        None => json!(limits),
    }
}

/// Converts `HOST:IN:ro`.
fn volume(value: &str, task: &mut Map<String, Value>) -> ParameterEffect {
    let parts: Vec<&str> = value.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return ParameterEffect::Unsupported("name its source, as in NAME:/path"),
    };
    let kind = if source.starts_with('/') { "bind" } else { "volume" };
    let mut mount = json!({ "type": kind, "source": source, "target": target });
    if options.split(',').any(|option| option == "ro") {
        mount["read_only"] = json!(true);
    }
    push(task, "volumes", mount);
    if options.split(',').any(|option| !matches!(option, "" | "ro" | "rw")) {
        return ParameterEffect::Unsupported("remove its options other than ro and rw");
    }
    ParameterEffect::Translated
}
