//! The NATS endpoint: core NATS, which never enters the log, and `jetstream` on top of topics.
//!
//! Start at `endpoint`. A `connection` reads operations (`protocol`), checks them (`access`), and
//! passes messages to the `router`, which queues them for clients (`output`) and servers (`link`).

use orch_auth as auth;
use orch_consensus as consensus;
use orch_control as control;
use orch_env::net;
use orch_model::{self as model, limits};
use orch_rpc as rpc;
use orch_server as server;
use orch_state as state;

mod access;
mod client;
mod connection;
mod endpoint;
mod handshake;
mod jetstream;
mod link;
mod output;
mod peers;
mod protocol;
mod router;
mod subject;

pub use self::endpoint::NatsEndpoint;
pub use self::jetstream::parse_jetstream;
pub use self::peers::PeerService;
pub use self::protocol::{ConnectOptions, Message, Operation, Parser};

fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
