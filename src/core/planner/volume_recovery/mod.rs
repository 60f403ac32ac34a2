//! Plans the recovery of volumes whose data is gone: `missing` finds them and what ties them
//! together, `sources` chooses their data, and `nodes` a node that fits their jobs.
//!
//! Never takes what could not be read for absent. Start at `plan`.

mod inputs;
mod missing;
mod nodes;
mod obstacle;
mod plan;
mod sources;

pub use self::inputs::{
    NodeInventory, NodeInventoryVolume, RepositoryContents, VolumeRecoveryInputs,
    VolumeRecoveryScope,
};
pub use self::obstacle::{RecoveryObstacle, UnremovedNodes};
pub use self::plan::{RecoveryEntry, RecoveryOutcome, VolumeRecoveryPlan, plan_recovery};
