//! What `orch server recover` has read from the data directory of a stopped server, and done to it.

use serde::Serialize;

use super::time::Time;

/// The state of a directory, as a snapshot.
#[derive(Debug)]
pub struct SalvagedSnapshot {
    /// The bytes of the snapshot's file.
    pub bytes: Vec<u8>,
    /// How complete it is.
    pub report: SalvageReport,
}

/// How complete the state of a directory is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SalvageReport {
    /// What the directory has lost.
    pub missing: MissingWrites,
    /// The number of included entries that are not known to be committed.
    pub unconfirmed_entries: u64,
    /// The other servers of the cluster, which may have later entries.
    pub other_servers: Vec<String>,
    /// The damage that was found, as sentences.
    pub damage: Vec<String>,
}

/// What a directory has lost of its own log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum MissingWrites {
    /// Every entry that the server has stored is included.
    Nothing,
    /// Entries are lost, or the end of the log can't be verified.
    Entries {
        /// The first index that is not included.
        from: u64,
        /// The number of lost entries; none if it is unknown, and may be 0.
        count: Option<u64>,
    },
    /// No state can be read.
    Everything,
}

/// A recovery, whether it was made or only checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoveryReport {
    /// The name of the server.
    pub server: String,
    /// The index of its last entry.
    pub last_index: u64,
    /// The time of that entry. Later writes are undone.
    pub last_at: Time,
    /// How complete its state is.
    #[serde(flatten)]
    pub contents: SalvageReport,
    /// None if nothing was changed.
    pub recovered: Option<CompletedRecovery>,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CompletedRecovery {
    /// The log index and the term from which the cluster continues.
    pub number: u64,
    /// The directory with the old log and snapshots.
    pub kept_in: String,
}
