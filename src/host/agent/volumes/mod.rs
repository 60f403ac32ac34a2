//! The copies of volumes on this node, for all runtimes: their stamps, writers, locks and pauses.
//!
//! May use `host` and `tasks`.
//!
//! What always holds:
//! - An agent starts no writer on a copy that it must not share (`agent/converge/writers`). It
//!   reports databases, for which servers make updates stop-first (`state/volumes/writers`).

pub(crate) mod check;
pub mod data;
pub(crate) mod database_files;
pub(crate) mod fence;
pub(crate) mod handovers;
pub(crate) mod locks;
pub mod pause_guard;
pub mod simulated;
pub(crate) mod staging;
pub(crate) mod stamps;
pub mod store;
mod unchanged;
pub mod writer_probe;
