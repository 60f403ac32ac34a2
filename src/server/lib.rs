//! The leader's work with agents: runs the planners, sends agents their assignments, receives their
//! reports, and opens sessions (logs, exec, files, ports) with them.
//!
//! Never decides anything itself (the planners do) and never changes the state except by proposing
//! commands. Start at `handle` for the interface of this module, at `hub` for the agent streams, at
//! `planners` for the leader's planning loop.

#[cfg(test)]
use crate as server;
use orch_auth as auth;
use orch_consensus as consensus;
use orch_ground::{self as ground, clock, net, observe};
use orch_model::{self as model, limits};
use orch_planner as planner;
use orch_rpc as rpc;
use orch_series as series;
use orch_state as state;

pub mod acme;
mod admission;
mod agents;
mod checks;
mod dispatch;
mod endpoints;
mod files;
mod handle;
mod history;
mod host_certificates;
mod hub;
pub mod issuers;
mod line;
mod leader_log;
mod majority;
mod notices;
mod outside;
mod planners;
mod proxies;
mod rebalance;
mod removable;
mod scans;
mod scope;
pub mod secrets;
mod services;
mod sessions;
pub mod trust;
mod usage;
pub mod vault;

pub use self::admission::Admission;
pub use self::agents::Agents;
pub use self::endpoints::Endpoints;
pub use self::files::{ArtifactError, ArtifactReader, Download, Files};
pub use self::handle::{Config, ServerHandle, start};
pub use self::history::{History, SeriesReader};
pub use self::proxies::{Proxies, ProxyReports};
pub use self::sessions::{Session, SessionError};
pub use self::usage::{NodeInfo, Usage};
