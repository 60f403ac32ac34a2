//! The NATS endpoint: core NATS, which never enters the log, and `jetstream` on top of topics.
//!
//! Start at `listener`. A `connection` reads operations (`protocol`), checks them (`access`), and
//! passes messages to the `router`, which queues them for clients (`output`) and servers (`link`).

use orch_auth as auth;
use orch_consensus as consensus;
use orch_control as control;
use orch_env::net;
use orch_model as model;
use orch_rpc as rpc;
use orch_server as server;
use orch_state as state;

pub mod limits;
mod access;
mod client;
mod connection;
mod endpoint;
mod error;
mod handshake;
mod jetstream;
mod link;
mod listener;
mod output;
mod peers;
mod protocol;
mod push_index;
mod router;
mod subject;

pub use self::jetstream::parse_jetstream;
pub use self::listener::{NatsParts, start};
pub use self::peers::PeerService;
pub use self::protocol::{ConnectOptions, Message, Operation, Parser};
