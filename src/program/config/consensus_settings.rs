//! What a server needs to take part in its cluster.

use std::path::PathBuf;

use crate::model::name::ServerName;

/// A server's data directory, and its name and addresses in the cluster.
#[derive(Debug, Clone)]
pub struct ConsensusSettings {
    /// The directory of log and snapshots.
    pub data_dir: PathBuf,
    /// The name of this server, unique in the cluster.
    pub name: ServerName,
    /// `host:port` at which other servers reach its gRPC port.
    pub rpc_addr: String,
    /// `host:port` at which clients reach its API.
    pub api_addr: String,
    /// gRPC addresses of a cluster to join. Without any, an empty directory creates a new cluster.
    pub join: Vec<String>,
    /// Whether `join` is not a setting, but the server's record of its former peers.
    pub joins_former_peers: bool,
    /// The number of servers of a declared cluster.
    pub expect: Option<usize>,
}
