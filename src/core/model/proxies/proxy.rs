//! A proxy's settings and status report.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::expose::HostPattern;
use crate::jobs::job::JobSpec;
use crate::name::{GroupName, JobId, NodeName};
use crate::nodes::capability::Capabilities;
use crate::nodes::node::NodeState;
use crate::time::Timestamp;
use crate::values::address::AddressRange;

/// A proxy's settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// The proxy's name in the cluster.
    pub name: NodeName,
    /// The directory for the proxy's certificate and its copy of all services.
    pub data_dir: PathBuf,
    /// The addresses on which the proxy listens, at most one of each family; none: all.
    pub addresses: Vec<IpAddr>,
    /// Whether the proxy leaves its ports to systemd when it stops, for its next process.
    pub keeps_ports: bool,
    /// The port on which requests are routed by host name.
    pub http_port: u16,
    /// The port on which requests with TLS are routed by host name.
    pub https_port: u16,
    /// The groups whose services the proxy serves; none: all.
    pub groups: Vec<GroupName>,
    /// Proxies in front of this one that are trusted to report the client's address.
    pub trusted: Vec<AddressRange>,
    /// Whether the connections of trusted proxies begin with a header of the PROXY protocol.
    pub proxy_protocol: bool,
    /// The name whose certificate clients get if they send none, or an unknown one.
    pub default_certificate: Option<HostPattern>,
    /// Whether requests are logged on all routes.
    pub access_log: bool,
    pub timeouts: ProxyTimeouts,
}

impl Config {
    /// The default settings, with these ports for HTTP and HTTPS.
    pub fn new(name: NodeName, data_dir: PathBuf, address: IpAddr, ports: [u16; 2]) -> Self {
        let [idle, client, connect, drain] = [75, 60, 2, 20].map(Duration::from_secs);
        Self {
            name,
            data_dir,
            addresses: vec![address],
            keeps_ports: false,
            http_port: ports[0],
            https_port: ports[1],
            groups: Vec::new(),
            trusted: Vec::new(),
            proxy_protocol: false,
            default_certificate: None,
            access_log: false,
            timeouts: ProxyTimeouts { idle, client, connect, drain },
        }
    }

    pub fn trusts(&self, address: IpAddr) -> bool {
        self.trusted.iter().any(|range| range.contains(address))
    }
}

#[derive(Debug, Clone, Copy)]
pub struct ProxyTimeouts {
    /// The timeout until the head of a client's next request is complete.
    pub idle: Duration,
    /// The timeout for a client that stops sending a body or reading a response.
    pub client: Duration,
    /// The timeout for connecting to a replica.
    pub connect: Duration,
    /// The time that open connections get when the proxy stops.
    pub drain: Duration,
}

/// The status that a proxy reports to all servers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProxyStatus {
    /// The proxy's name.
    pub name: String,
    /// The host's address, as far as it is known.
    pub address: String,
    /// The proxy's release.
    pub version: String,
    /// When the proxy was started.
    pub started_at: Timestamp,
    /// The number of services that the proxy serves.
    pub services: u32,
    /// The number of open connections of clients.
    pub connections: u32,
    /// Requests a second, over the last seconds.
    pub requests: f64,
    /// The proxy's ports, with the errors of those that it could not open.
    pub ports: Vec<PortReport>,
    /// The first replicas of each port, named `PROJECT/JOB:PORT`, that have framed a response
    /// wrongly, so that their connections are not reused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unshared: BTreeMap<String, Vec<u32>>,
    /// The traffic of autoscaled services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub traffic: Vec<ServiceTraffic>,
    /// The groups whose services the proxy serves; none: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<GroupName>,
    /// Whether the proxy has stopped, and this is its last report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left: bool,
    /// The proxy's capabilities; a report without them is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Capabilities>,
    /// The last event in the proxy's copy of all services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// The ID of the proxy's host, which an agent beside it has too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_id: Option<String>,
    /// The jobs with a port of which the proxy has ejected all replicas, or has never reached one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing: Vec<JobId>,
    /// The replicas to which the proxy has never been able to connect, unlike to others of their job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<crate::name::AllocId>,
    /// The jobs with an `auth.forward` whose address the proxy refuses to call.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused_auth: Vec<JobId>,
    /// The jobs with a replica whose node's host name the proxy can't resolve, each with that name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unresolved: Vec<(JobId, String)>,
    /// For the host names that servers have asked for, and that the proxy has looked up: whether it
    /// has an address.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lookups: BTreeMap<String, bool>,
}

/// The record of a proxy in the state, so that its lack of reports outlasts a change of leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProxyRecord {
    pub name: NodeName,
    /// The groups whose services the proxy serves; none: all.
    pub groups: Vec<GroupName>,
    /// The proxy's state. If it is `Lost`, the proxy sends no reports, and may still serve.
    pub state: NodeState,
    pub state_since: Timestamp,
    /// The capabilities in the proxy's last report; none if that was below format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Capabilities>,
}

impl ProxyRecord {
    pub fn serves(&self, job: &JobSpec) -> bool {
        job.expose.values().any(|exposed| exposed.is_served_by(&self.groups))
    }

    /// The message that says what a decision waits for while the proxy is lost.
    pub fn gap(&self) -> String {
        let name = &self.name;
        format!("proxy {name} sends no reports; if it is gone, run: orch proxy rm {name}")
    }
}

/// The traffic of one port at one proxy, over the last seconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServiceTraffic {
    pub job: JobId,
    /// Requests, or connections of a TCP port, per second.
    pub rate: f64,
    /// The number of requests or connections that are in flight or held.
    pub active: u32,
    /// The histogram of response times: upper bounds in milliseconds, each with the number of
    /// responses that began within it.
    pub latencies: Vec<(u64, u32)>,
}

/// A port of a proxy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortReport {
    /// The port.
    pub port: u16,
    /// What the port is for: `http`, `https`, or a service as `PROJECT/JOB:PORT`.
    pub what: String,
    /// Why the port is not open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}
