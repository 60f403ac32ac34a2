//! The server's side of ZooKeeper: the endpoint for its clients, and imports into the state.
//!
//! `connection` reads a client's frames and `hub` handles them: writes are proposed to the log,
//! reads are answered from a view of the tree (`reads`). `endpoint` opens and closes the listener,
//! `expiry` ends sessions, and `members` publishes the cluster's servers to clients.

use orch_consensus as consensus;
use orch_control as control;
use orch_env::{self as env, clock, net, observe};
use orch_jute as jute;
use orch_migrate as migrate;
use orch_model as model;
use orch_rpc as rpc;
use orch_state as state;
use orch_zookeeper as zookeeper;

pub mod limits;
mod connection;
pub mod endpoint;
mod expiry;
mod hub;
pub mod import;
mod members;
mod reads;
mod watches;
