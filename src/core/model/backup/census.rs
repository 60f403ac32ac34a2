//! Notices snapshots that a listing lacks although this cluster has not removed them. They may still
//! exist, so nothing is pruned until they are listed again or an operator accepts their loss.
//!
//! The state has the number of the older ones, and the short IDs of those that come or go, so that
//! neither takes the place of a missing one. It is recorded before each removal, so that one which
//! is interrupted raises no warning.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::expiry::snapshots;
use super::{BackupId, BackupSnapshot};
use crate::model::time::Timestamp;

/// The IDs in each set of a census, and so the snapshots that one run removes. Internal.
pub const CENSUS_IDS_MAX: usize = 10_000;

/// The snapshots that the repository has to have, of any cluster: a prune concerns them all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotCensus {
    pub until: Timestamp,
    /// The number of those until then that are in neither set, and of the missing ones.
    pub count: u64,
    /// The later ones, which no listing may have shown yet.
    pub later: BTreeSet<String>,
    /// Those whose removal may have begun.
    pub released: BTreeSet<String>,
    /// The number of those that the last listing has lacked.
    pub missing: u64,
}

impl SnapshotCensus {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn is_counted(&self, id: &str, at: Timestamp) -> bool {
        at <= self.until && !self.later.contains(id) && !self.released.contains(id)
    }

    /// Adds a snapshot that a run has written.
    pub fn add(&mut self, id: &str, now: Timestamp) {
        if self.later.len() < CENSUS_IDS_MAX {
            self.later.insert(id.to_owned());
        } else {
            self.count += 1;
            self.until = self.until.max(now);
        }
    }

    /// Takes out a snapshot of this time that is about to be removed.
    pub fn release(&mut self, id: &str, at: Timestamp) {
        if self.is_counted(id, at) {
            self.count = self.count.saturating_sub(1);
        }
        self.later.remove(id);
        self.released.insert(id.to_owned());
    }

    /// Accepts only what was reported, so that a snapshot which has vanished since is noticed.
    pub fn accept_missing(&mut self) {
        self.count = self.count.saturating_sub(self.missing);
        self.missing = 0;
    }

    /// The census after a listing of `all`.
    pub fn next(&self, all: &[BackupSnapshot], now: Timestamp) -> Self {
        let found = all.iter().filter(|one| self.is_counted(one.short_id(), one.at)).count();
        let listed = BTreeSet::from_iter(all.iter().map(BackupSnapshot::short_id));
        let unlisted = self.later.iter().filter(|id| !listed.contains(id.as_str())).count();
        let missing = self.count.saturating_sub(found as u64) + unlisted as u64;
        let later = all.iter().filter(|one| one.at > now).take(CENSUS_IDS_MAX);
        Self {
            until: now,
            count: all.iter().filter(|one| one.at <= now).count() as u64 + missing,
            later: later.map(|one| one.short_id().to_owned()).collect(),
            released: BTreeSet::new(),
            missing,
        }
    }

    /// The sentence on the missing snapshots, if there are any.
    pub fn describe_missing(&self) -> Option<String> {
        (self.missing > 0).then(|| {
            format!(
                "removes nothing, since its repository has lost {} that this cluster has not \
                 removed",
                snapshots(self.missing)
            )
        })
    }

    pub fn warning(&self, id: &BackupId) -> Option<String> {
        Some(format!(
            "the backup {}; check that the target lists all files and expires none; if they are \
             gone for good, as after restic forget: {}",
            self.describe_missing()?,
            id.accept_expiry_command()
        ))
    }
}
