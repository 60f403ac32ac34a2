//! Cluster networks, their nodes, and tests of the paths between those.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A network with `scope: cluster`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NetworkRow {
    /// The owning project.
    pub project: String,
    /// The network's name in job files.
    pub name: String,
    /// The allocations on the network, by address.
    pub members: Vec<NetworkMemberRow>,
    /// The service addresses of jobs and of their replicas.
    #[serde(default)]
    pub services: Vec<NetworkServiceRow>,
    /// The jobs that the network's members admit, as `PROJECT/JOB`.
    pub allow: Vec<String>,
    /// Warnings about what needs attention.
    pub warnings: Vec<String>,
}

/// An address that stays, and leads to the ready replicas of a job.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NetworkServiceRow {
    /// The job's name.
    pub job: String,
    /// The address.
    pub address: String,
    /// The names that resolve to the address.
    pub names: Vec<String>,
    /// The replica that the address leads to while that is ready; none if it leads to all.
    #[serde(default)]
    pub replica: Option<u32>,
}

/// An allocation on a cluster network.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct NetworkMemberRow {
    /// The job's name.
    pub job: String,
    /// The replica number.
    pub replica: u32,
    /// The allocation's ID.
    pub allocation: String,
    /// The allocation's node.
    pub node: String,
    /// The allocation's address on all its cluster networks.
    pub address: String,
    /// The allocation's further names.
    pub aliases: Vec<String>,
    /// Whether the job's name resolves to this allocation.
    pub ready: bool,
}

/// The nodes' part in cluster networks.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TunnelList {
    /// The address range of all cluster networks.
    pub range: String,
    /// All nodes, by name.
    pub items: Vec<TunnelRow>,
}

/// One node's part in cluster networks.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TunnelRow {
    /// The node.
    pub node: String,
    /// The tunnel's backend: `kernel` or `userspace`; none if the node can't take part.
    pub backend: Option<String>,
    /// The node's block of addresses; none while it needs none.
    pub block: Option<String>,
    /// The UDP port of the node's tunnel.
    pub port: Option<u16>,
    /// The public key of the node's tunnel, in Base64.
    pub public_key: Option<String>,
    /// The number of addresses of the node's allocations that have not ended.
    pub addresses: usize,
    /// The number of addresses of ended allocations, which are not free yet.
    pub held: usize,
    /// The reason why the node takes no further members, or can't be reached.
    pub problem: Option<String>,
}

/// The result of testing the path from one node to another.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PathRow {
    /// The sending node.
    pub from: String,
    /// The peer, or the sending node itself for a fault within its host; none if the test could not
    /// run.
    pub to: Option<String>,
    /// The round trip in microseconds, if the path works.
    pub round_trip_micros: Option<u64>,
    /// The problem, and its likely cause.
    pub problem: Option<String>,
}
