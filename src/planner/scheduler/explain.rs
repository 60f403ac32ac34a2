//! Explains for every node why it can't take a replica.

use super::fleet::refusal_now;
use super::preempt::being_freed;
use super::score::ReplicaSpread;
use super::{NodeRefusal, NodeRefusals, PlacementRequest, PreparedNodes, refusal_when_empty};
use crate::model::allocation::Allocation;
use crate::model::job::{JobSpec, UpdateOrder};
use crate::model::name::NodeName;
use crate::model::quota::QuotaUsage;
use crate::pools::fits_new_node;
use crate::state::{NodeUse, State};

/// Which nodes can take another replica of a job, and why the others can't.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlacementExplanation {
    /// Nodes that can take it now.
    pub fits: Vec<NodeName>,
    /// Why the others can't.
    pub refusals: NodeRefusals,
    /// No node could take it, not even an empty one, or a new one of a pool.
    pub never: bool,
}

/// Checks every node for another replica of a job.
pub fn explain(state: &State, spec: &JobSpec) -> PlacementExplanation {
    explain_replica(state, spec, u32::MAX, None)
}

/// Explains why nodes can't take a replica. With named volumes, only the node with its data counts.
/// `previous` is the allocation to replace, if it has not ended; its resources count as free if it
/// stops first.
pub fn explain_replica(
    state: &State,
    spec: &JobSpec,
    index: u32,
    previous: Option<&Allocation>,
) -> PlacementExplanation {
    let id = spec.id();
    let mut replica_spread = ReplicaSpread::new(state, &id, spec);
    let now = state.stamp().at;
    let (version, node, failed, turned_down) = (0, None, None, None);
    let request = PlacementRequest {
        id: &id,
        version,
        spec,
        index,
        node,
        previous,
        failed,
        refused: turned_down,
        prepared: PreparedNodes::default(),
        now,
        step: None,
    };
    if let Some(previous) = request.replaced() {
        replica_spread.remove(state, previous);
    }
    let stops = request.replaced().filter(|_| spec.order() == UpdateOrder::StopFirst);
    let used = |node: &NodeName| {
        let mut used = state.node_use(node);
        if let Some(previous) = stops.filter(|previous| previous.node == *node) {
            used.release(previous);
        }
        used
    };
    let held = state.projects().held(&id.project);
    let held = stops.map_or(held, |previous| held.minus(QuotaUsage::one(previous.reserved)));
    if let Some(block) = state.placement_block(&id.project, held, spec.reserved()) {
        let never = state.nodes().all(|node| refusal_when_empty(state, spec, node).is_some())
            && !fits_new_node(state, spec);
        let refusals = NodeRefusals::only(NodeRefusal::Project(block));
        return PlacementExplanation { fits: Vec::new(), refusals, never };
    }
    if let Some(home) = request.home(state) {
        return explain_on_home(state, &request, home, &used(home), &replica_spread);
    }
    let mut explanation = PlacementExplanation { never: true, ..PlacementExplanation::default() };
    for node in state.nodes() {
        if refusal_when_empty(state, spec, node).is_none() {
            explanation.never = false;
        }
        match refusal_now(state, &request, node, &used(&node.name), &replica_spread) {
            None => explanation.fits.push(node.name.clone()),
            Some(refusal) => explanation.refusals.add(refusal),
        }
    }
    explanation.never = explanation.never && !fits_new_node(state, spec);
    if explanation.fits.is_empty()
        && let Some(node) = being_freed(state, &request, &replica_spread)
    {
        explanation.refusals = NodeRefusals::only(NodeRefusal::BeingFreed { node });
    }
    explanation
}

fn explain_on_home(
    state: &State,
    request: &PlacementRequest<'_>,
    home: &NodeName,
    used: &NodeUse,
    replica_spread: &ReplicaSpread<'_>,
) -> PlacementExplanation {
    let why = match state.node(home) {
        None => None,
        Some(node) => match refusal_now(state, request, node, used, replica_spread) {
            None => {
                return PlacementExplanation {
                    fits: vec![home.clone()],
                    ..PlacementExplanation::default()
                };
            }
            Some(refusal) => Some(Box::new(refusal)),
        },
    };
    let never = state
        .node(home)
        .is_some_and(|node| refusal_when_empty(state, request.spec, node).is_some());
    let refusals = NodeRefusals::only(NodeRefusal::Data { node: home.clone(), why });
    PlacementExplanation { fits: Vec::new(), refusals, never }
}
