//! A load balancer for services on any hosts: forwards HTTP and TCP to the replicas in the copy of
//! all services, and never reloads.
//!
//! `reconciler` follows the copy: it decides which ports are open (`listeners`) and where requests
//! go (`table`). A connection stays on one thread (`workers`), which has its own connections to
//! replicas. Start at `request` for what happens to a request, at `backend` for which replica gets
//! it, and at `retry` for when it is sent again.

mod autoscale;
mod backend;
mod bodies;
mod callers;
mod cert_cache;
mod certificates;
mod checks;
mod client_hello;
mod cluster;
mod connector;
mod counters;
mod drain;
mod error;
mod error_log;
mod forward;
mod handle;
mod headers;
mod health;
mod interim;
mod late_issuer;
mod listeners;
mod liveness;
mod metrics;
mod plain_stream;
mod pool;
mod pooled_conn;
mod private_conns;
mod proxy_protocol;
mod reconciler;
mod replica;
mod replica_probe;
mod replica_sockets;
mod replica_stream;
mod request;
mod request_buffer;
mod request_target;
mod response_decoder;
mod retry;
mod rules;
mod socket_store;
mod socket_watchdog;
mod table;
mod tcp;
#[cfg(test)]
mod tests;
mod timeout_stream;
mod udp;
mod web;
mod workers;
mod write_batch;

pub use self::callers::CallerMetrics;
pub use self::certificates::{CertIssueError, Certificates, Issuer};
pub use self::cluster::{ProxyRpcClient, UntrustedIssuer};
use self::handle::Shared;
pub use self::handle::{Proxy, ProxyStop};
pub use self::late_issuer::LateIssuer;
pub use self::metrics::{BackendMetrics, ProxyMetrics, ReplicaMetrics};
pub use self::request_target::{TargetEscaper, path_readings};
pub use self::response_decoder::{MalformedResponse, ResponseDecoder};
pub use self::socket_store::{
    close_inherited_sockets, inherit_sockets, pass_sockets, set_unit_status,
};
pub use self::socket_watchdog::{WATCHDOG_COMMAND, run_watchdog};
