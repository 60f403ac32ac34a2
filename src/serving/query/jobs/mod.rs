//! Answers about jobs.
//!
//! May use `access`, `allocations`, `images`, `runs`, `deployments` and `mesos`.

pub mod graph;
pub mod job;
pub(crate) mod sentence;
pub mod start_plan;
pub mod versions;
