//! Copies that a node lists again after their replicas have continued without them: those that
//! return with a host, and the outdated ones of a restored or recovered state.
//!
//! They become copies of their volume, so that nothing deletes them. Only an operator's choice gives
//! one to a replica.

use std::sync::Arc;

use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::time::Timestamp;
use crate::model::volumes::volume::{VolumeEvent, VolumeId};
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::volumes::change::FoundVolume;
use crate::state::volumes::history::{CopyEnd, CopyOriginKind, FormerCopy};
use crate::state::volumes::recovery::lists_volumes;
use crate::state::volumes::table::{CopyId, CopyStatus, Volume, VolumeCopy, VolumeTable};
use crate::state::{ApplyContext, State};

impl VolumeCopy {
    /// Records that an operator has chosen this copy or another, which ends its alert.
    pub(in crate::volumes) fn settle_return(&mut self) {
        self.has_returned = false;
    }

    /// Whether its agent has reported that no task has started on it since a move sent it.
    pub fn is_unused_since_move(&self) -> bool {
        self.handover.is_some()
    }
}

impl Volume {
    /// Since when a copy is outdated, by the history that a restore or recovery has kept; none if a
    /// replica has it, or an agent reports that a later move has written it.
    pub fn outdated_since(&self, id: &CopyId) -> Option<Timestamp> {
        let since = self.copies.get(id)?.outdated_at?;
        let current = self.copies.iter().filter(|(_, copy)| copy.outdated_at.is_none());
        let mut current: Vec<_> = current.map(|(other, _)| other).collect();
        self.add_targets(&mut current);
        if self.is_assigned(id) || current.contains(&id) { None } else { Some(since) }
    }

    /// Leaves out the outdated copies, unless there is no other: a replica then has to wait.
    pub(in crate::volumes) fn drop_outdated(&self, copies: &mut Vec<&CopyId>) {
        if copies.iter().any(|copy| self.outdated_since(copy).is_none()) {
            copies.retain(|copy| self.outdated_since(copy).is_none());
        }
    }

    /// Whether no replica has a copy, while another copy is in use.
    pub fn is_unused(&self, id: &CopyId) -> bool {
        !self.is_assigned(id) && self.kept_copies().any(|(other, _)| self.is_assigned(other))
    }

    fn is_superseded(&self, id: &CopyId) -> bool {
        self.is_unused(id) && self.copies.get(id).is_some_and(|copy| copy.outdated_at.is_none())
    }

    /// The copy with which the replica of a returned one has continued, or else any other.
    pub fn alternative_to(&self, id: &CopyId) -> Option<&CopyId> {
        let known = self.copies.get(id)?;
        let replica = |one: &VolumeCopy| one.last_write.as_ref().map(|last| last.index);
        let others = self.kept_copies().filter(|(other, _)| *other != id);
        let best = others
            .min_by_key(|(other, one)| (!self.is_assigned(other), replica(one) != replica(known)));
        best.map(|(other, _)| other)
    }
}

impl VolumeTable {
    /// The former copy that a node has listed, also on a disk that was another node's.
    pub(in crate::volumes) fn find_former(
        &self,
        id: &CopyId,
        listed: &FoundVolume,
    ) -> Option<&FormerCopy> {
        let all = self.former_copies(&listed.id);
        if let Some(own) = all.iter().find(|former| former.matches(id, &listed.identity)) {
            return Some(own);
        }
        let mut twins = self.twins(&listed.id, id, &listed.identity);
        if !listed.identity.is_assigned() || twins.next().is_some() {
            return None;
        }
        all.iter().rev().find(|former| former.identity == listed.identity)
    }
}

impl State {
    /// A ready node that may have a copy to withhold, and has not listed its volumes yet.
    pub(in crate::volumes) fn returning_node(&self, id: &VolumeId) -> Option<&NodeName> {
        self.returning_nodes(id).next()
    }

    pub(in crate::volumes) fn returning_nodes(
        &self,
        id: &VolumeId,
    ) -> impl Iterator<Item = &NodeName> {
        let former = self.volumes.former_copies(id).iter().filter(|former| former.is_unlisted);
        let known = self.volumes.get(id).into_iter().flat_map(|volume| &volume.copies);
        let known = known.filter(|(_, copy)| copy.is_unlisted).map(|(copy, _)| &copy.node);
        // The host of a former copy can return under any name.
        let former = former
            .flat_map(move |former| std::iter::once(&former.copy.node).chain(&self.volumes.joined));
        former.chain(known).filter(move |name| {
            self.node(name).is_some_and(|it| it.state == NodeState::Ready && lists_volumes(it))
        })
    }

    pub(super) fn command_to_use(&self, id: &VolumeId, copy: &CopyId) -> Option<String> {
        self.has(Rule::ChosenCopies)
            .then(|| self.use_command(&id.copy(copy.number), copy.node.as_str()))
    }

    /// The warning for a project about a copy that has returned, and awaits a choice.
    pub fn return_warning(
        &self,
        id: &VolumeId,
        copy: &CopyId,
        reader: &ProjectName,
    ) -> Option<String> {
        let volume = self.volumes.get(id)?;
        let known = volume.copies.get(copy)?;
        if !known.has_returned || known.is_disposable || self.is_gone(volume, copy) {
            return None;
        }
        let name = id.copy_name(copy.number);
        let returned = volume.describe(copy, reader);
        let command = self.command_to_use(id, copy)?;
        let lost = self.lost_copies(id);
        Some(match volume.alternative_to(copy) {
            Some(other) if lost.contains(other) && volume.is_assigned(other) => format!(
                "volume {name} has returned {returned}, and its other copy {} is lost; recover \
                 that: orch volume recover -p {}, or use the returned one: {command}",
                volume.describe(other, reader),
                self.volume_project(id)
            ),
            Some(other) if !lost.contains(other) => format!(
                "volume {name} has returned {returned}, and has another copy {}; choose one: \
                 {command}, or: {}",
                volume.describe(other, reader),
                self.command_to_use(id, other)?
            ),
            _ => format!("volume {name} has returned {returned}; to use it: {command}"),
        })
    }
}

impl ApplyContext<'_> {
    /// Follows the registration of a new agent, whose disk may have a former copy.
    pub(crate) fn await_former_copies(&mut self, node: &NodeName) {
        let table = &mut self.state.volumes;
        self.work.add_each(table.former.len(), cost::SCAN);
        if table.former.values().any(|all| all.iter().any(|former| former.is_unlisted)) {
            table.joined.insert(node.clone());
        }
    }

    /// Notes that a node has listed its volumes, and returns whether a former copy waited for that.
    pub(in crate::volumes) fn confirm_former_copies(&mut self, node: &NodeName) -> bool {
        let table = &mut self.state.volumes;
        let waits = |former: &FormerCopy| former.is_unlisted && former.copy.node == *node;
        self.work.add_each(table.former.len(), cost::SCAN);
        let waiting = table.former.iter().filter(|(_, all)| all.iter().any(waits));
        let ids: Vec<_> = waiting.map(|(id, _)| id.clone()).collect();
        for id in &ids {
            let Some(all) = table.former.get_mut(id).map(Arc::make_mut) else { continue };
            for former in all.iter_mut().filter(|former| former.copy.node == *node) {
                former.is_unlisted = false;
            }
        }
        table.joined.remove(node).is_some() || !ids.is_empty()
    }

    /// Before a restore: the replicas of a copy whose node is not ready may change to the new one.
    pub(in crate::volumes) fn remember_unreachable(&mut self, id: &VolumeId) {
        let Some(volume) = self.state.volumes.get(id) else { return };
        let away = volume.copies.keys().filter(|copy| {
            self.state.node(&copy.node).is_some_and(|node| node.state != NodeState::Ready)
                && volume.is_assigned(copy)
        });
        for copy in away.cloned().collect::<Vec<_>>() {
            self.remember_copy(id, &copy, CopyEnd::Unreachable);
        }
    }

    /// Follows the listing of a copy that has a record. `is_first`: its identity was not known.
    pub(in crate::volumes) fn recognize_known(
        &mut self,
        id: &CopyId,
        listed: &FoundVolume,
        is_first: bool,
    ) {
        let former = self.state.volumes.find_former(id, listed).cloned();
        let Some(copy) = self.state.volumes.copy_mut(&listed.id, id) else { return };
        if copy.status != CopyStatus::Present {
            return;
        }
        // A replica that is placed before the listing takes the node's volume for a new one.
        let is_taken_for_new =
            is_first && copy.origin.as_ref().is_some_and(|it| it.kind == CopyOriginKind::Created);
        let had_returned = copy.has_returned;
        let is_identified = !listed.identity.0.is_empty();
        match former {
            Some(former) if former.end == CopyEnd::Unreachable => {
                self.state.volumes.forget_former(&listed.id, &former.copy, &former.identity);
                self.check_superseded(&listed.id, id);
            }
            Some(former)
                if is_taken_for_new && is_identified && former.identity == listed.identity =>
            {
                self.state.volumes.forget_former(&listed.id, &former.copy, &former.identity);
                self.mark_returned(&listed.id, id);
            }
            // An agent assigns an identity to each copy that it creates.
            _ if is_taken_for_new && is_identified && !listed.identity.is_assigned() => {
                copy.origin.iter_mut().for_each(|origin| origin.kind = CopyOriginKind::Found);
            }
            _ => {}
        }
        let known = self.state.volumes.get(&listed.id).and_then(|volume| volume.copies.get(id));
        if !had_returned && known.is_some_and(|known| known.has_returned) {
            self.emit_volume(&listed.id, id, VolumeEvent::Found);
        }
    }

    /// Gives a listed copy that had no record the history that it had as a former one.
    pub(in crate::volumes) fn recognize_former(
        &mut self,
        id: &CopyId,
        listed: &FoundVolume,
        former: FormerCopy,
    ) {
        self.state.volumes.forget_former(&listed.id, &former.copy, &former.identity);
        let agent = self.state.node(&id.node).map(|node| node.agent_id);
        let Some(copy) = self.state.volumes.copy_mut(&listed.id, id) else { return };
        match former.end {
            // The agent has forgotten the move, so a task that the state lacks has used the copy.
            CopyEnd::Outdated { agent_id, .. } if agent_id == agent && listed.sent_to.is_none() => {
                self.mark_returned(&listed.id, id);
            }
            CopyEnd::Outdated { .. } => {
                copy.outdated_at = Some(former.ended_at);
                copy.origin = former.origin;
                copy.last_write = former.last_write;
            }
            CopyEnd::Unreachable | CopyEnd::Replaced { .. } | CopyEnd::Reset | CopyEnd::Removed => {
                copy.last_write = former.last_write;
                copy.backup = former.backup;
                copy.stamp = former.stamp;
                self.mark_returned(&listed.id, id);
            }
        }
    }

    /// Gives a listed copy the history and the replicas of the lost one whose disk it is on.
    pub(in crate::volumes) fn recognize_disk(
        &mut self,
        id: &VolumeId,
        lost: &CopyId,
        new: &CopyId,
    ) {
        let known = self.state.volumes.get(id).and_then(|one| one.copies.get(lost)).cloned();
        self.replace_copy(id, lost, new);
        if self.state.has(Rule::CopyHistory) {
            let origin = self.origin_now(CopyOriginKind::Returned);
            if let Some(known) = known
                && let Some(copy) = self.state.volumes.copy_mut(id, new)
            {
                copy.origin = origin;
                copy.last_write = known.last_write;
                copy.has_returned = known.has_returned;
                copy.outdated_at = known.outdated_at;
                copy.own_series = known.own_series;
                copy.stamp = known.stamp;
                copy.last_move = known.last_move;
            }
            self.check_superseded(id, new);
        }
    }

    fn check_superseded(&mut self, id: &VolumeId, copy: &CopyId) {
        if self.state.volumes.get(id).is_some_and(|volume| volume.is_superseded(copy)) {
            self.mark_returned(id, copy);
        }
    }

    pub(in crate::volumes) fn mark_returned(&mut self, id: &VolumeId, copy: &CopyId) {
        let origin = self.origin_now(CopyOriginKind::Returned);
        let Some(volume) = self.state.volumes.get_mut(id) else { return };
        if volume.is_cache() {
            return;
        }
        let Volume { copies, users, .. } = volume;
        self.work.add_each(copies.len() * users.len(), cost::SCAN);
        // The operator compares sizes, and the leader has only those measured that it lacks.
        for (other, known) in copies.iter_mut() {
            if other == copy || users.values().any(|user| user.has(other)) {
                known.size = None;
            }
        }
        if let Some(known) = copies.get_mut(copy) {
            known.has_returned = true;
            known.is_disposable = false;
            known.origin = origin;
        }
    }
}
