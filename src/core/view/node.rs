//! Nodes: rows of the list, details, drains, and requests that change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::Resources;
use super::allocation::AllocationRow;
use super::time::Time;
use crate::model::node::NodeState;
use crate::open_enum::open_enum;

/// A node in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeRow {
    /// The node's name, chosen by the operator.
    pub name: String,
    /// The ID of the data directory of the node's agent, as 16 hexadecimal digits.
    pub id: String,
    /// The node's state; `degraded`: its host has a fault; `suspect`: heartbeats are missing.
    pub state: NodeRowState,
    /// The reason for the state; empty when ready.
    pub reason: String,
    /// A stable code for `reason`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// Whether new work may be placed on the node.
    pub eligible: bool,
    /// The node's class, chosen by the operator; may be empty.
    pub class: String,
    /// The address at which the node's ports are published.
    pub address: String,
    /// Detected attributes and those set by the operator.
    pub attributes: BTreeMap<String, String>,
    /// Total resources for jobs.
    pub resources: Resources,
    /// Reserved resources.
    pub allocated: Resources,
    /// The number of allocations that have not ended.
    pub allocations: u32,
    /// Available runtimes: `docker`, `process`.
    pub runtimes: Vec<String>,
    /// The version of the node's agent.
    pub version: String,
    /// The time when the node first registered.
    pub registered_at: Time,
    /// The time of the last change of the node's state.
    pub state_since: Time,
    /// The end of the node's probation: it was lost too often, or its starts fail, and it gets no
    /// new work until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probation_until: Option<Time>,
    /// The time when the node's agent last sent a heartbeat; absent if unknown, for example after a
    /// leader change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_heard: Option<Time>,
}

open_enum! {
    /// The state of a node.
    NodeRowState {
        Ready = "ready",
        Probation = "probation",
        /// Its host has a fault.
        Degraded = "degraded",
        Draining = "draining",
        /// Heartbeats are missing, but it is not lost yet.
        Suspect = "suspect",
        Lost = "lost",
        Left = "left",
    }
}

impl From<NodeState> for NodeRowState {
    fn from(state: NodeState) -> Self {
        match state {
            NodeState::Ready => Self::Ready,
            NodeState::Lost => Self::Lost,
            NodeState::Left => Self::Left,
        }
    }
}

/// The details of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The node's row in the list of nodes.
    #[serde(flatten)]
    pub row: NodeRow,
    /// The names of the capabilities of the node's agent; absent for releases up to 0.4, and below
    /// format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Vec<String>>,
    /// Directories from which host paths may be mounted.
    pub volume_roots: Vec<String>,
    /// First and last host port for jobs.
    #[schema(value_type = Vec<u16>)]
    pub port_range: (u16, u16),
    /// The node's drain; absent if it is not draining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainRow>,
    /// The anonymous volumes that a drain without `move_volumes` leaves behind, or would, and the
    /// services whose image may change with their move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drain_warnings: Vec<String>,
    /// The last measured usage; absent if its agent is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<NodeUsage>,
    /// The node's allocations that have not ended.
    pub placed: Vec<AllocationRow>,
}

/// The drain of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainRow {
    /// The time when the drain started.
    pub since: Time,
    /// When everything left is stopped at once; absent: never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// Whether the deadline has passed.
    #[serde(default)]
    pub overdue: bool,
    /// Allocations that have not ended yet, those that can't move first.
    #[serde(default)]
    pub left: Vec<DrainLeft>,
    /// The volumes that follow the drain, and have not arrived yet; the first 50.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<crate::volume_move::DrainVolume>,
}

/// An allocation that is left on a draining node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainLeft {
    /// The allocation.
    pub allocation: String,
    /// The allocation's replica, for example `db.0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// The replica and why it is left: `db.0 stays: its data (volume pg) is on n1`.
    pub message: String,
    /// Whether the allocation will move or stop by itself; others are stopped at the deadline, if
    /// there is one.
    pub moves: bool,
    /// Whether the allocation has no replacement yet: the deadline would stop it without one.
    #[serde(default)]
    pub alone: bool,
}

/// The resource usage of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeUsage {
    /// Cores in use.
    pub cpu_used: f64,
    /// Memory in use, in bytes.
    pub memory_used: u64,
    /// Disk space in use, in bytes.
    pub disk_used: u64,
    /// Running containers and processes of orch.
    pub containers_running: u32,
}

/// A request to change whether a node is eligible for new work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EligibilityRequest {
    /// Whether the node accepts new work; `true` also ends a drain.
    pub eligible: bool,
}

/// A request to drain a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// The time after which everything left is stopped at once, for example `10m` [default: never].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// Whether to move all named volumes with their jobs, not only those with `move: auto`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub move_volumes: bool,
}
