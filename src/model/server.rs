//! Servers: the members of the Raft cluster.

use serde::{Deserialize, Serialize};

use super::name::ServerName;

/// A server of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Server {
    /// A random ID, created with the data directory: with an emptied directory, it is a new server.
    pub id: u64,
    /// Its name, unique in the cluster.
    pub name: ServerName,
    /// `host:port` of its gRPC port.
    pub rpc_addr: String,
    /// `host:port` of its API.
    pub api_addr: String,
}

/// The rate limits of a server's API; 0 is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RateLimits {
    /// Requests a second of one token, user or job.
    pub caller: u32,
    /// Requests a second from one address.
    pub address: u32,
    /// Failed logins a minute from one address.
    pub failed_logins: u32,
}
