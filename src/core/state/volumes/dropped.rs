//! The volumes with data that a version of their job has replaced by empty storage.
//!
//! They are recorded when the version is created, which every way to change a job does. The record
//! outlasts later versions and the job itself, and ends when the volume is removed or used again.
//! `mounts` finds them, and `renames` those of a job that had another name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::mounts::MountStorage;
use super::renames::Similarity;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::volumes::moves::VolumeMove;
use crate::model::volumes::volume::{VolumeGrant, VolumeId};
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::machine::table::Table;
use crate::state::{ApplyContext, Job, State};

/// Nodes in one message.
const NODES_LISTED: usize = 5;

/// A volume with data, and what its job has in its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedVolume {
    /// A named or an anonymous volume.
    pub old: MountStorage,
    pub new: MountStorage,
    /// False if the cluster can't know the contents of the new storage.
    pub(super) is_known_empty: bool,
    /// The replicas whose anonymous volume was not removed yet, each with the node that has that.
    pub(super) replicas: BTreeMap<u32, NodeName>,
    /// The job that had the old volume, if this one seems to continue it under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former_job: Option<JobId>,
    /// The evidence for `former_job`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) similarity: Option<Similarity>,
}

impl DroppedVolume {
    /// Whether both are guesses at the volume that one new volume replaces.
    pub(super) fn is_alternative_to(&self, other: &Self) -> bool {
        self.former_job.is_some()
            && other.former_job.is_some()
            && self.new == other.new
            && self.old != other.old
    }
}

/// A dropped volume, with the nodes that have its data now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnusedData {
    pub volume: DroppedVolume,
    pub nodes: Vec<NodeName>,
    /// The volumes that are as likely to be the replaced one.
    pub alternatives: Vec<MountStorage>,
}

impl UnusedData {
    /// Whether a volume of processes and one of containers have the same name.
    pub fn is_name_shared(&self) -> bool {
        matches!(
            (&self.volume.old, &self.volume.new),
            (MountStorage::Named(old), MountStorage::Named(new)) if old.name == new.name
        )
    }

    fn in_words(&self, storage: &MountStorage) -> String {
        match storage {
            MountStorage::Named(id) if self.is_name_shared() => {
                let runtime = if id.is_process { "processes" } else { "containers" };
                format!("volume {} of {runtime}", id.name)
            }
            MountStorage::Named(id) => format!("volume {}", id.name),
            MountStorage::Driver(name) => format!("volume {name} with a driver"),
            MountStorage::Anonymous(path) => format!("the anonymous volume at {path}"),
            MountStorage::HostPath(path) => format!("the host path {path}"),
            MountStorage::Temporary(path) => format!("temporary storage at {path}"),
        }
    }
}

impl fmt::Display for UnusedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let starts = if self.volume.is_known_empty { "starts" } else { "may start" };
        let new = self.in_words(&self.volume.new);
        if !self.alternatives.is_empty() {
            let all = std::iter::once(&self.volume.old).chain(&self.alternatives);
            let all = Vec::from_iter(all.map(|old| self.in_words(old))).join(" or ");
            return write!(f, "{new} {starts} empty, and may replace {all}, which have data");
        }
        let nodes: Vec<_> = self.nodes.iter().take(NODES_LISTED).map(NodeName::as_str).collect();
        write!(f, "{} on {}", self.in_words(&self.volume.old), nodes.join(", "))?;
        if self.nodes.len() > NODES_LISTED {
            write!(f, " and {} more", self.nodes.len() - NODES_LISTED)?;
        }
        write!(f, " has data, but is replaced by {new}, which {starts} empty")
    }
}

/// The dropped volumes of each job that has any.
#[derive(Debug, Clone, Default)]
pub(crate) struct DroppedVolumeTable {
    all: OrdMap<JobId, Vec<DroppedVolume>>,
}

impl DroppedVolumeTable {
    pub(super) fn of(&self, id: &JobId) -> &[DroppedVolume] {
        self.all.get(id).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn set(&mut self, id: &JobId, volumes: Vec<DroppedVolume>) {
        if volumes.is_empty() {
            self.all.remove(id);
        } else {
            self.all.insert(id.clone(), volumes);
        }
    }
}

impl Table for DroppedVolumeTable {
    type Row = (JobId, Vec<DroppedVolume>);

    fn rows(&self) -> impl Iterator<Item = Self::Row> {
        self.all.iter().map(|(id, volumes)| (id.clone(), volumes.clone()))
    }

    fn put_row(&mut self, (id, volumes): Self::Row) {
        self.all.insert(id, volumes);
    }

    fn remove_project(&mut self, project: &ProjectName) {
        for id in self.all.clone().keys().filter(|id| id.project == *project) {
            self.all.remove(id);
        }
    }
}

impl State {
    /// The jobs that have dropped a volume, also purged ones.
    pub fn jobs_with_dropped_volumes(&self) -> impl Iterator<Item = &JobId> {
        self.dropped_volumes.all.keys()
    }

    /// The data that a job has left, and that no other service works with.
    pub fn unused_data(&self, id: &JobId) -> Vec<UnusedData> {
        let unused = self.dropped_volumes.of(id).iter().filter(|one| match &one.old {
            MountStorage::Named(volume) => self.writing_services(volume).is_empty(),
            _ => true,
        });
        self.with_alternatives(id, unused.cloned().collect())
    }

    /// The volumes that still have data, with one entry for those of which only one was replaced.
    pub(super) fn with_alternatives(
        &self,
        id: &JobId,
        volumes: Vec<DroppedVolume>,
    ) -> Vec<UnusedData> {
        let mut all: Vec<UnusedData> = Vec::new();
        for data in volumes.into_iter().filter_map(|one| self.with_nodes(id, one)) {
            match all.iter_mut().find(|first| first.volume.is_alternative_to(&data.volume)) {
                Some(first) => first.alternatives.push(data.volume.old),
                None => all.push(data),
            }
        }
        all
    }

    /// The data that a job would leave if this became its next version.
    pub fn data_left_by(&self, spec: &JobSpec) -> Vec<UnusedData> {
        let id = spec.id();
        let dropped = self.find_dropped(self.job(&id).map(|job| &**job), spec);
        dropped.into_iter().filter_map(|one| self.with_nodes(&id, one)).collect()
    }

    /// The node with the anonymous volume that a replica had at a path, if its job has dropped that.
    pub fn dropped_volume_node(&self, id: &JobId, replica: u32, target: &str) -> Option<&NodeName> {
        let old = MountStorage::Anonymous(target.to_owned());
        self.dropped_volumes.of(id).iter().find(|one| one.old == old)?.replicas.get(&replica)
    }

    fn with_nodes(&self, id: &JobId, volume: DroppedVolume) -> Option<UnusedData> {
        let nodes = self.nodes_with_storage(id, &volume.old, &volume.replicas);
        if nodes.is_empty() {
            return None;
        }
        let nodes = nodes.into_iter().cloned().collect();
        Some(UnusedData { volume, nodes, alternatives: Vec::new() })
    }

    /// The nodes that have the data of a job's volume, or may have it since they are not connected.
    pub(super) fn nodes_with_storage(
        &self,
        id: &JobId,
        storage: &MountStorage,
        replicas: &BTreeMap<u32, NodeName>,
    ) -> BTreeSet<&NodeName> {
        match storage {
            MountStorage::Named(name) => {
                let Some(volume) = self.volumes.get(name) else { return BTreeSet::new() };
                let copies = volume.copies_with_data();
                let present = copies.filter(|copy| !self.copy_status(volume, copy).is_gone());
                present.map(|copy| &copy.node).collect()
            }
            MountStorage::Anonymous(_) if self.job(id).is_some_and(|job| !job.purged) => replicas
                .values()
                .filter_map(|node| self.node(node))
                .map(|node| &node.name)
                .collect(),
            _ => BTreeSet::new(),
        }
    }

    pub(super) fn writing_services(&self, id: &VolumeId) -> Vec<&JobId> {
        let users = self.volumes.get(id).into_iter().flat_map(|volume| &volume.users);
        let services = users.filter(|(_, user)| user.is_service);
        let writes = |job: &Job| {
            job.active()
                && !job.is_switched_off()
                && self.volume_uses(job.spec()).iter().any(|one| one.id == *id && one.writes)
        };
        let jobs = services.map(|(job, _)| job);
        jobs.filter(|job| self.job(job).is_some_and(|job| writes(job))).collect()
    }
}

impl ApplyContext<'_> {
    /// Follows a job's next version. `job` does not have that yet, and is none for a new job.
    pub(crate) fn record_dropped_volumes(&mut self, job: Option<&Job>, spec: &JobSpec) {
        if !self.state.has(Rule::DroppedVolumes) {
            return;
        }
        let id = spec.id();
        if job.is_none_or(|job| job.purged) && spec.named_volumes().next().is_some() {
            self.work.add_each(self.state.volumes.all.len(), cost::LOOKUP);
        }
        self.work.add_each(spec.named_volumes().count(), cost::ROW);
        let mut dropped = self.state.find_dropped(job, spec);
        if dropped.is_empty() {
            dropped = self.renamed_volumes(spec);
        }
        if dropped.is_empty() && self.state.dropped_volumes.of(&id).is_empty() {
            return;
        }
        self.prune_dropped_volumes();
        let mounts = self.state.storage_mounts(job, spec);
        let mut own = self.state.dropped_volumes.of(&id).to_vec();
        self.work.add_each(own.len() * (mounts.len() + dropped.len()), cost::SCAN);
        own.retain(|earlier| {
            mounts.iter().all(|mount| mount.storage != earlier.old)
                && dropped.iter().all(|one| one.old != earlier.old)
        });
        own.extend(dropped);
        self.state.dropped_volumes.set(&id, own);
    }

    /// Ends the records of a volume on which a task starts to write. The runs of a job that had the
    /// volume before don't count, since they may be its backups.
    pub(super) fn record_reuse(&mut self, alloc: &Allocation, spec: &JobSpec, grant: &VolumeGrant) {
        if self.state.dropped_volumes.all.is_empty() || !grant.writes {
            return;
        }
        let volume = self.state.volumes.get(&grant.id);
        let is_new_user = volume.is_some_and(|volume| !volume.users.contains_key(&alloc.job));
        let is_service = matches!(spec.kind, JobKind::Service { .. });
        // A replica that its deployment has not replaced yet can still restart.
        let is_current =
            self.state.job(&alloc.job).is_some_and(|job| job.runs_current(alloc.version));
        if is_current && (is_service || is_new_user) {
            let used = MountStorage::Named(grant.id.clone());
            self.retain_dropped_volumes(|_, _, one| one.old != used);
        }
    }

    /// An operator has removed the anonymous volume that a replica had at a path.
    pub(super) fn record_anonymous_removal(&mut self, job: &JobId, replica: u32, target: &str) {
        let removed = MountStorage::Anonymous(target.to_owned());
        let mut own = self.state.dropped_volumes.of(job).to_vec();
        for one in own.iter_mut().filter(|one| one.old == removed) {
            one.replicas.remove(&replica);
        }
        self.state.dropped_volumes.set(job, own);
    }

    /// Follows the anonymous volumes that a move, or its undoing, has taken to another node.
    pub(super) fn move_dropped_volumes(
        &mut self,
        moved: &VolumeMove,
        from: &NodeName,
        to: &NodeName,
    ) {
        for (job, replica) in moved.copies.iter().filter_map(|copy| copy.replica.as_ref()) {
            let mut own = self.state.dropped_volumes.of(job).to_vec();
            for node in own.iter_mut().filter_map(|one| one.replicas.get_mut(replica)) {
                if node == from {
                    node.clone_from(to);
                }
            }
            self.state.dropped_volumes.set(job, own);
        }
    }

    /// Forgets the volumes that were removed. One that is only missing may return.
    pub(super) fn prune_dropped_volumes(&mut self) {
        self.retain_dropped_volumes(|state, id, one| match &one.old {
            MountStorage::Named(volume) => state.volumes.get(volume).is_some(),
            // A purge ends the warnings of a job.
            _ => !one.replicas.is_empty() && state.job(id).is_some_and(|job| !job.purged),
        });
    }

    fn retain_dropped_volumes(&mut self, keep: impl Fn(&State, &JobId, &DroppedVolume) -> bool) {
        let all = self.state.dropped_volumes.all.clone();
        for (id, own) in &all {
            self.work.add_each(own.len(), cost::LOOKUP);
            if own.iter().any(|one| !keep(self.state, id, one)) {
                self.work.add(cost::ROW);
                let kept = own.iter().filter(|one| keep(self.state, id, one)).cloned().collect();
                self.state.dropped_volumes.set(id, kept);
            }
        }
    }
}
