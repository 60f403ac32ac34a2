//! The hosts of the benchmark. The servers and the registry are on the first, in whose namespace
//! all of this is called. The client and each node have a host with an engine of their own.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;

use orch_overlay::testbed::TestHost;
use procfs::net::DeviceStatus;
use procfs::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::cluster::ClusterClient;
use crate::error::BenchError;
use crate::subprocess::{ServerProcess, wait_until};
use crate::volume::hosts::{output_of, spawn_on};

pub(super) const HOSTS: u8 = 5;
pub(super) const CLIENT: usize = 1;
pub(super) const NODES: [usize; 3] = [2, 3, 4];
const SERVERS: usize = 3;
/// With its own `/run`, an engine shares no containerd, and its mounts end with it.
const ENGINE_SCRIPT: &str = r#"mount -t tmpfs run /run; exec dockerd "$@""#;

pub(super) struct ImageCluster<'a> {
    hosts: &'a [TestHost],
    pub(super) dir: &'a Path,
    pub(super) servers: Vec<ServerProcess>,
    /// From the client's on.
    engines: Vec<Child>,
    /// The registry and the agents.
    others: Vec<Child>,
}

impl<'a> ImageCluster<'a> {
    pub(super) fn new(hosts: &'a [TestHost], dir: &'a Path) -> Self {
        Self { hosts, dir, servers: Vec::new(), engines: Vec::new(), others: Vec::new() }
    }

    pub(super) async fn start(&mut self) -> Result<(), BenchError> {
        for host in CLIENT..self.hosts.len() {
            self.start_engine(host)?;
        }
        self.start_registry().await?;
        for number in 1..=SERVERS {
            let addrs = [0, 1].map(|port| format!("{}:74{number}{port}", self.hosts[0].address));
            let join = self.servers.first().map(|first| format!("--join={}", first.rpc));
            let name = format!("s{number}");
            let server =
                ServerProcess::start_at(self.dir, &name, addrs, |it| it.args(join)).await?;
            self.servers.push(server);
        }
        for host in CLIENT..self.hosts.len() {
            self.wait_for_engine(host).await?;
        }
        for host in NODES {
            let mut command = self.command(std::env::current_exe()?, host);
            command
                .args(["agent", "--insecure", "--join", &self.servers[0].rpc, "--runtime=docker"])
                .args(["--dns-addr=none", "--network-port=0", "--log=error"])
                .args([
                    format!("--name=n{host}"),
                    format!("--address={}", self.hosts[host].address),
                ])
                .arg("--data-dir")
                .arg(self.dir.join(format!("n{host}")));
            self.others.push(spawn_on(&self.hosts[host], &mut command)?);
        }
        let api = self.api();
        wait_until("all servers and agents to join", async || {
            api.voters().await.is_ok_and(|voters| voters == SERVERS)
                && api.nodes().await.is_ok_and(|all| all.len() == NODES.len())
        })
        .await
    }

    fn start_engine(&mut self, host: usize) -> Result<(), BenchError> {
        let mut command = self.command("unshare", host);
        command
            .args(["--mount", "sh", "-ec", ENGINE_SCRIPT, "sh"])
            .args(["--bridge=none", "--iptables=false", "--ip-masq=false"])
            .args(["--host", &self.socket(host), "--insecure-registry", &self.registry()])
            .arg("--data-root")
            .arg(self.dir.join(format!("engine{host}")))
            .stderr(File::create(self.dir.join(format!("engine{host}.log")))?);
        self.engines.push(spawn_on(&self.hosts[host], &mut command)?);
        Ok(())
    }

    async fn wait_for_engine(&mut self, host: usize) -> Result<(), BenchError> {
        let mut version = self.command("docker", host);
        version.arg("version");
        let engine = &mut self.engines[host - CLIENT];
        wait_until("an engine to start", async || {
            !matches!(engine.try_wait(), Ok(None)) || output_of(&mut version).await.is_ok()
        })
        .await?;
        if engine.try_wait()?.is_none() {
            return Ok(());
        }
        let log = fs::read_to_string(self.dir.join(format!("engine{host}.log")))?;
        let why = log.lines().next_back().unwrap_or_default();
        Err(BenchError::Missing(format!("dockerd did not start: {why}")))
    }

    async fn start_registry(&mut self) -> Result<(), BenchError> {
        let addr = self.registry();
        let storage = "storage: { filesystem: { rootdirectory: registry } }";
        let config = format!("version: 0.1\n{storage}\nhttp: {{ addr: \"{addr}\" }}\n");
        fs::write(self.dir.join("registry.yml"), config)?;
        let mut command = self.command("docker-registry", 0);
        command.args(["serve", "registry.yml"]).stderr(Stdio::null());
        self.others.push(spawn_on(&self.hosts[0], &mut command)?);
        wait_until("the registry to listen", async || TcpStream::connect(&addr).await.is_ok()).await
    }

    pub(super) fn registry(&self) -> String {
        format!("{}:5000", self.hosts[0].address)
    }

    pub(super) fn api(&self) -> &ClusterClient {
        &self.servers[0].cluster
    }

    fn socket(&self, host: usize) -> String {
        format!("unix://{}/engine{host}.sock", self.dir.display())
    }

    /// A command with the engine of a host, and with none of the user's settings.
    fn command(&self, program: impl AsRef<OsStr>, host: usize) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir).env_clear();
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.env("HOME", self.dir).env("TMPDIR", self.dir);
        // BuildKit needs a plugin that Debian lacks.
        command.env("DOCKER_HOST", self.socket(host)).env("DOCKER_BUILDKIT", "0");
        command
    }

    /// Runs `docker` with the words of a line.
    pub(super) async fn docker(&self, host: usize, line: &str) -> Result<(), BenchError> {
        output_of(self.command("docker", host).args(line.split(' '))).await.map(drop)
    }

    /// Runs `orch image push` on the client's host.
    pub(super) async fn push(&self, image: &str) -> Result<(), BenchError> {
        let mut command = self.command(std::env::current_exe()?, CLIENT);
        command.args(["image", "push", image]).stderr(Stdio::piped());
        command.arg(format!("--addr=http://{}", self.servers[0].api));
        let output = spawn_on(&self.hosts[CLIENT], &mut command)?.wait_with_output().await?;
        if output.status.success() {
            return Ok(());
        }
        Err(BenchError::api(String::from_utf8_lossy(&output.stderr).trim()))
    }

    /// The counters of a host's link, which include all headers and all other traffic.
    pub(super) fn traffic(&self, host: usize) -> io::Result<DeviceStatus> {
        let id = self.engines[host - CLIENT].id().unwrap_or_default();
        let devices = Process::new(id.cast_signed()).and_then(|engine| engine.dev_status());
        let link = devices.map_err(io::Error::other)?.remove("eth0");
        link.ok_or_else(|| io::Error::other("a host has no link"))
    }

    /// The engines go last and by SIGTERM, so that they end their containers.
    pub(super) async fn stop(mut self) -> Result<(), BenchError> {
        let servers = self.servers.iter_mut().map(|server| &mut server.process);
        for process in self.others.iter_mut().chain(servers) {
            let _ = process.kill().await;
        }
        let ids = self.engines.iter().filter_map(Child::id);
        for id in ids.filter_map(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(id, Signal::TERM);
        }
        for engine in &mut self.engines {
            engine.wait().await?;
        }
        Ok(())
    }
}
