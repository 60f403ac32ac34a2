//! The API's JSON for jobs, their allocations and plans. Start at `job`.
//!
//! May use `encoding`.

pub mod adopt;
pub mod allocation;
pub mod autoscale;
pub mod endpoint;
pub mod files;
pub mod follow;
pub mod graph;
pub mod incident;
pub mod job;
pub mod plan;
pub mod rebalance;
