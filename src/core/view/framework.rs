//! Mesos frameworks, as a part of their job's status.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::open_enum::open_enum;
use super::time::Time;

/// The Mesos framework that launches the tasks of a job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FrameworkStatus {
    /// Its ID in Mesos' API.
    pub id: String,
    /// The name that it has subscribed with.
    pub name: String,
    /// `connected`, `disconnected` or `removed`.
    pub state: FrameworkState,
    /// When it entered that state.
    pub since: Time,
    /// When its tasks are stopped unless it subscribes again; only while it is disconnected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub teardown_at: Option<Time>,
    /// Ended tasks whose last status update it has not acknowledged.
    pub unacknowledged: u32,
}

open_enum! {
    /// The state of the connection of a Mesos framework.
    FrameworkState {
        Connected = "connected",
        Disconnected = "disconnected",
        Removed = "removed",
    }
}
