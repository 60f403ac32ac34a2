//! The agent: runs the allocations that the leader assigns to this node.
//!
//! Receives orders over one gRPC stream, reconciles assigned allocations with observed tasks, and
//! acts through a runtime: the Docker engine, or processes of the host. Tasks keep running when
//! every server is down, and when the agent itself is killed. Never decides what should run, and
//! knows nothing of the cluster's state.
//!
//! Start at `event_loop`, then `converge`, which decides.
//!
//! What always holds:
//! - An agent refuses assignments that are older than its own (`Grant.generation`), and leaders of
//!   older terms. It restarts and checks tasks without a server.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use crate as agent;
use orch_env::{self as env, archive, clock, net};
#[cfg(test)]
use orch_jobfile as jobfile;
use orch_model as model;
use orch_network as network;
use orch_rpc as rpc;

mod backups;
mod converge;
mod docker;
mod error;
mod event;
mod event_loop;
mod facts;
mod host;
mod images;
pub mod limits;
mod link;
mod logs;
pub mod measurements;
pub mod networks;
mod probe;
pub mod process;
mod runs;
mod sandbox;
mod secrets;
mod sessions;
pub mod simulate;
mod store;
pub mod tasks;
mod volume_sessions;
pub mod volumes;

pub use docker::parse_podman_log;
pub use docker::volume_helper;
pub use error::AgentError;
pub use event_loop::entry::{run, run_reloading, run_with, stop_leftover_tasks};
pub use event_loop::recovery::{StartupInfo, startup_info};
pub use event_loop::runtimes::Runtimes;
pub use facts::validate_config;
pub use logs::files::LogFiles;
pub use model::nodes::agent::{Config, ResourceOverrides, RuntimeChoice};
pub use runs::{StepOutputsError, parse_outputs};
pub use sandbox::SandboxPaths;
pub use secrets::TaskSecretInputs;
pub use tasks::launch_spec::{LaunchSpec, PublishedPort, TaskKey, TaskOwner, VolumeScope};
pub use tasks::usage::UsageSample;
