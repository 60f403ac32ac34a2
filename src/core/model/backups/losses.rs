//! Volumes that have lost most of their data between two snapshots.
//!
//! Each run finds the losses in the repository again, so their snapshots stay whatever happens to
//! the state. If the state forgets that a loss was accepted, the loss is only reported again.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{BackupId, SnapshotCensus, name_in_command};
use crate::model::time::Timestamp;
use crate::model::values::resources::ByteSize;

/// The bytes that a file counts beside its contents, so that many small files matter too.
const FILE_BYTES: u128 = 4096;
/// The number of series whose accepted losses are remembered.
const ACCEPTED_KEPT: usize = 256;

/// The size of a volume in a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSize {
    pub bytes: u64,
    /// The number of entries that are not directories.
    pub files: u64,
}

impl SavedSize {
    /// The bytes, with a fixed amount for each file.
    pub fn weight(self) -> u128 {
        u128::from(self.bytes) + u128::from(self.files) * FILE_BYTES
    }

    /// Whether its bytes or its weight are less than a percentage of those of `other`.
    pub fn is_below(self, percent: u128, other: Self) -> bool {
        u128::from(self.bytes) * 100 < u128::from(other.bytes) * percent
            || self.weight() * 100 < other.weight() * percent
    }
}

impl fmt::Display for SavedSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = if self.files == 1 { "file" } else { "files" };
        write!(f, "{} in {} {noun}", ByteSize(self.bytes), self.files)
    }
}

/// A copy of a volume whose data only earlier snapshots have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLoss {
    pub series: String,
    pub volume: String,
    pub node: String,
    /// The short ID of the last full snapshot.
    pub snapshot: String,
    /// The time of the last full snapshot.
    pub at: Timestamp,
    pub before: SavedSize,
    /// The size in the first snapshot that shows the loss.
    pub after: SavedSize,
    /// The time of the newest snapshot that was compared.
    pub checked_at: Timestamp,
}

impl VolumeLoss {
    /// The commands that restore the data, or accept its loss.
    pub fn remedy(&self, backup: &BackupId) -> String {
        let Self { volume, snapshot, .. } = self;
        let volume = name_in_command(volume);
        format!(
            "restore it: {} {volume} --snapshot {snapshot} --replace; or, if that is intended: {} \
             --accept-loss {volume}",
            backup.command("restore"),
            backup.command("run")
        )
    }
}

impl fmt::Display for VolumeLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { volume, node, snapshot, before, after, .. } = self;
        let what = if after.files == 0 {
            "was emptied"
        } else if after.is_below(50, *before) {
            "has lost most of its data"
        } else {
            "has none of its earlier files"
        };
        write!(
            f,
            "volume {volume} on {node} {what} (from {before} to {after}); its last full snapshot \
             {snapshot} of {} stays",
            self.at.to_rfc3339()
        )
    }
}

/// What a backup knows of losses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupLosses {
    /// The losses that were neither accepted nor repaired; at most one of each series.
    pub open: Vec<VolumeLoss>,
    /// The time before which snapshots are no longer compared, by series.
    pub accepted: BTreeMap<String, Timestamp>,
    #[serde(default, skip_serializing_if = "SnapshotCensus::is_empty")]
    pub census: SnapshotCensus,
}

impl BackupLosses {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.accepted.is_empty() && self.census.is_empty()
    }

    /// Lets the snapshots from before a loss expire.
    pub fn accept(&mut self, loss: &VolumeLoss) {
        if self.accepted.len() >= ACCEPTED_KEPT
            && let Some(oldest) = self.accepted.values().min().copied()
        {
            self.accepted.retain(|_, at| *at > oldest);
        }
        self.accepted.insert(loss.series.clone(), loss.checked_at);
    }
}
