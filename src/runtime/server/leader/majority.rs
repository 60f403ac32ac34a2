//! Detects a leader that has lost contact with a majority. It may have been replaced without
//! knowing, and would keep agents that the new leader waits for. So the leader regularly confirms
//! its leadership with a majority; while that fails, this module treats the cluster as leaderless.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use crate::consensus::controller::{Controller, ControllerResult, RunContext, Scope};
use crate::consensus::{Consensus, Leadership};
use crate::observe::metrics::Metrics;

/// A leader is in doubt after a quarter of the node timeout without a majority, within these
/// limits.
const MAJORITY_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Internal.
const MAJORITY_TIMEOUT_MAX: Duration = Duration::from_secs(3);

/// How long a leader may lack contact with a majority.
pub(crate) fn majority_timeout(node_timeout: Duration) -> Duration {
    (node_timeout / 4).clamp(MAJORITY_TIMEOUT_MIN, MAJORITY_TIMEOUT_MAX)
}

/// Forwards leadership changes, without leaders in doubt.
pub(crate) struct MajorityCheck {
    pub(crate) consensus: Consensus,
    pub(crate) doubt_after: Duration,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) metrics: Metrics,
}

impl Controller for MajorityCheck {
    const NAME: &'static str = "majority";
    const SCOPE: Scope = Scope::EveryServer;

    fn run<'a>(&'a mut self, _: &'a RunContext) -> BoxFuture<'a, ControllerResult> {
        Box::pin(async move {
            let publish = |now: Leadership| {
                self.metrics.raft_is_leader.set(i64::from(now.ready));
                publish(&self.leadership, now)
            };
            let mut raft = self.consensus.leadership();
            loop {
                let now = raft.borrow_and_update().clone();
                publish(now.clone());
                tokio::select! {
                    biased;
                    changed = raft.changed() => if changed.is_err() { return Ok(()) },
                    () = confirm_loop(&self.consensus, &now, self.doubt_after, &publish), if now.ready => {}
                }
            }
        })
    }
}

/// Keeps confirming the leadership with a majority.
async fn confirm_loop(
    consensus: &Consensus,
    now: &Leadership,
    doubt_after: Duration,
    publish: &impl Fn(Leadership) -> bool,
) {
    loop {
        let deadline = Instant::now() + doubt_after;
        let sure = timeout_at(deadline, consensus.confirm_leadership()).await;
        if sure.is_ok() {
            publish(now.clone());
        } else {
            let doubt = Leadership { leader: None, ready: false, term: now.term };
            if publish(doubt) {
                tracing::warn!(
                    "lost contact with a majority of the servers; disconnecting agents so that \
                     they find the new leader"
                );
            }
        }
        sleep(doubt_after / 4).await;
    }
}

fn publish(leadership: &watch::Sender<Leadership>, now: Leadership) -> bool {
    leadership.send_if_modified(|known| {
        let is_changed = *known != now;
        *known = now;
        is_changed
    })
}
