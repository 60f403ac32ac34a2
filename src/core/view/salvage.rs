//! What `orch server recover` has read from the data directory of a stopped server, and done to it.

use serde::Serialize;

use super::time::Time;

/// The cluster state that was read from a stopped server's data directory, as a snapshot.
#[derive(Debug)]
pub struct SalvagedSnapshot {
    /// The bytes of the snapshot's file.
    pub bytes: Vec<u8>,
    /// How complete the state in the snapshot is.
    pub report: SalvageReport,
}

/// How complete the cluster state is that could be read from a stopped server's data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SalvageReport {
    /// Which entries of the server's Raft log are lost.
    pub missing: MissingWrites,
    /// The number of log entries that are included in the state, although they are not known to be
    /// committed.
    pub unconfirmed_entries: u64,
    /// The other servers of the cluster, which may have later entries.
    pub other_servers: Vec<String>,
    /// The damage that was found, as sentences.
    pub damage: Vec<String>,
}

/// Which entries of a server's Raft log can no longer be read from its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum MissingWrites {
    /// Every entry that the server has stored is included.
    Nothing,
    /// Entries are lost, or the end of the log can't be verified.
    Entries {
        /// The first index that is not included.
        from: u64,
        /// The number of lost log entries; null if the number is unknown, in which case it is
        /// possible that no entry is lost.
        count: Option<u64>,
    },
    /// No state can be read.
    Everything,
}

/// The report of `orch server recover` on a stopped server's data directory, after a recovery or
/// after only checking the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoveryReport {
    /// The name of the server.
    pub server: String,
    /// The index of the last log entry that the recovered state includes.
    pub last_index: u64,
    /// The time of the last included log entry. Writes after this time are lost by the recovery.
    pub last_at: Time,
    /// How complete the cluster state is that could be read from the server's data directory.
    #[serde(flatten)]
    pub contents: SalvageReport,
    /// The result of the recovery; null if the data directory was only checked, and not changed.
    pub recovered: Option<CompletedRecovery>,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CompletedRecovery {
    /// The number that the recovered cluster continues from, both as its Raft log index and as its
    /// term.
    pub number: u64,
    /// The directory with the old log and snapshots.
    pub kept_in: String,
}
