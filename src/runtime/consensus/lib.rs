//! The only entry point to the state: propose, read, watch, leadership, members.
//!
//! Never imports the planner. Start at `handle` for what other modules call, at `start` for how a
//! server is opened, at `log_disk` for what replaces disk and network in simulation.

#![cfg_attr(test, expect(clippy::disallowed_methods, reason = "unit tests are not simulated"))]

use crate as consensus;
use orch_env::{self as env, clock, fault, net, observe};
use orch_model as model;
use orch_rpc as rpc;
use orch_state as state;

pub mod limits;
mod backlog;
mod busy_leader;
mod channels;
mod clock_doubt;
mod clock_watch;
mod cluster;
mod commit_notices;
pub mod config;
pub mod controller;
mod core;
mod declared;
pub mod directory;
mod discovery;
mod disk_watch;
mod followers;
mod formats;
mod grpc_peers;
mod handle;
mod health;
mod history;
mod in_term;
mod background;
mod large;
mod stream_pool;
pub mod log_disk;
pub mod log_store;
mod membership;
mod old_servers;
pub mod peers;
mod proposer;
mod raft_log;
mod reachability;
mod reader;
pub mod recovery;
mod runtime;
pub mod salvage;
mod services;
pub mod snapshot_store;
mod start;
#[cfg(test)]
mod tests;
pub mod state_machine;
mod state_time;
mod successor;
mod fast_failover;
mod transport;
pub mod types;
mod apply_observer;

pub use self::apply_observer::ApplyObserver;
pub use self::clock_doubt::ClockDoubt;
pub use self::config::{Config, OpenError, StartError, Tuning};
pub use self::handle::{
    CommittedReply, Consensus, Consistency, Leadership, MemberStatus, ProposeError, ReadError, View,
};
pub use self::in_term::CommittedReplies;
pub use self::peers::{MemberFault, ZkEndpoint};
pub use self::raft_log::RaftLog;
pub use self::reachability::MajorityCalls;
pub use self::runtime::RaftRuntime;
pub use self::start::Storage;
