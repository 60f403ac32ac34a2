//! The agent: runs the allocations that the leader assigns to this node.
//!
//! Receives orders over one gRPC stream, reconciles assigned allocations with observed tasks, and
//! acts through a runtime: the Docker engine, or processes of the host. Tasks keep running when
//! every server is down, and when the agent itself is killed. Never decides what should run, and
//! knows nothing of the cluster's state.
//!
//! Start at `keeper`, the event loop, then `converge`, which decides.

use crate as agent;
use orch_ground::{self as ground, archive, clock, net};
use orch_model::{self as model, limits};
use orch_network as network;
use orch_rpc as rpc;

mod cleanup;
mod config_files;
mod converge;
mod docker;
mod earlier;
mod error;
mod facts;
mod host_ports;
mod images;
mod journal;
mod keeper;
mod kept;
mod link;
mod local_time;
mod locks;
mod log_fields;
mod log_files;
mod log_scan;
pub mod measure;
mod meter;
mod names;
mod order;
mod outbox;
mod probe;
pub mod process;
pub mod runtime;
mod runtimes;
mod secrets;
mod server_channel;
mod session_exec;
mod session_files;
mod session_permit;
mod session_port;
mod session_volume;
mod sessions;
mod start;
mod steps;
mod store;
mod view;
mod volumes;
mod warden;

pub use earlier::{Known, end_left, known};
pub use error::AgentError;
pub use facts::check;
pub use keeper::{run, run_reloading, run_with};
pub use log_fields::field_is;
pub use log_files::LogFiles;
pub use meter::Sample;
pub use model::agent::{Config, ResourceOverrides, RuntimeChoice};
pub use order::{Owner, Published, TaskKey, TaskOrder, VolumeScope};
pub use runtimes::Runtimes;
pub use secrets::SecretsOrder;
pub use steps::parse_outputs;
