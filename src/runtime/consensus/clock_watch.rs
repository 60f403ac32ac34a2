//! Compares clocks with cluster time. Every server warns in the log while its own differs. The leader
//! writes entries when it is idle, so that a gap shows, and decides what a held gap was
//! (`state/time_gaps`): downtime if a majority of the clocks keep agreeing with cluster time, and a
//! wrong clock if they go back.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::background::Ticker;
use super::core::Core;
use super::peers::{PeerCall, PeerReply};
use crate::fault;
use crate::limits::{CLOCK_DIFFERENCE_MS, EXPIRY_HOLD_MS};
use crate::model::server::Server;
use crate::model::time::{Millis, Timestamp, ahead_or_behind};
use crate::state::Command;
use crate::state::format::Rule;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn run(core: Arc<Core>) {
    tokio::join!(biased; warn_of_own_clock(&core), follow_gaps(&core));
}

async fn warn_of_own_clock(core: &Core) {
    let mut ticks = Ticker::every(CHECK_INTERVAL);
    let mut warned_at: Option<Instant> = None;
    while ticks.tick(core).await {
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

/// On the leader: marks the time, and ends the hold of gaps.
async fn follow_gaps(core: &Core) {
    let mut views = core.views.clone();
    let has_rule = async { views.wait_for(|view| view.state.has(Rule::TimeGaps)).await.is_ok() };
    tokio::select! {
        biased;
        () = core.stopping.cancelled() => return,
        _ = has_rule => {}
    }
    let mut leadership = core.leadership.clone();
    let mut ticks = Ticker::every(CHECK_INTERVAL);
    let mut logged = None;
    loop {
        let continues = tokio::select! {
            biased;
            continues = ticks.tick(core) => continues,
            changed = leadership.changed() => changed.is_ok(),
        };
        if !continues {
            return;
        }
        let is_ready = leadership.borrow().ready;
        if !is_ready {
            continue;
        }
        let state = core.view().state;
        if state.needs_time_mark(core.state_time()) {
            // After a failure, the next tick tries again.
            let _ = core.write_one(Command::MarkTime { confirms: None }).await;
        }
        let state = core.view().state;
        let held = state.held_gaps(state.stamp().at);
        let Some((from, to)) = held.span() else { continue };
        if logged.replace(to) != Some(to)
            && let Some(warning) = held.warning()
        {
            tracing::warn!(
                "{warning}; if the servers were not down that long, correct their clocks before then"
            );
        }
        settle_gaps(core, from, to).await;
    }
}

/// Ends the hold of the gaps between two times, if the clocks show what they were.
async fn settle_gaps(core: &Core, from: Timestamp, to: Timestamp) {
    // Read first, so that the command is refused if cluster time is set meanwhile.
    let now = core.state_time();
    let voters: BTreeSet<u64> = core.membership().membership().voter_ids().collect();
    let mut servers = core.members();
    servers.retain(|server| voters.contains(&server.id));
    let asked = Vec::from_iter(servers.into_iter().map(|server| read_clock(core, server)));
    let clocks = futures::future::join_all(asked).await;
    let hold = Millis(fault::number("EXPIRY_HOLD_MS", EXPIRY_HOLD_MS));
    match MajorityClock::of(&clocks) {
        MajorityClock::NotBehind if now.since(to) >= hold => {
            if core.write_one(Command::MarkTime { confirms: Some(to) }).await.is_ok() {
                tracing::info!("the clocks still agree with cluster time; expiry continues");
            }
        }
        // A clock that is behind the entry before the gap is no correction.
        MajorityClock::Behind(by) if now - by + Millis(CLOCK_DIFFERENCE_MS) >= from => {
            if core.write_one(Command::SetTime { from: now, to: now - by }).await.is_ok() {
                tracing::warn!(
                    "cluster time was {} the corrected clocks, and was set back",
                    ahead_or_behind(by.0.cast_signed())
                );
            }
        }
        MajorityClock::NotBehind | MajorityClock::Behind(_) | MajorityClock::Unknown => {}
    }
}

/// By how many milliseconds a server's clock is ahead of cluster time, if it says so.
async fn read_clock(core: &Core, server: Server) -> Option<i64> {
    let offset = if server.id == core.me.id {
        core.clock_offset()
    } else {
        match core.call_peer(&server, PeerCall::Status, true, STATUS_TIMEOUT).await {
            Ok(PeerReply::Status(status)) => status.clock_offset,
            _ => None,
        }
    };
    Some(core.clock_ahead(offset?))
}

/// How the clocks of a majority of the voters compare with cluster time.
#[derive(Debug, PartialEq, Eq)]
enum MajorityClock {
    NotBehind,
    /// They are at least this far behind.
    Behind(Millis),
    /// No majority is one or the other.
    Unknown,
}

impl MajorityClock {
    /// `clocks` has the milliseconds by which that of each voter is ahead.
    fn of(clocks: &[Option<i64>]) -> Self {
        let majority = clocks.len() / 2 + 1;
        let is_behind = |ahead: &i64| *ahead < -CLOCK_DIFFERENCE_MS.cast_signed();
        let (mut behind, others): (Vec<i64>, Vec<i64>) =
            clocks.iter().flatten().copied().partition(is_behind);
        behind.sort_unstable();
        match behind.get(majority - 1) {
            Some(ahead) => Self::Behind(Millis(ahead.unsigned_abs())),
            None if others.len() >= majority => Self::NotBehind,
            None => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_the_clocks_decides_what_a_gap_was() {
        const HOUR: i64 = 3_600_000;
        let behind = MajorityClock::Behind(Millis(3_600_000));
        assert_eq!(MajorityClock::of(&[Some(-HOUR)]), behind);
        assert_eq!(MajorityClock::of(&[Some(0), Some(-HOUR), Some(-9 * HOUR)]), behind);
        assert_eq!(MajorityClock::of(&[Some(0), Some(-HOUR), Some(5)]), MajorityClock::NotBehind);
        assert_eq!(MajorityClock::of(&[Some(0), Some(-HOUR), None]), MajorityClock::Unknown);
        assert_eq!(MajorityClock::of(&[Some(0), None, None]), MajorityClock::Unknown);
    }
}
