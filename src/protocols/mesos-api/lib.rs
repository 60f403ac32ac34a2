//! The API of a Mesos master, on a port of its own. Never forwards to a Mesos.
//!
//! Start at `listener` for the routes, and at `scheduler` for frameworks. `discovery` lets clients
//! find the leader. `reads` has the endpoints for tools: `catalog` selects what a caller sees, and
//! `render` and `metrics` write it. Calls and events are converted in the package `mesos`.

use orch_auth as auth;
use orch_consensus as consensus;
use orch_control as control;
use orch_env::net;
use orch_http as http;
#[cfg(test)]
use orch_jobfile as jobfile;
use orch_model as model;
use orch_planner as planner;
use orch_query as query;
use orch_state as state;

pub mod limits;
mod catalog;
mod discovery;
mod listener;
mod metrics;
mod reads;
mod render;
mod scheduler;

pub use self::listener::start;

/// The path of the scheduler API, also below `/master`.
const SCHEDULER_PATH: &str = "/api/v1/scheduler";
