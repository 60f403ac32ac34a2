//! Why a source can't be read.

use orch_marathon::StoredError;

/// Why a source could not be read.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// Missing, or not answering.
    #[error("{0}")]
    Unreachable(String),
    /// Authentication or permission failed.
    #[error("{0}")]
    Refused(String),
    /// Marathon is migrating this storage, or was stopped while doing so.
    #[error(
        "{path} exists: Marathon is migrating its storage, or was stopped during that; let the \
         newer version of Marathon start fully first"
    )]
    MigrationInProgress {
        /// The znode that shows this.
        path: String,
    },
    /// The source holds no Marathon state.
    #[error("{0}")]
    NotMarathon(String),
    /// A value is malformed.
    #[error("{place}: {why}")]
    Malformed {
        /// Its path in the source.
        place: String,
        /// The parse error.
        why: String,
    },
    /// Exceeds Marathon's limits.
    #[error("{place} exceeds the maximum of {max} {unit}")]
    TooLarge {
        /// Its path in the source.
        place: String,
        /// The limit.
        max: u64,
        /// Unit of the limit.
        unit: &'static str,
    },
}

impl SourceError {
    pub(super) fn malformed(place: impl Into<String>, why: impl ToString) -> Self {
        Self::Malformed { place: place.into(), why: why.to_string() }
    }

    pub(super) fn stored(place: impl Into<String>, error: StoredError) -> Self {
        Self::malformed(place, error)
    }
}
