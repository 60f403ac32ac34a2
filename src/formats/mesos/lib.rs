//! Mesos' v1 scheduler API: parses calls, translates tasks, and writes events.
//!
//! Pure; never reads the cluster's state. Unknown fields are ignored, as in Mesos. Known ones that
//! ask for something that orch can't do are refused by name. Start at [`call::parse`].

use orch_jobfile as jobfile;
use orch_marathon as marathon;
use orch_model as model;
use orch_view as view;

pub mod limits;
pub mod call;
pub mod error;
pub mod event;
pub mod protobuf;
pub mod status;
pub mod task;
mod container;
mod message;
mod parameters;
mod resources;

#[cfg(test)]
mod tests;

/// The release of Mesos whose API is served.
pub const VERSION: &str = "1.11.0";
