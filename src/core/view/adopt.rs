//! Adopting Mesos containers as replicas of a job.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Creates a job that adopts running containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptRequest {
    /// A job file in YAML with this one job.
    pub file: String,
    /// The containers to adopt; at most as many as the job has replicas.
    pub tasks: Vec<AdoptTask>,
    /// Only return what would be adopted, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// A Mesos task that runs as a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AdoptTask {
    /// Its ID, which the container has as the label `MESOS_TASK_ID`.
    pub task_id: String,
    /// Its Mesos host: the name, address or host name of a node.
    pub host: String,
    /// Its host ports, in the order of the job's ports; ports published by the container take
    /// precedence.
    #[serde(default)]
    pub ports: Vec<u16>,
}

/// The result of an adoption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdoptReply {
    /// The owning project.
    pub project: String,
    /// The job's name in it.
    pub job: String,
    /// Its version; 0 if nothing was changed.
    pub version: u64,
    /// Containers that were adopted, or would be with `dry_run`.
    pub adopted: Vec<AdoptedTask>,
    /// Tasks that can't be adopted. If there are any, nothing is changed.
    pub refused: Vec<RefusedTask>,
}

/// An adopted container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdoptedTask {
    /// Its Mesos task ID.
    pub task_id: String,
    /// The number of its replica.
    pub index: u32,
    /// Its node.
    pub node: String,
    /// Its container ID.
    pub container_id: String,
    /// Its host ports, by port name.
    pub ports: BTreeMap<String, u16>,
}

/// A task that can't be adopted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedTask {
    /// Its Mesos task ID.
    pub task_id: String,
    /// Its host, as requested.
    pub host: String,
    /// Why not.
    pub reason: String,
}
