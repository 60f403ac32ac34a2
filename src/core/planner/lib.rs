//! Decides what to place, stop and update: pure functions `(state, inputs, scope) -> commands`.
//!
//! Never does I/O and never changes the state: the leader proposes the returned commands and plans
//! again when they are applied. Start at `plan`, which runs all planners and then the scheduler.
//!
//! What always holds:
//! - An automatic decision gets what it measures as `model/values/measured`, and on partial input
//!   only adds capacity or waits.

#[cfg(test)]
use crate as planner;
#[cfg(test)]
use orch_jobfile as jobfile;
use orch_model as model;
use orch_state as state;

pub mod limits;
pub mod autoscale;
pub mod analysis;
mod batch;
mod cleanup;
pub mod dependencies;
mod deployments;
mod drain;
mod incremental;
mod liveness;
mod mass_loss;
pub mod offers;
mod pass;
pub mod pools;
mod slots;
mod probation;
mod scale_down;
pub mod progress;
mod queue;
pub mod releases;
mod replicas;
pub mod restarts;
pub mod scheduler;
mod service;
pub mod sources;
mod replacements;
mod system;
mod runs;
pub mod volume_moves;
pub mod volume_recovery;

use std::collections::{BTreeMap, BTreeSet};

pub use self::incremental::Planner;
pub use self::mass_loss::MassLoss;
use self::pass::Pass;
pub use self::pass::{node_reservation, plan, plan_with, unplaced_in_order};
pub use self::replacements::{NodeImages, PrefetchStatus, Replacement, Replacements};
pub use self::replicas::{
    GROUP_PLACEMENT_DELAY, RescheduleTime, desired_replicas, reschedule_time,
};
pub use self::scheduler::{FleetView, rebalance};
use self::scheduler::{NodeRefusal, NodeRefusals};
use crate::model::name::{JobId, NodeName};
use crate::model::time::{Millis, Timestamp};
use crate::state::Command;

/// The jobs that a pass plans.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlanScope {
    /// All jobs; `jobs` is ignored.
    pub all: bool,
    /// Only these jobs. Without any, the pass plans what belongs to no job.
    pub jobs: BTreeSet<JobId>,
}

/// Inputs of the planners besides the state.
#[derive(Debug, Clone, Default)]
pub struct PlanInputs {
    /// The cluster time.
    pub now: Timestamp,
    /// When this leader received the last heartbeat of each node's agent.
    pub last_heartbeat: BTreeMap<NodeName, Timestamp>,
    /// A node without heartbeats for longer is lost.
    pub node_timeout: Millis,
    /// Ready nodes that miss heartbeats: their replicas may or may not be as the state says.
    pub suspect: BTreeSet<NodeName>,
    /// Replicas with routes that a proxy has not reached yet, so that they can't replace others.
    pub unreached: BTreeSet<crate::model::name::AllocId>,
    /// Replacements that are being prepared; none: all images are where they are needed.
    pub replacements: Option<Replacements>,
    /// Cluster time has jumped, and the clocks of servers or agents don't agree with it yet.
    pub is_time_in_doubt: bool,
}

/// Replicas of a job that can't be placed now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unplaced {
    /// The number of replicas.
    pub count: u32,
    /// Why the nodes refused the last of them.
    pub refusals: NodeRefusals,
    /// For each that waits for a certain node: that node, where capacity is being freed or reserved.
    pub awaited_nodes: Vec<NodeName>,
}

impl Unplaced {
    /// Whether capacity is being freed for the last of them.
    pub fn is_capacity_pending(&self) -> bool {
        matches!(
            self.refusals.most_frequent(),
            Some(NodeRefusal::BeingFreed { .. } | NodeRefusal::ReservedForJob { .. })
        )
    }
}

/// The result of a pass.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Commands to propose, in this order.
    pub commands: Vec<Command>,
    /// Jobs with unplaced replicas: plan again when nodes change.
    pub unplaced: BTreeMap<JobId, Unplaced>,
    /// Replacements whose images have to be fetched or kept, for all jobs that were planned.
    pub replacements: BTreeMap<(JobId, u32), Replacement>,
    /// When to plan again at the latest, for deadlines and delays.
    pub replan_at: Option<Timestamp>,
    /// The same for each job that has such a time.
    pub job_replan_at: Vec<(JobId, Timestamp)>,
    /// The same for nodes and the timers of runs.
    pub cluster_replan_at: Option<Timestamp>,
    /// Only node states changed: no job was planned, and all must be once this is applied.
    pub only_nodes: bool,
}

impl Plan {
    /// Requests another pass at `at`.
    fn schedule_replan(&mut self, at: Timestamp) {
        self.replan_at = Some(self.replan_at.map_or(at, |known| known.min(at)));
    }

    /// Counts a replica that no node can take.
    fn add_unplaced(&mut self, job: &JobId, refusals: NodeRefusals) -> &mut Unplaced {
        let first = Unplaced { count: 0, refusals, awaited_nodes: Vec::new() };
        let known = self.unplaced.entry(job.clone()).or_insert(first);
        known.count += 1;
        known
    }
}

#[cfg(test)]
mod tests;
