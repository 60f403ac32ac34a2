//! Backfills: runs of a workflow for past times of its schedules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use crate::open_enum::open_enum;

/// A request to start a backfill.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StartBackfill {
    /// The workflow.
    pub job: String,
    /// The first day or time, in the zone of the schedule, for example `2026-06-01`.
    pub from: String,
    /// The last day or time, inclusive.
    pub until: String,
    /// How many runs may run at the same time; 1 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parallel: Option<u32>,
    /// Whether cached steps run too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_cache: bool,
    /// Values for inputs, instead of those of the trigger.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub inputs: BTreeMap<String, Value>,
}

/// The progress of a backfill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackfillStatus {
    /// The backfill's number among those of its workflow, from 1.
    pub number: u32,
    /// The backfill's state.
    pub state: BackfillState,
    /// The backfill's state and progress as a sentence.
    pub message: String,
    /// The number of scheduled times that the backfill covers.
    pub total: u32,
    /// The number of times whose run has succeeded.
    pub succeeded: u32,
    /// The number of times whose run has failed or was cancelled.
    pub failed: u32,
    /// The first 100 times whose run has failed or was cancelled.
    pub failed_times: Vec<String>,
}

open_enum! {
    /// The state of a backfill.
    BackfillState {
        Running = "running",
        Succeeded = "succeeded",
        Failed = "failed",
        Cancelled = "cancelled",
    }
}
