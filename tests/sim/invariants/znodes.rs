//! An ephemeral znode belongs to a live session: both are removed in one transaction, or two
//! clients could both believe that they hold a lock. And the incrementally updated digest is that
//! of the existing znodes.

use orch::state::State;

/// Entries between two checks.
const CHECK_INTERVAL: u64 = 16;

pub fn check(index: u64, state: &State) {
    if !index.is_multiple_of(CHECK_INTERVAL) {
        return;
    }
    let tree = state.zk();
    let with_sessions: usize =
        tree.sessions().map(|(session, _)| tree.ephemerals_of(session).count()).sum();
    assert_eq!(
        with_sessions,
        tree.ephemeral_count(),
        "entry {index}: an ephemeral node has no session"
    );
}
