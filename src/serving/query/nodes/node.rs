//! Converts nodes to the API's JSON types.

use crate::model::alerts::alert::builtin_id;
use crate::model::nodes::capability::Capabilities;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::reason::Reason;
use crate::model::time::Timestamp;
use crate::query::access::values::ReportRedactor;
use crate::query::allocations::allocation;
use crate::query::nodes::drain;
use crate::rpc::v1::NodeStats;
use crate::series::names::INSTANCE;
use crate::server::AgentUsage;
use crate::server::alerts::builtin::HOST_CLONED;
use crate::state::State;
use crate::view::nodes::node::{NodeRow, NodeRowState, NodeStatus, NodeUsage};
use crate::view::reason::Render;

/// A node as a row.
pub fn row(state: &State, node: &Node) -> NodeRow {
    let draining = node.state == NodeState::Ready && node.drain.is_some();
    let reason = state.node_reason(node);
    NodeRow {
        name: node.name.to_string(),
        id: format!("{:016x}", node.agent_id),
        state: match node.state {
            NodeState::Ready if draining => NodeRowState::Draining,
            NodeState::Ready if node.blocking_fault().is_some() => NodeRowState::Degraded,
            NodeState::Ready if node.probation_until.is_some() => NodeRowState::Probation,
            state => state.into(),
        },
        reason: reason.sentence(),
        reason_code: reason.reason_code(),
        eligible: node.eligible,
        class: node.class.clone(),
        address: node.address.clone(),
        attributes: node.attributes.clone(),
        resources: node.resources.into(),
        allocated: state.node_use(&node.name).resources.into(),
        allocations: state.node_use(&node.name).allocations,
        runtimes: node.runtimes.iter().cloned().collect(),
        version: node.version.clone(),
        registered_at: node.registered_at.into(),
        state_since: node.state_since.into(),
        probation_until: node.probation_until.map(Into::into),
        last_heard: None,
    }
}

/// A node as a row, with data from its agent stream: a node that misses heartbeats is `suspect`
/// until the next one, or until it is lost.
pub fn row_with_heartbeat(
    state: &State,
    node: &Node,
    usage: &AgentUsage,
    now: Timestamp,
) -> NodeRow {
    let mut row = row(state, node);
    if let Some(info) = usage.nodes.get(&node.name) {
        row.last_heard = Some((now - info.heartbeat_age).into());
        if node.state == NodeState::Ready && usage.is_suspect(info) {
            row.state = NodeRowState::Suspect;
            row.reason_code = Reason::NoHeartbeat { timeout: info.heartbeat_age }.reason_code();
            let silent = format!("no heartbeat for {}s", info.heartbeat_age.0 / 1000);
            row.reason = match row.reason.as_str() {
                "" => silent,
                reason => format!("{silent}; {reason}"),
            };
        }
    }
    row
}

/// The details of a node.
pub fn status(
    state: &State,
    node: &Node,
    usage: &AgentUsage,
    now: Timestamp,
    redactor: &ReportRedactor,
) -> NodeStatus {
    let stats = usage.nodes.get(&node.name).and_then(|info| info.stats.as_ref());
    let mut row = row_with_heartbeat(state, node, usage, now);
    let rule = builtin_id(HOST_CLONED);
    let alerts = state.alerts().active().filter(|alert| alert.rule == rule);
    let clones = alerts.filter(|alert| alert.label(INSTANCE) == node.name.as_str());
    for summary in clones.filter_map(|alert| alert.annotations.get("summary")) {
        row.reason += if row.reason.is_empty() { "" } else { "; " };
        row.reason += summary;
    }
    NodeStatus {
        row,
        capabilities: node.capabilities.as_ref().map(Capabilities::to_strings),
        volume_roots: node.volume_roots.clone(),
        port_range: node.port_range,
        drain: node.drain.as_ref().map(|drain| drain::row(state, now, node, drain)),
        drain_warnings: [
            crate::volumes::held::drain_warnings(state, node),
            crate::volumes::moves::drain_image_warnings(state, node),
        ]
        .concat(),
        usage: stats.map(measured_usage),
        placed: state
            .allocs_on(&node.name)
            .filter(|alloc| !alloc.ended())
            .map(|alloc| allocation::row(state, alloc, redactor))
            .collect(),
    }
}

/// The resource usage measured by a node's agent.
pub fn measured_usage(stats: &NodeStats) -> NodeUsage {
    NodeUsage {
        cpu_used: if stats.cpu_used.is_finite() { stats.cpu_used.max(0.0) } else { 0.0 },
        memory_used: stats.memory_used,
        disk_used: stats.disk_used,
        containers_running: stats.containers_running,
    }
}
