//! Pools of nodes. No response has the URL of a webhook.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::open_enum::open_enum;

/// The settings of a pool, with either `webhook` or `job`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PutPool {
    /// The class of the pool's nodes; all nodes of this class belong to the pool.
    pub class: String,
    /// The minimum number of nodes [default: 0].
    #[serde(default)]
    pub min: usize,
    /// The maximum number of nodes.
    pub max: usize,
    /// The URL that requests are posted to. It is stored sealed.
    pub webhook: Option<String>,
    /// The batch job that gets requests in `ORCH_POOL`: `NAME` or `PROJECT/NAME`.
    pub job: Option<String>,
    /// How long work waits before nodes are requested [default: 5s].
    pub grow_after: Option<String>,
    /// How long a node is not needed before it is drained [default: 5m].
    pub shrink_after: Option<String>,
    /// How long a node may take to join, to stop, or to reconnect [default: 10m].
    pub boot_timeout: Option<String>,
    /// The time after which a drain is cancelled [default: 10m].
    pub drain_timeout: Option<String>,
}

/// A pool.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PoolRow {
    /// The pool's name.
    pub name: String,
    /// The class of the pool's nodes.
    pub class: String,
    /// The pool's state.
    pub state: PoolRowState,
    /// The minimum number of nodes.
    pub min: usize,
    /// The maximum number of nodes.
    pub max: usize,
    /// The number of `nodes` and `booting`.
    pub wanted: usize,
    /// The nodes that have joined, without those that are stopping.
    pub nodes: Vec<String>,
    /// The nodes that the provider is asked to start.
    pub booting: Vec<String>,
    /// The nodes that the provider is asked to stop.
    pub stopping: Vec<String>,
    /// The job that is the pool's provider; absent with a webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// How long work waits before nodes are requested.
    pub grow_after: String,
    /// How long a node is not needed before it is drained.
    pub shrink_after: String,
    /// How long a node may take to join, to stop, or to reconnect.
    pub boot_timeout: String,
    /// The time after which a drain is cancelled.
    pub drain_timeout: String,
    /// The reason why the pool grows, or does not.
    pub growth: String,
    /// The reason why the pool shrinks, or does not.
    pub shrinking: String,
    /// Warnings about what needs an operator.
    pub warnings: Vec<String>,
}

open_enum! {
    /// The state of a pool of nodes.
    PoolRowState {
        Steady = "steady",
        Growing = "growing",
        Shrinking = "shrinking",
        Paused = "paused",
    }
}
