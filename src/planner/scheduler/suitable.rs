//! The nodes that could take a job if they were empty. Jobs with the same requirements share them
//! during a pass, since most jobs of a large fleet have the same.

use std::collections::BTreeMap;

use super::{NodeRefusals, PlacementRequest, refusal, score};
use crate::model::job::{JobSpec, TaskSpec};
use crate::model::node::Node;
use crate::state::State;

/// The nodes for the jobs of one kind.
pub(super) struct SuitableNodes<'s> {
    /// The first of those jobs, and whether it is a step.
    spec: &'s JobSpec,
    is_step: bool,
    is_budgeted: bool,
    /// Nodes that match the job's constraints, grouped.
    pub(super) groups: Vec<NodeGroup<'s>>,
    /// Why the other nodes don't.
    pub(super) refusals: NodeRefusals,
}

/// Nodes that are equal in everything that affects the job's preferences.
pub(super) struct NodeGroup<'s> {
    pub(super) nodes: Vec<&'s Node>,
    /// The same without those that this pass has found too full for the job.
    pub(super) open: Vec<&'s Node>,
    /// The score of the job's preferences.
    pub(super) preference: f64,
}

impl<'s> SuitableNodes<'s> {
    pub(super) fn new(state: &'s State, request: &PlacementRequest<'s>) -> Self {
        let mut refusals = NodeRefusals::default();
        let mut groups: BTreeMap<(Vec<Option<&str>>, i64), NodeGroup<'s>> = BTreeMap::new();
        for node in state.nodes() {
            if let Some(refusal) = refusal::static_refusal(state, request, node) {
                refusals.add(refusal);
                continue;
            }
            let preference = score::preference(request.spec, node);
            let values =
                request.spec.placement.spread.iter().map(|subject| subject.of(node)).collect();
            let empty = || NodeGroup { nodes: Vec::new(), open: Vec::new(), preference };
            let group = groups.entry((values, (preference * 1e6) as i64)).or_insert_with(empty);
            group.nodes.push(node);
            group.open.push(node);
        }
        let groups = groups.into_values().collect();
        Self {
            spec: request.spec,
            is_step: request.step.is_some(),
            is_budgeted: request.is_budgeted(state),
            groups,
            refusals,
        }
    }

    /// Whether they are also the suitable nodes of another job. Compares all that
    /// `refusal::static_refusal` reads.
    pub(super) fn matches(&self, state: &State, request: &PlacementRequest<'s>) -> bool {
        let (one, other) = (self.spec, request.spec);
        let goes_anywhere = |spec: &JobSpec| {
            state.projects().get(&spec.project).is_none_or(|own| own.settings.nodes.is_empty())
        };
        let is_same = |(one, other): (&TaskSpec, &TaskSpec)| {
            one.runtime.as_str() == other.runtime.as_str()
                && one.volumes == other.volumes
                && one.legacy_environment == other.legacy_environment
                && one.options == other.options
        };
        one.reserved() == other.reserved()
            && self.is_step == request.step.is_some()
            && self.is_budgeted == request.is_budgeted(state)
            && one.placement == other.placement
            && one.restart.until_success == other.restart.until_success
            && one.tasks.len() == other.tasks.len()
            && one.tasks.iter().zip(&other.tasks).all(is_same)
            && (one.project == other.project || (goes_anywhere(one) && goes_anywhere(other)))
    }

    /// Forgets which nodes were too full.
    pub(super) fn reopen(&mut self) {
        self.groups.iter_mut().for_each(|group| group.open.clone_from(&group.nodes));
    }
}
