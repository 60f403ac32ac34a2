//! A server: starts its parts in order, and stops them.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rustls::server::ResolvesServerCert;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::{Routes, RoutesBuilder};

use super::audit::AuditLayer;
use super::audit_export::AuditExports;
use super::error::NodeError;
use super::founding::{self, WaitingServer};
use super::peers_file::{PeersFile, PeersRecorder};
use super::security::ServerSecurity;
use super::{expiries, measurements, recovery, salvage};
use crate::api::Resources;
use crate::audit_log::{self, AuditLog};
use crate::auth::gate::{GateLayer, RefusedCall};
use crate::auth::keys::KeyStore;
use crate::clock::SharedClock;
use crate::config::{ConsensusSettings, ServerPart, StopSignals};
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope, Supervisor};
use crate::consensus::{Consensus, Storage, Tuning, ZkEndpoint};
use crate::control::gauges::GaugeSources;
use crate::env::staged_binaries::StagedBinaries;
use crate::env::{Env, Offload, memory};
use crate::limits::{RPC_CONNECTION_WINDOW_BYTES, RPC_STREAM_WINDOW_BYTES};
use crate::model::access::{MemberId, MemberRole};
use crate::net::Listener;
use crate::observe::metrics::Metrics;
use crate::series::SeriesStore;
use crate::server::access::secret_files::SecretFilesController;
use crate::server::access::trust::TrustController;
use crate::server::alerts::LatestAnnotations;
use crate::server::proxy::acme::AcmeClient;
use crate::server::secrets::service::SecretService;
use crate::server::secrets::vault::{KeyLoader, Vault};
use crate::{
    api, auth, chronos_api, consensus, control, marathon_api, mesos_api, net, server, sources,
    zkserver, zookeeper,
};

/// How long syncing the audit log may take when the server stops.
const AUDIT_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and the timeout of pings to members.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// The routes that other protocols add to the REST API.
pub const ADDED_ROUTES: &[Resources] = &[marathon_api::RESOURCES, sources::RESOURCES];

/// A running server.
#[derive(Debug)]
pub struct Server {
    consensus: Consensus,
    topics: server::topics::Broker,
    /// Stops the planners and the agent streams.
    planners: CancellationToken,
    /// Stops the listeners.
    listeners: CancellationToken,
    supervisor: Supervisor,
    tasks: Vec<JoinHandle<()>>,
    /// Certificates; none with `--insecure`.
    pub(super) security: Option<ServerSecurity>,
    /// None with `--insecure`.
    audit: Option<AuditLog>,
    /// Why the server can't continue with its certificates.
    trust_ended: watch::Receiver<Option<String>>,
    pub(super) rates: control::ApiRateLimiter,
}

impl Server {
    /// `hosted` are the agent and the proxy in the same process.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) async fn start(
        mut part: ServerPart,
        hosted: Vec<MemberId>,
        env: Env,
        metrics: Metrics,
        stop: &StopSignals,
    ) -> Result<Self, NodeError> {
        // Opens the ports first, so that a server whose ports are in use does not touch the log.
        let listeners = ServerListeners::open(&part, &env).await?;
        let dir = &part.consensus.data_dir;
        if part.consensus.join.is_empty() || part.consensus.expect == Some(1) {
            consensus::recovery::salvage::check_log_not_lost(dir)?;
        }
        salvage::restore_signer(&part)?;
        let new_id = env.clock.random();
        let storage = Storage::open(dir, new_id, metrics.clone()).await?;
        let programs = StagedBinaries::below(dir);
        let peers = PeersFile::of(&part);
        if let Some(file) = &peers
            && storage.loaded.entries.is_empty()
            && storage.loaded.last_purged.is_none()
        {
            file.rejoin(&mut part)?;
        }
        let tuning = Tuning::default().limit_to_memory(memory::limit());
        let server =
            Self::start_with((storage, tuning), listeners, part, hosted, env, metrics, stop)
                .await?;
        if let Some(file) = peers {
            server.supervisor.spawn(PeersRecorder { file, consensus: server.consensus.clone() });
        }
        if programs.dir().exists() {
            server
                .supervisor
                .spawn(UpgradeConfirmation { programs, consensus: server.consensus.clone() });
        }
        Ok(server)
    }

    /// Starts a server with the data in `storage`. Returns once it is a member of its cluster, or
    /// `stop` is cancelled.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub async fn start_on(
        storage: Storage,
        tuning: Tuning,
        listeners: ServerListeners,
        part: ServerPart,
        env: Env,
        metrics: Metrics,
        stop: &CancellationToken,
    ) -> Result<Self, NodeError> {
        let stop = StopSignals { graceful: stop.clone(), ..StopSignals::default() };
        Self::start_with((storage, tuning), listeners, part, Vec::new(), env, metrics, &stop).await
    }

    async fn start_with(
        (storage, tuning): (Storage, Tuning),
        mut ports: ServerListeners,
        part: ServerPart,
        hosted: Vec<MemberId>,
        env: Env,
        metrics: Metrics,
        stop: &StopSignals,
    ) -> Result<Self, NodeError> {
        let keys = Arc::new(KeyStore::open(&part.keys, &part.consensus.data_dir)?);
        if storage.loaded.entries.is_empty() && storage.loaded.last_purged.is_none() {
            let id = storage.identity.server_id;
            let format = tuning.format;
            let waiting = WaitingServer { part: &part, id, format, keys: &keys, env: &env };
            tokio::select! {
                biased;
                done = Box::pin(waiting.wait_for_keys(&mut ports.rpc, &mut ports.api)) => done?,
                () = stop.graceful.cancelled() => return Err(NodeError::StoppedAtOnce),
            }
        }
        let security = match part.security.clone() {
            Some(config) => tokio::select! {
                opened = ServerSecurity::open(config, keys.clone(), &part, hosted, &env) => Some(opened?),
                () = stop.graceful.cancelled() => return Err(NodeError::StoppedAtOnce),
            },
            None => None,
        };
        let env = match &security {
            Some(security) => security.env(env),
            None => env,
        };
        let clock = env.clock.clone();
        let audit = start_audit_log(&part, &env, &metrics)?;
        let (consensus, services) = Consensus::open_on(
            storage,
            consensus_config(part.consensus.clone(), tuning),
            env,
            metrics.clone(),
        )
        .await?;
        let prepared = async {
            recovery::adopt(&consensus, security.as_ref(), audit.as_ref())?;
            founding::declare(&consensus, &part.consensus, security.as_ref()).await
        };
        if let Err(error) = prepared.await {
            consensus.stop_at_once().await;
            return Err(error);
        }
        let planners = CancellationToken::new();
        let listeners = CancellationToken::new();
        let vault = Vault::new(consensus.clone(), keys);
        let gauges = GaugeSources::default();
        security.iter().for_each(|security| expiries::export_members(security, &gauges));
        let (handle, agents) = server::start(
            consensus.clone(),
            Some(vault.clone()),
            server::Config { traces: part.traces.is_some(), ..part.server },
            clock.clone(),
            metrics.clone(),
            planners.clone(),
        );
        let mut routes = RoutesBuilder::from(services.add_service(agents));
        let supervisor = handle.supervisor().clone();
        let topics = handle.topics().clone();
        let startup = ServerStartup {
            part: &part,
            security: security.as_ref(),
            audit: audit.clone(),
            consensus: consensus.clone(),
            vault,
            handle,
            supervisor: supervisor.clone(),
            clock,
            metrics,
            planners: planners.clone(),
            listeners: listeners.clone(),
        };

        let annotations = LatestAnnotations::default();
        startup.start_key_loader();
        startup.start_outgoing_calls(annotations.clone());
        startup.start_zookeeper_migration();
        startup.start_acme();
        startup.start_audit_exports(&gauges)?;
        let files = startup.start_artifacts_and_backups(&mut routes);
        let (store, history) = startup.start_measurements(&gauges, &mut routes).await;
        let tracer = startup.start_tracer();
        startup.start_alerts(&history, annotations, &files);
        let trust_ended = startup.start_trust();
        startup.start_zookeeper_endpoint(&gauges, &mut routes)?;
        let proxies = startup.start_proxy_service(&mut routes);
        startup.start_autoscaler_and_checks(&history, &proxies);
        startup.start_member_admission(&proxies, &mut routes);
        startup.start_networks_and_endpoints(&mut routes);
        let context = startup.context(gauges, history, files, tracer, proxies)?;
        let rates = context.rates.clone();
        let tasks = startup.start_protocols(ports, context, store, routes, stop);

        let server = Self {
            consensus,
            planners,
            listeners,
            supervisor,
            tasks,
            security,
            audit,
            trust_ended,
            topics,
            rates,
        };
        let joined = tokio::select! {
            joined = server.consensus.start() => joined,
            // Stopped while still joining the cluster.
            () = stop.graceful.cancelled() => Ok(()),
        };
        if let Err(error) = joined {
            server.stop(false).await;
            return Err(error.into());
        }
        Ok(server)
    }

    /// The environment of the agent or proxy in the same process.
    pub(super) fn hosted_env(&self, role: MemberRole, env: &Env) -> Env {
        match &self.security {
            Some(security) => security.hosted_env(role, env.clone()),
            None => env.clone(),
        }
    }

    /// Publishes and consumes messages.
    pub fn topics(&self) -> &server::topics::Broker {
        &self.topics
    }

    /// Access to the cluster's state.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Waits for an error after which this server can't continue.
    pub async fn fatal(&self) -> NodeError {
        let mut trust_ended = self.trust_ended.clone();
        tokio::select! {
            message = self.consensus.fatal() => NodeError::Fatal(message),
            Ok(message) = trust_ended.wait_for(Option::is_some) => {
                NodeError::Fatal(message.clone().unwrap_or_default())
            }
        }
    }

    /// Stops the server. A graceful stop transfers leadership first.
    pub async fn stop(self, orderly: bool) {
        if orderly {
            // The leadership transfer also redirects agents to the new leader.
            self.consensus.shutdown().await
        } else {
            self.consensus.stop_at_once().await
        }
        self.planners.cancel();
        self.listeners.cancel();
        for task in self.tasks {
            // Client streams still open after this time are closed.
            let stop_timeout = Duration::from_secs(2);
            if tokio::time::timeout(stop_timeout, task).await.is_err() {
                tracing::debug!("a listener did not stop in time");
            }
        }
        if let Some(audit) = self.audit
            && tokio::time::timeout(AUDIT_STOP_TIMEOUT, audit.stop()).await.is_err()
        {
            tracing::warn!("the audit log was not synced in time");
        }
    }
}

/// What the parts of a starting server share. Each method starts a part, and adds its gRPC services
/// to `routes`.
struct ServerStartup<'a> {
    part: &'a ServerPart,
    security: Option<&'a ServerSecurity>,
    audit: Option<AuditLog>,
    consensus: Consensus,
    vault: Vault,
    handle: server::ServerHandle,
    supervisor: Supervisor,
    clock: SharedClock,
    metrics: Metrics,
    planners: CancellationToken,
    listeners: CancellationToken,
}

impl ServerStartup<'_> {
    fn data_dir(&self) -> &Path {
        &self.part.consensus.data_dir
    }

    fn start_key_loader(&self) {
        self.supervisor.spawn(KeyLoader(self.vault.clone()));
    }

    fn start_outgoing_calls(&self, annotations: LatestAnnotations) {
        self.supervisor.spawn(server::Webhooks(self.vault.clone()));
        self.supervisor.spawn(server::SourceReports(self.vault.clone()));
        self.supervisor.spawn(server::pools::PoolController(self.vault.clone()));
        self.supervisor.spawn(server::notifications::Notifier(self.vault.clone(), annotations));
        self.supervisor.spawn(server::notifications::NoLeaderAlarm {
            vault: self.vault.clone(),
            leadership: self.handle.leadership(),
        });
    }

    fn start_zookeeper_migration(&self) {
        self.supervisor.spawn(zkserver::import::LiveMigration(self.consensus.clone()));
    }

    fn start_acme(&self) {
        if let Some(security) = self.security
            && let Some(config) = self.part.acme.clone()
        {
            let signer = security.trust.signer.clone();
            self.supervisor.spawn(AcmeClient { consensus: self.consensus.clone(), signer, config });
        } else if self.part.acme.is_some() {
            tracing::warn!("--acme orders no certificates with --insecure; leave out one of them");
        }
    }

    fn start_audit_exports(&self, gauges: &GaugeSources) -> Result<(), NodeError> {
        let exports = AuditExports {
            config: &self.part.audit,
            data_dir: self.data_dir(),
            env: self.consensus.env(),
            metrics: &self.metrics,
            gauges,
        };
        exports.start(&self.supervisor).map_err(NodeError::Audit)
    }

    fn start_artifacts_and_backups(&self, routes: &mut RoutesBuilder) -> server::ArtifactStore {
        let files =
            server::ArtifactStore::start(self.vault.clone(), self.data_dir(), &self.supervisor);
        let agents = self.handle.clone();
        server::backups::BackupController { vault: self.vault.clone(), agents }
            .start(&self.supervisor);
        self.supervisor.spawn(server::CacheLookups {
            consensus: self.consensus.clone(),
            files: files.clone(),
            agents: self.handle.clone(),
            metrics: self.metrics.clone(),
        });
        routes.add_service(files.agent_service());
        routes.add_service(files.peer_service());
        files
    }

    /// Returns this server's own store, if it keeps one, and the store of the cluster.
    async fn start_measurements(
        &self,
        gauges: &GaugeSources,
        routes: &mut RoutesBuilder,
    ) -> (Option<SeriesStore>, server::MetricsStore) {
        measurements::export_disk(self.data_dir(), gauges);
        let store = measurements::open(self.data_dir(), self.part.history_size, &self.clock).await;
        let (history, service) = server::MetricsStore::start(
            self.consensus.clone(),
            store.clone(),
            self.metrics.clone(),
            &self.supervisor,
        );
        routes.add_service(service);
        (store, history)
    }

    fn start_tracer(&self) -> Option<server::Tracer> {
        let config = self.part.traces.clone()?;
        Some(server::Tracer::start(config, &self.consensus, &self.metrics, &self.supervisor))
    }

    fn start_alerts(
        &self,
        history: &server::MetricsStore,
        annotations: LatestAnnotations,
        files: &server::ArtifactStore,
    ) {
        self.supervisor.spawn(server::AnomalyController {
            consensus: self.consensus.clone(),
            history: history.clone(),
        });
        self.supervisor.spawn(server::alerts::AlertController {
            consensus: self.consensus.clone(),
            metrics: history.clone(),
            annotations,
            files: Some(files.clone()),
            clones: self.handle.clones(),
        });
    }

    /// The result receives the reason why the server can't continue with its certificates.
    fn start_trust(&self) -> watch::Receiver<Option<String>> {
        let (fatal, trust_ended) = watch::channel(None);
        if let Some(security) = self.security {
            let manager = security.trust.clone();
            self.supervisor.spawn(TrustController { manager, vault: self.vault.clone(), fatal });
        }
        trust_ended
    }

    /// The port is retried while it is in use: an ensemble that is being migrated may still have it.
    fn start_zookeeper_endpoint(
        &self,
        gauges: &GaugeSources,
        routes: &mut RoutesBuilder,
    ) -> Result<(), NodeError> {
        if let Some(config) = &self.part.zookeeper {
            advertise_zookeeper(&self.consensus, config, gauges);
        }
        let service = zkserver::endpoint::start(
            self.consensus.clone(),
            self.handle.leadership(),
            self.part.zookeeper.clone(),
            self.clock.clone(),
            self.metrics.clone(),
            self.security.map(|security| security.web.clone() as Arc<dyn ResolvesServerCert>),
            self.listeners.clone(),
        )?;
        routes.add_service(service);
        Ok(())
    }

    fn start_proxy_service(&self, routes: &mut RoutesBuilder) -> server::ProxyReports {
        let proxies = self.handle.proxies();
        let service = server::ProxyService::service(
            self.consensus.clone(),
            self.security.map(|security| security.trust.signer.clone()),
            self.vault.clone(),
            proxies.clone(),
            self.planners.clone(),
        );
        self.supervisor.spawn(server::ProxyTracker {
            consensus: self.consensus.clone(),
            proxies: proxies.clone(),
        });
        routes.add_service(service);
        proxies
    }

    fn start_autoscaler_and_checks(
        &self,
        history: &server::MetricsStore,
        proxies: &server::ProxyReports,
    ) {
        self.supervisor.spawn(server::Autoscaler {
            consensus: self.consensus.clone(),
            agents: self.handle.clone(),
            proxies: proxies.clone(),
            history: history.clone(),
        });
        self.supervisor.spawn(server::CheckController {
            consensus: self.consensus.clone(),
            agents: self.handle.clone(),
            history: history.clone(),
            proxies: proxies.clone(),
        });
    }

    fn start_member_admission(&self, proxies: &server::ProxyReports, routes: &mut RoutesBuilder) {
        let Some(security) = self.security else { return };
        if security.config.has_secret_files() {
            self.supervisor.spawn(SecretFilesController {
                consensus: self.consensus.clone(),
                config: security.config.clone(),
                connections: security.trust.connections.clone(),
            });
        }
        routes.add_service(server::AdmissionService::service(
            self.consensus.clone(),
            security.trust.signer.clone(),
            security.trust.connections.clone(),
            security.config.clone(),
            proxies.clone(),
        ));
    }

    fn start_networks_and_endpoints(&self, routes: &mut RoutesBuilder) {
        routes.add_service(server::networks::NetworkService::start(
            self.consensus.clone(),
            self.part.server.network_range,
            &self.supervisor,
        ));
        routes.add_service(server::EndpointService::service(
            self.consensus.clone(),
            self.planners.clone(),
        ));
    }

    /// What all protocols share.
    fn context(
        &self,
        gauges: GaugeSources,
        history: server::MetricsStore,
        files: server::ArtifactStore,
        tracer: Option<server::Tracer>,
        proxies: server::ProxyReports,
    ) -> Result<control::Context, NodeError> {
        let acme = if self.security.is_some() { self.part.acme.clone() } else { None };
        Ok(control::Context::from(control::ContextParts {
            gauges,
            offers: self.handle.offers().clone(),
            history: Some(history),
            files: Some(files),
            tracer,
            proxies,
            acme: acme.map(Arc::new),
            rates: control::ApiRateLimiter::new(self.part.rates),
            stop: self.listeners.clone(),
            on_loopback: self.part.api_addr.ip().is_loopback(),
            is_dev: self.part.is_dev,
            audit: self.audit.clone(),
            security: self.security.map(ServerSecurity::api).transpose()?.map(Arc::new),
            ..control::ContextParts::new(
                self.vault.clone(),
                Arc::new(self.handle.clone()),
                self.handle.topics().clone(),
                self.metrics.clone(),
                self.clock.clone(),
            )
        }))
    }

    /// Starts what needs the context, and serves all ports. Returns the tasks of the listeners.
    fn start_protocols(
        self,
        ports: ServerListeners,
        context: control::Context,
        store: Option<SeriesStore>,
        mut routes: RoutesBuilder,
        stop: &StopSignals,
    ) -> Vec<JoinHandle<()>> {
        let ServerListeners { rpc, api, marathon, mesos, chronos, nats } = ports;
        let part = self.part;
        let supervisor = &self.supervisor;
        let upgrades =
            part.allow_upgrade.then(|| upgrades(self.data_dir(), self.clock.random(), stop));
        sources::start(context.clone(), supervisor);
        if let Some(store) = store {
            supervisor.spawn(measurements::ServerSampler { api: context.clone(), store });
        }
        let mut tasks =
            vec![tokio::spawn(api::start(api, context.clone(), upgrades, ADDED_ROUTES))];
        let mut nats_addr = None;
        if let Some((listener, addr)) = nats.zip(part.nats_addr) {
            let parts = crate::nats::start(listener, addr, context.clone(), supervisor);
            nats_addr = Some(parts.client_addr);
            routes.add_service(parts.service);
            tasks.push(tokio::spawn(parts.serving));
        }
        let is_secure = self.security.is_some();
        routes.add_service(SecretService::service(self.vault.clone(), is_secure, nats_addr));
        tasks.push(serve_members(
            rpc,
            routes.routes(),
            &self.consensus,
            self.security,
            self.audit.clone(),
            &self.listeners,
        ));
        let port = mesos.zip(part.mesos.clone());
        tasks.push(tokio::spawn(mesos_api::start(port, context.clone(), supervisor.clone())));
        if let Some((listener, config)) = chronos.zip(part.chronos) {
            tasks.push(tokio::spawn(chronos_api::start(listener, context.clone(), config)));
        }
        if let Some((listener, config)) = marathon.zip(part.marathon) {
            let serving = marathon_api::start(listener, context, config, supervisor.clone());
            tasks.push(tokio::spawn(serving));
        }
        tasks
    }
}

/// None without certificates, and in a simulation, which can't have the log's thread.
fn start_audit_log(
    part: &ServerPart,
    env: &Env,
    metrics: &Metrics,
) -> Result<Option<AuditLog>, NodeError> {
    if part.security.is_none() || env.offload != Offload::Threads {
        return Ok(None);
    }
    let dir = part.consensus.data_dir.join(audit_log::FILES);
    let name = part.consensus.name.to_string();
    AuditLog::start(dir, name, env.clock.clone(), metrics.clone())
        .map(Some)
        .map_err(NodeError::Audit)
}

/// Adds the ZooKeeper endpoint to this server's status and metrics.
fn advertise_zookeeper(
    consensus: &Consensus,
    config: &zookeeper::config::Config,
    gauges: &GaugeSources,
) {
    let host = consensus.me().api_addr;
    let settings = api::zk_settings(config);
    consensus.set_zk_endpoint(ZkEndpoint { settings, ..config.advertised_endpoint(&host) });
    config.tls.iter().for_each(|(_, files)| expiries::export_zookeeper(files, gauges));
}

/// Serves gRPC until `stop`.
fn serve_members(
    listener: Listener,
    routes: Routes,
    consensus: &Consensus,
    security: Option<&ServerSecurity>,
    audit: Option<AuditLog>,
    stop: &CancellationToken,
) -> JoinHandle<()> {
    let log_refusal = |refusal: RefusedCall| {
        let from = refusal.caller.from;
        let method = refusal.method;
        tracing::warn!(%from, method, "refused a call: {}", refusal.why);
    };
    let responder =
        security.and_then(|security| founding::responder(consensus, security, audit.clone()));
    let grpc = tonic::transport::Server::builder()
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_INTERVAL))
        // All sessions of an agent share a connection, and a session without a reader must not block
        // the others.
        .initial_stream_window_size(Some(RPC_STREAM_WINDOW_BYTES))
        .initial_connection_window_size(Some(RPC_CONNECTION_WINDOW_BYTES))
        .layer(AuditLayer(audit))
        .layer(GateLayer(security.map(|security| Arc::new(security.rules(consensus, log_refusal)))))
        .add_routes(routes);
    let trust = security.map(|security| security.trust.clone());
    let stopped = stop.clone().cancelled_owned();
    tokio::spawn(async move {
        let served = match trust {
            Some(trust) => {
                let incoming = auth::members::incoming(
                    listener,
                    trust.credentials,
                    trust.connections,
                    responder,
                );
                grpc.serve_with_incoming_shutdown(incoming, stopped).await
            }
            None => grpc.serve_with_incoming_shutdown(net::incoming(listener), stopped).await,
        };
        if let Err(error) = served {
            tracing::error!("the gRPC listener failed: {error}");
        }
    })
}

/// Accepts the programs of `orch server upgrade`, and stops this process to start one.
fn upgrades(data_dir: &Path, instance: u64, stop: &StopSignals) -> api::Upgrades {
    let stop = stop.clone();
    api::Upgrades::new(StagedBinaries::below(data_dir), instance, move || {
        stop.for_upgrade.cancel();
        stop.graceful.cancel();
    })
}

/// Keeps the program of an upgrade, once it has shown that it can apply the log.
struct UpgradeConfirmation {
    programs: StagedBinaries,
    consensus: Consensus,
}

impl Controller for UpgradeConfirmation {
    const NAME: &'static str = "upgrade";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, context: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            while self.consensus.read(consensus::Consistency::Linearizable).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let dir = self.programs.dir().display();
            match self.programs.settle() {
                Ok(true) => tracing::info!("this is the program in {dir}, not the installed one"),
                Ok(false) => {}
                Err(error) => {
                    let message =
                        format!("{dir}: {error}; a restart may bring back the old program");
                    tracing::error!("{message}");
                    context.failed(message);
                }
            }
            Ok(())
        })
    }
}

/// The open ports of a server.
#[derive(Debug)]
pub struct ServerListeners {
    rpc: Listener,
    api: Listener,
    marathon: Option<Listener>,
    mesos: Option<Listener>,
    chronos: Option<Listener>,
    nats: Option<Listener>,
}

impl ServerListeners {
    /// Opens the ports configured in `part`.
    ///
    /// # Errors
    /// A port is in use or not permitted.
    pub async fn open(part: &ServerPart, env: &Env) -> Result<Self, NodeError> {
        let rpc = listen(env, "servers and agents", "rpc-addr", part.rpc_addr).await?;
        let api = listen(env, "REST", "api-addr", part.api_addr).await?;
        let marathon = match part.marathon {
            Some(config) => {
                Some(listen(env, "Marathon's API", "marathon-addr", config.addr).await?)
            }
            None => None,
        };
        let mesos = match &part.mesos {
            Some(config) => Some(listen(env, "Mesos' API", "mesos-addr", config.addr).await?),
            None => None,
        };
        let chronos = match part.chronos {
            Some(config) => Some(listen(env, "Chronos' API", "chronos-addr", config.addr).await?),
            None => None,
        };
        let nats = match part.nats_addr {
            Some(addr) => Some(listen(env, "NATS clients", "nats-addr", addr).await?),
            None => None,
        };
        Ok(Self { rpc, api, marathon, mesos, chronos, nats })
    }
}

async fn listen(
    env: &Env,
    what: &'static str,
    flag: &'static str,
    addr: SocketAddr,
) -> Result<Listener, NodeError> {
    let listener = env.net.listen(addr).await;
    listener.map_err(|source| NodeError::Listen { what, flag, addr, source })
}

fn consensus_config(settings: ConsensusSettings, tuning: Tuning) -> consensus::Config {
    let ConsensusSettings { data_dir, name, rpc_addr, api_addr, join, joins_former_peers, .. } =
        settings;
    consensus::Config { data_dir, name, rpc_addr, api_addr, join, joins_former_peers, tuning }
}
