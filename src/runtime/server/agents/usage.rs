//! The last measurements and heartbeats of agents. Only the leader has them, in memory; other
//! servers ask it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::hub::AgentPeer;
use crate::handle::Inner;
use crate::limits::USAGE_BYTES_MAX;
use crate::model::name::NodeName;
use crate::model::time::Millis;
use crate::net::MemberClient;
use crate::rpc::v1;
use crate::rpc::v1::agents_client::AgentsClient;

/// Timeout for the leader's answer, which a list of nodes should not wait for long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// A node is suspect after this number of missed heartbeats.
pub(crate) const MISSED_HEARTBEATS: u64 = 3;

/// The leader's data about agents, which is not in the state.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AgentUsage {
    /// The interval of agents' heartbeats.
    pub heartbeat: Millis,
    /// Nodes whose agents are connected to the leader, or were recently.
    pub nodes: BTreeMap<NodeName, NodeInfo>,
}

/// The leader's data about one agent.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeInfo {
    /// The last usage of its host; none before its first heartbeat.
    pub stats: Option<v1::NodeStats>,
    /// The time since its last heartbeat.
    pub heartbeat_age: Millis,
    /// Whether its stream is open.
    pub connected: bool,
}

impl AgentUsage {
    /// Whether a node has missed so many heartbeats that it may be lost soon.
    pub fn is_suspect(&self, info: &NodeInfo) -> bool {
        info.heartbeat_age.0 > self.heartbeat.0.saturating_mul(MISSED_HEARTBEATS)
    }

    /// Whether a node is suspect, or has not connected to this leader.
    pub fn is_silent(&self, node: &NodeName) -> bool {
        self.nodes.get(node).is_none_or(|info| self.is_suspect(info))
    }
}

impl From<AgentUsage> for v1::UsageReply {
    fn from(usage: AgentUsage) -> Self {
        let nodes = usage.nodes.into_iter().map(|(node, info)| v1::NodeUsage {
            node: node.to_string(),
            stats: info.stats,
            silent_millis: info.heartbeat_age.0,
            connected: info.connected,
        });
        let heartbeat_millis = u32::try_from(usage.heartbeat.0).unwrap_or(u32::MAX);
        Self { heartbeat_millis, nodes: nodes.collect() }
    }
}

impl From<v1::UsageReply> for AgentUsage {
    fn from(reply: v1::UsageReply) -> Self {
        let node = |node: v1::NodeUsage| {
            let v1::NodeUsage { node, stats, silent_millis, connected } = node;
            Some((
                node.parse().ok()?,
                NodeInfo { stats, heartbeat_age: Millis(silent_millis), connected },
            ))
        };
        Self {
            heartbeat: Millis(u64::from(reply.heartbeat_millis)),
            nodes: reply.nodes.into_iter().filter_map(node).collect(),
        }
    }
}

fn info(peer: &AgentPeer) -> NodeInfo {
    let last_heartbeat = peer.last_heartbeat.borrow().clone();
    let silent = Instant::now().saturating_duration_since(last_heartbeat.at);
    let silent = Millis(u64::try_from(silent.as_millis()).unwrap_or(u64::MAX));
    NodeInfo { stats: last_heartbeat.stats, heartbeat_age: silent, connected: peer.connected }
}

impl Inner {
    /// This server's own data: empty unless it is the leader.
    pub(crate) fn local_usage(&self, node: Option<&NodeName>) -> AgentUsage {
        let peers = self.peers.borrow().clone();
        let nodes = match node {
            Some(node) => {
                peers.get(node).map(|peer| (node.clone(), info(peer))).into_iter().collect()
            }
            None => peers.iter().map(|(node, peer)| (node.clone(), info(peer))).collect(),
        };
        AgentUsage { heartbeat: self.config.heartbeat, nodes }
    }

    pub(crate) async fn usage(&self, node: Option<&NodeName>) -> Option<AgentUsage> {
        let now = self.leadership.borrow().clone();
        if now.ready {
            return Some(self.local_usage(node));
        }
        let leader = now.leader.filter(|leader| leader.id != self.consensus.me().id)?;
        let request = v1::UsageRequest { node: node.map(ToString::to_string).unwrap_or_default() };
        let ask = async {
            let members = MemberClient::new(&self.consensus.env().members, RESPONSE_TIMEOUT);
            let channel = members.connect(&leader.rpc_addr).await.ok()?;
            let mut client = AgentsClient::new(channel).max_decoding_message_size(USAGE_BYTES_MAX);
            Some(client.usage(request).await.ok()?.into_inner().into())
        };
        timeout(RESPONSE_TIMEOUT, ask).await.ok().flatten()
    }
}
