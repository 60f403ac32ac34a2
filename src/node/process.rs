//! Starts a process's parts in order, stops them in reverse.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::server::ResolvesServerCert;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::audit::Audited;
use super::proxy::{RunningProxy, member};
use super::security::{self, Security};
use super::{audit_export, expiries, history};
use crate::audit_log::{self, AuditLog};
use crate::auth::gate::{Gate, Refusal};
use crate::auth::keys::Keys;
use crate::config::{Process, ServerPart, Stop};
use crate::consensus::{Consensus, Storage};
use crate::ground::program::Programs;
use crate::ground::{Ground, Offload};
use crate::limits::{RPC_CONNECTION_WINDOW_BYTES, RPC_STREAM_WINDOW_BYTES};
use crate::model::access::{MemberId, MemberRole};
use crate::net::Listener;
use crate::observe::metrics::{self, Metrics};
use crate::server::secrets::Secrets;
use crate::server::vault::Vault;
use crate::{agent, api, auth, consensus, migrate, net, server, zookeeper};

/// How long syncing the audit log may take when the server stops.
const AUDIT_STOP: std::time::Duration = std::time::Duration::from_secs(2);

/// Why a process could not start or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A port is in use or not permitted.
    #[error("can't listen on {addr} for {what}: {source}; choose another with --{flag}")]
    Listen {
        /// Who connects to it.
        what: &'static str,
        /// The flag that sets it.
        flag: &'static str,
        /// The address.
        addr: SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The log or the snapshots could not be opened.
    #[error(transparent)]
    Open(#[from] consensus::OpenError),
    /// The TLS files for ZooKeeper clients are invalid.
    #[error(transparent)]
    Tls(#[from] crate::zookeeper::tls::TlsError),
    /// Creating, joining or rejoining the cluster failed.
    #[error(transparent)]
    Start(#[from] consensus::StartError),
    /// The cluster does not admit this process.
    #[error(transparent)]
    Join(#[from] auth::join::JoinError),
    /// TLS can't be set up.
    #[error(transparent)]
    TlsSetup(#[from] rustls::Error),
    /// The audit log can't be written.
    #[error("can't start the audit log: {0}")]
    Audit(std::io::Error),
    /// The certificate for people and programs can't be used.
    #[error(transparent)]
    Web(#[from] auth::web::PairError),
    /// The server had to stop.
    #[error("this server stopped itself: {0}")]
    Fatal(String),
    /// The agent could not start or had to stop.
    #[error(transparent)]
    Agent(#[from] agent::AgentError),
    /// The proxy's data directory can't be used.
    #[error("{path}: {error}; choose another --data-dir")]
    ProxyData {
        /// Its path.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// A metric's name is used twice.
    #[error(transparent)]
    Metrics(#[from] metrics::Error),
    /// A part of the process ended unexpectedly.
    #[error("{0} stopped unexpectedly; see the log above")]
    Ended(&'static str),
    /// The operator requested an immediate stop.
    #[error("stopped immediately on the second signal")]
    StoppedAtOnce,
}

/// Runs `process` until it is stopped; calls `started` once all its parts work.
///
/// # Errors
/// See [`NodeError`].
pub(super) async fn run(
    process: watch::Receiver<Process>,
    stop: Stop,
    started: impl FnOnce(),
) -> Result<(), NodeError> {
    let now = stop.now.clone();
    tokio::select! {
        ended = run_parts(process, stop, started) => ended,
        () = now.cancelled() => Err(NodeError::StoppedAtOnce),
    }
}

async fn run_parts(
    mut settings: watch::Receiver<Process>,
    signals: Stop,
    started: impl FnOnce(),
) -> Result<(), NodeError> {
    let (process, stop) = (settings.borrow_and_update().clone(), signals.orderly.clone());
    let ground = Ground::machine();
    let metrics = Metrics::new()?;
    let server = match process.server {
        Some(part) => {
            let node = process.agent.as_ref().map(|config| agent::known(config).node.to_string());
            let agent = node.map(|name| MemberId { role: MemberRole::Agent, name });
            let proxy = process.proxy.as_ref().map(|part| member(&part.config));
            let hosted = agent.into_iter().chain(proxy).collect();
            let start = Server::start(part, hosted, ground.clone(), metrics, &signals);
            Some(start.await?)
        }
        None => None,
    };
    let proxy = match process.proxy {
        Some(part) => {
            let hosted = server.as_ref().map(|server| {
                (server.hosted_ground(MemberRole::Proxy, &ground), server.security.is_some())
            });
            tokio::select! {
                started = RunningProxy::start(part, hosted, &ground) => Some(started?),
                () = stop.cancelled() => None,
            }
        }
        None => None,
    };
    let ground = match &server {
        Some(server) => server.hosted_ground(MemberRole::Agent, &ground),
        None => ground,
    };
    // Renews the agent's certificate as long as it lives.
    let (ground, _renewing) = match (&process.joins, &process.agent) {
        (Some(joins), Some(config)) => tokio::select! {
            joined = join_agent(joins, config, ground) => {
                let (ground, renewing) = joined?;
                (ground, Some(renewing))
            }
            () = stop.cancelled() => return Ok(()),
        },
        _ => (ground, None),
    };
    let agent_stop = CancellationToken::new();
    let of_agent = process.agent.map(watch::Sender::new);
    let mut agent = of_agent.as_ref().map(|config| {
        tokio::spawn(agent::run_reloading(config.subscribe(), ground, agent_stop.clone()))
    });
    let rates = server.as_ref().map(|server| server.rates.clone());
    let _reloading = AbortOnDropHandle::new(tokio::spawn(reload(settings, rates, of_agent)));
    started();

    let ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        ended = wait_agent(&mut agent) => Err(ended),
        ended = wait_server(server.as_ref()) => Err(ended),
    };
    if let Some(proxy) = proxy {
        proxy.stop().await;
    }
    // The agent stops before the server, because it reports to it.
    agent_stop.cancel();
    if let Some(agent) = agent
        && !agent.is_finished()
    {
        match agent.await {
            Ok(Err(error)) => tracing::warn!("the agent did not stop cleanly: {error}"),
            Err(error) => tracing::warn!("the agent did not stop cleanly: {error}"),
            Ok(Ok(())) => {}
        }
    }
    if let Some(server) = server {
        server.stop(ended.is_ok()).await;
    }
    ended
}

/// Sends changed settings to the parts that apply them.
async fn reload(
    mut settings: watch::Receiver<Process>,
    rates: Option<api::Rates>,
    agent: Option<watch::Sender<agent::Config>>,
) {
    while settings.changed().await.is_ok() {
        let process = settings.borrow_and_update().clone();
        if let Some((rates, part)) = rates.as_ref().zip(process.server) {
            rates.set(part.rates);
        }
        if let Some((agent, config)) = agent.as_ref().zip(process.agent) {
            agent.send_replace(config);
        }
    }
}

/// Keeps the program of an upgrade, once it has shown that it can apply the log.
async fn settle(programs: Programs, consensus: Consensus) {
    while consensus.read(consensus::Consistency::Linearizable).await.is_err() {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let dir = programs.dir().display();
    match programs.settle() {
        Ok(true) => tracing::info!("this is the program in {dir}, not the installed one"),
        Ok(false) => {}
        Err(error) => tracing::error!("{dir}: {error}; a restart may bring back the old program"),
    }
}

/// Makes an agent a member. Returns its ground, and the task that renews its certificate.
///
/// # Errors
/// See [`NodeError`].
pub async fn join_agent(
    joins: &auth::config::Config,
    config: &agent::Config,
    ground: Ground,
) -> Result<(Ground, AbortOnDropHandle<()>), NodeError> {
    let name = agent::known(config).node.to_string();
    let member = MemberId { role: MemberRole::Agent, name };
    let known = config.clone();
    let servers = move || agent::known(&known).servers;
    security::join(member, joins, &config.data_dir, servers, ground).await
}

async fn wait_agent(agent: &mut Option<JoinHandle<Result<(), agent::AgentError>>>) -> NodeError {
    let Some(running) = agent else { return std::future::pending().await };
    match running.await {
        Ok(Err(error)) => error.into(),
        Ok(Ok(())) | Err(_) => NodeError::Ended("the agent"),
    }
}

async fn wait_server(server: Option<&Server>) -> NodeError {
    let Some(server) = server else { return std::future::pending().await };
    server.fatal().await
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    consensus: Consensus,
    /// Stops the planners and the agent streams.
    planners: CancellationToken,
    /// Stops the listeners.
    doors: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
    /// Certificates; none with `--insecure`.
    security: Option<Security>,
    /// None with `--insecure`.
    audit: Option<AuditLog>,
    /// Why the server can't go on with its certificates.
    trust_ended: watch::Receiver<Option<String>>,
    rates: api::Rates,
}

impl Server {
    /// `hosted` are the agent and the proxy in the same process.
    async fn start(
        part: ServerPart,
        hosted: Vec<MemberId>,
        ground: Ground,
        metrics: Metrics,
        stop: &Stop,
    ) -> Result<Self, NodeError> {
        // Opens the ports first, so that a server whose ports are in use does not touch the log.
        let doors = Doors::open(&part, &ground).await?;
        let (dir, new_id) = (&part.consensus.data_dir, ground.clock.random());
        let storage = Storage::open(dir, new_id, metrics.clone()).await?;
        let programs = Programs::below(dir);
        let server = Self::start_with(storage, doors, part, hosted, ground, metrics, stop).await?;
        if programs.dir().exists() {
            let settled = settle(programs, server.consensus.clone());
            tokio::spawn(server.planners.clone().run_until_cancelled_owned(settled));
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
        doors: Doors,
        part: ServerPart,
        ground: Ground,
        metrics: Metrics,
        stop: &CancellationToken,
    ) -> Result<Self, NodeError> {
        let stop = Stop { orderly: stop.clone(), ..Stop::default() };
        Self::start_with(storage, doors, part, Vec::new(), ground, metrics, &stop).await
    }

    async fn start_with(
        storage: Storage,
        Doors { rpc, api, marathon }: Doors,
        part: ServerPart,
        hosted: Vec<MemberId>,
        ground: Ground,
        metrics: Metrics,
        stop: &Stop,
    ) -> Result<Self, NodeError> {
        let keys = Arc::new(Keys::open(&part.keys, &part.consensus.data_dir)?);
        let security = match part.security.clone() {
            Some(config) => tokio::select! {
                opened = Security::open(config, keys.clone(), &part, hosted, &ground) => Some(opened?),
                () = stop.orderly.cancelled() => return Err(NodeError::StoppedAtOnce),
            },
            None => None,
        };
        let ground = match &security {
            Some(security) => security.ground(ground),
            None => ground,
        };
        let clock = ground.clock.clone();
        let on_loopback = part.api_addr.ip().is_loopback();
        let data_dir = part.consensus.data_dir.clone();
        // The audit log is written by a thread, which a simulation can't have.
        let audit = match security.as_ref().filter(|_| ground.offload == Offload::Threads) {
            Some(_) => {
                let dir = part.consensus.data_dir.join(audit_log::FILES);
                let name = part.consensus.name.to_string();
                let log = AuditLog::start(dir, name, clock.clone(), metrics.clone());
                Some(log.map_err(NodeError::Audit)?)
            }
            None => None,
        };
        let (consensus, services) =
            Consensus::open_on(storage, part.consensus, ground, metrics.clone()).await?;
        let planners = CancellationToken::new();
        let doors = CancellationToken::new();
        let vault = Vault::new(consensus.clone(), keys);
        tokio::spawn(vault.clone().follow(planners.clone()));
        let gauges = api::GaugeSources::default();
        audit_export::start(&part.audit, &data_dir, (&metrics, &gauges), &doors)
            .map_err(NodeError::Audit)?;
        security.iter().for_each(|security| expiries::of_members(security, &gauges));
        let (handle, agents) = server::start(
            consensus.clone(),
            part.server,
            clock.clone(),
            metrics.clone(),
            planners.clone(),
        );
        handle.call_webhooks(vault.clone());
        if let Some(config) = &part.zookeeper {
            let host = consensus.me().api_addr;
            consensus.tell_zk_addrs(config.reached_at(&host));
            config.tls.iter().for_each(|(_, files)| expiries::of_zookeeper(files, &gauges));
        }
        // Retries if the port is in use: an ensemble that is being migrated may still have it.
        let zookeeper = zookeeper::endpoint::start(
            consensus.clone(),
            handle.leadership(),
            part.zookeeper,
            clock.clone(),
            metrics.clone(),
            security.as_ref().map(|security| security.web.clone() as Arc<dyn ResolvesServerCert>),
            doors.clone(),
        )?;
        tokio::spawn(migrate::zookeeper::run(consensus.clone(), planners.clone()));
        let files = server::Files::start(consensus.clone(), &data_dir, planners.clone());
        let endpoints = server::Endpoints::service(consensus.clone(), planners.clone());
        let store = history::open(&data_dir, part.history_size, &clock).await;
        let (history, measurements) =
            server::History::start(consensus.clone(), store, metrics.clone(), planners.clone());
        let signer = security.as_ref().map(|security| security.trust.signer.clone());
        let (proxies, proxy_reports) =
            server::Proxies::service(consensus.clone(), signer.clone(), planners.clone());
        if let (Some(config), Some(signer)) = (part.acme, signer) {
            let (consensus, leadership) = (consensus.clone(), handle.leadership());
            tokio::spawn(server::acme::run(
                consensus,
                signer,
                config,
                leadership,
                planners.clone(),
            ));
        }
        let (ended, trust_ended) = watch::channel(None);
        let admission = security.as_ref().map(|security| {
            let trust = security.trust.clone();
            let keeping = trust.clone().keep(vault.clone(), planners.clone());
            tokio::spawn(async move {
                if let Err(error) = keeping.await {
                    let _ = ended.send(Some(error.to_string()));
                }
            });
            server::Admission::service(consensus.clone(), trust.signer, trust.connections)
        });
        let rules = security.as_ref().map(|security| {
            let note = |refusal: Refusal| {
                let (from, method) = (refusal.caller.from, refusal.method);
                tracing::warn!(%from, method, "refused a call: {}", refusal.why);
            };
            Arc::new(security.rules(&consensus, note))
        });
        let grpc = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(std::time::Duration::from_secs(10)))
            .http2_keepalive_timeout(Some(std::time::Duration::from_secs(10)))
            // All sessions of an agent share a connection, and a session without a reader must not
            // block the others.
            .initial_stream_window_size(Some(RPC_STREAM_WINDOW_BYTES))
            .initial_connection_window_size(Some(RPC_CONNECTION_WINDOW_BYTES))
            .layer(Audited(audit.clone()))
            .layer(Gate(rules))
            .add_service(services.raft)
            .add_service(services.cluster)
            .add_service(agents)
            .add_service(endpoints)
            .add_service(measurements)
            .add_service(files.agent_service())
            .add_service(files.peer_service())
            .add_service(Secrets::service(vault.clone(), security.is_some()))
            .add_service(proxies)
            .add_service(zookeeper)
            .add_optional_service(admission);
        let over = doors.clone().cancelled_owned();
        let members = security.as_ref().map(|security| {
            let trust = &security.trust;
            (trust.credentials.clone(), trust.connections.clone())
        });
        let grpc = tokio::spawn(async move {
            let served = match members {
                Some((credentials, connections)) => {
                    let incoming = auth::members::incoming(rpc, credentials, connections);
                    grpc.serve_with_incoming_shutdown(incoming, over).await
                }
                None => grpc.serve_with_incoming_shutdown(net::incoming(rpc), over).await,
            };
            if let Err(error) = served {
                tracing::error!("the gRPC listener failed: {error}");
            }
        });
        let mut context = api::Parts::new(vault, Arc::new(handle), metrics, clock);
        context.gauges = gauges;
        context.history = Some(history);
        context.files = Some(files);
        context.proxies = proxy_reports;
        let rates = api::Rates::new(part.rates);
        context.rates = rates.clone();
        context.upgrades = part.allow_upgrade.then(|| {
            let stop = stop.clone();
            api::Upgrades::new(Programs::below(&data_dir), context.clock.random(), move || {
                stop.for_upgrade.cancel();
                stop.orderly.cancel();
            })
        });
        context.stop = doors.clone();
        context.on_loopback = on_loopback;
        context.audit = audit.clone();
        context.security = match &security {
            Some(security) => Some(Arc::new(security.api()?)),
            None => None,
        };
        let context = api::Context::from(context);
        let mut tasks = vec![grpc, tokio::spawn(api::serve(api, context.clone()))];
        if let Some((listener, config)) = marathon.zip(part.marathon) {
            tasks.push(tokio::spawn(api::serve_marathon(listener, context, config)));
        }
        let server =
            Self { consensus, planners, doors, tasks, security, audit, trust_ended, rates };
        let joined = tokio::select! {
            joined = server.consensus.start() => joined,
            // Stopped while still joining the cluster.
            () = stop.orderly.cancelled() => Ok(()),
        };
        if let Err(error) = joined {
            server.stop(false).await;
            return Err(error.into());
        }
        Ok(server)
    }

    /// The ground of the agent or proxy in the same process.
    fn hosted_ground(&self, role: MemberRole, ground: &Ground) -> Ground {
        match &self.security {
            Some(security) => security.hosted_ground(role, ground.clone()),
            None => ground.clone(),
        }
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
        match orderly {
            // The transfer of leadership also tells agents the new leader.
            true => self.consensus.shutdown().await,
            false => self.consensus.stop_at_once().await,
        }
        self.planners.cancel();
        self.doors.cancel();
        for task in self.tasks {
            // Client streams still open after this time are closed.
            let most = std::time::Duration::from_secs(2);
            if tokio::time::timeout(most, task).await.is_err() {
                tracing::debug!("a listener did not stop in time");
            }
        }
        if let Some(audit) = self.audit
            && tokio::time::timeout(AUDIT_STOP, audit.stop()).await.is_err()
        {
            tracing::warn!("the audit log was not synced in time");
        }
    }
}

/// The open ports of a server.
#[derive(Debug)]
pub struct Doors {
    rpc: Listener,
    api: Listener,
    marathon: Option<Listener>,
}

impl Doors {
    /// Opens the ports configured in `part`.
    ///
    /// # Errors
    /// A port is in use or not permitted.
    pub async fn open(part: &ServerPart, ground: &Ground) -> Result<Self, NodeError> {
        let rpc = listen(ground, "servers and agents", "rpc-addr", part.rpc_addr).await?;
        let api = listen(ground, "REST", "api-addr", part.api_addr).await?;
        let marathon = match part.marathon {
            Some(config) => {
                Some(listen(ground, "Marathon's API", "marathon-addr", config.addr).await?)
            }
            None => None,
        };
        Ok(Self { rpc, api, marathon })
    }
}

async fn listen(
    ground: &Ground,
    what: &'static str,
    flag: &'static str,
    addr: SocketAddr,
) -> Result<Listener, NodeError> {
    let listener = ground.net.listen(addr).await;
    listener.map_err(|source| NodeError::Listen { what, flag, addr, source })
}
