//! Gathers the measurements for `planner::autoscale` on the leader, and proposes its decisions.
//! Start at `controller`.

mod controller;
mod series;

pub use self::controller::Autoscaler;
