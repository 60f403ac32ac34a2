//! Container settings: mounts, shared networks, files and logging.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::name::JobId;

fn is_false(value: &bool) -> bool {
    !value
}

/// The label with the name of a job's service in a Compose file.
pub const COMPOSE_SERVICE_LABEL: &str = "compose.service";

/// A network of the engine that tasks of several jobs on a node share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct SharedNetwork {
    /// Further names of the task in the network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The network's name in the engine [default: made of those of the project and the network].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The name of a network that already exists in the engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<String>,
    /// The task's own address in the network [default: chosen by the engine].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// Whether it has no external connectivity.
    #[serde(skip_serializing_if = "is_false")]
    pub internal: bool,
    /// Whether it has IPv6 addresses too.
    #[serde(skip_serializing_if = "is_false")]
    pub ipv6: bool,
    /// Options of the engine's driver.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub driver_opts: BTreeMap<String, String>,
    /// The network's address ranges [default: chosen by the engine].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subnets: Vec<Subnet>,
    /// Whether the network has `scope: cluster`: it spans hosts, and is not a network of the
    /// engine.
    #[serde(skip_serializing_if = "is_false")]
    pub cluster: bool,
    /// Further jobs that may connect to the members of a cluster network.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<JobId>,
}

impl SharedNetwork {
    /// The settings for creating the network, without its name and the task's own settings.
    #[must_use]
    pub fn settings(&self) -> Self {
        Self { aliases: Vec::new(), name: None, external: None, address: None, ..self.clone() }
    }

    /// The key of the first setting in which this network differs from `other`.
    pub fn changed_setting(&self, other: &Self) -> Option<&'static str> {
        let changed = [
            ("internal", self.internal != other.internal),
            ("subnets", self.subnets != other.subnets),
            ("ipv6", self.ipv6 != other.ipv6),
            ("driver_opts", self.driver_opts != other.driver_opts),
        ];
        changed.into_iter().find_map(|(key, differs)| differs.then_some(key))
    }
}

/// A range of addresses of a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct Subnet {
    /// The range in CIDR notation.
    pub subnet: String,
    /// The engine's own address in the subnet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The range from which containers get their addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_range: Option<String>,
}

/// How a volume is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(default)]
pub struct MountOptions {
    /// The existing directory below which a missing host path is created as a directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create: Option<String>,
    /// Whether a host path has to exist, and must not be a directory.
    #[serde(skip_serializing_if = "is_false")]
    pub is_file: bool,
    /// The mount propagation of a host path, for example `rslave`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub propagation: Option<String>,
    /// Whether a new named volume stays empty instead of getting the image's files at that path.
    #[serde(skip_serializing_if = "is_false")]
    pub no_copy: bool,
    /// The part of a named volume that is mounted, as a relative path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// Whether a named volume has to exist already.
    #[serde(skip_serializing_if = "is_false")]
    pub external: bool,
    /// The engine's driver that makes a named volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The options of a named volume's driver.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub driver_opts: BTreeMap<String, String>,
    /// Whether a replica may start without the data of the mount.
    #[serde(skip_serializing_if = "is_false")]
    pub disposable: bool,
    /// Whether each replica has its own copy of a named volume.
    #[serde(skip_serializing_if = "is_false")]
    pub per_replica: bool,
    /// Whether several replicas can safely write to one copy of a named volume.
    #[serde(skip_serializing_if = "is_false")]
    pub many_writers: bool,
    /// Whether no two services write to one copy of a named volume, whatever their programs.
    #[serde(skip_serializing_if = "is_false")]
    pub exclusive_writer: bool,
    /// Whether a named volume is moved also by a drain that leaves the others.
    #[serde(skip_serializing_if = "is_false")]
    pub auto_move: bool,
    /// Whether a named volume stays on its node in a drain.
    #[serde(skip_serializing_if = "is_false")]
    pub manual_move: bool,
}

/// A file whose contents come with the job.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigFile {
    /// The contents.
    pub content: String,
    /// Whether the contents are in Base64.
    #[serde(default, skip_serializing_if = "is_false")]
    pub base64: bool,
    /// Whether the contents are secret, and so never shown again.
    #[serde(default, skip_serializing_if = "is_false")]
    pub secret: bool,
    /// The permissions.
    #[serde(default = "ConfigFile::mode_default")]
    pub mode: u32,
    /// The owner's user ID.
    #[serde(default)]
    pub uid: u32,
    /// The owner's group ID.
    #[serde(default)]
    pub gid: u32,
}

impl ConfigFile {
    /// The default of `mode`: readable for all.
    pub const fn mode_default() -> u32 {
        0o444
    }
}

impl std::fmt::Debug for ConfigFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConfigFile({} bytes, {:o})", self.content.len(), self.mode)
    }
}

/// Where the engine writes a container's output.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Logging {
    /// The engine's driver, for example `journald`.
    pub driver: String,
    /// The driver's options.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

/// The sandbox path of a container from Mesos.
pub const MESOS_SANDBOX: &str = "/mnt/mesos/sandbox";
