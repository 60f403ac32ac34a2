//! Warns in the log while this server's clock and cluster time differ.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::background::Ticker;
use super::core::Core;
use crate::limits::CLOCK_DIFFERENCE_MS;
use crate::model::time::ahead_or_behind;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) async fn run(core: Arc<Core>) {
    let mut ticks = Ticker::every(CHECK_INTERVAL);
    let mut warned_at: Option<Instant> = None;
    while ticks.tick(&core).await {
        // A server that is still applying its log may not know yet that cluster time was set.
        let is_behind = core.raft_metrics(|metrics| {
            metrics.last_applied.map(|id| id.leader_id.term) != Some(metrics.current_term)
        });
        let Some(offset) = core.clock_offset() else { continue };
        if is_behind {
            continue;
        }
        let ahead = core.clock_ahead(offset);
        if ahead.unsigned_abs() <= CLOCK_DIFFERENCE_MS {
            if warned_at.take().is_some() {
                tracing::info!("cluster time and this server's clock agree again");
            }
        } else if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned_at = Some(Instant::now());
            tracing::warn!(
                "cluster time is {} this server's clock; if the clock is wrong, set it; if the \
                 clocks of all servers are right, run: orch server set-time",
                ahead_or_behind(-ahead)
            );
        }
    }
}
