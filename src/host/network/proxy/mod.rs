//! A load balancer for services on any hosts: forwards HTTP and TCP to the replicas in the copy of
//! all services, and never reloads.
//!
//! `reconciler` follows the copy: it decides which ports are open (`listeners`) and where requests
//! go (`table`). A connection stays on one thread (`workers`), which has its own connections to
//! replicas. Start at `request` for what happens to a request, at `backend` for which replica gets
//! it, and at `retry` for when it is sent again.
//!
//! What always holds:
//! - A proxy stops sharing a replica's connections at the first byte that no request has asked for
//!   (`network/proxy/replicas/pool`). It accepts connections while it drains
//!   (`network/proxy/listening/drain`), and systemd keeps its sockets for the next process
//!   (`network/proxy/listening/socket_store`), for a limited time
//!   (`network/proxy/listening/socket_watchdog`).

mod clients;
mod cluster;
mod counting;
mod error;
mod error_log;
mod forwarding;
mod handle;
mod listening;
mod messages;
mod metrics;
mod passthrough;
mod reconciler;
mod replicas;
mod route_checks;
mod routing;
mod streams;
#[cfg(test)]
mod tests;
mod tls;

pub use self::cluster::{ProxyRpcClient, UntrustedIssuer};
pub use self::counting::callers::CallerMetrics;
use self::handle::Shared;
pub use self::handle::{Proxy, ProxyStop};
pub use self::listening::socket_store::{
    close_inherited_sockets, inherit_sockets, pass_sockets, set_unit_status,
};
pub use self::listening::socket_watchdog::{WATCHDOG_COMMAND, run_watchdog};
pub use self::messages::request_target::{TargetEscaper, path_readings};
pub use self::messages::response_decoder::{MalformedResponse, ResponseDecoder};
pub use self::metrics::{BackendMetrics, ProxyMetrics, ReplicaMetrics};
pub use self::route_checks::RouteChecks;
pub use self::tls::certificates::{CertIssueError, Certificates, Issuer};
pub use self::tls::late_issuer::LateIssuer;
