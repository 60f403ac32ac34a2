//! Servers in separate processes, with simulated nodes, so that their cost can be measured apart
//! from that of their clients.

use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use reqwest::Client;
use tokio::process::{Child, Command};

use super::cluster::{ClusterClient, POLL_INTERVAL, WAIT_TIMEOUT};
use super::error::BenchError;
use super::nodes::{self, HeartbeatControl};
use crate::config::BenchApi;
use crate::model::time::Millis;

const REPLICAS_PER_NODE: u32 = 20;

/// A server; it is killed when this is dropped.
pub(super) struct ServerProcess {
    pub(super) api: String,
    pub(super) rpc: String,
    pub(super) process: Child,
    pub(super) cluster: ClusterClient,
}

/// The CPU seconds that a process has used, without its children.
pub(super) fn cpu_seconds(process: u32) -> Result<f64, BenchError> {
    let stat = procfs::process::Process::new(process.cast_signed()).and_then(|found| found.stat());
    let stat = stat.map_err(|error| {
        BenchError::Missing(format!("can't read the CPU time of process {process}: {error}"))
    })?;
    Ok((stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64)
}

pub(super) fn free_address() -> Result<String, BenchError> {
    let listener = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
    Ok(listener.map_err(BenchError::api)?.to_string())
}

impl ServerProcess {
    /// Starts one with its data below `dir`, and waits until it answers.
    pub(super) async fn start(dir: &Path, name: &str, more: &[&str]) -> Result<Self, BenchError> {
        Self::start_with(dir, name, free_address()?, |command| command.args(more)).await
    }

    /// The same with this gRPC address, and any change to its command.
    pub(super) async fn start_with(
        dir: &Path,
        name: &str,
        rpc: String,
        adjust: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<Self, BenchError> {
        Self::start_at(dir, name, [free_address()?, rpc], adjust).await
    }

    /// The same with the API's address too.
    pub(super) async fn start_at(
        dir: &Path,
        name: &str,
        [api, rpc]: [String; 2],
        adjust: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<Self, BenchError> {
        let program = std::env::current_exe().map_err(BenchError::api)?;
        let process = adjust(Command::new(program).arg("server"))
            .args(["--insecure", "--name", name, "--api-addr", &api, "--rpc-addr", &rpc])
            .arg("--data-dir")
            .arg(dir.join(name))
            .env("ORCH_LOG", "error")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .map_err(BenchError::api)?;
        let http =
            Client::builder().no_proxy().tls_certs_only([]).build().map_err(BenchError::api)?;
        let cluster =
            ClusterClient::new(&BenchApi { addr: format!("http://{api}"), http, bearer: None })?;
        let is_ready = async || cluster.jobs().await.is_ok() && cluster.has_newest_format().await;
        wait_until("the server to be ready", is_ready).await?;
        Ok(Self { api, rpc, process, cluster })
    }

    /// Attaches enough simulated nodes for so many small replicas.
    pub(super) async fn add_nodes(&self, dir: &Path, replicas: u32) -> Result<(), BenchError> {
        let nodes = replicas.div_ceil(REPLICAS_PER_NODE) as usize;
        let fleet = nodes::Options {
            dir: dir.to_owned(),
            nodes,
            silent: nodes.div_ceil(2),
            calm: Duration::ZERO,
            heartbeat: Millis(2000),
            node_timeout: Millis(60_000),
        };
        let attached =
            nodes::connect_all(fleet, self.rpc.clone(), HeartbeatControl::default()).await;
        attached.map(drop).map_err(BenchError::api)
    }
}

pub(super) async fn wait_until(
    what: &str,
    mut condition: impl AsyncFnMut() -> bool,
) -> Result<(), BenchError> {
    let begin = Instant::now();
    while !condition().await {
        if begin.elapsed() > WAIT_TIMEOUT {
            return Err(BenchError::Timeout(what.to_owned(), WAIT_TIMEOUT.as_secs()));
        }
        tokio::time::sleep(POLL_INTERVAL * 10).await;
    }
    Ok(())
}
