//! Copies that were sent to another node by a move whose outcome the state lacks, as after a
//! recovery, the restore of another cluster's snapshot, or a revert of the servers' disks.
//!
//! The sender's agent reports the move, and the stamp of the new copy shows it. The sender's copy may
//! be outdated, so only an operator can choose it.

use serde::{Deserialize, Serialize};

use crate::model::jobs::job::JobSpec;
use crate::model::name::NodeName;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::state::machine::cost;
use crate::state::volumes::binding::VolumeWait;
use crate::state::volumes::change::FoundVolume;
use crate::state::volumes::table::{CopyId, Volume, VolumeCopy};
use crate::state::{ApplyContext, State};

/// The copy that a move has written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandoverTarget {
    pub node: NodeName,
    pub identity: VolumeIdentity,
    /// The number of the move, if it is above the last one that the record of its source has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub later_move: Option<u64>,
}

/// A move that the agent of its source has reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::volumes) struct CopyHandover {
    target: HandoverTarget,
    status: HandoverStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum HandoverStatus {
    /// A constraint on the node's name chooses the source.
    Open,
    /// A job had such a constraint already. It may be older than the move, and so is no choice.
    Pinned,
    /// An operator has chosen the source. The record stays, since the agent may still report it.
    Settled,
}

impl VolumeCopy {
    fn open_handover(&self) -> Option<&CopyHandover> {
        self.handover.as_ref().filter(|handover| handover.status != HandoverStatus::Settled)
    }

    /// Whether a move whose outcome is not known has sent it to another node.
    pub fn may_be_outdated(&self) -> bool {
        self.open_handover().is_some()
    }

    /// Makes the copy usable again.
    pub(in crate::volumes) fn settle_handover(&mut self) {
        self.outdated_at = None;
        if let Some(handover) = &mut self.handover {
            handover.status = HandoverStatus::Settled;
        }
    }

    fn was_sent_to(&self, other: &Self) -> bool {
        self.open_handover().is_some_and(|handover| handover.target.identity == other.identity)
    }
}

impl Volume {
    /// Adds the known copies to which these were sent.
    pub(in crate::volumes) fn add_targets<'v>(&'v self, copies: &mut Vec<&'v CopyId>) {
        let mut next = 0;
        while let Some(id) = copies.get(next).copied() {
            next += 1;
            let Some(source) = self.copies.get(id) else { continue };
            if source.open_handover().is_none() {
                continue;
            }
            for (other, known) in &self.copies {
                if source.was_sent_to(known) && !copies.contains(&other) {
                    copies.push(other);
                }
            }
        }
    }

    /// The move that has sent a copy elsewhere, while replicas have that copy or could get it.
    fn undecided_handover(&self, id: &CopyId) -> Option<&CopyHandover> {
        let known = self.copies.get(id).filter(|it| !it.is_disposable && !it.is_gone())?;
        let handover = known.open_handover()?;
        let is_passed_over = !self.is_assigned(id)
            && (self.outdated_since(id).is_some()
                || self.kept_copies().any(|(other, it)| it.is_chosen || self.is_assigned(other)));
        if is_passed_over { None } else { Some(handover) }
    }

    /// The copy that replicas would get, although moves have sent its data on to `target`.
    pub fn sender_of(&self, target: &CopyId) -> Option<&CopyId> {
        self.copies.keys().find(|source| {
            if *source == target || self.undecided_handover(source).is_none() {
                return false;
            }
            let mut reached = vec![*source];
            self.add_targets(&mut reached);
            reached.contains(&target)
        })
    }

    /// An operator gives up a copy, and so chooses the one from which it came.
    pub(in crate::volumes) fn give_up_target(&mut self, id: &CopyId) {
        let Some(target) = self.copies.get(id).cloned() else { return };
        if target.open_handover().is_some() {
            // The data has moved again, so a third node may have newer data.
            return;
        }
        let sources = self.copies.values_mut().filter(|copy| copy.was_sent_to(&target));
        sources.for_each(VolumeCopy::settle_handover);
    }
}

impl State {
    /// Whether the constraints of a job allow a node, and would not if it had the other name.
    fn pins_by_name(&self, spec: &JobSpec, node: &NodeName, other: &NodeName) -> bool {
        let Some(node) = self.node(node) else { return false };
        let mut renamed = Node::clone(node);
        renamed.spec.name = other.clone();
        let rules = &spec.placement.require;
        rules.iter().all(|rule| rule.holds(node)) && !rules.iter().all(|rule| rule.holds(&renamed))
    }

    /// The warning about a copy that a move has sent elsewhere, and that awaits a choice.
    pub fn handover_warning(&self, id: &VolumeId, copy: &CopyId) -> Option<String> {
        let target = &self.volumes.get(id)?.undecided_handover(copy)?.target;
        Some(self.sent_wait(id, copy, target).to_string())
    }

    fn sent_wait(&self, id: &VolumeId, copy: &CopyId, target: &HandoverTarget) -> VolumeWait {
        VolumeWait::Sent {
            volume: id.copy_name(copy.number),
            node: copy.node.clone(),
            to: target.node.clone(),
            project: self.volume_project(id),
            is_connected: self.node(&target.node).is_some_and(|it| it.state == NodeState::Ready),
        }
    }

    /// Why a job has to wait, if its copy may be outdated.
    pub(super) fn handover_wait(
        &self,
        spec: &JobSpec,
        id: &VolumeId,
        copy: &CopyId,
    ) -> Option<VolumeWait> {
        let known = self.volumes.get(id)?.copies.get(copy)?;
        if known.is_unlisted {
            // Only its agent knows whether it was sent.
            return Some(self.listing_wait(id, &copy.node));
        }
        let CopyHandover { target, status } = known.open_handover()?;
        if *status != HandoverStatus::Pinned && self.pins_by_name(spec, &copy.node, &target.node) {
            return None;
        }
        Some(self.sent_wait(id, copy, target))
    }
}

impl ApplyContext<'_> {
    /// Records the move that a listing reports. A listing without one settles nothing, since the
    /// agent may have lost its data directory.
    pub(in crate::volumes) fn record_handover(&mut self, id: &CopyId, listed: &FoundVolume) {
        if let Some(target) = &listed.sent_to {
            self.record_sent(&listed.id, id, target);
        }
    }

    /// Follows the first reading of a copy. If it continues the data of one that replicas have, the
    /// servers have forgotten the move or the restore that made it.
    pub(in crate::volumes) fn withhold_ancestors(&mut self, id: &CopyId, listed: &FoundVolume) {
        let Some(found) = listed.stamp.as_ref().and_then(FoundStamp::stamp) else { return };
        let Some(volume) = self.state.volumes.get(&listed.id) else { return };
        let ancestors = volume.kept_copies().filter(|(other, known)| {
            volume.is_assigned(other)
                && !volume.is_assigned(id)
                && !known.may_be_outdated()
                && known.recorded_stamp().is_some_and(|own| found.has_branched_off(own))
        });
        let identity = listed.identity.clone();
        let target = HandoverTarget { node: id.node.clone(), identity, later_move: None };
        for ancestor in Vec::from_iter(ancestors.map(|(other, _)| other.clone())) {
            self.record_sent(&listed.id, &ancestor, &target);
            self.stop_holders(&listed.id, &ancestor);
        }
    }

    fn record_sent(&mut self, named: &VolumeId, id: &CopyId, target: &HandoverTarget) {
        let Some(volume) = self.state.volumes.get(named) else { return };
        let Some(copy) = volume.copies.get(id) else { return };
        let later_move = target.later_move;
        let target = &HandoverTarget { later_move: None, ..target.clone() };
        let is_known = copy.handover.as_ref().is_some_and(|known| known.target == *target);
        if copy.is_gone() || (is_known && later_move.is_none()) {
            return;
        }
        self.work.add_each(volume.users.len(), cost::JOB);
        let mut jobs = volume.users.keys().filter_map(|job| self.state.job(job));
        let is_pinned = jobs.any(|job| self.state.pins_by_name(job.spec(), &id.node, &target.node));
        let status = if is_pinned { HandoverStatus::Pinned } else { HandoverStatus::Open };
        if let Some(copy) = self.state.volumes.copy_mut(named, id) {
            if !is_known {
                copy.handover = Some(CopyHandover { target: target.clone(), status });
            }
            copy.last_move = copy.last_move.max(later_move);
        }
        if later_move.is_some() {
            // Their agent has refused to start them. Their replacements wait for a choice.
            self.stop_holders(named, id);
        }
    }
}
