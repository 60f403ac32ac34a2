//! The file format of `orch snapshot save`: the whole state, with a checksum.

#[cfg(test)]
use orch_model as model;
use orch_model::limits;
use orch_state as state;
use orch_view as view;

mod snapshot_file;

pub use self::snapshot_file::{
    SavedMigration, SavedZkSummary, SnapshotFileError, SnapshotSummary, TRAILER_BYTES,
    VerifiedSnapshot, check, inspect, verify, write,
};
