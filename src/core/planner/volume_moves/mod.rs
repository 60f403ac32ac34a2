//! Decides about moves of volumes: which ones copy now, when their replicas stop, whether those fit
//! on the new node (`fit`), which moves a drain needs (`drain`), and which go back (`undo`).
//! Start at `steps`.

mod drain;
mod fit;
mod steps;
mod undo;

pub use self::drain::{DrainedVolume, drained_volumes, surveyed_volumes};
pub use self::fit::{MoveFitError, check_fit, check_still_free};
pub use self::steps::{copying_moves, expired_copies, is_caught_up, plan_moves};
pub use self::undo::has_failed_attempt;
