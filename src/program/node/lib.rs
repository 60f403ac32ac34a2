//! Composition root: a process's parts, started in order and stopped in reverse.
//!
//! Start at `process`.

use orch_agent as agent;
use orch_api as api;
use orch_audit as audit_log;
use orch_auth as auth;
use orch_chronos_api as chronos_api;
use orch_config as config;
use orch_consensus as consensus;
use orch_control as control;
use orch_env::{self as env, clock, net, observe};
use orch_marathon_api as marathon_api;
use orch_mesos_api as mesos_api;
use orch_model as model;
use orch_nats as nats;
use orch_network as network;
use orch_series as series;
use orch_server as server;
use orch_sources as sources;
use orch_view as view;
use orch_zkserver as zkserver;
use orch_zookeeper as zookeeper;

pub mod limits;
mod audit;
mod audit_export;
mod error;
mod expiries;
mod health;
mod founding;
mod measurements;
mod parts;
mod peers_file;
mod process;
mod proxy;
mod recovery;
mod running_server;
mod salvage;
mod security;
mod simulate;

pub use self::error::NodeError;
pub use self::parts::Parts;
pub use self::process::join_agent;
pub use self::recovery::recover_server;
pub use self::running_server::{ADDED_ROUTES, Server, ServerListeners};
pub use self::salvage::salvage_snapshot;
