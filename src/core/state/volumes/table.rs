//! The records of volumes, and their index by node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::copies::CopyHandover;
use super::history::{CopyOrigin, FormerCopy};
use super::operations::{OperationRecord, OperationTable};
use super::stamps::import::ReportedMark;
use crate::machine::table::CounterJump;
use crate::machine::time::{change_each, shift_all};
use crate::model::backups::{BackupItem, CopyBackup, SnapshotPlace};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::time::{TimeShift, Timestamp};
use crate::model::volumes::moves::{InactiveCopy, InactiveStatus, VolumeMove};
use crate::model::volumes::stamp::{DataStamp, StampRecord};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::replay::MountPurpose;
use crate::state::State;
use crate::state::machine::table::Table;

/// A named volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The project of its first job.
    pub project: ProjectName,
    pub copies: BTreeMap<CopyId, VolumeCopy>,
    /// The jobs that have mounted it, also purged ones.
    pub users: BTreeMap<JobId, VolumeUser>,
    /// An engine has it with a driver, which its jobs don't state. It then has no copies.
    pub(crate) has_driver: bool,
    pub(super) origin: RecordOrigin,
    /// Written only in format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) system_purpose: Option<(JobId, MountPurpose)>,
}

/// Where a record comes from, and so how far it can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RecordOrigin {
    /// This cluster has placed its replicas.
    Placement,
    /// It is older than format 4, so that each run may have made a copy.
    Upgrade,
    /// The snapshot of another cluster, or a recovery; other copies may have been used since.
    Snapshot,
}

/// Identifies a copy of a volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyId {
    pub node: NodeName,
    /// More than 0 for the further copies on a node of a volume with `per_replica`.
    pub number: u32,
}

impl CopyId {
    /// The volume and the copy that a node has under a name.
    pub fn parse(named: &VolumeId, node: &NodeName) -> (VolumeId, Self) {
        let (id, number) = VolumeId::of_copy(&named.name, named.is_process);
        (id, Self { node: node.clone(), number })
    }
}

/// The data of a volume on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeCopy {
    pub status: CopyStatus,
    pub identity: VolumeIdentity,
    /// Nothing depends on it: it is that of a cache, a system job or an ended preview, or was wiped.
    pub is_disposable: bool,
    /// An operator has restored it, and no replica has left it since.
    pub(super) is_restored: bool,
    pub last_write: Option<VolumeWrite>,
    /// None: it is older than format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<CopyOrigin>,
    /// It is back after its replicas have continued without it, and no operator has chosen since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_returned: bool,
    /// When a move left it behind, before a restore or recovery; see [`Volume::outdated_since`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) outdated_at: Option<Timestamp>,
    /// When a copy with its identity was removed on another node, whose engine may be this one's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin_removed_at: Option<Timestamp>,
    /// Its series in backups, if another copy had its identity first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) own_series: Option<String>,
    /// Bytes; only measured if there are several copies.
    pub size: Option<u64>,
    /// The log index at which it was last known to exist without a listing.
    pub(super) seen: u64,
    /// It has a further number only because an inactive copy had the first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_substitute: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Arc<CopyBackup>>,
    /// Its node was not ready in the recovered or restored state, and has not listed it since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_unlisted: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) handover: Option<CopyHandover>,
    /// An operator has chosen it, also for jobs that have had no copy yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_chosen: bool,
    /// An operator has chosen or restored it since writes were last lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_confirmed: bool,
    /// It stands for data that only a backup is known to have, until a recovery has written it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unrecovered: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) mark: Option<ReportedMark>,
    /// An operator has chosen, reset or restored it since a service last left its volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_agreed: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stamp: Option<Box<StampRecord>>,
    /// The number of the last move that has read it. Its agent remembers a move with that number, so
    /// a higher one there shows that the servers have gone back in time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_move: Option<u64>,
}

/// What is known of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyStatus {
    /// A replica was placed for it, and is not known to have started.
    #[default]
    New,
    Present,
    /// Its node no longer has it.
    Missing,
    /// Its node has another of the same name.
    Replaced,
}

/// When a replica mounted a copy for writing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeWrite {
    pub job: JobId,
    pub index: u32,
    pub at: Timestamp,
}

/// How a job last mounted a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUser {
    pub is_service: bool,
    pub writes: bool,
    pub is_disposable: bool,
    pub has_many_writers: bool,
    /// The copy of each replica.
    pub replicas: BTreeMap<u32, CopyId>,
    /// Written only in format 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) purpose: Option<MountPurpose>,
    /// The replicas that are holders of their copy: no other service has taken it from them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) turns: BTreeMap<u32, WriterTurn>,
    /// The services beside which it wrote to a copy before format 5, if they name it too.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sharers: BTreeSet<JobId>,
}

/// The last run of a replica of a service as the writer of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct WriterTurn {
    /// The copy that it ran on, which a move or a choice may have replaced since.
    pub(super) copy: CopyId,
    /// The copy had a database, or `writers: exclusive`.
    pub(super) has_database: bool,
}

impl VolumeUser {
    /// Whether a copy is that of one of its replicas.
    pub fn has(&self, copy: &CopyId) -> bool {
        self.replicas.values().any(|own| own == copy)
    }

    /// The copy of a replica. With `per_replica`, only the first of those that share one keeps it.
    pub fn copy_of(&self, slot: u32, is_per_replica: bool) -> Option<&CopyId> {
        let is_first = |own: &&CopyId| self.replicas.range(..slot).all(|(_, one)| one != *own);
        self.replicas.get(&slot).filter(|own| !is_per_replica || is_first(own))
    }
}

impl VolumeCopy {
    /// The series of its snapshots in backups. It begins with its ID, so that records from before
    /// its first backup know it too.
    pub fn series(&self) -> Option<&str> {
        let saved = self.backup.as_ref().map(|last| &*last.series);
        saved.or(self.own_series.as_deref()).or(self.identity.id())
    }

    /// The stamp that it should have, and that its snapshots get.
    pub fn recorded_stamp(&self) -> Option<&DataStamp> {
        self.stamp.as_deref().map(StampRecord::stamp)
    }

    /// Where a snapshot of its series is in its history.
    pub fn place_of(&self, saved_at: Timestamp, item: &BackupItem) -> SnapshotPlace {
        if let Some((record, saved)) = self.recorded_stamp().zip(item.stamp.as_deref())
            && record.has_parted_from(saved)
        {
            return if record.at < saved.at { SnapshotPlace::Ahead } else { SnapshotPlace::Undone };
        }
        // Only times tell apart the snapshots without a stamp, and those between two rises.
        let restored = self.backup.as_deref().filter(|last| last.is_restored);
        match restored.zip(self.origin.as_ref()) {
            Some((source, origin)) if source.at < saved_at && saved_at < origin.at => {
                SnapshotPlace::Undone
            }
            _ => SnapshotPlace::OnLine,
        }
    }

    /// The time of its last snapshot, if it is behind its record and older than that.
    pub fn newer_backup(&self) -> Option<Timestamp> {
        let (found, _) = self.stamp_gap()?;
        self.backup.as_ref().map(|last| last.at).filter(|at| found < *at)
    }

    /// Whether its node has reported that it is gone.
    pub fn is_gone(&self) -> bool {
        matches!(self.status, CopyStatus::Missing | CopyStatus::Replaced)
    }

    /// Whether the volume that its node has under its name is another.
    pub fn is_replaced_by(&self, found: &VolumeIdentity) -> bool {
        let is_checked = self.status != CopyStatus::New && !self.is_disposable;
        // If one that went had no identity, nothing shows that it is back.
        let lacks_writes = self.is_rolled_back() || self.stamp_mismatch().is_some();
        (is_checked && (self.identity.differs_from(found) || lacks_writes))
            || (self.is_gone() && self.identity.0.is_empty())
    }
}

impl Volume {
    /// Whether a copy is that of a replica.
    pub fn is_assigned(&self, copy: &CopyId) -> bool {
        self.users.values().any(|user| user.has(copy))
    }

    /// The copies that have data which has to be kept, or had it.
    pub fn kept_copies(&self) -> impl Iterator<Item = (&CopyId, &VolumeCopy)> {
        self.copies.iter().filter(|(id, copy)| self.is_kept(id, copy))
    }

    /// The kept copies, and the written ones if only system jobs have the volume, which bind nothing.
    pub(crate) fn copies_with_data(&self) -> impl Iterator<Item = &CopyId> {
        let all = self.copies.iter().filter(|(id, copy)| {
            self.is_kept(id, copy) || (self.users.is_empty() && copy.last_write.is_some())
        });
        all.map(|(id, _)| id)
    }

    pub(super) fn is_kept(&self, id: &CopyId, copy: &VolumeCopy) -> bool {
        !copy.is_disposable && (copy.status != CopyStatus::New || self.is_assigned(id))
    }

    /// A copy that a recovery has yet to write. Nothing shows which replica has had its data.
    pub(super) fn unrecovered_copy(&self) -> Option<&CopyId> {
        self.kept_copies().find(|(_, copy)| copy.is_unrecovered).map(|(id, _)| id)
    }

    /// Whether all its jobs call it disposable.
    pub(super) fn is_cache(&self) -> bool {
        !self.users.is_empty() && self.users.values().all(|user| user.is_disposable)
    }

    /// Whether the upgrade has found it on several nodes, and no service uses it.
    pub fn is_scattered(&self) -> bool {
        self.origin == RecordOrigin::Upgrade
            && !self.users.values().any(|user| user.is_service)
            && self.kept_copies().nth(1).is_some()
    }

    /// Makes sure that a copy which is added later does not count as one that the upgrade found.
    pub(super) fn end_upgrade(&mut self) {
        if self.origin == RecordOrigin::Upgrade && !self.is_scattered() {
            self.origin = RecordOrigin::Placement;
        }
    }

    /// Its copies on a node.
    pub fn on(&self, node: &NodeName) -> impl Iterator<Item = (&CopyId, &VolumeCopy)> + use<'_> {
        let id = |number| CopyId { node: node.clone(), number };
        self.copies.range(id(0)..=id(u32::MAX))
    }

    /// Takes a copy from all replicas that have it.
    pub(super) fn unassign(&mut self, copy: &CopyId) {
        self.users.values_mut().for_each(|user| user.replicas.retain(|_, own| own != copy));
    }

    /// Gives the replicas of these jobs that have one copy another.
    pub(super) fn reassign(&mut self, from: &CopyId, to: &CopyId, which: fn(&VolumeUser) -> bool) {
        let users = self.users.values_mut().filter(|user| which(user));
        let own = users.flat_map(|user| user.replicas.values_mut());
        own.filter(|own| *own == from).for_each(|own| *own = to.clone());
    }
}

/// All volumes.
#[derive(Debug, Clone, Default)]
pub struct VolumeTable {
    pub(super) all: OrdMap<VolumeId, Arc<Volume>>,
    /// The nodes that have not listed their volumes since an upgrade or a restore.
    pub(super) awaited: OrdSet<NodeName>,
    /// The nodes that have joined while a former copy could return, and have not listed their volumes.
    pub(super) joined: OrdSet<NodeName>,
    /// The clusters whose snapshots were restored, and whose label a copy may have; after a recovery
    /// also this one.
    pub(super) former_clusters: Vec<u64>,
    /// The log index at which an operator last changed a copy; older listings are void.
    pub(super) changed: u64,
    pub(super) writes_lost_at: Option<Timestamp>,
    /// No operator has confirmed since a recovery that all nodes with data are connected.
    pub(super) is_unconfirmed: bool,
    /// The volumes that have had no copy since the restore of another cluster's snapshot, with their
    /// jobs in that snapshot, until the same confirmation.
    pub(super) without_copy: OrdMap<VolumeId, BTreeSet<JobId>>,
    by_node: OrdSet<(NodeName, VolumeId)>,
    pub(super) moves: OrdMap<u64, Arc<VolumeMove>>,
    pub(super) last_move: u64,
    /// The moves that have `stopped_at`.
    pub(super) stopping: OrdSet<u64>,
    pub(super) inactive: OrdMap<(NodeName, VolumeId), InactiveCopy>,
    /// It also has volumes whose last copy was given up.
    pub(super) former: OrdMap<VolumeId, Arc<Vec<FormerCopy>>>,
    pub(super) operations: OperationTable,
    pub(super) mounts: OrdMap<(NodeName, String), super::MountRecord>,
    /// The log index at which a job's last writer on a node has ended, until that node is listed.
    pub(super) unlisted_ends: OrdMap<NodeName, BTreeMap<JobId, u64>>,
}

/// A row of a snapshot.
#[derive(Serialize, Deserialize)]
pub(crate) enum VolumeRow {
    Volume(VolumeId, Arc<Volume>),
    Awaited(NodeName),
    FormerCluster(u64),
    Changed(u64),
    Move(Arc<VolumeMove>),
    LastMove(u64),
    Inactive((NodeName, VolumeId), InactiveCopy),
    Former(VolumeId, Arc<Vec<FormerCopy>>),
    WritesLost(Timestamp),
    Unconfirmed,
    WithoutCopy(VolumeId, BTreeSet<JobId>),
    Operation(Arc<OperationRecord>),
    LastOperation(u64),
    Joined(NodeName),
    Mount((NodeName, String), super::MountRecord),
    UnlistedEnds(NodeName, BTreeMap<JobId, u64>),
}

impl VolumeTable {
    /// A volume.
    pub fn get(&self, id: &VolumeId) -> Option<&Volume> {
        self.all.get(id).map(Arc::as_ref)
    }

    /// All, by name.
    pub fn all(&self) -> impl Iterator<Item = (&VolumeId, &Volume)> {
        self.all.iter().map(|(id, volume)| (id, &**volume))
    }

    /// Whether a host path has a record.
    pub fn has_stamped_mounts(&self) -> bool {
        !self.mounts.is_empty()
    }

    /// Whether there is no record, and no copy that may return.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty() && self.former.is_empty()
    }

    /// The copies other than `copy` that have an assigned identity. Each is the same directory, if
    /// agents share an engine or a disk was moved, or else a duplicate that somebody has made.
    pub(super) fn twins<'t>(
        &'t self,
        id: &VolumeId,
        copy: &'t CopyId,
        identity: &'t VolumeIdentity,
    ) -> impl Iterator<Item = (&'t CopyId, &'t VolumeCopy)> + use<'t> {
        let copies = self.get(id).into_iter().flat_map(|volume| &volume.copies);
        copies.filter(move |(other, known)| {
            *other != copy && identity.is_assigned() && known.identity == *identity
        })
    }

    /// Those with a copy on a node.
    pub fn on<'t>(
        &'t self,
        node: &NodeName,
    ) -> impl Iterator<Item = (&'t VolumeId, &'t Volume)> + use<'t> {
        let node = node.clone();
        let first = (node.clone(), VolumeId { name: String::new(), is_process: false });
        let ids = self.by_node.range(first..).take_while(move |(other, _)| *other == node);
        ids.filter_map(|(_, id)| Some((id, self.get(id)?)))
    }

    /// The nodes that have not listed their volumes since an upgrade or a restore.
    pub fn awaited(&self) -> &OrdSet<NodeName> {
        &self.awaited
    }

    /// The clusters whose snapshots the state comes from; after a recovery also this one.
    pub fn former_clusters(&self) -> &[u64] {
        &self.former_clusters
    }

    /// Whether the state comes from a snapshot of that cluster.
    pub fn is_former_cluster(&self, cluster_id: u64) -> bool {
        self.former_clusters.contains(&cluster_id)
    }

    /// The moves that are active or kept, oldest first.
    pub fn moves(&self) -> impl DoubleEndedIterator<Item = &VolumeMove> {
        self.moves.values().map(Arc::as_ref)
    }

    pub fn get_move(&self, id: u64) -> Option<&VolumeMove> {
        self.moves.get(&id).map(Arc::as_ref)
    }

    pub(super) fn put_move(&mut self, one: impl Into<Arc<VolumeMove>>) {
        let one = one.into();
        match one.stopped_at {
            Some(_) => self.stopping.insert(one.id),
            None => self.stopping.remove(&one.id),
        };
        self.moves.insert(one.id, one);
    }

    /// The copies that moves write, or have left behind.
    pub fn inactive_copies(&self) -> impl Iterator<Item = (&NodeName, &VolumeId, &InactiveCopy)> {
        self.inactive.iter().map(|((node, id), copy)| (node, id, copy))
    }

    /// The one that a node has under a name.
    pub fn inactive_copy(&self, node: &NodeName, named: &VolumeId) -> Option<&InactiveCopy> {
        self.inactive.get(&(node.clone(), named.clone()))
    }

    /// The record of a volume, which is made if there is none.
    pub(super) fn record(
        &mut self,
        id: &VolumeId,
        project: &ProjectName,
        origin: RecordOrigin,
    ) -> &mut Volume {
        let new = || Volume {
            project: project.clone(),
            copies: BTreeMap::new(),
            users: BTreeMap::new(),
            has_driver: false,
            origin,
            system_purpose: None,
        };
        Arc::make_mut(self.all.entry(id.clone()).or_insert_with(|| Arc::new(new())))
    }

    pub(crate) fn get_mut(&mut self, id: &VolumeId) -> Option<&mut Volume> {
        self.all.get_mut(id).map(Arc::make_mut)
    }

    pub(super) fn copy_mut(&mut self, id: &VolumeId, copy: &CopyId) -> Option<&mut VolumeCopy> {
        self.get_mut(id)?.copies.get_mut(copy)
    }

    /// Unless the copy was replaced meanwhile, or is being.
    pub(crate) fn record_backup(&mut self, saved: &SavedCopy) {
        if self.is_being_changed(&saved.copy.node, &saved.volume.copy(saved.copy.number)) {
            return;
        }
        let known = self.copy_mut(&saved.volume, &saved.copy);
        if let Some(known) = known.filter(|known| !known.identity.differs_from(&saved.identity)) {
            known.backup = Some(saved.backup.clone().into());
        }
    }

    /// A copy, which is recorded if it is not yet.
    pub(super) fn add_copy(
        &mut self,
        id: &VolumeId,
        project: &ProjectName,
        copy: &CopyId,
    ) -> &mut VolumeCopy {
        self.without_copy.remove(id);
        self.by_node.insert((copy.node.clone(), id.clone()));
        self.record(id, project, RecordOrigin::Placement).copies.entry(copy.clone()).or_default()
    }

    /// Forgets a copy, and the volume with its last one.
    pub(super) fn remove_copy(&mut self, id: &VolumeId, copy: &CopyId) {
        let Some(volume) = self.all.get_mut(id).map(Arc::make_mut) else { return };
        volume.copies.remove(copy);
        volume.unassign(copy);
        if volume.on(&copy.node).next().is_none() {
            self.by_node.remove(&(copy.node.clone(), id.clone()));
        }
        if volume.copies.is_empty() && !volume.has_driver {
            self.all.remove(id);
        }
    }

    /// The copies on a node.
    pub(super) fn copies_on(&self, node: &NodeName) -> Vec<(VolumeId, CopyId)> {
        let each = self.on(node).flat_map(|(id, volume)| {
            volume.on(node).map(move |(copy, _)| (id.clone(), copy.clone()))
        });
        each.collect()
    }
}

impl Table for VolumeTable {
    type Row = VolumeRow;

    fn recover(&mut self, jump: CounterJump) {
        self.last_move += jump.large;
        self.operations.recover(jump);
    }

    fn rows(&self) -> impl Iterator<Item = VolumeRow> {
        let volumes = self.all.iter().map(|(id, one)| VolumeRow::Volume(id.clone(), one.clone()));
        volumes
            .chain(self.awaited.iter().cloned().map(VolumeRow::Awaited))
            .chain(self.former_clusters.iter().copied().map(VolumeRow::FormerCluster))
            .chain((self.changed > 0).then_some(VolumeRow::Changed(self.changed)))
            .chain(self.moves.values().cloned().map(VolumeRow::Move))
            .chain((self.last_move > 0).then_some(VolumeRow::LastMove(self.last_move)))
            .chain(
                self.inactive.iter().map(|(at, one)| VolumeRow::Inactive(at.clone(), one.clone())),
            )
            .chain(self.former.iter().map(|(id, all)| VolumeRow::Former(id.clone(), all.clone())))
            .chain(self.writes_lost_at.map(VolumeRow::WritesLost))
            .chain(self.is_unconfirmed.then_some(VolumeRow::Unconfirmed))
            .chain(
                self.without_copy
                    .iter()
                    .map(|(id, jobs)| VolumeRow::WithoutCopy(id.clone(), jobs.clone())),
            )
            .chain(self.operations.all.values().cloned().map(VolumeRow::Operation))
            .chain(
                (self.operations.last > 0)
                    .then_some(VolumeRow::LastOperation(self.operations.last)),
            )
            .chain(self.joined.iter().cloned().map(VolumeRow::Joined))
            .chain(self.mounts.clone().into_iter().map(|(at, it)| VolumeRow::Mount(at, it)))
            .chain(
                self.unlisted_ends
                    .clone()
                    .into_iter()
                    .map(|(node, jobs)| VolumeRow::UnlistedEnds(node, jobs)),
            )
    }

    fn put_row(&mut self, row: VolumeRow) {
        match row {
            VolumeRow::Volume(id, volume) => {
                self.by_node
                    .extend(volume.copies.keys().map(|copy| (copy.node.clone(), id.clone())));
                self.all.insert(id, volume);
            }
            VolumeRow::Awaited(node) => drop(self.awaited.insert(node)),
            VolumeRow::FormerCluster(id) => self.former_clusters.push(id),
            VolumeRow::Changed(index) => self.changed = index,
            VolumeRow::Move(one) => self.put_move(one),
            VolumeRow::LastMove(id) => self.last_move = id,
            VolumeRow::Inactive(key, copy) => drop(self.inactive.insert(key, copy)),
            VolumeRow::Former(id, all) => drop(self.former.insert(id, all)),
            VolumeRow::WritesLost(at) => self.writes_lost_at = Some(at),
            VolumeRow::Unconfirmed => self.is_unconfirmed = true,
            VolumeRow::WithoutCopy(id, jobs) => drop(self.without_copy.insert(id, jobs)),
            VolumeRow::Operation(one) => self.operations.put(one),
            VolumeRow::LastOperation(id) => self.operations.last = id,
            VolumeRow::Joined(node) => drop(self.joined.insert(node)),
            VolumeRow::Mount(key, record) => drop(self.mounts.insert(key, record)),
            VolumeRow::UnlistedEnds(node, jobs) => drop(self.unlisted_ends.insert(node, jobs)),
        }
    }

    fn shift_times(&mut self, by: &TimeShift) {
        let shift = |at: &mut Timestamp| at.0 = at.0.saturating_add_signed(by.of(*at));
        for (_, mut one) in self.moves.clone() {
            let VolumeMove { started_at, changed_at, stopped_at, .. } = Arc::make_mut(&mut one);
            [started_at, changed_at].into_iter().chain(stopped_at).for_each(shift);
            self.put_move(one);
        }
        for (key, mut copy) in self.inactive.clone() {
            if let InactiveStatus::Outdated { since, .. } = &mut copy.status {
                shift(since);
                self.inactive.insert(key, copy);
            }
        }
        shift_all(&mut self.writes_lost_at, by);
        self.operations.shift_times(by);
        change_each(&mut self.former, |all| {
            shift_all(Arc::make_mut(all).iter_mut().map(|former| &mut former.ended_at), by);
        });
        change_each(&mut self.all, |volume| {
            let copies = Arc::make_mut(volume).copies.values_mut();
            shift_all(copies.filter_map(|copy| copy.twin_removed_at.as_mut()), by);
        });
    }

    /// Its volumes stay.
    fn remove_project(&mut self, project: &ProjectName) {
        self.operations.remove_project(project);
        for one in self.moves.clone().values().filter(|one| one.order.project == *project) {
            self.discard_targets(one, &[]);
            self.moves.remove(&one.id);
            self.stopping.remove(&one.id);
        }
    }
}

impl State {
    /// The records of named volumes; empty below format 4.
    pub fn volumes(&self) -> &VolumeTable {
        &self.volumes
    }
}

/// A copy of a volume that is in the repository now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedCopy {
    pub volume: VolumeId,
    pub copy: CopyId,
    pub identity: VolumeIdentity,
    pub backup: CopyBackup,
}
