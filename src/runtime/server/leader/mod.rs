//! What the leader runs for the whole cluster: planning, rebalancing, and the check of its majority.
//!
//! Start at `planners`.

pub(crate) mod log;
pub(crate) mod majority;
pub(crate) mod offers;
pub(crate) mod planners;
pub(crate) mod rebalance;
