//! Starts a process's parts in order, stops them in reverse. The proxy serves first and last, since
//! its clients wait while it does not.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::error::NodeError;
use super::health::{self, Readiness};
use super::proxy::{OfflineProxy, RunningProxy, member};
use super::running_server::Server;
use super::{security, simulate};
use crate::config::{ProcessConfig, StopSignals};
use crate::control;
use crate::env::Env;
use crate::model::access::{MemberId, MemberRole};
use crate::network::proxy::{ProxyStop, close_inherited_sockets};
use crate::observe::metrics::Metrics;
use crate::{agent, auth};

/// How long the ports of the previous process stay open if no proxy serves them.
const INHERITED_PORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `process` until it is stopped; calls `started` once all its parts work.
///
/// # Errors
/// See [`NodeError`].
pub(super) async fn run(
    process: watch::Receiver<ProcessConfig>,
    stop: StopSignals,
    started: impl FnOnce(),
) -> Result<(), NodeError> {
    let now = stop.now.clone();
    let env = Env::machine();
    let part = process.borrow().proxy.clone();
    let offline = part.map(|part| OfflineProxy::start(&part.config, &env)).transpose()?;
    let running = async {
        run_parts(process, offline.clone(), env, stop, started).await?;
        // The process may have been stopped while it started.
        if let Some(offline) = &offline {
            offline.proxy.stop().await;
        }
        Ok::<_, NodeError>(())
    };
    tokio::select! {
        ended = running => ended,
        () = now.cancelled() => Err(NodeError::StoppedAtOnce),
    }
}

async fn run_parts(
    mut settings: watch::Receiver<ProcessConfig>,
    offline: Option<OfflineProxy>,
    env: Env,
    signals: StopSignals,
    started: impl FnOnce(),
) -> Result<(), NodeError> {
    let process = settings.borrow_and_update().clone();
    let stop = signals.graceful.clone();
    let _closing = AbortOnDropHandle::new(tokio::spawn(async {
        tokio::time::sleep(INHERITED_PORTS_TIMEOUT).await;
        close_inherited_sockets();
    }));
    let readiness = Readiness::new(&process, &stop);
    let _joining = AbortOnDropHandle::new(tokio::spawn(readiness.clone().report_joining()));
    let _probes = health::serve(process.health_addr, readiness.clone()).await?;
    if let Some((count, config)) = process.simulate.zip(process.agent.as_ref()) {
        let _reloading = AbortOnDropHandle::new(tokio::spawn(async move {
            while settings.changed().await.is_ok() {
                tracing::warn!("simulated nodes keep their settings until a restart");
            }
        }));
        started();
        let joins = process.joins.as_ref();
        return simulate::run(count, config, joins, &stop, &readiness.registered).await;
    }
    let metrics = Metrics::new()?;
    let mut server = match process.server {
        Some(part) => {
            let node =
                process.agent.as_ref().map(|config| agent::startup_info(config).node.to_string());
            let agent = node.map(|name| MemberId { role: MemberRole::Agent, name });
            let proxy = process.proxy.as_ref().map(|part| member(&part.config));
            let hosted = agent.into_iter().chain(proxy).collect();
            let is_declared = part.consensus.expect.is_some();
            let start = Server::start(part, hosted, env.clone(), metrics, &signals);
            match start.await {
                // Stopped while it waited for the other servers.
                Err(NodeError::StoppedAtOnce) if is_declared => return Ok(()),
                server => Some(server?),
            }
        }
        None => None,
    };
    let proxy = match process.proxy.zip(offline) {
        Some((part, offline)) => {
            let hosted = server.as_ref().map(|server| {
                (server.hosted_env(MemberRole::Proxy, &env), server.security.is_some())
            });
            tokio::select! {
                started = RunningProxy::start(offline, part, hosted, &env) => Some(started?),
                () = stop.cancelled() => None,
            }
        }
        None => None,
    };
    if let Some(proxy) = &proxy {
        let _ = readiness.proxy.set((proxy.proxy.clone(), proxy.services.clone()));
    }
    let env = match &server {
        Some(server) => server.hosted_env(MemberRole::Agent, &env),
        None => env,
    };
    // Renews the agent's certificate as long as it lives.
    let (env, _renewing) = match (&process.joins, &process.agent) {
        (Some(joins), Some(config)) => tokio::select! {
            joined = join_agent(joins, config, env) => {
                let (env, renewing) = joined?;
                (env, Some(renewing))
            }
            () = stop.cancelled() => return Ok(()),
        },
        _ => (env, None),
    };
    let drains = process.agent.as_ref().is_some_and(|config| config.drain_on_stop.is_some());
    let agent_stop = CancellationToken::new();
    let agent_idle = CancellationToken::new();
    let agent_end = CancellationToken::new();
    let of_agent = process.agent.map(|mut config| {
        config.network.proxy |= proxy.is_some();
        watch::Sender::new(config)
    });
    let mut agent = of_agent.as_ref().map(|config| {
        let registered = readiness.registered.clone();
        // An agent that fails drops this, and so counts as idle too.
        let idle = agent_idle.clone().drop_guard();
        let end = agent_end.clone();
        let linger = Box::pin(async move {
            drop(idle);
            end.cancelled().await;
        });
        let stop = agent_stop.clone();
        tokio::spawn(agent::run_reloading(config.subscribe(), env, stop, registered, linger))
    });
    let rates = server.as_ref().map(|server| server.rates.clone());
    let _reloading = AbortOnDropHandle::new(tokio::spawn(reload(settings, rates, of_agent)));
    started();

    let mut ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        ended = wait_agent(&mut agent) => Err(ended),
        ended = wait_server(server.as_ref()) => Err(ended),
    };
    // The proxy serves until the node is empty.
    if let Some(agent) = agent.take_if(|_| drains && ended.is_ok()) {
        agent_stop.cancel();
        agent_end.cancel();
        ended = match agent.await {
            Ok(drained) => drained.map_err(NodeError::from),
            Err(_) => Err(NodeError::Ended("the agent")),
        };
    }
    let is_orderly = ended.is_ok();
    if let Some(proxy) = proxy {
        let how = ProxyStop {
            is_hosted: agent.is_some() || server.is_some(),
            is_upgrade: signals.for_upgrade.is_cancelled(),
        };
        let has_agent = agent.is_some();
        // The agent and the proxy report to the server, so that stops last.
        let others = async {
            agent_stop.cancel();
            proxy.sign_off().await;
            if has_agent {
                agent_idle.cancelled().await;
            }
            if let Some(server) = server.take() {
                server.stop(is_orderly).await;
            }
        };
        proxy.proxy.stop_with(how, others).await;
        proxy.finish().await;
    }
    // Until here, the proxy's traffic may have needed the agent's tunnel and DNS.
    agent_stop.cancel();
    agent_end.cancel();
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
        server.stop(is_orderly).await;
    }
    ended
}

/// Sends changed settings to the parts that apply them.
async fn reload(
    mut settings: watch::Receiver<ProcessConfig>,
    rates: Option<control::ApiRateLimiter>,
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

/// Makes an agent a member. Returns its environment, and the task that renews its certificate.
///
/// # Errors
/// See [`NodeError`].
pub async fn join_agent(
    joins: &auth::config::Config,
    config: &agent::Config,
    env: Env,
) -> Result<(Env, AbortOnDropHandle<()>), NodeError> {
    let name = agent::startup_info(config).node.to_string();
    let member = MemberId { role: MemberRole::Agent, name };
    let known = config.clone();
    let servers = move || agent::startup_info(&known).servers;
    security::join(member, joins, &config.data_dir, servers, env).await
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
