//! Builds trees of znodes from what `migrate` reads: in the replicated state, or in memory.
//!
//! Start at `driver` for the live migration, at `control/zk_uploader` for how chunks enter the log.

mod driver;
mod local_trees;
pub mod reference_copy;
mod verify;

pub use self::driver::LiveMigration;
pub use self::local_trees::LocalTrees;
