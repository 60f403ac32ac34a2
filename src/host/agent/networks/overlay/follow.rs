//! Receives the node's topology from the leader, acknowledges it, and announces the node's keys.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use orch_overlay::Backend;
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::handle::{ClusterNetwork, DataPath};
use super::monitor;
use super::node::{NodeNetwork, NodeParts, set_attribute, set_support};
use super::saved::FILE;
use crate::agent::host::servers::{LEADER_KEY, reconnect_backoff};
use crate::env::Env;
use crate::limits::TOPOLOGY_BYTES_MAX;
use crate::model::networks::topology::{NetworkHello, NodeTopology};
use crate::model::networks::{
    HOST_ATTRIBUTE, MemberWarning, PROXY_ATTRIBUTE, Tunnel, VIP_ATTRIBUTE,
};
use crate::model::nodes::agent::Config;
use crate::model::nodes::node::NodeSpec;
use crate::net::{KeepAlive, MemberClient, host_id};
use crate::network::dns::Dns;
use crate::rpc;
use crate::rpc::v1::NetworkReport;
use crate::rpc::v1::networks_client::NetworksClient;

/// Timeout for connecting, and interval of keep-alives.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which rules and routes that other programs have removed are restored, and
/// connections are reset.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which a range that is in use, or collides with a route, is checked again.
const COLLISION_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps this node on its cluster networks.
#[derive(Clone)]
pub(crate) struct NetworkFollower {
    env: Env,
    node: Arc<Mutex<NodeNetwork>>,
    handle: ClusterNetwork,
    spec: watch::Sender<NodeSpec>,
    tunnel: watch::Receiver<Option<Tunnel>>,
    /// Whether it connects without waiting for a replica.
    is_needed: bool,
}

fn support(config: &Config, spec: &NodeSpec) -> Result<Backend, String> {
    if config.network.port == 0 {
        return Err("disabled by --network-port 0".to_owned());
    }
    if spec.advertised_address().parse::<IpAddr>().is_err() {
        return Err("the node's IP address is not known; set --attr ip=ADDRESS".to_owned());
    }
    orch_overlay::support().map_err(|error| error.to_string())
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

impl NetworkFollower {
    /// Sets the node's attributes. None if the node can't take part.
    pub(crate) fn new(
        config: &Config,
        env: &Env,
        spec: &watch::Sender<NodeSpec>,
        dns: Option<Dns>,
        handle: ClusterNetwork,
    ) -> Option<Self> {
        if config.network.proxy {
            set_attribute(spec, PROXY_ATTRIBUTE, Some("yes"));
            set_attribute(spec, HOST_ATTRIBUTE, host_id().as_deref());
        }
        let support = support(config, &spec.borrow());
        set_support(spec, &handle, support.as_ref().copied().map_err(String::as_str));
        let backend = match support {
            Ok(backend) => backend,
            Err(why) => {
                handle.path.send_replace(DataPath::Failed(why));
                return None;
            }
        };
        set_attribute(spec, VIP_ATTRIBUTE, orch_overlay::can_enter_namespaces().then_some("yes"));
        handle.has_dns.store(dns.is_some(), Ordering::Relaxed);
        let (announce, tunnel) = watch::channel(None);
        let node = NodeNetwork::load(NodeParts {
            settings: config.network,
            backend,
            file: config.data_dir.join(FILE),
            clock: env.clock.clone(),
            spec: spec.clone(),
            dns,
            handle: handle.clone(),
            tunnel: announce,
        });
        let is_needed = config.network.proxy || node.is_used();
        let node = Arc::new(Mutex::new(node));
        Some(Self { env: env.clone(), node, handle, spec: spec.clone(), tunnel, is_needed })
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self, servers: watch::Receiver<Vec<String>>) {
        let take_part = async {
            if !self.is_needed {
                self.handle.wanted.notified().await;
            }
            let tests = monitor::run(&self.handle, &self.spec, &self.env.clock);
            tokio::join!(self.maintain(), self.watch_routes(), self.follow(servers), tests);
        };
        tokio::join!(self.watch_range(), self.publish_warnings(), take_part);
    }

    async fn publish_warnings(&self) {
        let mut warnings = self.handle.warnings.subscribe();
        loop {
            let all = warnings.borrow_and_update().clone();
            for warning in MemberWarning::ALL {
                let members = all.iter().filter(|(kind, _)| *kind == warning);
                let value = MemberWarning::value(members.map(|(_, member)| *member));
                set_attribute(&self.spec, warning.attribute(), value.as_deref());
            }
            if warnings.changed().await.is_err() {
                return;
            }
        }
    }

    async fn watch_range(&self) {
        let mut ranges = self.handle.range.subscribe();
        let mut engine = self.handle.engine_problem.subscribe();
        loop {
            let range = *ranges.borrow_and_update();
            let collides = self.on_node(move |node| node.check_range(range)).await.is_err();
            tokio::select! {
                _ = ranges.changed() => {}
                _ = engine.changed() => {}
                () = tokio::time::sleep(COLLISION_INTERVAL), if collides => {}
            }
        }
    }

    async fn watch_routes(&self) {
        loop {
            tokio::time::sleep(COLLISION_INTERVAL).await;
            let is_used = self.node.lock().await.is_used();
            if is_used || self.spec.borrow().network_support().is_err() {
                let range = *self.handle.range.borrow();
                // A collision shows in the node's attributes.
                let _ = self.on_node(move |node| node.check_range(range)).await;
            }
        }
    }

    /// For an agent that has stopped all its tasks.
    pub(crate) async fn uninstall(self) {
        if let Err(error) = self.on_node(NodeNetwork::uninstall).await {
            tracing::warn!(%error, "can't remove the devices and rules of cluster networks");
        }
    }

    async fn on_node(
        &self,
        work: impl FnOnce(&mut NodeNetwork) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        let mut node = self.node.clone().lock_owned().await;
        self.env.offload.run(move || work(&mut node)).await?
    }

    async fn maintain(&self) {
        loop {
            let is_used = self.node.lock().await.is_used();
            if is_used {
                // It logs its errors.
                let _ = self.on_node(NodeNetwork::maintain).await;
                let path = self.handle.path.clone();
                let watched = self.on_node(move |_| {
                    let current = path.borrow().clone();
                    let DataPath::Running(overlay, _) = current else { return Ok(()) };
                    overlay.watch_connections()
                });
                if let Err(error) = watched.await {
                    tracing::debug!(%error, "can't reset connections, and will try again");
                }
            }
            tokio::time::sleep(REPAIR_INTERVAL).await;
        }
    }

    async fn follow(&self, servers: watch::Receiver<Vec<String>>) {
        let mut backoff = reconnect_backoff(&self.env.clock);
        let mut term = 0;
        loop {
            let known = servers.borrow().clone();
            let began = Instant::now();
            let mut next =
                known.get(self.env.clock.random() as usize % known.len().max(1)).cloned();
            // Any server, then the leader that it names.
            for _ in 0..2 {
                let Some(server) = next.take() else { break };
                term = u64::max(term, *self.handle.term.borrow());
                let stream = self.follow_server(&server, &mut term);
                let Some(end) = self.handle.unless_cloned(stream).await else {
                    if let Err(error) = self.on_node(NodeNetwork::withdraw).await {
                        tracing::warn!(%error, "can't remove the tunnel of a cloned host");
                    }
                    break;
                };
                let Err(status) = end else { break };
                tracing::debug!(
                    server,
                    why = status.message(),
                    "cluster networks are not followed"
                );
                let is_revoked = status.metadata().contains_key(crate::rpc::REVOKED);
                if status.code() == Code::PermissionDenied && is_revoked {
                    // Fails if there is no file.
                    let _ = self.on_node(NodeNetwork::discard_keys).await;
                }
                let leader = status.metadata().get(LEADER_KEY);
                next = leader.and_then(|value| value.to_str().ok()).map(str::to_owned);
            }
            backoff.reset_after(began.elapsed());
            backoff.wait().await;
        }
    }

    async fn follow_server(&self, server: &str, term: &mut u64) -> Result<(), Status> {
        let members = MemberClient::new(&self.env.members, SERVER_TIMEOUT)
            .keep_alive(KeepAlive::every(SERVER_TIMEOUT));
        let mut client = NetworksClient::new(members.connect(server).await?)
            .max_decoding_message_size(TOPOLOGY_BYTES_MAX);
        let known = self.node.lock().await.topology.as_deref().map(NodeTopology::digests);
        let NodeSpec { name: node, agent_id, .. } = self.spec.borrow().clone();
        let hello = NetworkHello { node, agent_id, term: *term, known: known.unwrap_or_default() };
        let hello = rpc::pack(&hello).map_err(internal)?.into();
        let (reports, queue) = mpsc::channel(2);
        let mut claims = self.handle.commands.subscribe();
        let commands = claims.borrow_and_update().iter().map(|id| id.0).collect();
        let first = NetworkReport { hello, commands, ..Default::default() };
        reports.send(first).await.map_err(internal)?;
        let mut updates = client.follow(ReceiverStream::new(queue)).await?.into_inner();
        let mut tunnel = self.tunnel.clone();
        let mut announced = None;
        loop {
            let mut report = NetworkReport::default();
            tokio::select! {
                update = updates.message() => {
                    let Some(update) = update? else { return Ok(()) };
                    (*term, report.applied) = (update.term, update.position);
                    self.on_node(move |node| node.update(&update)).await.map_err(internal)?;
                }
                changed = tunnel.changed() => changed.map_err(internal)?,
                changed = claims.changed() => changed.map_err(internal)?,
            }
            report.commands = claims.borrow_and_update().iter().map(|id| id.0).collect();
            let current = *tunnel.borrow_and_update();
            if let Some(new) = current
                && current != announced
            {
                report.tunnel = rpc::pack(&new).map_err(internal)?.into();
                announced = current;
            }
            reports.send(report).await.map_err(internal)?;
        }
    }
}
