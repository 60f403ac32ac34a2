//! Starts a process's parts in order, stops them in reverse.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::error::NodeError;
use super::health::{self, Readiness};
use super::proxy::{RunningProxy, member};
use super::running_server::Server;
use super::{security, simulate};
use crate::config::{ProcessConfig, StopSignals};
use crate::control;
use crate::env::Env;
use crate::model::access::{MemberId, MemberRole};
use crate::network::proxy::close_inherited_sockets;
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
    tokio::select! {
        ended = run_parts(process, stop, started) => ended,
        () = now.cancelled() => Err(NodeError::StoppedAtOnce),
    }
}

async fn run_parts(
    mut settings: watch::Receiver<ProcessConfig>,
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
    let env = Env::machine();
    let metrics = Metrics::new()?;
    let server = match process.server {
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
    let proxy = match process.proxy {
        Some(mut part) => {
            // An upgraded server replaces its own program, which would find the ports taken.
            part.config.keeps_ports &= server.is_none();
            let hosted = server.as_ref().map(|server| {
                (server.hosted_env(MemberRole::Proxy, &env), server.security.is_some())
            });
            tokio::select! {
                started = RunningProxy::start(part, hosted, &env) => Some(started?),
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
    let of_agent = process.agent.map(|mut config| {
        config.network.proxy |= proxy.is_some();
        watch::Sender::new(config)
    });
    let mut agent = of_agent.as_ref().map(|config| {
        let registered = readiness.registered.clone();
        tokio::spawn(agent::run_reloading(config.subscribe(), env, agent_stop.clone(), registered))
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
        ended = match agent.await {
            Ok(drained) => drained.map_err(NodeError::from),
            Err(_) => Err(NodeError::Ended("the agent")),
        };
    }
    // The proxy's traffic may pass through the agent's tunnel.
    if let Some(proxy) = &proxy {
        proxy.drain().await;
    }
    // The agent stops before the server, because it reports to it. The proxy signs off meanwhile,
    // since its clients wait for the next process.
    agent_stop.cancel();
    if let Some(proxy) = proxy {
        proxy.sign_off().await;
    }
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
