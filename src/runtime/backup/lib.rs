//! The file format of `orch snapshot save`: the whole state, with a checksum.

#[cfg(test)]
use orch_model as model;
use orch_model::limits;
use orch_state as state;
use orch_view as view;

mod snapshot_file;

pub use self::snapshot_file::{
    SnapshotFileError, TRAILER_BYTES, check, inspect, inspect_file, read, verify_file, write,
};
