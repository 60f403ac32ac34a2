//! The ZooKeeper protocol: the endpoint for ZooKeeper clients, a client and an observer of other
//! ensembles, and readers of ZooKeeper's files.
//!
//! `connection` reads a client's frames and `hub` handles them: writes are proposed to the log,
//! reads are answered from a view of the tree (`reads`). `endpoint` opens and closes the listener,
//! `expiry` ends sessions, `members` publishes the cluster's servers to clients, and `login` has
//! the authentication mechanisms.

use crate as zookeeper;
use orch_auth as auth;
use orch_consensus as consensus;
use orch_env::{clock, net, observe};
use orch_jute as jute;
use orch_model::{self as model, limits};
use orch_rpc as rpc;
use orch_state as state;

pub mod client;
pub mod config;
mod connection;
pub mod data_dir;
pub mod endpoint;
mod expiry;
pub mod four_letter;
mod hub;
pub mod login;
mod members;
pub mod observer;
mod compression;
mod reads;
pub mod snapshot_file;
pub mod tls;
pub mod txn_log_file;
mod watches;
mod read_buffer;
pub mod zoo_cfg;
