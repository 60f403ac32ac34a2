//! The settings, as flags with their environment variables.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;

use super::acme_flags::AcmeFlags;
use super::chronos_flags::ChronosFlags;
use super::consensus_settings::ConsensusSettings;
pub use super::error::SettingsError;
use super::guard_flags::{AuditExport, AuditFlags, RateFlags};
use super::log_flags::LogFlags;
use super::marathon_flags::MarathonFlags;
use super::mesos_flags::MesosFlags;
use super::nats_flags::NatsFlags;
use super::network_flags::NetworkFlags;
use super::proxy_flags::{HostedProxyFlags, timeout};
use super::secure_flags::{JoinFlags, SecureFlags};
use super::trace_flags::TraceFlags;
use super::zk_flags::ZkFlags;
use crate::limits::{SCRAPE_SERIES_MAX, SIMULATED_NODES_MAX};
use crate::model::mesos::chronos::ChronosConfig;
use crate::model::mesos::marathon;
use crate::model::mesos::settings::MesosConfig;
use crate::model::name::{NodeName, ServerName};
use crate::model::networks::NetworkRange;
use crate::model::nodes::agent;
use crate::model::proxies::certificate::AcmeConfig;
use crate::model::proxies::proxy;
use crate::model::servers::{self, RateLimits};
use crate::model::time::Millis;
use crate::model::values::resources::{ByteSize, Resources};
use crate::model::values::trace::OtlpConfig;
use crate::net::own_addresses;
use crate::{auth, zookeeper};

/// Where a server keeps its data.
pub const SERVER_DATA_DIR: &str = "/var/lib/orch/server";

/// `orch server`.
#[derive(Debug, Clone, Args)]
pub struct ServerFlags {
    /// Settings file (TOML); flags and environment variables override it
    #[arg(long, env = "ORCH_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of this server, unique in the cluster [default: the host name]
    #[arg(long, env = "ORCH_NAME", value_name = "NAME")]
    pub name: Option<ServerName>,
    /// Directory for the log and snapshots; if it is empty, the server is new
    #[arg(long, env = "ORCH_DATA_DIR", value_name = "DIR", default_value = SERVER_DATA_DIR)]
    pub data_dir: PathBuf,
    /// Address to listen on for REST, WebSocket and metrics
    #[arg(long, env = "ORCH_API_ADDR", value_name = "IP:PORT", default_value = "0.0.0.0:7400")]
    pub api_addr: SocketAddr,
    /// Address to listen on for servers and agents (gRPC)
    #[arg(long, env = "ORCH_RPC_ADDR", value_name = "IP:PORT", default_value = "0.0.0.0:7401")]
    pub rpc_addr: SocketAddr,
    /// Address at which other hosts reach --api-addr [default: --api-addr, or the host name]
    #[arg(long, env = "ORCH_ADVERTISE_API", value_name = "HOST:PORT")]
    pub advertise_api: Option<String>,
    /// Address at which other hosts reach --rpc-addr [default: --rpc-addr, or the host name]
    #[arg(long, env = "ORCH_ADVERTISE_RPC", value_name = "HOST:PORT")]
    pub advertise_rpc: Option<String>,
    /// gRPC address of any server of the cluster to join; without it, an empty data directory
    /// starts a new cluster
    #[arg(long, env = "ORCH_JOIN", value_name = "HOST:PORT", value_delimiter = ',')]
    pub join: Vec<String>,
    /// Found the cluster once this many servers of --join answer and all are empty; rejoin it after
    /// the loss of the data directory
    #[arg(long, env = "ORCH_EXPECT", value_name = "N")]
    pub expect: Option<usize>,
    /// Mark a node lost and replace its replicas after this long without a heartbeat
    #[arg(long, env = "ORCH_NODE_TIMEOUT", value_name = "TIME", default_value = "10s")]
    pub node_timeout: Millis,
    /// How often to rebalance, moving a few replicas each time; 0s: only by orch rebalance
    #[arg(long, env = "ORCH_REBALANCE_EVERY", value_name = "TIME", default_value = "0s")]
    pub rebalance_every: Millis,
    /// Addresses of cluster networks, a /24 for each node; changes only while none is in use
    #[arg(long, env = "ORCH_NETWORK_RANGE", value_name = "CIDR", default_value = "10.192.0.0/11")]
    pub network_range: NetworkRange,
    /// How much room measurements may take, at most a tenth of the disk; 0: none are kept
    #[arg(long, env = "ORCH_HISTORY_SIZE", value_name = "SIZE", default_value = "10Gi")]
    pub history_size: ByteSize,
    /// Start without certificates and tokens: anyone who can reach the ports controls the cluster
    #[arg(long, env = "ORCH_INSECURE", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub insecure: bool,
    /// Run an agent in the same process
    #[arg(long, env = "ORCH_AGENT", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub agent: bool,
    /// Accept another program from orch server upgrade
    #[arg(long, env = "ORCH_ALLOW_UPGRADE", num_args = 0..=1, default_missing_value = "true",
          default_value = "true", require_equals = true, value_name = "BOOL")]
    pub allow_upgrade: bool,
    /// Its own log.
    #[command(flatten)]
    pub log: LogFlags,
    /// Certificates.
    #[command(flatten)]
    pub security: SecureFlags,
    /// Limits of the API.
    #[command(flatten)]
    pub rates: RateFlags,
    /// Receivers of the audit log.
    #[command(flatten)]
    pub audit: AuditFlags,
    /// Certificates of services.
    #[command(flatten)]
    pub acme: AcmeFlags,
    /// The ZooKeeper endpoint.
    #[command(flatten)]
    pub zk: ZkFlags,
    /// Marathon's API.
    #[command(flatten)]
    pub marathon: MarathonFlags,
    /// Mesos' API.
    #[command(flatten)]
    pub mesos: MesosFlags,
    /// Chronos' API.
    #[command(flatten)]
    pub chronos: ChronosFlags,
    /// The NATS endpoint.
    #[command(flatten)]
    pub nats: NatsFlags,
    /// The collector of traces.
    #[command(flatten)]
    pub traces: TraceFlags,
    /// The agent's settings, used with --agent.
    #[command(flatten)]
    pub node: NodeFlags,
}

/// `orch agent`.
#[derive(Debug, Clone, Args)]
pub struct AgentFlags {
    /// Settings file (TOML); flags and environment variables override it
    #[arg(long, env = "ORCH_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Name of this node, unique in the cluster [default: the host name]
    #[arg(long, env = "ORCH_NAME", value_name = "NAME")]
    pub name: Option<NodeName>,
    /// Directory for the agent's identity and the files of process tasks
    #[arg(long, env = "ORCH_DATA_DIR", value_name = "DIR", default_value = "/var/lib/orch/agent")]
    pub data_dir: PathBuf,
    /// gRPC address of a server; for several, use commas or repeat the flag
    #[arg(
        long,
        env = "ORCH_JOIN",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required = true
    )]
    pub join: Vec<String>,
    /// Start without certificates, for servers with --insecure
    #[arg(long, env = "ORCH_INSECURE", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub insecure: bool,
    /// On SIGTERM, drain this node with this deadline, and remove it [default: tasks keep running]
    #[arg(long, env = "ORCH_DRAIN_ON_STOP", value_name = "TIME", value_parser = timeout)]
    pub drain_on_stop: Option<Millis>,
    /// Simulate this many nodes, which run nothing, to size a cluster that has no real nodes
    #[arg(long, env = "ORCH_SIMULATE", value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(SIMULATED_NODES_MAX)))]
    pub simulate: Option<u32>,
    /// Address to listen on for /healthz and /readyz, without TLS [default: none]
    #[arg(long, env = "ORCH_HEALTH_ADDR", value_name = "IP:PORT")]
    pub health_addr: Option<SocketAddr>,
    /// Its own log.
    #[command(flatten)]
    pub log: LogFlags,
    /// How it joins.
    #[command(flatten)]
    pub security: JoinFlags,
    /// Join token for the node's proxy, which orch token join --role proxy prints; needed once
    #[arg(
        long,
        env = "ORCH_PROXY_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true,
        help_heading = "Proxy"
    )]
    pub proxy_token: Option<String>,
    /// What the node offers.
    #[command(flatten)]
    pub node: NodeFlags,
}

/// `orch dev`.
#[derive(Debug, Clone, Args)]
pub struct DevFlags {
    /// Settings file (TOML); flags and environment variables override it
    #[arg(long, env = "ORCH_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Keep data here and leave tasks running on exit; without it, both are removed on exit
    #[arg(long, env = "ORCH_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address to listen on for REST, WebSocket and metrics; loopback only
    #[arg(long, env = "ORCH_API_ADDR", value_name = "IP:PORT", default_value = "127.0.0.1:7400")]
    pub api_addr: SocketAddr,
    /// Address to listen on for servers and agents (gRPC); loopback only
    #[arg(long, env = "ORCH_RPC_ADDR", value_name = "IP:PORT", default_value = "127.0.0.1:7401")]
    pub rpc_addr: SocketAddr,
    /// Addresses of cluster networks, a /24 for each node; changes only while none is in use
    #[arg(long, env = "ORCH_NETWORK_RANGE", value_name = "CIDR", default_value = "10.192.0.0/11")]
    pub network_range: NetworkRange,
    /// Its own log.
    #[command(flatten)]
    pub log: LogFlags,
    /// The ZooKeeper endpoint.
    #[command(flatten)]
    pub zk: ZkFlags,
    /// Marathon's API.
    #[command(flatten)]
    pub marathon: MarathonFlags,
    /// Mesos' API.
    #[command(flatten)]
    pub mesos: MesosFlags,
    /// Chronos' API.
    #[command(flatten)]
    pub chronos: ChronosFlags,
    /// The NATS endpoint.
    #[command(flatten)]
    pub nats: NatsFlags,
    /// The collector of traces.
    #[command(flatten)]
    pub traces: TraceFlags,
    /// What the node offers.
    #[command(flatten)]
    pub node: NodeFlags,
}

/// What a node offers: of `orch agent`, `orch server --agent` and `orch dev`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Node")]
pub struct NodeFlags {
    /// Runtimes for tasks: containers, processes of the host, or both if available
    #[arg(long, env = "ORCH_RUNTIME", value_name = "auto|docker|process", default_value = "auto")]
    pub runtime: agent::RuntimeChoice,
    /// Class of the node, for constraints
    #[arg(long, env = "ORCH_CLASS", value_name = "CLASS", default_value = "")]
    pub class: String,
    /// Attribute of the node, for constraints; repeat for more
    #[arg(long, env = "ORCH_ATTR", value_name = "KEY=VALUE", value_delimiter = ',',
          value_parser = key_value)]
    pub attr: Vec<(String, String)>,
    /// Address at which published ports are reached [default: the host name; loopback in dev]
    #[arg(long, env = "ORCH_ADDRESS", value_name = "HOST")]
    pub address: Option<String>,
    /// Address on which ports are published [default: 0.0.0.0; loopback in dev]
    #[arg(long, env = "ORCH_BIND_ADDRESS", value_name = "IP")]
    pub bind_address: Option<IpAddr>,
    /// Directory under which jobs may mount host paths, or one file; repeat for more [default in
    /// dev: the one it is started in]
    #[arg(long, env = "ORCH_VOLUME_ROOT", value_name = "DIR", value_delimiter = ',')]
    pub volume_root: Vec<PathBuf>,
    /// Allow jobs with privileged containers and devices of the host [always on in dev]
    #[arg(long, env = "ORCH_ALLOW_PRIVILEGED", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub allow_privileged: bool,
    /// Range of host ports to assign to jobs
    #[arg(long, env = "ORCH_PORT_RANGE", value_name = "FIRST-LAST", default_value = "20000-31999",
          value_parser = port_range)]
    pub port_range: (u16, u16),
    /// Cores to offer [default: all]
    #[arg(long, env = "ORCH_CPU", value_name = "CORES", value_parser = cores)]
    pub cpu: Option<u64>,
    /// Memory to offer, for example 8Gi [default: all]
    #[arg(long, env = "ORCH_MEMORY", value_name = "SIZE")]
    pub memory: Option<ByteSize>,
    /// Disk to offer, for example 100Gi [default: all of the data directory's file system]
    #[arg(long, env = "ORCH_DISK", value_name = "SIZE")]
    pub disk: Option<ByteSize>,
    /// GPUs to offer [default: all]
    #[arg(long, env = "ORCH_GPUS", value_name = "N")]
    pub gpus: Option<u32>,
    /// Memory to reserve for the host itself
    #[arg(long, env = "ORCH_RESERVE_MEMORY", value_name = "SIZE", default_value = "0")]
    pub reserve_memory: ByteSize,
    /// Cores to reserve for the host itself
    #[arg(long, env = "ORCH_RESERVE_CPU", value_name = "CORES", default_value = "0",
          value_parser = cores)]
    pub reserve_cpu: u64,
    /// Addresses on which DNS is answered, or none [default: 127.53.53.53:53 for this host, and the
    /// engine's bridge for containers; none in dev]
    #[arg(long, env = "ORCH_DNS_ADDR", value_name = "IP:PORT|none")]
    pub dns_addr: Option<agent::DnsListen>,
    /// How long the output of tasks is kept, unless their job says so
    #[arg(long, env = "ORCH_LOGS_KEEP", value_name = "TIME", default_value = "7d")]
    pub logs_keep: Millis,
    /// How much of each task's output is kept, compressed, unless its job says so; all together take at
    /// most a tenth of the disk
    #[arg(long, env = "ORCH_LOGS_SIZE", value_name = "SIZE", default_value = "1Gi")]
    pub logs_size: ByteSize,
    /// How many series a task's own metrics may have; a page with more is not read
    #[arg(long, env = "ORCH_SCRAPE_SERIES", default_value_t = agent::Config::SCRAPE_SERIES)]
    #[arg(value_name = "N", value_parser = clap::value_parser!(u32).range(1..=SCRAPE_SERIES_MAX as i64))]
    pub scrape_series: u32,
    #[command(flatten)]
    pub network: NetworkFlags,
    /// How much of the files that jobs fetch is kept for later starts
    #[arg(long, env = "ORCH_FETCH_CACHE_SIZE", value_name = "SIZE", default_value = "2Gi")]
    pub fetch_cache_size: ByteSize,
    /// Remove unused images that this agent has pulled while the engine's disk is fuller than this;
    /// 100: never
    #[arg(long, env = "ORCH_IMAGE_GC_THRESHOLD", value_name = "PERCENT")]
    #[arg(default_value_t = agent::Config::IMAGE_GC_THRESHOLD)]
    #[arg(value_parser = clap::value_parser!(u8).range(0..=100))]
    pub image_gc_threshold: u8,
    /// Domain of Marathon's apps in Mesos-DNS, which goes on working, for example marathon.mesos
    #[arg(long, env = "ORCH_LEGACY_DOMAIN", value_name = "DOMAIN")]
    pub legacy_domain: Option<agent::LegacyDomain>,
    /// Socket of the Docker engine [default: that of DOCKER_HOST, or /var/run/docker.sock]
    #[arg(long, env = "ORCH_DOCKER_SOCKET", value_name = "PATH")]
    pub docker_socket: Option<String>,
    /// Declare that no volume of the engine has a separate disk, so that an agent without root
    /// reads no stamps
    #[arg(long, env = "ORCH_NO_VOLUME_DISKS", num_args = 0..=1, default_missing_value = "true",
          default_value = "false", require_equals = true, value_name = "BOOL")]
    pub no_volume_disks: bool,
    /// File with this node's registry credentials, in the format of `docker login`
    /// [default: config.json in DOCKER_CONFIG or ~/.docker]
    #[arg(long, env = "ORCH_DOCKER_CONFIG", value_name = "FILE")]
    pub docker_config: Option<PathBuf>,
    /// Directory in memory (tmpfs) for the secrets of tasks [default: /run, or else /dev/shm]
    #[arg(long, env = "ORCH_SECRETS_DIR", value_name = "DIR")]
    pub secrets_dir: Option<PathBuf>,
    /// The proxy in the same process.
    #[command(flatten)]
    pub proxy: HostedProxyFlags,
}

/// `DOCKER_HOST`, if it names a Unix socket; agents support no other connections.
fn docker_host() -> Option<String> {
    std::env::var("DOCKER_HOST").ok().filter(|host| host.starts_with("unix://"))
}

/// The credentials file of `docker login`. A service without HOME runs as root.
fn docker_config() -> PathBuf {
    let named = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    let home = || PathBuf::from(named("HOME").unwrap_or_else(|| "/root".into())).join(".docker");
    named("DOCKER_CONFIG").map_or_else(home, PathBuf::from).join("config.json")
}

fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("use KEY=VALUE, for example zone=a".to_owned()),
    }
}

fn port_range(text: &str) -> Result<(u16, u16), String> {
    let ends = text
        .split_once('-')
        .and_then(|(first, last)| Some((first.trim().parse().ok()?, last.trim().parse().ok()?)));
    match ends {
        Some((first, last)) if 0 < first && first <= last => Ok((first, last)),
        _ => Err("use FIRST-LAST, for example 20000-31999".to_owned()),
    }
}

/// Parses a number of cores as thousandths.
fn cores(text: &str) -> Result<u64, String> {
    match text.parse::<f64>() {
        Ok(cores) if (0.0..1_000_000.0).contains(&cores) => Ok((cores * 1000.0).round() as u64),
        _ => Err("use a number of cores, for example 4 or 1.5".to_owned()),
    }
}

/// The host name without its domain.
pub fn host_name() -> String {
    let name = crate::net::host_name();
    name.split('.').next().unwrap_or_default().to_owned()
}

pub(super) fn own_name<N: std::str::FromStr>(given: Option<N>) -> Result<N, SettingsError> {
    match given {
        Some(name) => Ok(name),
        None => host_name().parse().map_err(|_| SettingsError::Name(host_name())),
    }
}

fn advertised(
    given: Option<&String>,
    listen: SocketAddr,
    flags: (&'static str, &'static str),
) -> Result<String, SettingsError> {
    if let Some(given) = given {
        return Ok(given.clone());
    }
    if !listen.ip().is_unspecified() {
        return Ok(listen.to_string());
    }
    match host_name().as_str() {
        "" | "localhost" => {
            let (advertise, listen_flag) = flags;
            Err(SettingsError::Advertise { advertise, listen: listen_flag, addr: listen })
        }
        host => Ok(format!("{host}:{}", listen.port())),
    }
}

impl NodeFlags {
    fn config(
        &self,
        (name, name_chosen): (NodeName, bool),
        data_dir: PathBuf,
        servers: Vec<String>,
        loopback: bool,
    ) -> agent::Config {
        let (ip, host) = if loopback {
            (IpAddr::from([127, 0, 0, 1]), "127.0.0.1".to_owned())
        } else {
            (IpAddr::from([0, 0, 0, 0]), host_name())
        };
        let bind_address = self.bind_address.unwrap_or(ip);
        let address = match &self.address {
            Some(address) => address.clone(),
            None if bind_address.is_unspecified() => host,
            None => bind_address.to_string(),
        };
        agent::Config {
            name,
            name_chosen,
            // Docker mounts only absolute paths.
            data_dir: std::path::absolute(&data_dir).unwrap_or(data_dir),
            servers,
            runtime: self.runtime,
            class: self.class.clone(),
            attributes: self.attr.iter().cloned().collect::<BTreeMap<_, _>>(),
            address,
            bind_address,
            volume_roots: if self.volume_root.is_empty() && loopback {
                working_dir().into_iter().collect()
            } else {
                self.volume_root.clone()
            },
            allow_privileged: self.allow_privileged || loopback,
            port_range: self.port_range,
            resources: agent::ResourceOverrides {
                cpu_milli: self.cpu,
                memory: self.memory.map(|bytes| bytes.0),
                disk: self.disk.map(|bytes| bytes.0),
                gpu: self.gpus,
            },
            reserved: Resources {
                cpu_milli: self.reserve_cpu,
                memory: self.reserve_memory.0,
                ..Resources::default()
            },
            docker_socket: self.docker_socket.clone().or_else(docker_host),
            no_volume_disks: self.no_volume_disks,
            docker_config: Some(self.docker_config.clone().unwrap_or_else(docker_config)),
            secrets_dir: self.secrets_dir.clone(),
            program: None,
            dns: match &self.dns_addr {
                Some(choice) => choice.clone(),
                None if loopback => agent::DnsListen::None,
                None => agent::DnsListen::Standard,
            },
            logs_keep: self.logs_keep,
            logs_size: self.logs_size.0,
            scrape_series: self.scrape_series,
            network: self.network.settings(),
            fetch_cache_size: self.fetch_cache_size.0,
            image_gc_threshold: self.image_gc_threshold,
            legacy_domain: self.legacy_domain.clone().unwrap_or_default(),
            stop_work_on_exit: false,
            drain_on_stop: None,
            insecure: false,
        }
    }
}

/// The working directory; none for the root, which would cover every path.
fn working_dir() -> Option<PathBuf> {
    std::env::current_dir().ok().filter(|directory| directory.parent().is_some())
}

/// The configuration of everything that a process runs.
#[derive(Debug, Clone)]
pub struct ProcessConfig {
    /// The server, if any.
    pub server: Option<ServerPart>,
    /// The agent, if any.
    pub agent: Option<agent::Config>,
    /// The number of simulated agents that run in its place.
    pub simulate: Option<u32>,
    /// How an agent without a server in the same process joins the cluster; none: without
    /// certificates.
    pub joins: Option<auth::config::Config>,
    /// The proxy, if any.
    pub proxy: Option<ProxyPart>,
    /// Where an agent or proxy answers probes.
    pub health_addr: Option<SocketAddr>,
}

/// Configuration of a proxy.
#[derive(Debug, Clone)]
pub struct ProxyPart {
    /// The proxy's own settings.
    pub config: proxy::Config,
    /// gRPC addresses of servers.
    pub servers: Vec<String>,
    /// How it joins the cluster; none: without certificates, or through the server in the same
    /// process.
    pub joins: Option<auth::config::Config>,
}

/// Configuration of a server.
#[derive(Debug, Clone)]
pub struct ServerPart {
    /// Listen address of the API.
    pub api_addr: SocketAddr,
    /// Listen address of gRPC.
    pub rpc_addr: SocketAddr,
    /// Log and cluster membership.
    pub consensus: ConsensusSettings,
    /// Agents and planners.
    pub server: servers::Config,
    /// The ZooKeeper endpoint, if enabled.
    pub zookeeper: Option<zookeeper::config::Config>,
    /// Marathon's API, if enabled.
    pub marathon: Option<marathon::Config>,
    /// Mesos' API, if enabled.
    pub mesos: Option<MesosConfig>,
    /// Chronos' API, if enabled.
    pub chronos: Option<ChronosConfig>,
    /// The address of the NATS endpoint, if enabled.
    pub nats_addr: Option<SocketAddr>,
    /// Where traces are sent, if anywhere.
    pub traces: Option<OtlpConfig>,
    /// Bytes of measurements to keep; 0: none.
    pub history_size: u64,
    /// Certificates; none with `--insecure`.
    pub security: Option<auth::config::Config>,
    /// Where certificates of services come from; none: only from the cluster's authority.
    pub acme: Option<AcmeConfig>,
    /// Where the keyring is.
    pub keys: auth::keys::KeyFiles,
    /// Limits of the API.
    pub rates: RateLimits,
    /// Where the audit log is sent.
    pub audit: AuditExport,
    /// Whether it accepts a new program from `orch server upgrade`.
    pub allow_upgrade: bool,
    /// Whether it is the server of `orch dev`.
    pub is_dev: bool,
}

impl ServerFlags {
    /// The configuration of the process.
    ///
    /// # Errors
    /// Settings are missing or contradict each other.
    pub fn process(&self) -> Result<ProcessConfig, SettingsError> {
        let name: ServerName = own_name(self.name.clone())?;
        let flags = ("advertise-rpc", "rpc-addr");
        let rpc = advertised(self.advertise_rpc.as_ref(), self.rpc_addr, flags)?;
        let flags = ("advertise-api", "api-addr");
        let api = advertised(self.advertise_api.as_ref(), self.api_addr, flags)?;
        let names = certificate_names([&rpc, &api], [self.rpc_addr, self.api_addr]);
        let security = self.security.server(self.insecure, non_empty(&self.join), names)?;
        let agent = if self.agent {
            let node = (own_name(name.as_str().parse().ok())?, self.name.is_some());
            let servers = vec![local(self.rpc_addr)];
            Some(self.node.config(node, self.data_dir.join("agent"), servers, false))
        } else {
            None
        };
        let consensus = ConsensusSettings {
            data_dir: self.data_dir.clone(),
            name,
            rpc_addr: rpc,
            api_addr: api,
            join: non_empty(&self.join),
            joins_former_peers: false,
            expect: super::expect_flag::checked(self.expect, security.as_ref())?,
        };
        let server = servers::Config {
            node_timeout: self.node_timeout,
            heartbeat: heartbeat(self.node_timeout),
            rebalance_every: self.rebalance_every,
            network_range: self.network_range,
            ..Default::default()
        };
        let api_addr = self.api_addr;
        let rpc_addr = self.rpc_addr;
        let listeners = [("api-addr", api_addr), ("rpc-addr", rpc_addr)];
        let zookeeper = self.zk.config(&self.data_dir, listeners, security.is_some())?;
        let history_size = self.history_size.0;
        let node: NodeName =
            own_name(self.name.as_ref().and_then(|name| name.as_str().parse().ok()))?;
        let proxy = self.node.proxy.part(&node, &self.data_dir, vec![local(rpc_addr)], None)?;
        let acme = self.acme.config()?;
        let server = ServerPart {
            api_addr,
            rpc_addr,
            consensus,
            server,
            zookeeper,
            traces: self.traces.config()?,
            nats_addr: self.nats.nats_addr,
            marathon: self.marathon.config(listeners, security.is_some())?,
            mesos: self.mesos.config(listeners, self.marathon.marathon_addr, security.is_some())?,
            chronos: self.chronos.config(
                listeners,
                &self.marathon,
                &self.mesos,
                security.is_some(),
            )?,
            history_size,
            keys: self.security.keys(),
            rates: self.rates.limits(security.is_some()),
            audit: self.audit.config(security.is_some())?,
            allow_upgrade: self.allow_upgrade,
            is_dev: false,
            security,
            acme,
        };
        let agent = agent.map(|agent| agent::Config { insecure: self.insecure, ..agent });
        Ok(ProcessConfig {
            server: Some(server),
            agent,
            simulate: None,
            joins: None,
            proxy,
            health_addr: None,
        })
    }
}

/// The addresses that are not empty; an environment variable may be set to an empty string.
pub(super) fn non_empty(addresses: &[String]) -> Vec<String> {
    addresses.iter().filter(|address| !address.trim().is_empty()).cloned().collect()
}

/// The host names and addresses at which a server is reached, for its certificate.
fn certificate_names(advertised: [&str; 2], listen: [SocketAddr; 2]) -> Vec<String> {
    let mut names = vec!["localhost".to_owned(), host_name()];
    let hosts = advertised.iter().filter_map(|addr| addr.rsplit_once(':'));
    names.extend(hosts.map(|(host, _)| host.trim_matches(['[', ']']).to_owned()));
    let all = listen.iter().any(|addr| addr.ip().is_unspecified());
    let addresses = if all { own_addresses() } else { listen.map(|addr| addr.ip()).to_vec() };
    names.extend(addresses.iter().filter(|ip| !ip.is_unspecified()).map(ToString::to_string));
    names.retain(|name| !name.is_empty());
    names
}

/// The heartbeat interval: several heartbeats must fit into the node timeout.
fn heartbeat(node_timeout: Millis) -> Millis {
    let usual = servers::Config::default().heartbeat;
    Millis((node_timeout.0 / 5).clamp(HEARTBEAT_MIN.0, usual.0))
}

/// Measurements that `orch dev` keeps, in bytes.
const DEV_HISTORY_SIZE: u64 = 1 << 30;

/// Minimum heartbeat interval.
const HEARTBEAT_MIN: Millis = Millis(100);

/// The address at which this process can reach its own listener.
fn local(listen: SocketAddr) -> String {
    match listen.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => format!("127.0.0.1:{}", listen.port()),
        IpAddr::V6(ip) if ip.is_unspecified() => format!("[::1]:{}", listen.port()),
        _ => listen.to_string(),
    }
}

impl AgentFlags {
    /// The configuration of the process.
    ///
    /// # Errors
    /// Settings are missing or contradict each other.
    pub fn process(&self) -> Result<ProcessConfig, SettingsError> {
        let joins = self.security.agent(self.insecure, non_empty(&self.join))?;
        let name = (own_name(self.name.clone())?, self.name.is_some());
        let servers = non_empty(&self.join);
        let token = self.proxy_token.as_ref().filter(|token| !token.trim().is_empty());
        let token =
            token.map(|token| token.parse().map_err(SettingsError::ProxyToken)).transpose()?;
        let proxy_joins = joins.clone().map(|joins| auth::config::Config { token, ..joins });
        let proxy = self.node.proxy.part(&name.0, &self.data_dir, servers.clone(), proxy_joins)?;
        if self.simulate.is_some() && (proxy.is_some() || self.drain_on_stop.is_some()) {
            return Err(SettingsError::Simulate);
        }
        let mut agent = self.node.config(name, self.data_dir.clone(), servers, false);
        agent.insecure = self.insecure;
        agent.drain_on_stop = self.drain_on_stop;
        Ok(ProcessConfig {
            server: None,
            agent: Some(agent),
            simulate: self.simulate,
            joins,
            proxy,
            health_addr: self.health_addr,
        })
    }
}

impl DevFlags {
    /// The configuration of the process, with its data below `data_dir`.
    ///
    /// # Errors
    /// An address is not a loopback address.
    pub fn process(&self, data_dir: PathBuf) -> Result<ProcessConfig, SettingsError> {
        let addrs = [
            ("api-addr", Some(self.api_addr)),
            ("rpc-addr", Some(self.rpc_addr)),
            ("zk-addr", self.zk.zk_addr),
            ("zk-tls-addr", self.zk.zk_tls_addr),
            ("marathon-addr", self.marathon.marathon_addr),
            ("mesos-addr", self.mesos.mesos_addr),
            ("chronos-addr", self.chronos.chronos_addr),
            ("nats-addr", self.nats.nats_addr),
        ];
        for (flag, addr) in addrs {
            let Some(addr) = addr else { continue };
            if !addr.ip().is_loopback() {
                return Err(SettingsError::Loopback { flag, addr });
            }
        }
        let name: ServerName = own_name("dev".parse().ok())?;
        let node: NodeName = own_name("dev".parse().ok())?;
        let api = self.api_addr.to_string();
        let rpc = self.rpc_addr.to_string();
        let consensus = ConsensusSettings {
            data_dir: data_dir.join("server"),
            name,
            rpc_addr: rpc.clone(),
            api_addr: api,
            join: Vec::new(),
            joins_former_peers: false,
            expect: None,
        };
        let mut proxy = self.node.proxy.part(&node, &data_dir, vec![rpc.clone()], None)?;
        if let Some(proxy) = &mut proxy
            && proxy.config.addresses.is_empty()
        {
            proxy.config.addresses.push(IpAddr::from([127, 0, 0, 1]));
        }
        let mut agent = self.node.config((node, true), data_dir.join("agent"), vec![rpc], true);
        agent.insecure = true;
        agent.stop_work_on_exit = self.data_dir.is_none();
        let api_addr = self.api_addr;
        let rpc_addr = self.rpc_addr;
        let listeners = [("api-addr", api_addr), ("rpc-addr", rpc_addr)];
        let zookeeper = self.zk.config(&data_dir, listeners, false)?;
        let server = servers::Config { network_range: self.network_range, ..Default::default() };
        let history_size = DEV_HISTORY_SIZE;
        let security = None;
        let server = ServerPart {
            api_addr,
            rpc_addr,
            consensus,
            server,
            zookeeper,
            traces: self.traces.config()?,
            nats_addr: self.nats.nats_addr,
            marathon: self.marathon.config(listeners, false)?,
            mesos: self.mesos.config(listeners, self.marathon.marathon_addr, false)?,
            chronos: self.chronos.config(listeners, &self.marathon, &self.mesos, false)?,
            history_size,
            security,
            acme: None,
            keys: Default::default(),
            rates: Default::default(),
            audit: Default::default(),
            allow_upgrade: false,
            is_dev: true,
        };
        Ok(ProcessConfig {
            server: Some(server),
            agent: Some(agent),
            simulate: None,
            joins: None,
            proxy,
            health_addr: None,
        })
    }
}
