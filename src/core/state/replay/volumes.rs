//! Volumes up to format 4.

use crate::State;
use crate::format::Rule;
use crate::machine::apply::ApplyContext;
use crate::model::jobs::allocation::{Desired, StopReason};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::volumes::volume::{VolumeEvent, VolumeId};
use crate::volumes::CopyId;

impl State {
    /// The node of a replica that has returned with it and was stopped then, which has no record.
    pub(crate) fn stopped_after_return(&self, id: &JobId, index: u32) -> Option<&NodeName> {
        if self.has(Rule::AnonymousMoves) {
            return None;
        }
        let left = self.jobs.get(id)?.volumes_left_on.as_ref()?;
        let started =
            self.allocs_of(id).filter(|alloc| alloc.index == index && alloc.began_at.is_some());
        let last =
            started.max_by_key(|alloc| (alloc.is_active(), !alloc.ended(), alloc.changed_at))?;
        let is_stopped =
            matches!(last.desired, Desired::Stop(StopReason::Updated | StopReason::JobStopped));
        (is_stopped && last.node == *left && self.may_have_anonymous(last)).then_some(left)
    }
}

impl ApplyContext<'_> {
    /// Removes the record of a copy. Those with the same identity count as the same directory.
    pub(crate) fn remove_with_twins(&mut self, id: &VolumeId, copy: &CopyId, twins: &[CopyId]) {
        let mut all = Vec::from_iter(twins.iter().chain([copy]));
        all.sort();
        for one in all {
            self.remove_record(id, one, VolumeEvent::Removed);
        }
    }
}

/// Why a move can't go to a node that has another copy of its volume.
pub(crate) fn other_copy_refusal(name: &str, node: &NodeName) -> String {
    format!(
        "{node} has another copy of volume {name}; choose another node, or delete its data: \
         orch volume rm {name} --node {node}"
    )
}

/// The commands for a lost copy in a refusal.
pub(crate) fn remedies(
    name: &str,
    node: &NodeName,
    project: &ProjectName,
    is_on_node: bool,
) -> String {
    let to = if is_on_node { node.as_str() } else { "NODE" };
    let flag =
        if *project == ProjectName::default() { String::new() } else { format!(" -p {project}") };
    format!(
        "restore it with: orch volume restore {name} FILE --node {to}{flag}; or: orch backup \
         restore BACKUP {name} --node {to}{flag}; or start without its data: orch volume reset \
         {name} --node {node}{flag}"
    )
}
