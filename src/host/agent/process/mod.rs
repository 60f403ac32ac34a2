//! Runs tasks as processes of the host.
//!
//! Each has a small supervisor process, the shim, which is this same binary: it starts the task,
//! writes its output with the time of each line, and records its exit in the task's directory. So
//! tasks and their logs survive the agent, and the next agent finds them. Nothing about a task is
//! kept in memory. Under systemd, shim and task have a scope of their own.
//!
//! Start at `runtime::ProcessRuntime` for the agent's side, at `shim` for the other.
//!
//! May use `host`, `tasks`, `logs`, `volumes` and `sandbox`.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

mod bounds;
mod cgroup;
mod copy;
mod exec;
mod files;
mod inherited;
mod init;
mod launcher;
pub(super) mod log;
mod pause;
mod pid;
mod runtime;
mod shim;
mod signal;
mod terminal;
pub(crate) mod user;
pub(crate) mod volumes;
mod writers;

pub(super) use self::pause::GuardedProcesses;
pub(super) use cgroup::limits_missing;
pub use copy::copy;
pub use init::init;
pub use launcher::launch;
pub(super) use pid::{boot_id, register_fd};
pub(super) use runtime::ProcessRuntime;
pub use shim::shim;
pub(super) use volumes::ProcessVolumes;
