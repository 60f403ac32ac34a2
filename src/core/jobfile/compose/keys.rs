//! How each key of a Compose file is supported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use crate::model::values::problem::nearest;
use crate::syntax::reader::{Diagnostics, Fields};
use crate::tasks::options;

/// How a key is supported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeySupport {
    /// It has the same effect as in Compose.
    Same,
    /// It has no effect, which `orch plan` reports.
    None,
    /// The file is refused.
    Refused,
}

/// A key of a Compose file.
#[derive(Debug, Clone, Copy)]
pub struct ComposeKey {
    /// Its name.
    pub name: &'static str,
    /// How it is supported.
    pub effect: KeySupport,
    /// How it is done; or why it has no effect, or what to do instead.
    pub text: &'static str,
}

const fn same(name: &'static str, text: &'static str) -> ComposeKey {
    ComposeKey { name, effect: KeySupport::Same, text }
}

const fn none(name: &'static str, text: &'static str) -> ComposeKey {
    ComposeKey { name, effect: KeySupport::None, text }
}

const fn refused(name: &'static str, text: &'static str) -> ComposeKey {
    ComposeKey { name, effect: KeySupport::Refused, text }
}

const CPU: &str = "use cpus";
const SWAP: &str = "use mem_limit; it allows as much swap again";
const DAEMON: &str = "set it in the Docker daemon.json of the node";

/// Keys of a service.
pub static SERVICE: LazyLock<Vec<ComposeKey>> = LazyLock::new(|| {
    let options = options::in_compose().map(|(name, how)| (how.listed_after, same(name, how.note)));
    options::insert_into(SERVICE_WITHOUT_OPTIONS, options.collect(), |key| key.name)
});

const SERVICE_WITHOUT_OPTIONS: &[ComposeKey] = &[
    same("image", "the image"),
    same("command", ""),
    same("entrypoint", ""),
    same("environment", "also variables without a value, which come from your shell"),
    same("env_file", "read where the file is"),
    same("ports", "published on the service's node, or by proxies; see above"),
    same("volumes", "named volumes have the names that Compose gives them"),
    same("tmpfs", ""),
    same("networks", "each service answers by its name, its container_name and its aliases"),
    same("network_mode", "bridge, host or none"),
    same("depends_on", "all conditions, and restart"),
    same("links", "a dependency with restart, and an alias on the service's networks"),
    same(
        "healthcheck",
        "else the image's; a service that fails it gets no traffic, and keeps running",
    ),
    same("restart", "see above"),
    same("labels", "of the job and its containers"),
    same("user", ""),
    same("working_dir", ""),
    same("x-orch", "keys of a job file, such as expose and autoscale"),
    same("secrets", "secrets of the project, under /run/secrets"),
    same("configs", "from file, environment or content"),
    same("stop_grace_period", ""),
    same("stop_signal", ""),
    same("read_only", ""),
    same("cap_add", ""),
    same("cap_drop", ""),
    same("gpus", "a list with count or device_ids; a number is reserved"),
    same("platform", "a constraint on nodes"),
    same("pull_policy", "always, missing, never; daily, weekly and every_… are always"),
    same("profiles", "--profile, or COMPOSE_PROFILES"),
    same("scale", "the number of replicas"),
    same("cpus", ""),
    same("mem_limit", ""),
    same("mem_reservation", "a soft limit, and reserved on the node"),
    same("deploy", "see below"),
    same("extends", ""),
    same("build", "the first time, and then with orch run --build"),
    none(
        "container_name",
        "containers are named after their job and replica; the name is an alias",
    ),
    none(
        "expose",
        "containers of one network reach all ports of each other; for a host name, use x-orch.expose",
    ),
    none("attach", "orch logs shows the output"),
    none("develop", "orch run starts what has changed"),
    none("tty", "orch exec -it opens a terminal"),
    none("stdin_open", "orch exec -i sends input"),
    refused("annotations", "use labels"),
    refused("blkio_config", "remove it; disk bandwidth is not limited"),
    refused("cgroup", DAEMON),
    refused("cgroup_parent", DAEMON),
    refused("cpu_count", CPU),
    refused("cpu_percent", CPU),
    refused("cpu_period", CPU),
    refused("cpu_quota", CPU),
    refused("cpu_rt_period", CPU),
    refused("cpu_rt_runtime", CPU),
    refused("credential_spec", "remove it; it is for Windows"),
    refused("device_cgroup_rules", "list the devices under devices"),
    refused("domainname", "set hostname to the whole name"),
    refused("external_links", "give both the same external network"),
    refused("isolation", "remove it; it is for Windows"),
    refused("label_file", "set the labels under labels"),
    refused("mac_address", "remove it; the engine chooses one"),
    refused("mem_swappiness", SWAP),
    refused("memswap_limit", SWAP),
    refused("models", "run the model as a service, and set its address under environment"),
    refused(
        "oom_kill_disable",
        "remove it; a task beyond its memory limit is killed and restarted",
    ),
    refused("oom_score_adj", "remove it; set mem_reservation to what the service needs"),
    refused("post_start", "run it in the command"),
    refused("pre_stop", "handle the stop signal in the service"),
    refused("provider", "run it as a service with an image"),
    refused("storage_opt", "remove it; the engine's storage driver decides"),
    refused("use_api_socket", "mount the engine's socket under volumes"),
    refused("userns_mode", DAEMON),
    refused("uts", "set hostname"),
    refused("volumes_from", "give both services the same named volume"),
];

/// Keys of `deploy`.
pub const DEPLOY: &[ComposeKey] = &[
    same("mode", "replicated, global, replicated-job, global-job"),
    same("replicas", ""),
    same("labels", "as labels of the service"),
    same("resources", "limits, reservations, also of GPUs"),
    same("restart_policy", "takes precedence over restart"),
    same("update_config", "delay and monitor together: how long a replica must be ready"),
    same(
        "placement",
        "node.labels.KEY is the node's attribute KEY; a manager is any node without role=worker",
    ),
    same("endpoint_mode", "with spread; by default, each replica has a stable address"),
    none("rollback_config", "orch goes back as update_config says"),
];

/// Keys at the top level.
pub const TOP: &[ComposeKey] = &[
    same("name", "the project"),
    same("services", "the jobs"),
    same("networks", "driver bridge or overlay; external, internal, ipam.config"),
    same("volumes", "name, driver, driver_opts, external"),
    same("secrets", "file, environment: orch run stores them; external: orch secret put does"),
    same("configs", "file, environment, content"),
    same("include", ""),
    same("x-orch", "spread, atomic and files: send, as the flags of orch run"),
    none("version", "Compose ignores it too"),
    refused("models", "run the model as a service, and set its address under environment"),
];

const BUILDER: &str =
    "build the image yourself, send it with orch image push, and leave out --build";

/// Keys of `build`.
pub(super) const BUILD: &[ComposeKey] = &[
    same("context", ""),
    same("dockerfile", ""),
    same("dockerfile_inline", ""),
    same("args", ""),
    same("target", ""),
    same("labels", ""),
    same("tags", ""),
    same("cache_from", ""),
    same("no_cache", ""),
    same("pull", ""),
    same("network", ""),
    same("extra_hosts", ""),
    same("shm_size", ""),
    same("ulimits", ""),
    same("platforms", ""),
    same("additional_contexts", ""),
    same("cache_to", ""),
    refused("entitlements", BUILDER),
    refused("isolation", BUILDER),
    refused("no_cache_filter", BUILDER),
    refused("privileged", BUILDER),
    refused("provenance", BUILDER),
    refused("sbom", BUILDER),
    same("secrets", ""),
    same("ssh", ""),
];

/// Keys of a network, next to `services`.
pub(super) const NETWORK: &[ComposeKey] = &[
    same("name", ""),
    same("driver", ""),
    same("driver_opts", ""),
    same("external", ""),
    same("internal", ""),
    same("enable_ipv6", ""),
    same("ipam", ""),
    none("attachable", "containers can join a network of their node anyway"),
    none("enable_ipv4", "it always has IPv4 addresses"),
    none("labels", "networks have only labels of orch"),
];

/// Keys of a network in a service.
pub(super) const MEMBER: &[ComposeKey] = &[
    same("aliases", ""),
    same("ipv4_address", ""),
    none("priority", "its first network is the one with the first name"),
    none("gw_priority", "its first network is the one with the first name"),
    refused("ipv6_address", "use its name, or ipv4_address"),
    refused("link_local_ips", "use its name, or ipv4_address"),
    refused("mac_address", "remove it; the engine chooses one"),
    refused("driver_opts", "set them for the network, next to services"),
    refused("interface_name", "remove it; the engine chooses one"),
];

/// Keys of a volume, next to `services`.
pub(super) const VOLUME: &[ComposeKey] = &[
    same("name", ""),
    same("driver", ""),
    same("driver_opts", ""),
    same("external", ""),
    same("x-orch", "disposable, per_replica, writers, move"),
    none("labels", "volumes have no labels"),
];

/// Notes on settings without effect, each once, with the services that have them.
#[derive(Debug, Default)]
pub(super) struct ServiceNotes {
    texts: BTreeMap<String, BTreeSet<String>>,
    /// The mounted paths, by what they become.
    mounts: BTreeMap<&'static str, BTreeSet<String>>,
}

impl ServiceNotes {
    pub(super) fn add_mount(&mut self, path: &str, what: &'static str) {
        self.mounts.entry(what).or_default().insert(path.to_owned());
    }

    pub(super) fn add(&mut self, service: &str, text: impl Into<String>) {
        let services = self.texts.entry(text.into()).or_default();
        if !service.is_empty() {
            services.insert(service.to_owned());
        }
    }

    pub(super) fn lines(self) -> Vec<String> {
        /// Services that are named.
        const SERVICES_SHOWN: usize = 4;
        let line = |(text, services): (String, BTreeSet<String>)| {
            let named: Vec<&str> =
                services.iter().take(SERVICES_SHOWN).map(String::as_str).collect();
            match services.len() {
                0 => text,
                count if count > SERVICES_SHOWN => {
                    format!("{text} ({} and {} more)", named.join(", "), count - SERVICES_SHOWN)
                }
                _ => format!("{text} ({})", named.join(", ")),
            }
        };
        let mounts = self.mounts.into_iter();
        let mounts =
            mounts.map(|(what, paths)| format!("{what}: {}", Vec::from_iter(paths).join(", ")));
        mounts.chain(self.texts.into_iter().map(line)).collect()
    }
}

/// Reports the keys that are refused or unknown, and notes those without effect.
pub(super) fn check(
    fields: &Fields<'_>,
    known: &[ComposeKey],
    service: &str,
    notes: &mut ServiceNotes,
    report: &mut Diagnostics,
) {
    for (name, at, item) in fields.each() {
        if name.starts_with("x-") {
            continue;
        }
        let Some(key) = known.iter().find(|key| key.name == name) else {
            let names =
                || known.iter().filter(|key| key.effect == KeySupport::Same).map(|k| k.name);
            let remedy = match nearest(name, names()) {
                Some(near) => format!("did you mean {near:?}?"),
                None => format!("valid keys: {}", names().collect::<Vec<_>>().join(", ")),
            };
            report.add(at, &item.path, format!("unknown key {name:?}; {remedy}"));
            continue;
        };
        match key.effect {
            KeySupport::Same => {}
            KeySupport::None => notes.add(service, format!("{name} has no effect: {}", key.text)),
            KeySupport::Refused => {
                let message = format!("{name:?} is not supported: {}", key.text);
                report.add(at, &item.path, message);
            }
        }
    }
}
