//! Moves of volumes: copying, stopping, verifying, switched.
//!
//! Until the switch, the records name only the old copy, and afterwards only the new one. The other
//! is an inactive copy, which nothing that places replicas can choose. A switch needs the epoch in
//! which the replicas were stopped, and whatever lets one run again ends that epoch.
//!
//! `members` finds what moves together, and `ties` says why. `placement` says where its replicas may
//! run meanwhile, `copies` keeps the inactive copies, `undo` goes back after a failed start, and
//! `drain` keeps replicas with their anonymous volumes during a drain. Start at `change`.

mod change;
mod copies;
mod drain;
mod members;
mod placement;
mod ties;
mod undo;

pub use self::change::{MoveChange, MoveStep};
pub use self::undo::STABLE_MIN;
