//! Incremental planning: chooses the jobs of each pass from events and timers, so that its cost
//! depends on what has changed, and not on the size of the cluster.
//!
//! Never chooses a node. Start at `planner`.

mod backlog;
mod dirty_set;
mod order;
mod planner;
mod shape;

pub use self::planner::Planner;
