//! The commands for volumes: what a node has listed, and what an operator has done.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::copies::HandoverTarget;
use super::history::{CopyEnd, CopyOriginKind};
use super::stamps::import::ListedMark;
use super::table::{CopyId, CopyStatus, RecordOrigin, VolumeCopy};
use super::{CopyChoice, MoveChange, MoveStep, OperationChange};
use crate::model::backups::CopyBackup;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::{VolumeEvent, VolumeId, VolumeIdentity};
use crate::state::format::{FORMAT_MIN, Rule};
use crate::state::machine::cost;
use crate::state::machine::table::Change;
use crate::state::{ApplyContext, Command, Event, Rejected, RejectedCode, Reply, State};

/// A change of the records of volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeChange {
    /// A node has listed its volumes.
    Listed(VolumeListing),
    /// An operator has restored a copy. It takes the place of one that is gone.
    Restored { node: NodeName, volume: FoundVolume },
    /// An operator has removed a copy.
    Removed { id: VolumeId, copy: CopyId },
    /// An operator gives up the data of copies that are gone.
    Reset { id: VolumeId, copies: Vec<CopyId> },
    /// A move to another node.
    Move(MoveChange),
    /// Like `Restored`, in place of the copy that the backup was made of.
    RestoredFrom { node: NodeName, volume: FoundVolume, backup: CopyBackup },
    /// An operator has chosen the copies on a node.
    Chosen(CopyChoice),
    /// An operator has removed the anonymous volume that a replica had at a path; only in format 5.
    AnonymousRemoved { job: JobId, replica: u32, target: String },
    /// An operator confirms that each node which a recovery may have forgotten is connected.
    NodesConfirmed,
    /// A restore, an upload, a removal or a recovery that is a record.
    Operation(OperationChange),
    /// An operator accepts what a host path has in place of its data.
    HostPathReset { node: NodeName, path: String },
    /// An operator gives up an anonymous volume that is gone.
    AnonymousReset { node: NodeName, mount: super::AnonymousMount },
}

/// The volumes of a node at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeListing {
    pub node: NodeName,
    pub agent_id: u64,
    /// A log index from before that moment.
    pub since: u64,
    /// Whether it has all volumes of containers.
    pub has_containers: bool,
    /// Whether it has all volumes of processes.
    pub has_processes: bool,
    pub volumes: Vec<FoundVolume>,
    /// The host paths and anonymous volumes whose stamps it has read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<(String, FoundStamp)>,
}

/// A copy on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundVolume {
    pub id: VolumeId,
    pub number: u32,
    /// Its project, if it has no record yet.
    pub project: ProjectName,
    pub identity: VolumeIdentity,
    pub size: Option<u64>,
    pub has_driver: bool,
    /// The target of a move whose outcome the state may lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_to: Option<HandoverTarget>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<ListedMark>,
    /// None if the agent has not read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<FoundStamp>,
}

impl From<VolumeChange> for Command {
    fn from(change: VolumeChange) -> Self {
        Self::ChangeVolumes(Box::new(change))
    }
}

impl Change for VolumeChange {
    fn name(&self) -> &'static str {
        match self {
            Self::Listed(_) => "list_volumes",
            Self::Restored { .. } | Self::RestoredFrom { .. } => "restore_volume",
            Self::Removed { .. } | Self::AnonymousRemoved { .. } => "remove_volume",
            Self::Reset { .. } | Self::HostPathReset { .. } | Self::AnonymousReset { .. } => {
                "reset_volume"
            }
            Self::Move(_) => "move_volume",
            Self::Chosen(_) => "use_volume",
            Self::NodesConfirmed => "confirm_nodes",
            Self::Operation(_) => "volume_operation",
        }
    }

    fn format(&self) -> u32 {
        match self {
            Self::Move(MoveChange::Step { step: MoveStep::StampedSwitch(..), .. }) => {
                Rule::DataStamps.format()
            }
            Self::HostPathReset { .. } | Self::AnonymousReset { .. } => Rule::DataStamps.format(),
            _ => FORMAT_MIN,
        }
    }

    fn base_work(&self, state: &State) -> u64 {
        let rows = |id: &VolumeId| state.volumes.get(id).map_or(0, |one| one.copies.len()) as u64;
        let work = |id: &VolumeId| cost::ALLOCATION + rows(id) * cost::LOOKUP;
        match self {
            Self::Listed(listing) => {
                let known = state.volumes.on(&listing.node).map(|(id, _)| work(id));
                known.chain(listing.volumes.iter().map(|found| work(&found.id))).sum()
            }
            Self::Restored { volume: FoundVolume { id, .. }, .. }
            | Self::RestoredFrom { volume: FoundVolume { id, .. }, .. }
            | Self::Removed { id, .. } => work(id),
            Self::Reset { id, copies } => work(id) * copies.len() as u64,
            Self::Move(_) | Self::HostPathReset { .. } | Self::AnonymousReset { .. } => {
                cost::ALLOCATION
            }
            Self::Chosen(choice) => choice.by_volume().keys().map(work).sum(),
            Self::AnonymousRemoved { .. } | Self::NodesConfirmed => cost::ROW,
            Self::Operation(change) => change.work(state),
        }
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        match self {
            Self::Listed(listing) => return context.record_listing(listing),
            Self::Restored { node, volume } => {
                context.record_restore(node, volume, None, None);
                context.renew_volume_grants(node);
            }
            Self::RestoredFrom { node, volume, backup } => {
                context.record_restore(node, volume, Some(backup), None);
                context.renew_volume_grants(node);
            }
            Self::Operation(change) => return context.change_operation(change),
            Self::Move(change) => return context.change_move(change),
            Self::Chosen(choice) => context.choose_copies(choice)?,
            Self::AnonymousRemoved { job, replica, target } => {
                context.record_anonymous_removal(job, *replica, target);
            }
            Self::Removed { id, copy } => {
                context.state.check_removal(&copy.node, &id.copy(copy.number))?;
                context.remove_copy(id, copy);
            }
            Self::NodesConfirmed => context.confirm_nodes(),
            Self::HostPathReset { node, path } => context.reset_host_path(node, path)?,
            Self::AnonymousReset { node, mount } => context.reset_anonymous(node, mount)?,
            Self::Reset { id, copies } => {
                context.state.check_reset(id, copies)?;
                for copy in copies {
                    context.reset_copy(id, copy);
                    context.record_consent(id, copy);
                }
            }
        }
        context.prune_dropped_volumes();
        context.state.volumes.changed = context.stamp.index;
        Ok(Reply::Done)
    }
}

impl State {
    /// The copies of a volume that are gone, or whose node was removed.
    pub fn lost_copies(&self, id: &VolumeId) -> Vec<CopyId> {
        let copies = self.volumes.get(id).into_iter().flat_map(|volume| &volume.copies);
        let lost = copies.filter(|(id, copy)| copy.is_gone() || self.node(&id.node).is_none());
        lost.map(|(id, _)| id.clone()).collect()
    }

    /// The lost copy whose disk a node has listed as `id`. Only an assigned identity shows that.
    fn lost_twin(&self, id: &CopyId, listed: &FoundVolume) -> Option<CopyId> {
        let mut twins = self.volumes.twins(&listed.id, id, &listed.identity);
        let (first, _) = twins.next()?;
        if self.has(Rule::CopyHistory) && twins.next().is_some() {
            // It may be the disk of either, and one of them may be an old duplicate.
            return None;
        }
        self.lost_copies(&listed.id).contains(first).then(|| first.clone())
    }

    /// Only what is known to be gone can be given up.
    fn check_reset(&self, id: &VolumeId, copies: &[CopyId]) -> Result<(), Rejected> {
        let volume = self.volumes.get(id).ok_or_else(|| Rejected::not_found("volume", &id.name))?;
        copies
            .iter()
            .try_for_each(|copy| self.check_unfenced(&copy.node, &id.copy(copy.number)))?;
        let lost = self.lost_copies(id);
        let Some(copy) = copies.iter().find(|copy| !lost.contains(copy)) else { return Ok(()) };
        let name = id.copy_name(copy.number);
        let node = &copy.node;
        if !volume.copies.contains_key(copy) {
            return Err(Rejected::not_found("volume", format!("{name} on {node}")));
        }
        let message = if self.is_unreachable(volume, copy) {
            format!(
                "volume {name} may still be on {node}, which is not connected; if that node is gone \
                 for good, first: orch node remove {node}"
            )
        } else {
            format!(
                "volume {name} is not missing on {node}; to delete its data: orch volume rm {name} \
                 --node {node}"
            )
        };
        Err(Rejected::new(RejectedCode::Conflict, message))
    }

    /// Whether a listing would change anything, or has to be repeated.
    pub fn is_changed_by(&self, listing: &VolumeListing) -> bool {
        let mut copy = self.clone();
        let stamp = copy.stamp();
        let mut context = ApplyContext::new(&mut copy, stamp);
        let has_events = context.record_listing(listing).is_err() || context.events_so_far() > 0;
        let [before, after] =
            [self, &copy].map(|state| Vec::from_iter(state.volumes.on(&listing.node)));
        has_events
            || before != after
            || self.stamped_mounts_on(&listing.node).ne(copy.stamped_mounts_on(&listing.node))
            || self
                .volumes
                .unlisted_ends_on(&listing.node)
                .ne(copy.volumes.unlisted_ends_on(&listing.node))
            || self.volumes.inactive != copy.volumes.inactive
            || self.volumes.former != copy.volumes.former
            || self.volumes.awaited.contains(&listing.node)
    }
}

impl ApplyContext<'_> {
    pub(super) fn emit_volume(&mut self, id: &VolumeId, copy: &CopyId, change: VolumeEvent) {
        let project = self.state.volumes.get(id).map(|volume| volume.project.clone());
        let name = id.copy_name(copy.number);
        self.emit(Event::VolumeChanged { project, name, node: copy.node.clone(), change });
    }

    fn record_listing(&mut self, listing: &VolumeListing) -> Result<Reply, Rejected> {
        let node = &listing.node;
        let is_current = self.state.node(node).is_some_and(|one| one.agent_id == listing.agent_id);
        if !is_current || listing.since < self.state.volumes.changed {
            // The listing is another agent's, or could undo a restore, a removal or a move.
            let message = format!("the volumes of {node} have changed since they were listed");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        let origin = match (
            self.state.volumes.awaited.contains(node),
            &self.state.volumes.former_clusters[..],
        ) {
            (false, _) => RecordOrigin::Placement,
            (true, []) => RecordOrigin::Upgrade,
            (true, _) => RecordOrigin::Snapshot,
        };
        let mut found: BTreeMap<_, _> =
            listing.volumes.iter().map(|one| ((one.id.clone(), one.number), one)).collect();
        let mut was_unlisted = self.confirm_former_copies(node);
        for (id, copy) in self.state.volumes.copies_on(node) {
            let known = self.state.volumes.get(&id).and_then(|volume| volume.copies.get(&copy));
            if known.is_some_and(|known| known.is_unlisted)
                && let Some(known) = self.state.volumes.copy_mut(&id, &copy)
            {
                known.is_unlisted = false;
                was_unlisted = true;
            }
            let is_complete =
                if id.is_process { listing.has_processes } else { listing.has_containers };
            match found.remove(&(id.clone(), copy.number)) {
                _ if self.state.volumes.is_being_changed(node, &id.copy(copy.number)) => {}
                Some(listed) if self.state.is_discarded(node, listed) => {}
                Some(listed) if listed.has_driver => self.record_driver(&id),
                Some(listed) => {
                    self.record_listed(&copy, listed, listing.agent_id);
                    self.record_handover(&copy, listed);
                }
                None if is_complete => self.record_absent(&id, &copy, listing.since),
                // An incomplete listing does not show that a copy is gone.
                None => {}
            }
        }
        for listed in found.into_values().filter(|listed| !listed.has_driver) {
            if self.state.volumes.is_being_changed(node, &listed.id.copy(listed.number))
                || self.is_inactive(node, listed)
            {
                // With a record, a replica could get this outdated or incomplete copy.
                continue;
            }
            let id = CopyId { node: node.clone(), number: listed.number };
            self.record_found(&id, listed, origin);
        }
        self.renew_volume_grants(node);
        self.observe_mounts(node, &listing.mounts);
        self.record_listed_ends(node, listing.since);
        let was_awaited = self.state.volumes.awaited.remove(node).is_some();
        if was_unlisted || (was_awaited && self.state.awaited_node(false).is_none()) {
            let change = VolumeEvent::Listed;
            self.emit(Event::VolumeChanged {
                project: None,
                name: String::new(),
                node: node.clone(),
                change,
            });
        }
        Ok(Reply::Done)
    }

    /// Records a listed copy that had no record.
    fn record_found(&mut self, id: &CopyId, listed: &FoundVolume, origin: RecordOrigin) {
        let former = self.state.volumes.find_former(id, listed).cloned();
        let lost = self.state.lost_twin(id, listed);
        let has_twin = self.state.has(Rule::CopyHistory)
            && self.state.volumes.twins(&listed.id, id, &listed.identity).next().is_some();
        // A restored or moved copy continues the series that began with this one's identity. In a
        // shared series, the backup of one copy could be restored as that of the other.
        let mut others = self.state.volumes.get(&listed.id).into_iter().flat_map(|it| &it.copies);
        let is_continued = self.state.has(Rule::CopyHistory)
            && others.any(|(_, other)| other.series() == listed.identity.id());
        let series = listed.identity.id().map(|own| format!("{own}-{:x}", self.stamp.index));
        let found = self.origin_now(CopyOriginKind::Found);
        let is_late = !has_twin && self.state.volumes.has_continued(&listed.id);
        let volume = self.state.volumes.record(&listed.id, &listed.project, origin);
        volume.has_driver = false;
        let is_cache = volume.is_cache();
        let copy = self.put_found(id, listed);
        copy.is_disposable = is_cache;
        copy.origin = found;
        copy.own_series = if has_twin || is_continued || former.is_some() { series } else { None };
        if let Some(former) = former {
            self.recognize_former(id, listed, former);
        } else if let Some(lost) = lost {
            self.recognize_disk(&listed.id, &lost, id);
        } else if is_late {
            self.mark_returned(&listed.id, id);
        }
        self.record_handover(id, listed);
        self.emit_volume(&listed.id, id, VolumeEvent::Found);
    }

    /// Records that a copy exists, whatever was known of it.
    fn put_found(&mut self, id: &CopyId, found: &FoundVolume) -> &mut VolumeCopy {
        self.state.volumes.add_copy(&found.id, &found.project, id);
        self.replace_mark(&found.id, id, found.mark);
        let copy = self.state.volumes.add_copy(&found.id, &found.project, id);
        copy.status = CopyStatus::Present;
        copy.identity = found.identity.clone();
        copy.size = found.size;
        copy.is_unrecovered = false;
        copy.seen = self.stamp.index;
        copy
    }

    /// Its data is not on the node, so that its replicas stay where they first ran, without checks.
    fn record_driver(&mut self, id: &VolumeId) {
        let Some(volume) = self.state.volumes.get_mut(id) else { return };
        volume.has_driver = true;
        volume.users.clear();
        for copy in volume.copies.keys().cloned().collect::<Vec<_>>() {
            self.state.volumes.remove_copy(id, &copy);
        }
    }

    fn record_listed(&mut self, id: &CopyId, listed: &FoundVolume, agent_id: u64) {
        let first = self.first_stamp();
        let Some(volume) = self.state.volumes.get_mut(&listed.id) else { return };
        let was_used = volume.is_assigned(id) || volume.origin == RecordOrigin::Upgrade;
        let Some(copy) = volume.copies.get_mut(id) else { return };
        let before = copy.status;
        let is_first = copy.identity.0.is_empty();
        copy.twin_removed_at = None;
        copy.record_mark(agent_id, listed);
        // A container keeps its directory when a disk is unmounted, whereas a process finds another.
        let is_wrong = |copy: &VolumeCopy| {
            copy.stamp_mismatch().is_some_and(|it| it.stamp().is_some() || listed.id.is_process)
        };
        let was_wrong = is_wrong(copy);
        let is_unread = copy.stamp.as_ref().is_none_or(|record| record.is_first());
        copy.record_stamp(listed, first);
        let must_stop = !was_wrong && is_wrong(copy);
        if copy.is_replaced_by(&listed.identity) {
            copy.status = CopyStatus::Replaced;
        } else if before != CopyStatus::New || was_used {
            copy.status = CopyStatus::Present;
            copy.size = listed.size.or(copy.size);
            if !listed.identity.0.is_empty() {
                copy.identity = listed.identity.clone();
            }
        }
        match (copy.status, before) {
            (CopyStatus::Replaced, CopyStatus::Present | CopyStatus::Missing) => {
                self.emit_volume(&listed.id, id, VolumeEvent::Missing);
            }
            (CopyStatus::Present, CopyStatus::Missing | CopyStatus::Replaced) => {
                self.emit_volume(&listed.id, id, VolumeEvent::Found);
            }
            _ => {}
        }
        if must_stop {
            // A reverted host may have started them before it reached a server.
            self.stop_holders(&listed.id, id);
        }
        self.recognize_known(id, listed, is_first);
        if is_unread {
            self.withhold_ancestors(id, listed);
        }
    }

    fn record_absent(&mut self, id: &VolumeId, copy: &CopyId, since: u64) {
        let Some(volume) = self.state.volumes.get(id) else { return };
        let Some(known) = volume.copies.get(copy) else { return };
        if known.seen > since {
            // The copy may have been created after the node made its listing.
            return;
        }
        let ready_since = self.state.node(&copy.node).map(|node| node.state_since);
        if known.twin_removed_at.is_some() && ready_since <= known.twin_removed_at {
            // The two agents share an engine. After a reconnect, a lost disk could be the reason.
            self.remove_record(id, copy, VolumeEvent::Removed);
        } else if !volume.is_kept(copy, known) || volume.is_scattered() {
            // No job depends on its data. An allocation that has it may still create it.
            if self.state.holders(id, copy).next().is_none() {
                self.state.volumes.remove_copy(id, copy);
            }
        } else if matches!(known.status, CopyStatus::Present | CopyStatus::Replaced)
            && let Some(known) = self.state.volumes.copy_mut(id, copy)
        {
            // The record stays, so that its jobs wait instead of starting empty.
            known.status = CopyStatus::Missing;
            self.emit_volume(id, copy, VolumeEvent::Missing);
        }
    }

    /// `instead_of` is the lost copy whose place it takes, if the caller has chosen one.
    pub(super) fn record_restore(
        &mut self,
        node: &NodeName,
        restored: &FoundVolume,
        from: Option<&CopyBackup>,
        instead_of: Option<&CopyId>,
    ) {
        let id = &restored.id;
        self.release_copy(node, id.copy(restored.number));
        let copy = CopyId { node: node.clone(), number: restored.number };
        let lost = self.state.lost_copies(id);
        self.remember_unreachable(id);
        if lost.contains(&copy) {
            self.remember_copy(id, &copy, CopyEnd::Replaced { by: node.clone() });
        }
        self.state.volumes.forget_former(id, &copy, &restored.identity);
        let origin = self.origin_now(from.map_or(CopyOriginKind::File, |from| {
            CopyOriginKind::Backup { backup: from.backup.clone(), saved_at: from.at }
        }));
        let has_stamps = self.state.has(Rule::DataStamps);
        let volume = self.state.volumes.record(id, &restored.project, RecordOrigin::Placement);
        volume.end_upgrade();
        let is_spare = !lost.contains(&copy) && !volume.is_assigned(&copy);
        let saved = volume
            .copies
            .iter()
            .filter(|(_, one)| from.is_some_and(|from| one.series() == Some(&from.series)));
        // A copy that has returned shares its series until the next backup.
        let saved = saved.min_by_key(|(id, _)| has_stamps && !volume.is_assigned(id));
        let saved = saved.map(|(id, _)| id.clone());
        let rank = |one: &CopyId| {
            (Some(one) != saved.as_ref(), !volume.is_assigned(one), one.number != copy.number)
        };
        // A restore over a copy that is lost, or that a replica has, takes the place of no other.
        let replaced = match instead_of {
            _ if !is_spare => None,
            Some(lost) => Some(lost.clone()),
            None => lost.into_iter().min_by_key(rank),
        };
        // Only its ancestors would show reverted servers that it has taken the place of their copy.
        let former = volume.copies.get(replaced.as_ref().unwrap_or(&copy));
        let parent = former.and_then(VolumeCopy::recorded_stamp).cloned();
        let has_lost_writes = self.state.volumes.writes_lost_at.is_some();
        let known = self.put_found(&copy, restored);
        known.is_confirmed = has_lost_writes;
        known.is_restored = true;
        known.origin = origin;
        known.twin_removed_at = None;
        known.settle_return();
        known.settle_handover();
        // No two copies continue one series.
        let continues = saved.is_none() || saved == replaced || saved.as_ref() == Some(&copy);
        known.backup = if continues { from.cloned().map(Into::into) } else { None };
        known.is_disposable = false;
        self.record_consent(id, &copy);
        let written = restored.stamp.as_ref().and_then(FoundStamp::stamp);
        self.begin_branch(id, &copy, parent.as_ref(), written);
        self.emit_volume(id, &copy, VolumeEvent::Restored);
        if let Some(replaced) = replaced {
            self.replace_copy(id, &replaced, &copy);
        }
    }

    /// Accepts the volume that a node has in place of a copy, or else forgets the copy.
    fn reset_copy(&mut self, id: &VolumeId, copy: &CopyId) {
        let has_node = self.state.node(&copy.node).is_some();
        if let Some(known) = self.state.volumes.copy_mut(id, copy)
            && has_node
            && known.status == CopyStatus::Replaced
            && (known.is_rolled_back() || known.stamp_mismatch().is_some())
        {
            // It is the same volume, so it keeps its identity and its history.
            self.accept_files(id, copy);
            self.emit_volume(id, copy, VolumeEvent::Reset);
            self.renew_volume_grants(&copy.node);
            return;
        }
        let origin = self.origin_now(CopyOriginKind::Found);
        self.remember_copy(id, copy, CopyEnd::Reset);
        match self.state.volumes.copy_mut(id, copy) {
            Some(known) if has_node && known.status == CopyStatus::Replaced => {
                *known =
                    VolumeCopy { status: CopyStatus::Present, origin, ..VolumeCopy::default() };
                self.begin_branch(id, copy, None, None);
                self.emit_volume(id, copy, VolumeEvent::Reset);
                self.renew_volume_grants(&copy.node);
            }
            _ => self.remove_record(id, copy, VolumeEvent::Reset),
        }
    }

    /// Gives the replicas of a lost copy another.
    pub(super) fn replace_copy(&mut self, id: &VolumeId, lost: &CopyId, new: &CopyId) {
        self.remember_copy(id, lost, CopyEnd::Replaced { by: new.node.clone() });
        if let Some(volume) = self.state.volumes.get_mut(id) {
            volume.reassign(lost, new, |_| true);
            volume.origin = RecordOrigin::Placement;
        }
        self.stop_holders(id, lost);
        self.state.volumes.remove_copy(id, lost);
    }

    /// Records that an operator has removed a copy, also an inactive one.
    pub(super) fn remove_copy(&mut self, id: &VolumeId, copy: &CopyId) {
        self.release_copy(&copy.node, id.copy(copy.number));
        self.record_removal(id, copy);
    }

    fn record_removal(&mut self, id: &VolumeId, copy: &CopyId) {
        let known = self.state.volumes.get(id).and_then(|volume| volume.copies.get(copy));
        let Some(known) = known.cloned() else { return };
        let twins = self.state.volumes.twins(id, copy, &known.identity);
        let twins: Vec<_> = twins.map(|(twin, _)| twin.clone()).collect();
        if !self.state.has(Rule::CopyHistory) {
            return self.remove_with_twins(id, copy, if known.is_gone() { &[] } else { &twins });
        }
        if self.state.lost_copies(id).contains(copy) {
            // Only the record is removed, so the data may return.
            self.remember_copy(id, copy, CopyEnd::Removed);
        } else {
            self.state.volumes.forget_former(id, copy, &known.identity);
            twins.iter().for_each(|twin| self.doubt_twin(id, twin));
        }
        self.remove_record(id, copy, VolumeEvent::Removed);
    }

    /// Lets the next listing of its node show whether a copy was removed together with its twin.
    fn doubt_twin(&mut self, id: &VolumeId, twin: &CopyId) {
        let is_ready = self.state.node(&twin.node).is_some_and(|it| it.state == NodeState::Ready);
        if let Some(known) = self.state.volumes.copy_mut(id, twin)
            && is_ready
            && !known.is_gone()
        {
            known.twin_removed_at = Some(self.stamp.at);
            // After the event of the removal, the leader asks the nodes whose sizes it lacks.
            known.size = None;
        }
    }

    pub(crate) fn remove_record(&mut self, id: &VolumeId, copy: &CopyId, change: VolumeEvent) {
        let table = &self.state.volumes;
        let Some(known) = table.get(id).and_then(|volume| volume.copies.get(copy)) else { return };
        let has_twin = table.twins(id, copy, &known.identity).next().is_some();
        self.emit_volume(id, copy, change);
        self.stop_holders(id, copy);
        // While a twin is left, the data that a move has sent is not given up.
        if !has_twin && let Some(volume) = self.state.volumes.get_mut(id) {
            volume.give_up_target(copy);
        }
        self.state.volumes.remove_copy(id, copy);
    }
}
