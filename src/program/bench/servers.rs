//! Servers that schedule, in this process: each with its data on disk and its gRPC port on loopback.

use std::path::Path;

use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::error::{ServerError, setup};
use crate::consensus::{self, Consensus, Tuning};
use crate::env::Env;
use crate::observe::metrics::Metrics;
use crate::server;
use crate::server::networks::NetworkService;

/// A server in this process.
pub(super) struct LocalServer {
    pub(super) consensus: Consensus,
    pub(super) handle: server::ServerHandle,
    pub(super) addr: String,
    rpc_task: JoinHandle<()>,
}

/// The servers in this process; the first one is the leader.
pub(super) struct LocalServers {
    pub(super) members: Vec<LocalServer>,
    stop: CancellationToken,
}

impl LocalServers {
    pub(super) async fn start(
        dir: &Path,
        count: usize,
        config: server::Config,
    ) -> Result<Self, ServerError> {
        let mut servers = Self { members: Vec::new(), stop: CancellationToken::new() };
        let mut join = Vec::new();
        for number in 1..=count {
            let member = servers.add(dir, number, config, join.clone()).await?;
            join = vec![member.addr.clone()];
            servers.members.push(member);
        }
        let mut leadership = servers.leader().consensus.leadership();
        leadership.wait_for(|now| now.ready).await.map_err(setup)?;
        Ok(servers)
    }

    async fn add(
        &self,
        dir: &Path,
        number: usize,
        config: server::Config,
        join: Vec<String>,
    ) -> Result<LocalServer, ServerError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addr = listener.local_addr()?.to_string();
        let name = format!("s{number}");
        let own = consensus::Config {
            data_dir: dir.join(&name),
            name: name.parse().map_err(setup)?,
            rpc_addr: addr.clone(),
            api_addr: String::new(),
            join,
            joins_former_peers: false,
            tuning: Tuning::default(),
        };
        let env = Env::machine();
        let metrics = Metrics::new().map_err(setup)?;
        let clock = env.clock.clone();
        let (consensus, services) = Consensus::open(own, env, metrics.clone()).await?;
        let (handle, agents) =
            server::start(consensus.clone(), None, config, clock, metrics, self.stop.clone());
        let networks =
            NetworkService::start(consensus.clone(), config.network_range, handle.supervisor());
        let rpc_task = tokio::spawn(async move {
            let server =
                Server::builder().add_routes(services).add_service(agents).add_service(networks);
            // Ends with the benchmark.
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            let _ = server.serve_with_incoming(incoming).await;
        });
        consensus.start().await?;
        Ok(LocalServer { consensus, handle, addr, rpc_task })
    }

    pub(super) fn leader(&self) -> &LocalServer {
        &self.members[0]
    }

    pub(super) async fn stop(self) {
        self.stop.cancel();
        for member in self.members.into_iter().rev() {
            member.consensus.stop_at_once().await;
            member.rpc_task.abort();
        }
    }
}
