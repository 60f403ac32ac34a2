//! Logs the current leader, and warns when there is none: the first thing to know about a server
//! that refuses writes.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Leadership};

/// Interval of checks whether the leader is reachable.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than an election takes.
const WARNING_DELAY: Duration = Duration::from_secs(3);
/// Interval at which a missing leader is logged again.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct LeaderLog {
    pub(crate) consensus: Consensus,
    /// Names no leader without a majority.
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Controller for LeaderLog {
    const NAME: &'static str = "leader-log";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let Self { consensus, leadership } = self;
            let mut checks = interval(CHECK_INTERVAL);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut last_logged = None;
            let mut led = Instant::now();
            let mut warned: Option<Instant> = None;
            loop {
                tokio::select! {
                    biased;
                    changed = leadership.changed() => {
                        if changed.is_err() {
                            return Ok(());
                        }
                    }
                    _ = checks.tick() => {}
                }
                let Leadership { term, leader, .. } = leadership.borrow_and_update().clone();
                if let Some(leader) = leader
                    && consensus.is_leader_reachable()
                {
                    led = Instant::now();
                    let back = warned.take().is_some();
                    if last_logged.replace((leader.id, term)) != Some((leader.id, term)) || back {
                        tracing::info!(term, "the leader is {}", leader.name);
                    }
                } else if consensus.fault().is_some() {
                    // The fault is in the log already, and the others may well have a leader.
                    led = Instant::now();
                } else if led.elapsed() >= WARNING_DELAY
                    && warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
                {
                    warned = Some(Instant::now());
                    let silent: Vec<String> = consensus
                        .servers()
                        .await
                        .into_iter()
                        .filter(|status| !status.reachable)
                        .map(|status| {
                            format!("{} ({})", status.server.name, status.server.rpc_addr)
                        })
                        .collect();
                    let silent =
                        if silent.is_empty() { "none".to_owned() } else { silent.join(", ") };
                    tracing::warn!(
                        "the cluster has no leader: writes are refused, running tasks are not affected. \
                 Unreachable servers: {silent}"
                    );
                }
            }
        })
    }
}
