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
use tonic::service::Routes;

use super::audit::AuditLayer;
use super::audit_export::AuditExports;
use super::error::NodeError;
use super::founding::{self, WaitingServer};
use super::security::ServerSecurity;
use super::{expiries, measurements};
use crate::api::Resources;
use crate::audit_log::{self, AuditLog};
use crate::auth::gate::{GateLayer, RefusedCall};
use crate::auth::keys::KeyStore;
use crate::config::{ConsensusSettings, ServerPart, StopSignals};
use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope, Supervisor};
use crate::consensus::{Consensus, Storage, Tuning, ZkEndpoint};
use crate::control;
use crate::env::staged_binaries::StagedBinaries;
use crate::env::{Env, Offload, memory};
use crate::limits::{RPC_CONNECTION_WINDOW_BYTES, RPC_STREAM_WINDOW_BYTES};
use crate::model::access::{MemberId, MemberRole};
use crate::net::Listener;
use crate::observe::metrics::Metrics;
use crate::server::access::secret_files::SecretFilesController;
use crate::server::access::trust::TrustController;
use crate::server::proxy::acme::AcmeClient;
use crate::server::secrets::service::SecretService;
use crate::server::secrets::vault::{KeyLoader, Vault};
use crate::{
    api, auth, chronos_api, consensus, marathon_api, mesos_api, net, server, sources, zkserver,
    zookeeper,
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
        part: ServerPart,
        hosted: Vec<MemberId>,
        env: Env,
        metrics: Metrics,
        stop: &StopSignals,
    ) -> Result<Self, NodeError> {
        // Opens the ports first, so that a server whose ports are in use does not touch the log.
        let listeners = ServerListeners::open(&part, &env).await?;
        let dir = &part.consensus.data_dir;
        let new_id = env.clock.random();
        let storage = Storage::open(dir, new_id, metrics.clone()).await?;
        let programs = StagedBinaries::below(dir);
        let tuning = Tuning::default().limit_to_memory(memory::limit());
        let server =
            Self::start_with((storage, tuning), listeners, part, hosted, env, metrics, stop)
                .await?;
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
        ServerListeners { mut rpc, mut api, marathon, mesos, chronos, nats }: ServerListeners,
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
                done = Box::pin(waiting.wait_for_keys(&mut rpc, &mut api)) => done?,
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
        let on_loopback = part.api_addr.ip().is_loopback();
        let data_dir = part.consensus.data_dir.clone();
        let audit = start_audit_log(&part, &env, &metrics)?;
        let (consensus, services) = Consensus::open_on(
            storage,
            consensus_config(part.consensus.clone(), tuning),
            env,
            metrics.clone(),
        )
        .await?;
        if let Err(error) = founding::declare(&consensus, &part.consensus, security.as_ref()).await
        {
            consensus.stop_at_once().await;
            return Err(error);
        }
        let planners = CancellationToken::new();
        let listeners = CancellationToken::new();
        let vault = Vault::new(consensus.clone(), keys);
        let signer = security.as_ref().map(|security| security.trust.signer.clone());
        let gauges = control::gauges::GaugeSources::default();
        security.iter().for_each(|security| expiries::export_members(security, &gauges));

        // Background work.
        let (handle, agents) = server::start(
            consensus.clone(),
            server::Config { traces: part.traces.is_some(), ..part.server },
            clock.clone(),
            metrics.clone(),
            planners.clone(),
        );
        let supervisor = handle.supervisor().clone();
        let topics = handle.topics().clone();
        supervisor.spawn(KeyLoader(vault.clone()));
        supervisor.spawn(server::Webhooks(vault.clone()));
        supervisor.spawn(server::SourceReports(vault.clone()));
        supervisor.spawn(server::pools::PoolController(vault.clone()));
        let annotations = server::alerts::LatestAnnotations::default();
        supervisor.spawn(server::notifications::Notifier(vault.clone(), annotations.clone()));
        supervisor.spawn(server::notifications::NoLeaderAlarm {
            vault: vault.clone(),
            leadership: handle.leadership(),
        });
        supervisor.spawn(zkserver::import::LiveMigration(consensus.clone()));
        let acme = if signer.is_some() { part.acme } else { None };
        if let Some((config, signer)) = acme.clone().zip(signer.clone()) {
            supervisor.spawn(AcmeClient { consensus: consensus.clone(), signer, config });
        }
        let config = &part.audit;
        let env = consensus.env();
        AuditExports { config, data_dir: &data_dir, env, metrics: &metrics, gauges: &gauges }
            .start(&supervisor)
            .map_err(NodeError::Audit)?;
        let files = server::ArtifactStore::start(vault.clone(), &data_dir, &supervisor);
        supervisor.spawn(server::backups::BackupController {
            vault: vault.clone(),
            agents: handle.clone(),
        });
        supervisor.spawn(server::CacheLookups {
            consensus: consensus.clone(),
            files: files.clone(),
            agents: handle.clone(),
            metrics: metrics.clone(),
        });
        measurements::export_disk(&data_dir, &gauges);
        let store = measurements::open(&data_dir, part.history_size, &clock).await;
        let (history, measurements) = server::MetricsStore::start(
            consensus.clone(),
            store.clone(),
            metrics.clone(),
            &supervisor,
        );
        let tracer = part
            .traces
            .map(|config| server::Tracer::start(config, &consensus, &metrics, &supervisor));
        supervisor.spawn(server::AnomalyController {
            consensus: consensus.clone(),
            history: history.clone(),
        });
        supervisor.spawn(server::alerts::AlertController {
            consensus: consensus.clone(),
            metrics: history.clone(),
            annotations,
        });
        let (fatal, trust_ended) = watch::channel(None);
        if let Some(manager) = security.as_ref().map(|security| security.trust.clone()) {
            supervisor.spawn(TrustController { manager, vault: vault.clone(), fatal });
        }

        // The port for ZooKeeper's clients. It is retried while it is in use: an ensemble that is being
        // migrated may still have it.
        part.zookeeper.iter().for_each(|config| advertise_zookeeper(&consensus, config, &gauges));
        let zookeeper = zkserver::endpoint::start(
            consensus.clone(),
            handle.leadership(),
            part.zookeeper,
            clock.clone(),
            metrics.clone(),
            security.as_ref().map(|security| security.web.clone() as Arc<dyn ResolvesServerCert>),
            listeners.clone(),
        )?;

        // The services for members.
        let (proxies, proxy_reports) = server::ProxyService::service(
            consensus.clone(),
            signer,
            vault.clone(),
            planners.clone(),
        );
        supervisor.spawn(server::ProxyTracker {
            consensus: consensus.clone(),
            proxies: proxy_reports.clone(),
        });
        supervisor.spawn(server::Autoscaler {
            consensus: consensus.clone(),
            agents: handle.clone(),
            proxies: proxy_reports.clone(),
            history: history.clone(),
        });
        supervisor.spawn(server::CheckController {
            consensus: consensus.clone(),
            agents: handle.clone(),
            history: history.clone(),
            proxies: proxy_reports.clone(),
        });
        if let Some(security) = security.as_ref().filter(|one| one.config.has_secret_files()) {
            supervisor.spawn(SecretFilesController {
                consensus: consensus.clone(),
                config: security.config.clone(),
                connections: security.trust.connections.clone(),
            });
        }
        let admission = security.as_ref().map(|security| {
            let trust = security.trust.clone();
            server::AdmissionService::service(
                consensus.clone(),
                trust.signer,
                trust.connections,
                security.config.clone(),
                proxy_reports.clone(),
            )
        });
        let range = part.server.network_range;
        let networks =
            server::networks::NetworkService::start(consensus.clone(), range, &supervisor);
        let routes = services
            .add_service(agents)
            .add_service(server::EndpointService::service(consensus.clone(), planners.clone()))
            .add_service(measurements)
            .add_service(networks)
            .add_service(files.agent_service())
            .add_service(files.peer_service())
            .add_service(proxies)
            .add_service(zookeeper);
        let mut routes = admission.into_iter().fold(routes, Routes::add_service);

        // The ports.
        let rates = control::ApiRateLimiter::new(part.rates);
        let offers = handle.offers().clone();
        let context = control::Context::from(control::ContextParts {
            gauges,
            offers,
            history: Some(history),
            files: Some(files),
            tracer,
            proxies: proxy_reports,
            acme: acme.map(Arc::new),
            rates: rates.clone(),
            stop: listeners.clone(),
            on_loopback,
            audit: audit.clone(),
            security: security.as_ref().map(ServerSecurity::api).transpose()?.map(Arc::new),
            ..control::ContextParts::new(
                vault.clone(),
                Arc::new(handle),
                topics.clone(),
                metrics,
                clock.clone(),
            )
        });
        let upgrades = part.allow_upgrade.then(|| upgrades(&data_dir, clock.random(), stop));
        sources::start(context.clone(), &supervisor);
        if let Some(store) = store {
            supervisor.spawn(measurements::ServerSampler { api: context.clone(), store });
        }
        let mut tasks =
            vec![tokio::spawn(api::start(api, context.clone(), upgrades, ADDED_ROUTES))];
        let mut nats_addr = None;
        if let Some((listener, addr)) = nats.zip(part.nats_addr) {
            let parts = crate::nats::start(listener, addr, context.clone(), &supervisor);
            nats_addr = Some(parts.client_addr);
            routes = routes.add_service(parts.service);
            tasks.push(tokio::spawn(parts.serving));
        }
        routes = routes.add_service(SecretService::service(vault, security.is_some(), nats_addr));
        tasks.push(serve_members(
            rpc,
            routes,
            &consensus,
            security.as_ref(),
            audit.clone(),
            &listeners,
        ));
        let serving = mesos_api::start(mesos.zip(part.mesos), context.clone(), supervisor.clone());
        tasks.push(tokio::spawn(serving));
        if let Some((listener, config)) = chronos.zip(part.chronos) {
            tasks.push(tokio::spawn(chronos_api::start(listener, context.clone(), config)));
        }
        if let Some((listener, config)) = marathon.zip(part.marathon) {
            let serving = marathon_api::start(listener, context, config, supervisor.clone());
            tasks.push(tokio::spawn(serving));
        }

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
    gauges: &control::gauges::GaugeSources,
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
    let ConsensusSettings { data_dir, name, rpc_addr, api_addr, join, .. } = settings;
    consensus::Config { data_dir, name, rpc_addr, api_addr, join, tuning }
}
