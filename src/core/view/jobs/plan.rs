//! Plans: what submitting a job file would change.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::job::{FieldChange, Unplaced};

/// The response to a request to [plan](/ui/manual/terms#words) a job file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanReply {
    /// The plans of the jobs, one per document of the job file, in order.
    pub jobs: Vec<JobPlan>,
}

/// The [plan](/ui/manual/terms#words) for one job of a job file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobPlan {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The job's type: `service`, `batch`, `system` or `workflow`.
    pub r#type: String,
    /// What the submission would do to the job. `create`: the job is new. `update`: the job would
    /// change. `start`: the job is stopped or finished, and would start again. `none`: nothing
    /// would change.
    pub action: String,
    /// The job's current version; 0 if it does not exist.
    pub version_now: u64,
    /// The job's version after the submission.
    pub version_then: u64,
    /// Whether the change would apply without replacing the replicas that are running.
    pub in_place: bool,
    /// The changed fields.
    pub changes: Vec<FieldChange>,
    /// Replicas that would be placed, at once or step by step.
    pub placements: Vec<PlannedPlacement>,
    /// Allocations that would be stopped.
    pub stops: Vec<PlannedStop>,
    /// Why replicas would not be placed; absent if all would.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplaced: Option<Unplaced>,
    /// Warnings, for example that no node fits the job.
    pub warnings: Vec<String>,
    /// The job's named volumes that are new to the cluster. Such a volume starts empty, unless the
    /// job's node already has a volume of that name that orch does not know about. The job then
    /// uses that volume and its data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_volumes: Vec<String>,
    /// The container image that the job would run on each node on which the plan has a replica. For
    /// a workflow, or if replicas can't be placed, the list covers the nodes that could run the
    /// job. An image that is still to be pulled afresh is left out, because its registry only
    /// decides on the content when the task starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PlannedImage>,
    /// The jobs that have to stop before the submission, since a network in which they run has new
    /// settings. Only the first job of a plan has this list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stops_first: Vec<String>,
}

/// The container image that one node would use for an image name in the job file. It is part of a
/// [plan](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct PlannedImage {
    /// The image's name, as written in the job file.
    pub name: String,
    /// The node.
    pub node: String,
    /// The image's ID on the node. The same image can have another ID on a node whose container
    /// engine stores images differently. Absent if orch can't tell which image the node would use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The image's digest in its registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// A hash of the image's layers and configuration. The hash is the same on all nodes, even if
    /// the nodes' container engines store images in different ways.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// The reason why orch can't tell which image the node would use, for example that the node
    /// lacks the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The response to a dry run that checks a job file's effect on volumes. The dry run reports what
/// submitting the file would mean for the data in the jobs' volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumePlanReply {
    /// A warning for each volume whose data would no longer be available to its job after the
    /// submission.
    pub warnings: Vec<String>,
}

/// The response to a dry run that checks what would keep the jobs of a job file from starting.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct StartPlanReply {
    /// The reasons why no node could run a job, or a step of a workflow. Empty if every job and
    /// step fits on some node.
    pub placement: Vec<String>,
    /// The reasons why a workflow's triggers, such as its schedule, would start no run, for example
    /// because the workflow is paused.
    pub triggers: Vec<String>,
}

/// A replica that would be placed on a node, in a [plan](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedPlacement {
    /// The job.
    pub job: String,
    /// The replica number.
    pub index: u32,
    /// The node.
    pub node: String,
    /// The host port of each named port.
    pub ports: BTreeMap<String, u16>,
    /// The ID of the existing allocation that the new placement would replace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
}

/// An allocation that would be stopped, in a [plan](/ui/manual/terms#words).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PlannedStop {
    /// The job.
    pub job: String,
    /// The allocation.
    pub id: String,
    /// The replica number.
    pub index: u32,
    /// The node.
    pub node: String,
    /// The reason why the allocation would be stopped.
    pub reason: String,
}
