//! Restores, uploads, removals and recoveries of volumes, as records that enter the log before an
//! agent is called.
//!
//! An open record is a fence: nothing else uses or changes its volumes, until the agent is known to
//! have stopped. Its volumes are recorded together, so that a job gets all of them or none.
//!
//! `record` has the types and `table` their index. `checks` decides whether an operation may start,
//! `fence` what has to wait for it, and `outcome` what its end leaves in the records of volumes.
//! Start at `change`.

mod change;
mod checks;
mod fence;
mod outcome;
mod record;
mod table;

pub use self::change::{OperationChange, OperationStep};
pub use self::record::{
    AnonymousMount, OperationFault, OperationKind, OperationOrder, OperationPhase,
    OperationProgress, OperationRecord, OperationResult, OperationSnapshot, OperationSource,
    OperationVolume, OperationVolumeStatus,
};
pub(super) use self::table::OperationTable;
