//! Nodes: rows of the list, details, drains, and requests that change them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Resources;
use crate::encoding::open_enum::open_enum;
use crate::encoding::time::Time;
use crate::jobs::allocation::AllocationRow;
use crate::model::nodes::node::NodeState;

/// The summary of a [node](/ui/manual/terms#words), as the list of nodes returns it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeRow {
    /// The node's name, chosen by the operator.
    pub name: String,
    /// The node's ID, as 16 hexadecimal digits. The node's agent stores the ID in the agent's data
    /// directory.
    pub id: String,
    /// The node's state. `degraded` means that the node's host has a fault. `suspect` means that
    /// heartbeats from the node's agent are missing, but the node does not count as lost yet.
    pub state: NodeRowState,
    /// The reason why the node is in its current state, and any clone of its host.
    pub reason: String,
    /// A stable, machine-readable code for the reason why the node is in its current state, if that
    /// reason has a code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
    /// Whether new work may be placed on the node.
    pub eligible: bool,
    /// The node's [class](/ui/manual/terms#words). May be empty.
    pub class: String,
    /// The address at which the node's ports are published.
    pub address: String,
    /// The node's attributes, by name. They include those that the agent has detected, and those
    /// that the operator has set.
    pub attributes: BTreeMap<String, String>,
    /// The total resources that the node offers to jobs.
    pub resources: Resources,
    /// The resources that the allocations on the node have reserved.
    pub allocated: Resources,
    /// The number of allocations that have not ended.
    pub allocations: u32,
    /// The ways in which the node can run tasks: `docker` for containers, and `process` for
    /// processes of the host.
    pub runtimes: Vec<String>,
    /// The version of the node's agent.
    pub version: String,
    /// The time when the node first registered.
    pub registered_at: Time,
    /// The time of the last change of the node's state.
    pub state_since: Time,
    /// The time when the node's probation ends, if the node is on probation. During probation, a
    /// node gets no new replicas. A node is put on probation if it was lost too often, or if tasks
    /// failed to start there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probation_until: Option<Time>,
    /// The time when the node's agent last sent a heartbeat; absent if unknown, for example after a
    /// leader change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_heard: Option<Time>,
}

open_enum! {
    /// The state of a node. `ready`: the node's agent is connected. `probation`: the node gets no
    /// new replicas for a while, because the node was lost too often or tasks failed to start
    /// there. `degraded`: the host has a fault, such as a nearly full disk. `draining`: the node's
    /// replicas are being moved away. `suspect`: the agent's heartbeats are missing. `lost`: the
    /// heartbeats have been missing for longer than the node timeout. `left`: the agent has stopped
    /// all tasks and left the cluster.
    NodeRowState {
        Ready = "ready",
        Probation = "probation",
        /// The node's host has a fault, such as a nearly full disk.
        Degraded = "degraded",
        Draining = "draining",
        /// The node's heartbeats are missing, but the node does not count as lost yet.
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

/// The response with the details of one [node](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The node's summary, with the same fields as in the list of nodes.
    #[serde(flatten)]
    pub row: NodeRow,
    /// The names of the features that the node's agent supports. Absent if the agent has not
    /// connected since it ran a release before orch 0.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<Vec<String>>,
    /// The host directories whose contents jobs may mount, as set with the agent's `--volume-root`.
    pub volume_roots: Vec<String>,
    /// The first and the last port of the range from which jobs get their ports on the node's host.
    #[schema(value_type = Vec<u16>)]
    pub port_range: (u16, u16),
    /// The node's drain; absent if it is not draining.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain: Option<DrainRow>,
    /// Warnings about draining this node, which moves its replicas to other nodes. Anonymous
    /// (unnamed) volumes may stay behind, if the drain request turns `move_volumes` off. A service
    /// whose image was built or loaded on this node may get a different image on its new node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub drain_warnings: Vec<String>,
    /// The node's last measured resource usage. Absent if the node's agent is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<NodeUsage>,
    /// The node's allocations that have not ended.
    pub placed: Vec<AllocationRow>,
}

/// The progress of a node's [drain](/ui/manual/terms#words), in the node's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainRow {
    /// The time when the drain started.
    pub since: Time,
    /// The time when all allocations that are still on the node are stopped at once. Absent if the
    /// drain has no deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Time>,
    /// Whether the drain's deadline has passed. At the deadline, all allocations that are still on
    /// the node are stopped.
    #[serde(default)]
    pub overdue: bool,
    /// The allocations on the node that have not ended yet. Those that can't move are listed first.
    #[serde(default)]
    pub left: Vec<DrainLeft>,
    /// The data that is still on the node: the volumes that have not arrived on another node yet,
    /// and the data that does not move. Only the first 50 entries are listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<crate::volumes::moves::DrainVolume>,
}

/// An allocation that is still on a [draining](/ui/manual/terms#words) node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainLeft {
    /// The allocation.
    pub allocation: String,
    /// The allocation's replica, for example `db.0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// The replica's name and the reason why it is still on the node, for example
    /// `db.0 stays: its data (volume pg) is on n1`.
    pub message: String,
    /// Whether the drain is going to remove the allocation from the node, by moving or stopping the
    /// allocation. If false, the allocation keeps running until its tasks end. If the drain has a
    /// deadline, the allocation is stopped at the deadline in either case.
    pub moves: bool,
    /// Whether the allocation is a service's replica that has no replacement on another node yet.
    /// If true, stopping it now, as the drain's deadline would, leaves the service one replica
    /// short.
    #[serde(default)]
    pub alone: bool,
}

/// The last measured resource usage of a node, in the node's status.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeUsage {
    /// Cores in use.
    pub cpu_used: f64,
    /// Memory in use, in bytes.
    pub memory_used: u64,
    /// Disk space in use, in bytes.
    pub disk_used: u64,
    /// The number of containers and processes that orch is running on the node.
    pub containers_running: u32,
}

/// A request to allow or forbid the placement of new replicas on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct EligibilityRequest {
    /// Whether new replicas may be placed on the node. If the node is being drained (emptied of
    /// replicas), `true` also ends the drain.
    pub eligible: bool,
}

/// A request to [drain](/ui/manual/terms#words) a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainRequest {
    /// How long the drain may take, for example `10m`. After that, all allocations that are still
    /// on the node are stopped at once [default: never].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// Whether to move volumes to other nodes together with their jobs [default: true]. If true,
    /// all volumes with data move, except those that job files mark as `disposable` or with
    /// `move: manual`. If false, only the volumes that job files mark with `move: auto` move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub move_volumes: Option<bool>,
}

/// The `reason_code` of a refusal that `switched_off` overrides.
pub const HOST_MAY_RUN: &str = "host_may_run";

/// Parameters of a request to remove a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveNode {
    /// Whether the node's host is known to be switched off. This is required if the node is lost
    /// and has the data of a job. A host that is only cut off from the servers continues to write
    /// to that data, so the job could run twice.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub switched_off: bool,
}
