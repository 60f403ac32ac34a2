//! What `apply` did in earlier formats, where that takes more than a few lines: a file for each subject.
//!
//! A log has requests, also refused ones, and IDs are counters, so one difference in a replay would
//! change all that follows. Never change what this code does, and never call it from outside `state`.

mod agents;
mod cells;
mod dropped_volumes;
mod sharers;
mod topics;
mod volumes;

pub(crate) use self::agents::AgentFeature;
pub(crate) use self::cells::CellCount;
pub(crate) use self::dropped_volumes::{DroppedVolumeTable, MountPurpose};
pub(crate) use self::volumes::{other_copy_refusal, remedies};
