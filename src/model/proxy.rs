//! A proxy's settings and status report.

use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::address::AddressRange;
use super::name::{GroupName, NodeName};
use super::time::Timestamp;

/// A proxy's settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its name in the cluster.
    pub name: NodeName,
    /// Directory for its certificate and its copy of all services.
    pub data_dir: PathBuf,
    /// The address on which it listens; none: all.
    pub address: Option<IpAddr>,
    /// The port on which requests are routed by host name.
    pub http_port: u16,
    /// The same with TLS.
    pub https_port: u16,
    /// The groups whose services it serves; none: all.
    pub groups: Vec<GroupName>,
    /// Proxies in front of it that are trusted to report the client's address.
    pub trusted: Vec<AddressRange>,
}

/// The status that a proxy reports to all servers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProxyStatus {
    /// Its name.
    pub name: String,
    /// The host's address, as far as it is known.
    pub address: String,
    /// Its release.
    pub version: String,
    /// When it was started.
    pub started_at: Timestamp,
    /// The number of services that it serves.
    pub services: u32,
    /// Open connections of clients.
    pub connections: u32,
    /// Requests a second, over the last seconds.
    pub requests: f64,
    /// Its ports, with the errors of those that it could not open.
    pub ports: Vec<PortReport>,
}

/// A port of a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReport {
    /// The port.
    pub port: u16,
    /// What it is for: `http`, `https`, or a service as `PROJECT/JOB:PORT`.
    pub what: String,
    /// Why it is not open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
