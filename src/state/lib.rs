//! The replicated state machine: `State::apply` is the only place where the state changes. Pure:
//! the stamp carries the time, IDs are counters, maps are ordered. Never uses a clock, file, socket,
//! task or planner. Start at `command` for the changes, at `query` for the reads.

use crate as state;
#[cfg(test)]
use orch_jobfile as jobfile;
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
mod availability;
pub mod query;
pub mod rejected;
mod replies;
mod restore;
pub mod roles;
pub mod policies;
pub mod runs;
pub mod secrets;
pub mod snapshot;
mod time;
mod together;
pub mod variables;
pub mod znodes;

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use self::access::AccessTable;
use self::apply::ApplyContext;
pub use self::apply::{ApplyOutcome, Stamp};
use self::backlog::Remainder;
use self::certificates::CertificateTable;
pub use self::command::{Adoption, AllocMove, Command, Placement, Placements, Request};
use self::dependencies::NeededBy;
pub use self::event::{
    AccessEvent, AllocChange, DeploymentChange, Event, EventRecord, JobChange, NodeChange,
    PlanEvent, PolicyEvent, ProjectEvent, RunEvent,
};
use self::exposed::RouteOwners;
pub use self::jobs::{Job, JobOutcome, JobVersion};
use self::marathon::MarathonTable;
use self::ownership::OwnershipTable;
use self::parts::RequestParts;
use self::policies::PolicyTable;
use self::projects::ProjectTable;
pub use self::query::NodeUse;
pub use self::rejected::{Rejected, RejectedCode};
pub use self::replies::Reply;
use self::replies::StoredReply;
use self::restore::StagedSnapshot;
use self::roles::Roles;
use self::runs::RunTable;
use self::secrets::SecretTable;
pub use self::time::TimeSet;
use self::together::JobGroups;
use self::variables::VariableTable;
use self::znodes::{ZkImport, ZnodeTree};
use crate::model::allocation::Allocation;
use crate::model::configuration::PathSet;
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
    variables: VariableTable,
    replies: OrdMap<String, Arc<StoredReply>>,
    replies_order: Vector<String>,
    events: Vector<Arc<EventRecord>>,
    staging: StagedSnapshot,
    /// By the ID of their request.
    parts: OrdMap<u64, RequestParts>,
    retired_servers: OrdMap<u64, ServerName>,
    /// Purged Compose services, each with the last allocation of that time.
    purges: OrdMap<JobId, AllocId>,
    zk: ZnodeTree,
    zk_imports: OrdMap<String, Arc<ZkImport>>,
    access: AccessTable,
    roles: Roles,
    secrets: SecretTable,
    certificates: CertificateTable,
    runs: RunTable,
    projects: ProjectTable,
    ownership: OwnershipTable,
    rules: PolicyTable,
    marathon: MarathonTable,
    /// The remainders of requests; the first one is continued next.
    backlog: Vector<Remainder>,
    /// In the state of a snapshot of one project: that project.
    only_project: Option<ProjectName>,
    // Indexes, derived from `jobs` and `allocs`, and not part of a snapshot.
    needed_by: NeededBy,
    groups: JobGroups,
    route_owners: RouteOwners,
    /// Services, system jobs and workflows that should run and have templates, with the paths that
    /// those read.
    configured: OrdMap<JobId, Arc<PathSet>>,
    allocs_of_job: OrdMap<JobId, OrdSet<AllocId>>,
    allocs_on_node: OrdMap<NodeName, OrdSet<AllocId>>,
    /// Allocations that have not ended, by replica number, with their version.
    live_of_job: OrdMap<JobId, OrdSet<(u32, AllocId, u64)>>,
    /// The number of those that are not ready, or are being moved or stopped.
    unsteady_of_job: OrdMap<JobId, u32>,
    /// The number of allocations that are complete.
    complete_of_job: OrdMap<JobId, usize>,
    uses: OrdMap<NodeName, NodeUse>,
}

#[cfg(test)]
mod tests;
