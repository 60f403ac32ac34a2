//! The JSON types of the API. Field names are stable.
//!
//! Shared by servers and clients, so every type can be serialized and deserialized. Responses may
//! gain new fields, and their states and kinds new values (`open_enum`). Servers refuse unknown
//! fields of requests (`strict`). Only a type that is in no response has `deny_unknown_fields`,
//! which puts that into its schema.
//! Start at `job` and `allocation`.

use orch_jobfile as jobfile;
use orch_model as model;

pub mod limits;
mod open_enum;
pub mod access;
pub mod access_log;
pub mod adopt;
pub mod advice;
pub mod alert;
pub mod allocation;
pub mod anomaly;
pub mod autoscale;
pub mod artifact;
pub mod audit;
pub mod backfill;
pub mod cache;
pub mod budget;
pub mod checks;
pub mod deployment;
pub mod endpoint;
pub mod event;
pub mod feature;
pub mod files;
pub mod framework;
pub mod graph;
pub mod image;
pub mod incident;
pub mod job;
pub mod live;
pub mod logs;
pub mod manual;
pub mod map;
pub mod marathon;
pub mod migration;
pub mod next_step;
pub mod network;
pub mod node;
pub mod notification;
pub mod plan;
pub mod problem;
pub mod project;
pub mod proxy;
pub mod query;
pub mod reason;
pub mod rebalance;
pub mod release;
pub mod role;
pub mod route;
pub mod policy;
pub mod pool;
pub mod preview;
pub mod restore_pause;
pub mod run;
pub mod salvage;
pub mod secret;
pub mod server;
pub mod snapshot;
pub mod source;
pub mod source_patch;
pub mod standing_order;
pub mod strict;
pub mod time;
pub mod topic;
pub mod usage;
pub mod value_change;
pub mod variable;
pub mod backup;
pub mod volume;
pub mod volume_choice;
pub mod volume_move;
pub mod volume_operation;
pub mod volume_recovery;
pub mod zk;
pub mod zk_settings;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// One page of a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    /// The rows, in the list's order.
    pub items: Vec<T>,
    /// The value to pass as the parameter `cursor` to get the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// An amount of each resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Resources {
    /// CPU, in thousandths of a core.
    pub cpu_milli: u64,
    /// Memory, in bytes.
    pub memory: u64,
    /// Disk space, in bytes.
    pub disk: u64,
    /// GPUs, rounded up to whole devices.
    pub gpu: u32,
    /// The exact amount of GPUs, in thousandths of a device: 500 is half a GPU.
    #[serde(default)]
    pub gpu_milli: u64,
}

impl From<crate::model::resources::Resources> for Resources {
    fn from(from: crate::model::resources::Resources) -> Self {
        Self {
            cpu_milli: from.cpu_milli,
            memory: from.memory,
            disk: from.disk,
            gpu: from.gpu_devices(),
            gpu_milli: from.gpu_total_milli(),
        }
    }
}
