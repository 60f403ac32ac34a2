//! Notices snapshots that disappear although orch has not removed them.
//!
//! The state has only their number. It is recorded before each removal, without the snapshots that
//! are about to go, so that a removal which is interrupted raises no warning.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{BackupId, BackupSnapshot, ExpiryQuery};
use crate::model::time::{Millis, Timestamp};

/// The warning ends with the first run after this time.
const WARNING_KEPT: Millis = Millis::from_secs(7 * 24 * 3600);

/// How many snapshots of a cluster the repository has to have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotCensus {
    pub cluster: u64,
    /// The time of the last one.
    pub until: Timestamp,
    pub count: u64,
    /// The number of those that have disappeared lately.
    pub gone: u64,
    /// When a run has last missed one.
    pub missed_at: Timestamp,
    /// Whether its run has removed nothing for that reason.
    pub has_held_expiry: bool,
}

impl SnapshotCensus {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a snapshot of the backup is one of those that are counted.
    pub fn includes(&self, one: &BackupSnapshot) -> bool {
        one.cluster == Some(self.cluster) && one.at <= self.until
    }

    /// The census of a run that has listed `all`. A missing snapshot holds its expiry, since the
    /// listing may be short; never twice in a row, since `restic forget` may precede each run.
    pub fn next(&self, query: &ExpiryQuery, all: &[BackupSnapshot], now: Timestamp) -> Self {
        let mut own = Vec::from_iter(all.iter().filter(|one| one.backup == query.backup));
        let found = own.iter().filter(|one| self.includes(one)).count() as u64;
        let missing = self.count.saturating_sub(found);
        let has_held_expiry = missing > 0 && !self.has_held_expiry;
        let removed = if has_held_expiry { Vec::new() } else { query.decide(all).ids };
        let removed = BTreeSet::from_iter(removed);
        own.retain(|one| {
            one.cluster == Some(query.cluster)
                && !one.is_ahead_of(now)
                && !removed.contains(&one.id)
        });
        let earlier = if now.since(self.missed_at) < WARNING_KEPT { self.gone } else { 0 };
        Self {
            cluster: query.cluster,
            until: own.iter().map(|one| one.at).max().unwrap_or_default(),
            count: own.len() as u64,
            gone: earlier.saturating_add(missing),
            missed_at: if missing > 0 { now } else { self.missed_at },
            has_held_expiry,
        }
    }

    pub fn warning(&self, id: &BackupId) -> Option<String> {
        (self.gone > 0).then(|| {
            format!(
                "the repository has lost {} that this cluster has not removed, last noticed at {}; \
                 unless you did that, as with restic forget, check that the target expires no \
                 files; see: {}",
                super::expiry::snapshots(self.gone),
                self.missed_at.to_rfc3339(),
                id.command("ls")
            )
        })
    }
}
