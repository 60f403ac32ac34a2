//! Ranks suitable nodes for a replica. Each component is between -1 and 1 before its weight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::refusal::refusal_of_job;
use crate::model::allocation::Allocation;
use crate::model::constraint::NodeProperty;
use crate::model::job::{JobKind, JobSpec, Placement};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::node::Node;
use crate::model::resources::Resources;
use crate::state::{NodeUse, State};

/// The distribution of a job's replicas. For spreading, those that are being stopped don't count.
pub(super) struct ReplicaSpread<'s> {
    nodes: BTreeMap<NodeName, u32>,
    total: u32,
    /// For each subject to spread over, the number of replicas per value.
    spread: Vec<(&'s NodeProperty, BTreeMap<Option<String>, u32>)>,
    /// The same for the subjects of `max_per` and `same`.
    limited: Vec<(&'s NodeProperty, BTreeMap<Option<String>, u32>)>,
    /// The allocations that were counted.
    counted: BTreeSet<AllocId>,
    /// The nodes of the jobs with which it has to run.
    with: Vec<(&'s JobId, BTreeSet<NodeName>)>,
    /// Replicas whose data decides where they run.
    homed: BTreeSet<u32>,
    /// Where its group runs.
    group_node: Option<NodeName>,
    /// While the group runs nowhere: all of its jobs, which have to fit on the same node.
    group: Vec<Arc<JobSpec>>,
}

impl<'s> ReplicaSpread<'s> {
    pub(super) fn new(state: &State, job: &JobId, spec: &'s JobSpec) -> Self {
        let spread = spec.placement.spread.iter().map(|subject| (subject, BTreeMap::new()));
        let limited = spec.placement.max_per.keys().chain(&spec.placement.same);
        let nodes_of = |other: &JobId| {
            let wanted = state.live_of(other).filter(|alloc| alloc.is_active());
            wanted.map(|alloc| alloc.node.clone()).collect()
        };
        let group_node = state.group_node(job, spec).cloned();
        let group = spec.placement.together.as_ref().filter(|_| group_node.is_none());
        let group = group.into_iter().flat_map(|group| state.group(&job.project, group));
        let homes = state.job(job).filter(|_| spec.has_local_data()).map(|job| job.homes.keys());
        let mut replica_spread = Self {
            homed: homes.into_iter().flatten().copied().collect(),
            group: group.map(|(_, job)| job.spec().clone()).collect(),
            group_node,
            with: spec.placement.with.iter().map(|other| (other, nodes_of(other))).collect(),
            nodes: BTreeMap::new(),
            total: 0,
            spread: spread.collect(),
            limited: limited.map(|subject| (subject, BTreeMap::new())).collect(),
            counted: BTreeSet::new(),
        };
        let live = || state.live_of(job);
        let replaced: BTreeSet<AllocId> =
            live().filter(|alloc| alloc.is_active()).filter_map(|alloc| alloc.previous).collect();
        // If two can't run at the same time, one that is being stopped still occupies its node.
        let overlap = state.job(job).is_some_and(|job| job.allows_overlap());
        for alloc in live() {
            let leaves = !alloc.is_active()
                || alloc.is_moving(state.stamp().at)
                || replaced.contains(&alloc.id);
            let Some(node) = state.node(&alloc.node) else { continue };
            if !leaves {
                replica_spread.counted.insert(alloc.id);
                replica_spread.add(node);
            } else if !overlap {
                *replica_spread.nodes.entry(node.name.clone()).or_default() += 1;
            }
        }
        replica_spread
    }

    pub(super) fn add(&mut self, node: &Node) {
        *self.nodes.entry(node.name.clone()).or_default() += 1;
        self.total += 1;
        for (subject, counts) in self.spread.iter_mut().chain(&mut self.limited) {
            *counts.entry(subject.of(node).map(str::to_owned)).or_default() += 1;
        }
    }

    /// Stops counting an allocation whose replacement is being placed; returns whether it was
    /// counted.
    pub(super) fn remove(&mut self, state: &State, alloc: &Allocation) -> bool {
        let Some(node) = state.node(&alloc.node) else { return false };
        if !self.counted.remove(&alloc.id) {
            return false;
        }
        let less = |count: &mut u32| *count = count.saturating_sub(1);
        self.nodes.entry(node.name.clone()).and_modify(less);
        self.total = self.total.saturating_sub(1);
        for (subject, counts) in self.spread.iter_mut().chain(&mut self.limited) {
            counts.entry(subject.of(node).map(str::to_owned)).and_modify(less);
        }
        true
    }

    /// Counts an allocation again whose replacement could not be placed.
    pub(super) fn restore(&mut self, state: &State, alloc: &Allocation) {
        if let Some(node) = state.node(&alloc.node)
            && self.counted.insert(alloc.id)
        {
            self.add(node);
        }
    }

    /// The rule of `max_per` or `same` that one more replica on the node would break.
    pub(super) fn violated_rule(&self, placement: &Placement, node: &Node) -> Option<String> {
        self.limited.iter().find_map(|(subject, counts)| {
            let here = counts.get(&subject.of(node).map(str::to_owned)).copied().unwrap_or(0);
            match placement.max_per.get(subject) {
                Some(max) if here >= *max => Some(format!("max_per {subject}: {max}")),
                _ => (placement.same.contains(subject) && here == 0 && self.total > 0)
                    .then(|| format!("same {subject}")),
            }
        })
    }

    /// A job with which it has to run, and that has no replica on the node.
    pub(super) fn missing_companion(&self, node: &NodeName) -> Option<&'s JobId> {
        self.with.iter().find(|(_, nodes)| !nodes.contains(node)).map(|(other, _)| *other)
    }

    pub(super) fn group_node(&self) -> Option<&NodeName> {
        self.group_node.as_ref()
    }

    pub(super) fn has_home(&self, index: u32) -> bool {
        self.homed.contains(&index)
    }

    /// Records the node on which another job of the group was placed.
    pub(super) fn set_group_node(&mut self, node: &NodeName) {
        self.group_node = Some(node.clone());
    }

    /// Whether the whole group fits on a node.
    fn fits_together(&self, node: &Node, used: &NodeUse) -> bool {
        let all = self.group.iter().fold(Resources::default(), |sum, spec| {
            let replicas = match spec.kind {
                JobKind::Service { replicas } => replicas,
                JobKind::Batch { parallelism, .. } => parallelism,
                JobKind::System | JobKind::Workflow => 1,
            };
            sum.plus(spec.reserved().times(replicas))
        });
        node.resources.minus(used.resources).lacks(all).is_none()
            && self.group.iter().all(|spec| refusal_of_job(spec, node).is_none())
    }

    pub(super) fn count_on(&self, node: &NodeName) -> u32 {
        self.nodes.get(node).copied().unwrap_or(0)
    }

    /// 0 if no replica has the same value, -1 for each subject in which all have.
    pub(super) fn spread_score(&self, node: &Node) -> f64 {
        let total = f64::from(self.total.max(1));
        let count = |(subject, counts): &(&NodeProperty, BTreeMap<Option<String>, u32>)| {
            counts.get(&subject.of(node).map(str::to_owned)).copied().unwrap_or(0)
        };
        self.spread.iter().map(|spread| -f64::from(count(spread)) / total).sum()
    }
}

/// Subtracted for a node on which the previous allocation failed, or which it had to leave.
pub(super) const PREVIOUS_NODE_PENALTY: f64 = 4.0;

/// Subtracted for a node that can't take the job's whole group.
const GROUP_MISFIT_PENALTY: f64 = 16.0;

/// The maximum result of [`node`]. Internal.
pub(super) const NODE_MAX: f64 = 1.0;

/// The score of the job's preferences, equal for all nodes of a group.
pub(super) fn group_score(alike: f64, preference: f64) -> f64 {
    4.0 * alike + 2.0 * preference
}

/// The score of a single node.
pub(super) fn node(
    spec: &JobSpec,
    node: &Node,
    used: &NodeUse,
    replica_spread: &ReplicaSpread<'_>,
) -> f64 {
    // 0 for the first replica on a node, then -1/2, -2/3, …
    let apart = 1.0 / (1.0 + f64::from(replica_spread.count_on(&node.name))) - 1.0;
    let group_penalty =
        if replica_spread.fits_together(node, used) { 0.0 } else { GROUP_MISFIT_PENALTY };
    let reserved = spec.reserved();
    let packed = packing(node.resources, used.resources.plus(reserved));
    // Replicas that reserve no memory never fill a node, so that best fit would put all on one.
    let fit = match reserved.memory {
        0 => (1.0 - packed) / (1.0 + f64::from(used.unreserved)),
        _ => packed,
    };
    fit + 3.0 * apart - group_penalty
}

/// Best fit: prefers nodes that are fuller after this replica, so that large gaps remain (BestFit
/// v3 from work on Google's published cluster traces: the sum of 10^free over resources).
fn packing(all: Resources, used: Resources) -> f64 {
    let free = |all: u64, used: u64| {
        if all == 0 { 0.0 } else { all.saturating_sub(used) as f64 / all as f64 }
    };
    let cpu = free(all.cpu_milli, used.cpu_milli);
    let memory = free(all.memory, used.memory);
    // 20 for an empty node, 2 for a full one.
    (20.0 - 10_f64.powf(cpu) - 10_f64.powf(memory)) / 18.0
}

/// The weighted share of preferences that the node meets, from -1 to 1.
pub(super) fn preference(spec: &JobSpec, node: &Node) -> f64 {
    let weights: f64 = spec.placement.prefer.iter().map(|p| f64::from(p.weight).abs()).sum();
    if weights == 0.0 {
        return 0.0;
    }
    let kept = spec.placement.prefer.iter().filter(|preference| preference.rule.holds(node));
    kept.map(|preference| f64::from(preference.weight)).sum::<f64>() / weights
}
