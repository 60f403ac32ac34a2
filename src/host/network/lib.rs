//! Service discovery and load balancing: a local copy of all endpoints that follows the servers, a
//! DNS server that answers from it, and a load balancer.
//!
//! Never knows the cluster's state, and continues with its copy while no server answers. Start at
//! `services` for the copy, at `dns/mod` for the names, at `proxy/mod` for the load balancer.

use orch_auth as auth;
use orch_env::{self as env, clock, disk, net};
use orch_model as model;
use orch_rpc as rpc;

pub mod limits;
pub mod access_log;
pub mod dns;
mod error;
mod follow;
mod lookup;
mod projects;
pub mod proxy;
mod services;
mod udp;

pub use self::error::ServerLinkError;
pub use self::follow::{ServiceSource, follow};
pub use self::services::{CatalogPort, ReadyReplica, Service, Services};
