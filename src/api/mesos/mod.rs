//! The API of a Mesos master, on a port of its own. Never forwards to a Mesos.
//!
//! Start at `listener` for the routes, and at `scheduler` for frameworks. `discovery` lets clients
//! find the leader. `reads` has the endpoints for tools: `catalog` selects what a caller sees, and
//! `render` and `metrics` write it. Calls and events are converted in the package `mesos`.

mod catalog;
mod discovery;
mod listener;
mod metrics;
mod reads;
mod render;
mod scheduler;

pub use self::discovery::MesosDiscovery;
pub use self::listener::serve_mesos;

/// The path of the scheduler API, also below `/master`.
const SCHEDULER_PATH: &str = "/api/v1/scheduler";
