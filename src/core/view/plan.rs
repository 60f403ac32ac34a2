//! Plans: what submitting a job file would change.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::job::{FieldChange, Unplaced};

/// The plan of a job file: a dry run that shows what submitting the file would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanReply {
    /// The plans of the jobs, one per document of the job file, in order.
    pub jobs: Vec<JobPlan>,
}

/// What submitting a job file would change for one of its jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct JobPlan {
    /// The owning project.
    pub project: String,
    /// The job's name in its project.
    pub job: String,
    /// The job's type: `service`, `batch` or `system`.
    pub r#type: String,
    /// What the submission would do to the job: `create` it, `update` it, `start` it again because
    /// it is stopped or finished, or nothing (`none`).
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
    /// The job's named volumes that the cluster has no record of, and that start empty unless their
    /// node has them already.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub new_volumes: Vec<String>,
    /// The images that the job would run on the first nodes on which it would be placed. For a
    /// workflow, or for replicas that would get no node, the images are those on the nodes that
    /// could run them. Image names that are resolved at a registry at each start are left out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<PlannedImage>,
}

/// The image to which an image name in the job file would resolve on one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct PlannedImage {
    /// The name in the job file.
    pub name: String,
    /// The node.
    pub node: String,
    /// The image's ID on the node. The same image can have different IDs in different kinds of
    /// image store. Absent if the image is not known; `problem` then says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The image's digest in its registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// A hash of the image's layers and configuration, which is the same in all image stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// Why the image is not known, for example that the node lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// What submitting a job file would do to the data of its jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumePlanReply {
    /// A warning for each volume whose data a job would no longer get.
    pub warnings: Vec<String>,
}

/// What would keep the jobs of a job file from starting.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct StartPlanReply {
    /// Why no node could run a job or one of its steps; empty if each fits a node.
    pub placement: Vec<String>,
    /// The reasons why a workflow's triggers, such as its schedule, would start no run, for example
    /// because the workflow is paused.
    pub triggers: Vec<String>,
}

/// A replica that would be placed.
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

/// An allocation that would be stopped.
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
