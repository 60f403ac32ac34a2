//! The copies of a move: their names on the new node, the switch, and the inactive ones.
//!
//! A move back leaves the record of an outdated copy as it is until the switch, since the agent
//! receives into a staged copy beside that one. An end without a switch thus has nothing to undo.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::limits::OUTDATED_COPY_KEPT_MS;
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::moves::{
    InactiveCopy, InactiveStatus, MoveMembers, MoveOrder, MovePhase, MoveSource, MovedVolume,
    OutdatedTarget, StagedOutcome, VolumeMove,
};
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::replay::AgentFeature;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::volumes::{
    CopyId, CopyOriginKind, CopyStatus, FoundVolume, VolumeCopy, VolumeTable,
};
use crate::state::{ApplyContext, State};

/// After this time, a node that has returned has listed its volumes.
const LISTING_TIME: Millis = Millis::from_secs(600);

impl VolumeTable {
    /// The copy that replicas share on a node: never an inactive one, and the same after that is gone.
    pub(in crate::volumes) fn shared_number(&self, id: &VolumeId, node: &NodeName) -> u32 {
        let first = self.get(id).and_then(|volume| volume.on(node).next());
        let first = first.filter(|(_, known)| known.is_substitute).map(|(copy, _)| copy.number);
        let is_free = |number: &u32| self.inactive_copy(node, &id.copy(*number)).is_none();
        first.or_else(|| (0..u32::MAX).find(is_free)).unwrap_or_default()
    }

    pub(in crate::volumes) fn inactive_on(
        &self,
        node: &NodeName,
    ) -> impl Iterator<Item = (&VolumeId, &InactiveCopy)> {
        let first = (node.clone(), VolumeId { name: String::new(), is_process: false });
        let own = self.inactive.range(first..).take_while(move |((other, _), _)| other == node);
        own.map(|((_, id), copy)| (id, copy))
    }

    /// A copy that a move writes on a node, or has left there for now.
    pub fn inactive_volume_on(&self, node: &NodeName) -> Option<&VolumeId> {
        let mut all = self.inactive_on(node);
        all.find(|(_, copy)| copy.status != InactiveStatus::Discarded).map(|(id, _)| id)
    }

    /// The allocation up to which the anonymous volumes of a replica on a node are inactive.
    pub(crate) fn inactive_up_to(
        &self,
        job: &JobId,
        index: u32,
        node: &NodeName,
    ) -> Option<AllocId> {
        let all = (!self.inactive.is_empty()).then(|| self.inactive_on(node))?;
        let all = all.filter_map(|(_, copy)| copy.replica.as_ref());
        all.filter(|(own, _)| (&own.0, own.1) == (job, index)).map(|(_, last)| *last).max()
    }

    /// Gives up what a move has written, except `kept`. It may be all that is left of the data.
    pub(in crate::volumes) fn discard_targets(&mut self, one: &VolumeMove, kept: &[MovedVolume]) {
        for copy in one.copies.iter().filter(|copy| kept.iter().all(|it| it.target != copy.target))
        {
            let known = self.inactive.get_mut(&(one.order.to.clone(), copy.target.clone()));
            if let Some(known) = known.filter(|it| it.status == InactiveStatus::Incomplete(one.id))
            {
                let MovedVolume { source: volume, source_identity: current, .. } =
                    one.recorded(copy).clone();
                let since = one.changed_at;
                let node = one.order.from.clone();
                known.status =
                    InactiveStatus::Outdated { since, node, volume, current, is_partial: true };
            }
        }
    }
}

impl State {
    /// Whether the replica of an inactive anonymous volume has its current ones on a node.
    fn is_replica_on(&self, copy: &InactiveCopy, node: &NodeName) -> bool {
        self.has(Rule::AnonymousMoves)
            && copy.replica.as_ref().is_some_and(|((id, index), _)| {
                self.job(id).is_some_and(|job| job.volume_nodes.get(index) == Some(node))
            })
    }

    /// The name that a copy gets on the new node, in the move `own`, which has `taken` others.
    ///
    /// # Errors
    /// The node has another copy, and its replicas would share that; or a drain would have to
    /// overwrite an outdated copy.
    pub fn move_target(
        &self,
        source: &VolumeId,
        order: &MoveOrder,
        own: Option<u64>,
        taken: &[MovedVolume],
    ) -> Result<VolumeId, String> {
        let MoveOrder { from, to: node, .. } = order;
        let (id, number) = VolumeId::of_copy(&source.name, source.is_process);
        let volume = self.volumes.get(&id);
        let known = volume.and_then(|one| one.copies.get(&CopyId { node: from.clone(), number }));
        // The outdated copy of other data may be the last one of that.
        let may_overwrite = |copy: &InactiveCopy| match &copy.status {
            // A move only continues its own copy.
            InactiveStatus::Incomplete(id) => Some(*id) == own,
            InactiveStatus::Outdated { node, current, .. } => {
                // Only an older state of the data that now moves back may be overwritten.
                node == from && known.is_none_or(|known| known.identity == *current)
            }
            InactiveStatus::Discarded => true,
        };
        let is_free = |number: &u32| {
            let copy = CopyId { node: node.clone(), number: *number };
            volume.is_none_or(|volume| !volume.copies.contains_key(&copy))
                && taken.iter().all(|other| other.target != id.copy(*number))
                && self.volumes.inactive_copy(node, &id.copy(*number)).is_none_or(may_overwrite)
        };
        let jobs = volume.iter().flat_map(|one| one.users.keys()).filter_map(|job| self.job(job));
        let mut mounts = jobs.flat_map(|job| self.mounts_of(job.spec(), &id)).flatten();
        let is_numbered = number > 0 || (!is_free(&0) && mounts.any(|how| how.per_replica));
        let mut numbers = 0..if is_numbered { u32::MAX } else { 1 };
        let target = numbers.find(is_free).map(|number| id.copy(number));
        let target = target.ok_or_else(|| self.other_copy_refusal(&id, node))?;
        if order.is_for_drain
            && self.outdated_target(order, &target) == Some(OutdatedTarget::OldAgent)
        {
            return Err(format!(
                "the agent of {node} would overwrite its outdated copy of volume {0}; upgrade it, \
                 or give up that copy: orch volume move {1} --to {node} --overwrite",
                target.name, order.volume.name
            ));
        }
        Ok(target)
    }

    /// What a move does to the copy of this name on its new node, if that is outdated and whole.
    pub fn outdated_target(&self, order: &MoveOrder, target: &VolumeId) -> Option<OutdatedTarget> {
        let known = self.volumes.inactive_copy(&order.to, target)?;
        if !matches!(known.status, InactiveStatus::Outdated { is_partial: false, .. }) {
            return None;
        }
        Some(if !self.has(Rule::StagedCopies) {
            OutdatedTarget::OldFormat
        } else if order.overwrite {
            OutdatedTarget::GivenUp
        } else if self
            .node(&order.to)
            .is_some_and(|node| !AgentFeature::StagesCopies.is_missing_on(node))
        {
            OutdatedTarget::Kept
        } else {
            OutdatedTarget::OldAgent
        })
    }

    /// The outdated copies that a move would continue, including anonymous ones.
    pub fn outdated_targets(
        &self,
        order: &MoveOrder,
        members: &MoveMembers,
    ) -> Vec<(VolumeId, OutdatedTarget)> {
        let named = members.volumes.iter();
        let named: Vec<_> =
            named.filter_map(|source| self.move_target(source, order, None, &[]).ok()).collect();
        let mut all = Vec::new();
        for (id, copy) in self.volumes.inactive_on(&order.to) {
            let is_anonymous_member =
                copy.replica.as_ref().is_some_and(|(own, _)| members.replicas.contains(own));
            if (is_anonymous_member || named.contains(id))
                && let Some(target) = self.outdated_target(order, id)
            {
                all.push((id.clone(), target));
            }
        }
        all
    }

    /// What has become of the move for which a node has a staged copy of a volume.
    pub fn staged_outcome(
        &self,
        node: &NodeName,
        volume: &VolumeId,
        cluster_id: u64,
        move_id: u64,
    ) -> StagedOutcome {
        let is_own = cluster_id == self.cluster_id;
        if is_own && move_id > self.volumes.last_move {
            // This state is older than the move.
            return StagedOutcome::Open;
        }
        let known = if is_own { self.volumes.get_move(move_id) } else { None };
        // The writes that a recovery has lost may include the switch of an older move, unless that was
        // cancelled: the recovery itself only lets moves fail.
        let known = known.filter(|one| {
            one.has_switched()
                || one.phase == MovePhase::Cancelled
                || one.id > self.recovery_number()
        });
        let Some(one) = known else {
            // A switch would have ended the record of the outdated copy.
            let is_outdated = self.volumes.inactive_copy(node, volume).is_some();
            return if is_outdated { StagedOutcome::Abandoned } else { StagedOutcome::Unknown };
        };
        // Several agents may share an engine, and their locks don't exclude each other. The disk of
        // a removed node may return under another name.
        let is_of_other_node = one.order.to != *node && self.node(&one.order.to).is_some();
        if one.phase.is_open() || is_of_other_node {
            StagedOutcome::Open
        } else if one.has_switched() && one.has_staged(volume) {
            StagedOutcome::Switched
        } else {
            StagedOutcome::Abandoned
        }
    }

    /// When an outdated copy is removed; none while the copy that replaced it is not known to be
    /// there, and during a move back or an operation.
    pub fn outdated_until(&self, copy: &InactiveCopy) -> Option<Timestamp> {
        let InactiveStatus::Outdated { since, node, volume: named, current, is_partial } =
            &copy.status
        else {
            return None;
        };
        // While that node is not ready, this may be the last copy of the data.
        let ready = self.node(node).filter(|node| node.state == NodeState::Ready)?;
        let volume = self.volumes.get(&VolumeId::of_copy(&named.name, named.is_process).0);
        let mut copies = volume.into_iter().flat_map(|volume| volume.on(node));
        let has_current = copies.any(|(_, one)| !one.is_gone() && one.identity == *current);
        // The move of an anonymous volume has left no record of a copy.
        let has_current = has_current || (volume.is_none() && self.is_replica_on(copy, node));
        if !has_current {
            // The current copy is lost, so an operator may need this one.
            return None;
        }
        if self.volumes.is_in_operation(copy) {
            return None;
        }
        if *is_partial {
            // No replica has used it, and its source is still there.
            return Some(*since);
        }
        if self.move_keeping(copy).is_some() {
            // The jobs may yet have to go back to it.
            return None;
        }
        let open =
            self.volumes.moves().filter(|one| one.phase.is_open() && one.order.from == *node);
        let mut moved = open.flat_map(|one| &one.copies);
        if moved.any(|it| it.is_staged && it.target_identity == copy.identity) {
            // The switch needs the volume, whose contents it replaces.
            return None;
        }
        // A node that has just returned may not have reported the loss of its copy yet.
        let listed = self.postponed(ready.state_since, self.last.at) + LISTING_TIME;
        Some(listed.max(self.postponed(*since, self.last.at) + Millis(OUTDATED_COPY_KEPT_MS)))
    }
}

impl ApplyContext<'_> {
    /// Discards the outdated anonymous volumes of a purged job. Their current copies are removed,
    /// so that they would never expire.
    pub(in crate::volumes) fn discard_anonymous(&mut self, id: &JobId) {
        if !self.state.has(Rule::AnonymousMoves) {
            return;
        }
        let all = &mut self.state.volumes.inactive;
        self.work.add_each(all.len(), cost::SCAN);
        let own = all.iter().filter(|(_, copy)| {
            matches!(copy.status, InactiveStatus::Outdated { .. })
                && copy.replica.as_ref().is_some_and(|((job, _), _)| job == id)
        });
        for key in Vec::from_iter(own.map(|(key, _)| key.clone())) {
            if let Some(copy) = all.get_mut(&key) {
                copy.status = InactiveStatus::Discarded;
            }
        }
    }

    /// Records the copies that the new node is about to have. One that an earlier attempt or move
    /// has left there is continued.
    pub(super) fn reserve_targets(
        &mut self,
        one: &mut VolumeMove,
        sources: &[MoveSource],
    ) -> Result<(), String> {
        let to = &one.order.to;
        let mut copies: Vec<MovedVolume> = Vec::new();
        for MoveSource { volume: source, identity: source_identity, replica } in
            sources.iter().cloned()
        {
            let target = self.state.move_target(&source, &one.order, Some(one.id), &copies)?;
            let seed =
                format!("{} {} {} {}", self.state.cluster_id, self.stamp.at.0, one.id, target.name);
            let target_identity = match self.state.volumes.inactive_copy(to, &target) {
                Some(known) if known.status == InactiveStatus::Discarded => {
                    // The removal could delete what this move writes.
                    return Err(format!(
                        "{to} is still removing an earlier copy of {}",
                        target.name
                    ));
                }
                Some(known) => known.identity.clone(),
                None => VolumeIdentity::moved(xxh3_64(seed.as_bytes())),
            };
            // A move that has begun to keep a copy never overwrites it, whichever agent has it now.
            let is_staged = self
                .state
                .outdated_target(&one.order, &target)
                .is_some_and(|how| how == OutdatedTarget::Kept || one.has_staged(&target));
            copies.push(MovedVolume {
                source,
                source_identity,
                target,
                target_identity,
                replica,
                is_staged,
            });
        }
        self.state.volumes.discard_targets(one, &copies);
        let written = copies.iter().filter(|copy| !copy.is_staged);
        for MovedVolume { target, target_identity: identity, replica, .. } in written.cloned() {
            let replica = replica.zip(Some(AllocId(self.state.next_alloc)));
            let copy = InactiveCopy {
                identity,
                status: InactiveStatus::Incomplete(one.id),
                replica,
                stamp: None,
            };
            self.state.volumes.inactive.insert((to.clone(), target), copy);
        }
        one.copies = copies;
        Ok(())
    }

    /// Makes the new copies the current ones, and the old ones outdated.
    pub(super) fn switch_copies(&mut self, one: &VolumeMove) -> Result<(), String> {
        let from = &one.order.from;
        let to = &one.order.to;
        let table = &mut self.state.volumes;
        // All are checked before any is changed, so that a refusal changes nothing.
        for copy in &one.copies {
            let (id, old) = CopyId::parse(&copy.source, from);
            let known = table.get(&id).and_then(|volume| volume.copies.get(&old));
            let is_same = known.is_some_and(|it| !it.is_replaced_by(&copy.source_identity));
            let has_target = table.inactive_copy(to, &copy.target).is_some_and(|target| {
                if copy.is_staged {
                    matches!(target.status, InactiveStatus::Outdated { .. })
                        && target.identity == copy.target_identity
                } else {
                    target.status == InactiveStatus::Incomplete(one.id)
                }
            });
            // Anonymous volumes are no members, and have no record to compare with.
            let has_source = is_same || !one.members.volumes.contains(&copy.source);
            if !has_target || !has_source {
                // The last pass has compared other copies than those that would be switched.
                return Err(format!("volume {} was replaced during the move", copy.source.name));
            }
        }
        for copy in &one.copies {
            self.work.add_each(table.inactive.len(), cost::SCAN);
            table.inactive.remove(&(to.clone(), copy.target.clone()));
            table.mark_outdated(one, copy, self.stamp.at, AllocId(self.state.next_alloc));
            let (id, old) = CopyId::parse(&copy.source, from);
            let (_, new) = CopyId::parse(&copy.target, to);
            let Some(known) = table.copy_mut(&id, &old).cloned() else { continue };
            let identity = copy.target_identity.clone();
            *table.add_copy(&id, &one.order.project, &new) =
                VolumeCopy { identity, seen: self.stamp.index, mark: None, ..known };
            table.get_mut(&id).into_iter().for_each(|volume| volume.reassign(&old, &new, |_| true));
            table.remove_copy(&id, &old);
        }
        table.changed = self.stamp.index;
        self.move_dropped_volumes(one, from, to);
        for (id, index) in &one.members.replicas {
            let Ok(mut job) = self.require_job(id) else { continue };
            self.work.add(cost::JOB);
            let nodes = job.homes.get_mut(index).into_iter().chain(job.volume_nodes.get_mut(index));
            nodes.filter(|node| *node == from).for_each(|node| *node = to.clone());
            job.move_data_home(*index, to);
            self.state.put_job(id.clone(), Arc::new(job));
        }
        Ok(())
    }

    /// Whether a listed volume without a record is an inactive copy, also on the disk of a node
    /// that had another name. The duplicate of an outdated one gets its record here.
    pub(in crate::volumes) fn is_inactive(
        &mut self,
        node: &NodeName,
        listed: &FoundVolume,
    ) -> bool {
        let key = (node.clone(), listed.id.copy(listed.number));
        let all = &mut self.state.volumes.inactive;
        let nodes = &self.state.nodes;
        if let Some(known) = all.get(&key).filter(|it| !it.identity.differs_from(&listed.identity))
        {
            let found = listed.stamp.as_ref().and_then(FoundStamp::stamp);
            let stamps = found.zip(known.stamp.as_deref());
            let was_used = matches!(known.status, InactiveStatus::Outdated { .. })
                && stamps.is_some_and(|(found, left)| found.has_branched_off(left.stamp()));
            if was_used {
                all.remove(&key);
            }
            return !was_used;
        }
        all.remove(&key);
        self.work.add_each(all.len(), cost::SCAN);
        let same = all.iter().find(|((_, id), known)| {
            *id == key.1 && known.identity.is_assigned() && known.identity == listed.identity
        });
        let Some((former, known)) = same.map(|(at, known)| (at.clone(), known.clone())) else {
            return false;
        };
        if !nodes.contains_key(&former.0) {
            all.remove(&former);
            all.insert(key, known);
        } else if self.state.has(Rule::CopyHistory)
            && self.state.volumes.outdated_copy(&former.0, &former.1).is_some()
        {
            self.record_duplicate(node, listed);
        }
        true
    }

    /// Without a record, a replica could take the duplicate for a new copy. It is not inactive
    /// either, since it may have been written to and must not expire, so it awaits a choice.
    fn record_duplicate(&mut self, node: &NodeName, listed: &FoundVolume) {
        let copy = CopyId { node: node.clone(), number: listed.number };
        let record = VolumeCopy {
            status: CopyStatus::Present,
            identity: listed.identity.clone(),
            origin: self.origin_now(CopyOriginKind::Found),
            has_returned: true,
            // The current copy may continue the series of backups that has this identity.
            own_series: listed.identity.id().map(|own| format!("{own}-{:x}", self.stamp.index)),
            size: listed.size,
            seen: self.stamp.index,
            ..VolumeCopy::default()
        };
        *self.state.volumes.add_copy(&listed.id, &listed.project, &copy) = record;
        self.emit_volume(&listed.id, &copy, VolumeEvent::Found);
    }
}

impl VolumeTable {
    /// Also lets the copies that earlier moves have left depend on the new one.
    fn mark_outdated(
        &mut self,
        one: &VolumeMove,
        moved: &MovedVolume,
        since: Timestamp,
        last: AllocId,
    ) {
        let MoveOrder { from, to, .. } = &one.order;
        let named = one.recorded(moved);
        let outdated = |since, is_partial| InactiveStatus::Outdated {
            is_partial,
            since,
            node: to.clone(),
            volume: named.target.clone(),
            current: named.target_identity.clone(),
        };
        for (key, mut known) in self.inactive.clone() {
            if let InactiveStatus::Outdated { since, node, volume, current, is_partial } =
                &known.status
                && (node, volume, current) == (from, &moved.source, &moved.source_identity)
            {
                known.status = outdated(*since, *is_partial);
            }
            // It must not hide the volumes that its replica brings along.
            known.replica.take_if(|(own, _)| key.0 == *to && Some(&*own) == moved.replica.as_ref());
            if self.inactive.get(&key) != Some(&known) {
                self.inactive.insert(key, known);
            }
        }
        let (id, source) = CopyId::parse(&moved.source, from);
        let old = InactiveCopy {
            stamp: self.get(&id).and_then(|volume| volume.copies.get(&source)?.stamp.clone()),
            identity: moved.source_identity.clone(),
            status: outdated(since, false),
            replica: moved.replica.clone().zip(Some(last)),
        };
        self.inactive.insert((from.clone(), moved.source.clone()), old);
    }
}
