//! The replicated state machine: `State::apply(stamp, request) -> Applied { reply, events }`.
//!
//! The only place where the cluster's state changes. Pure and deterministic: the stamp carries the
//! time, IDs are counters, maps are ordered. Never uses a clock, file, socket, task or planner.
//! Start at `command` for the changes, at `query` for the reads.

use crate as state;
use orch_jute as jute;
use orch_model::{self as model, limits};

pub mod access;
mod adoptions;
mod allocations;
mod anonymous_volumes;
mod apply;
mod backlog;
mod bulk;
pub mod certificates;
pub mod codec;
pub mod command;
mod cost;
pub mod dependencies;
mod deployments;
mod endpoints;
pub mod event;
mod exposed;
pub mod format;
pub mod images;
mod jobs;
pub mod marathon;
mod moves;
mod nodes;
pub mod ownership;
mod parts;
pub mod projects;
mod promises;
pub mod query;
pub mod rejected;
mod replies;
mod restore;
pub mod roles;
pub mod rules;
pub mod runs;
pub mod secrets;
pub mod snapshot;
mod time;
mod together;
pub mod variables;
pub mod znodes;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use self::access::Access;
use self::apply::Change;
pub use self::apply::{Applied, Stamp};
use self::backlog::Remainder;
use self::certificates::Certificates;
pub use self::command::{Adoption, AllocMove, Command, Placement, Placements, Request};
use self::dependencies::NeededBy;
pub use self::event::{
    AccessEvent, AllocChange, DeploymentChange, Event, EventRecord, JobChange, NodeChange,
    PlanEvent, PolicyEvent, ProjectEvent, RunEvent,
};
use self::exposed::Taken;
pub use self::jobs::{Job, JobOutcome, JobVersion};
use self::marathon::Marathon;
use self::ownership::Ownership;
use self::parts::Parts;
use self::projects::Projects;
pub use self::query::NodeUse;
pub use self::rejected::{Rejected, RejectedCode};
use self::replies::Remembered;
pub use self::replies::Reply;
use self::restore::Staging;
use self::roles::Roles;
use self::rules::Rules;
use self::runs::Runs;
use self::secrets::Secrets;
pub use self::time::TimeSet;
use self::together::Groups;
use self::variables::Variables;
use self::znodes::{Tree, ZkImport};
use crate::model::allocation::Allocation;
use crate::model::configuration::Paths;
use crate::model::deployment::{Deployment, DeploymentId};
use crate::model::name::{AllocId, JobId, NodeName, ProjectName, ServerName};
use crate::model::node::Node;

/// The cluster's state. Cheap to clone, since tables share their structure.
#[derive(Debug, Clone, Default)]
pub struct State {
    cluster_id: u64,
    /// 0 if none was written yet, which means the first format.
    format: u32,
    last: Stamp,
    time_set: TimeSet,
    next_alloc: u64,
    next_event: u64,
    next_deployment: u64,
    jobs: OrdMap<JobId, Arc<Job>>,
    nodes: OrdMap<NodeName, Arc<Node>>,
    allocs: OrdMap<AllocId, Arc<Allocation>>,
    deployments: OrdMap<DeploymentId, Arc<Deployment>>,
    variables: Variables,
    replies: OrdMap<String, Arc<Remembered>>,
    replies_order: Vector<String>,
    events: Vector<Arc<EventRecord>>,
    staging: Staging,
    /// By the ID of their request.
    parts: OrdMap<u64, Parts>,
    retired_servers: OrdMap<u64, ServerName>,
    /// Purged Compose services, each with the last allocation of that time.
    purges: OrdMap<JobId, AllocId>,
    zk: Tree,
    zk_imports: OrdMap<String, Arc<ZkImport>>,
    access: Access,
    roles: Roles,
    secrets: Secrets,
    certificates: Certificates,
    runs: Runs,
    projects: Projects,
    ownership: Ownership,
    rules: Rules,
    marathon: Marathon,
    /// What is left of requests; the first one is continued next.
    backlog: Vector<Remainder>,
    /// In the state of a snapshot: the project beside which it has nothing.
    only: Option<ProjectName>,
    // Indexes, derived from `jobs` and `allocs`, and not part of a snapshot.
    needed_by: NeededBy,
    groups: Groups,
    taken: Taken,
    /// Services, system jobs and workflows that are to run, and have templates, with what those read.
    configured: OrdMap<JobId, Arc<Paths>>,
    allocs_of_job: OrdMap<JobId, OrdSet<AllocId>>,
    allocs_on_node: OrdMap<NodeName, OrdSet<AllocId>>,
    /// Allocations that have not ended, by replica number, with their version.
    live_of_job: OrdMap<JobId, OrdSet<(u32, AllocId, u64)>>,
    /// The number of those that are not ready, or are being moved or stopped.
    restless_of_job: OrdMap<JobId, u32>,
    /// The number of allocations that are complete.
    complete_of_job: OrdMap<JobId, usize>,
    uses: OrdMap<NodeName, NodeUse>,
}

#[cfg(test)]
mod tests;
