//! Options of a task that came after release 0.1.0: most are those of a container.
//!
//! Agents of that release ignore all of them; see `NodeSpec::unsupported_option`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::configuration::Templates;
use super::container::{ConfigFile, Logging, MountOptions, SharedNetwork};
use super::fetch::{Fetch, Scratch};
use super::health::{HealthCheck, ImageCheck};
use super::name::{NetworkName, PortName, TaskName};
use super::secret::TaskSecrets;
use super::time::Millis;

/// The network of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum NetworkMode {
    /// Its own network, from which ports are published on the host.
    #[default]
    Bridge,
    /// That of the host: its ports are the host's.
    Host,
    /// Only its own loopback.
    None,
}

impl NetworkMode {
    /// The mode in job files.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::Host => "host",
            Self::None => "none",
        }
    }
}

/// Options of a task that few tasks need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct TaskOptions {
    /// The CPU weight, 1024 for one core [default: from what is reserved].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_shares: Option<u64>,
    /// The CPUs that it may use, for example `0-2,5`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpuset: Option<String>,
    /// The maximum number of processes and threads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids_limit: Option<u64>,
    /// Resource limits of its processes, by the names of `ulimit`: `nofile`, `memlock`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// Further groups of its user.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub group_add: Vec<String>,
    /// The addresses of the host on which ports are published [default: the agent's].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub addresses: BTreeMap<PortName, IpAddr>,
    /// The other addresses of ports that have several. Endpoints and checks use the first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub further_addresses: BTreeMap<PortName, Vec<IpAddr>>,
    /// Further liveness checks; all must pass.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub healthchecks: Vec<HealthCheck>,
    /// Containers: the check of their image counts, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_check: Option<ImageCheck>,
    /// Further readiness checks; all must pass.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub readiness: Vec<HealthCheck>,
    /// Where its own metrics are read, in Prometheus' text format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics: Option<MetricsSource>,
    /// The retention of its output.
    #[serde(skip_serializing_if = "LogRetention::is_default")]
    pub logs: LogRetention,
    /// Files that are fetched into its sandbox, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fetch: Vec<Fetch>,
    /// Directories that it shares with the job's other tasks, by their path in the task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub scratch: BTreeMap<String, Scratch>,
    /// Containers: the task whose network they use, so that both have the same localhost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network_of: Option<TaskName>,
    /// Containers: their network.
    #[serde(skip_serializing_if = "is_bridge")]
    pub network: NetworkMode,
    /// Containers: networks that tasks of several jobs on the node share.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub networks: BTreeMap<NetworkName, SharedNetwork>,
    /// Containers: the host name [default: the container's ID].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// Containers: the engine's runtime, for example `runsc`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runtime: Option<String>,
    /// Containers: whether they see the host's processes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub host_pid: bool,
    /// Containers: their shared memory: `host`, `none`, `private` or `shareable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ipc: Option<String>,
    /// Containers: options of the kernel's security modules, for example `no-new-privileges:true`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub security_opt: Vec<String>,
    /// Containers: where the engine writes their output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logging: Option<Logging>,
    /// Containers: how volumes are mounted, by their path in the task.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub mounts: BTreeMap<String, MountOptions>,
    /// Environment variables and files that are rendered from variables.
    #[serde(skip_serializing_if = "Templates::is_empty")]
    pub templates: Templates,
    /// Secrets, and the job's identity.
    #[serde(skip_serializing_if = "TaskSecrets::is_empty")]
    pub secrets: TaskSecrets,
    /// Files whose contents come with the job: by their path in a container, by name for a process.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, ConfigFile>,
    /// Containers: a first process that forwards signals and reaps orphaned processes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub init: bool,
    /// Containers: full access to the host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub privileged: bool,
    /// Containers: devices of the host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<Device>,
    /// Containers: bytes of `/dev/shm`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<u64>,
    /// Containers: options of the mounts in memory, by their path, for example `size=64m`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, String>,
    /// Containers: kernel parameters of their namespaces.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sysctls: BTreeMap<String, String>,
    /// Containers: name servers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns: Vec<IpAddr>,
    /// Containers: domains in which names are searched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_search: Vec<String>,
    /// Containers: options of the resolver, for example `ndots:1`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_opt: Vec<String>,
    /// Containers: further lines of `/etc/hosts`, as `NAME:ADDRESS`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_hosts: Vec<String>,
}

fn is_bridge(network: &NetworkMode) -> bool {
    *network == NetworkMode::Bridge
}

impl TaskOptions {
    /// Whether none is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// All addresses on which a port is published; none: the agent's.
    pub fn addresses_of(&self, port: &PortName) -> impl Iterator<Item = IpAddr> + use<'_> {
        let further = self.further_addresses.get(port).into_iter().flatten();
        self.addresses.get(port).into_iter().chain(further).copied()
    }

    /// The name of an option that is set and that release 0.2.0 would ignore.
    pub(super) fn key_of_format_3(&self) -> Option<&'static str> {
        let set = [
            (self.mounts.values().any(|mount| mount.subpath.is_some()), "subpath"),
            (!self.further_addresses.is_empty(), "port with several addresses"),
            (!self.fetch.is_empty(), "fetch"),
            (!self.scratch.is_empty(), "scratch"),
            (self.network_of.is_some(), "network_mode"),
        ];
        set.into_iter().find(|(is_set, _)| *is_set).map(|(_, key)| key)
    }

    /// The name of an option that is set, usually its job-file key; none if none is set.
    pub(super) fn key(&self) -> Option<&'static str> {
        let set = [
            (self.host_access().is_some(), self.host_access().map_or("", |(key, _)| key)),
            (!is_bridge(&self.network), "network_mode"),
            (!self.networks.is_empty(), "networks"),
            (!self.addresses.is_empty(), "port addresses"),
            (!self.tmpfs.is_empty(), "tmpfs options"),
            (!self.ulimits.is_empty(), "ulimits"),
            (!self.sysctls.is_empty(), "sysctls"),
            (!self.healthchecks.is_empty(), "list of checks"),
            (!self.readiness.is_empty(), "list of checks"),
            (self.metrics.is_some(), "metrics"),
            (!self.logs.is_default(), "logs"),
            (self.cpu_shares.is_some(), "cpu_shares"),
            (self.cpuset.is_some(), "cpuset"),
            (self.pids_limit.is_some(), "pids_limit"),
            (!self.group_add.is_empty(), "group_add"),
            (self.init, "init"),
            (self.shm_size.is_some(), "shm_size"),
            (!self.dns.is_empty(), "dns"),
            (!self.dns_search.is_empty(), "dns_search"),
            (!self.dns_opt.is_empty(), "dns_opt"),
            (!self.extra_hosts.is_empty(), "extra_hosts"),
            (self.hostname.is_some(), "hostname"),
            (self.runtime.is_some(), "runtime"),
            (self.ipc.is_some(), "ipc"),
            (!self.security_opt.is_empty(), "security_opt"),
            (self.logging.is_some(), "logging"),
            (!self.mounts.is_empty(), "options of volumes"),
            (!self.config.is_empty(), "config"),
            (!self.secrets.is_empty(), "secrets"),
        ];
        set.into_iter().find(|(is_set, _)| *is_set).map(|(_, key)| key).or(self.key_of_format_3())
    }

    /// The host access that the node's operator has to allow: the job-file key, and a description.
    pub fn host_access(&self) -> Option<(&'static str, String)> {
        let harmless = |option: &&String| option.starts_with("no-new-privileges");
        let found = |key, what: &str| Some((key, what.to_owned()));
        if self.privileged {
            found("privileged", "a privileged container")
        } else if let Some(device) = self.devices.first() {
            Some(("devices", format!("device {}", device.source)))
        } else if self.host_pid {
            found("pid", "a container that sees the host's processes (pid: host)")
        } else if self.ipc.as_deref() == Some("host") {
            found("ipc", "a container with the host's shared memory (ipc: host)")
        } else if let Some(option) = self.security_opt.iter().find(|option| !harmless(option)) {
            let shown = &option[..option.floor_char_boundary(60)];
            Some(("security_opt", format!("a container with security_opt {shown}")))
        } else if self.mounts.values().any(|mount| !mount.driver_opts.is_empty()) {
            found("driver_opts", "a volume with driver_opts, which can mount anything of the host,")
        } else {
            None
        }
    }
}

/// Where a task exposes its own metrics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsSource {
    /// The port.
    pub port: PortName,
    /// The path of the page.
    pub path: String,
}

impl MetricsSource {
    /// The usual path.
    pub const PATH: &'static str = "/metrics";
}

/// How much of a task's output its node keeps; none: the agent's default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct LogRetention {
    /// For how long.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<Millis>,
    /// Compressed bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

impl LogRetention {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A resource limit of processes; -1 is unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// The effective limit; a process can raise it up to `hard`.
    pub soft: i64,
    /// The maximum of `soft`.
    pub hard: i64,
}

/// A device of the host in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Its path on the host.
    pub source: String,
    /// Its path in the container.
    pub target: String,
    /// `r`, `w` and `m`: read, write, create.
    pub permissions: String,
}
