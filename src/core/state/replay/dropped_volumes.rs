//! The volumes with data that a version of their job has replaced by empty storage, as format 5
//! records them. Nothing reads those records, but a snapshot's digest and the counted work have them.
//!
//! A volume counts as replaced by what a version adds at its path, or else by a named volume at a new
//! path. A new job continues the one that has left with the highest [`Similarity`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::format::Rule;
use crate::limits::VOLUMES_MAX;
use crate::machine::cost;
use crate::machine::table::Table;
use crate::model::images::image::{normalized, repository};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::sources::source::ItemKey;
use crate::model::volumes::moves::VolumeMove;
use crate::model::volumes::volume::{VolumeGrant, VolumeId};
use crate::volumes::{
    AnonymousMount, CopyOriginKind, MountStorage, StorageMount, Volume, VolumeCopy,
};
use crate::{ApplyContext, Job, State};

/// A volume with data, and what its job has in its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DroppedVolume {
    /// A named or an anonymous volume.
    old: MountStorage,
    new: MountStorage,
    /// False if the cluster can't know the contents of the new storage.
    is_known_empty: bool,
    /// The replicas whose anonymous volume was not removed yet, each with the node that has that.
    replicas: BTreeMap<u32, NodeName>,
    /// The job that had the old volume, if this one seems to continue it under another name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former_job: Option<JobId>,
    /// The evidence for `former_job`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    similarity: Option<Similarity>,
}

impl DroppedVolume {
    /// Whether both are guesses at the volume that one new volume replaces.
    fn is_alternative_to(&self, other: &Self) -> bool {
        self.former_job.is_some()
            && other.former_job.is_some()
            && self.new == other.new
            && self.old != other.old
    }
}

/// The dropped volumes of each job that has any.
#[derive(Debug, Clone, Default)]
pub(crate) struct DroppedVolumeTable {
    all: OrdMap<JobId, Vec<DroppedVolume>>,
}

impl DroppedVolumeTable {
    fn of(&self, id: &JobId) -> &[DroppedVolume] {
        self.all.get(id).map(Vec::as_slice).unwrap_or_default()
    }

    fn set(&mut self, id: &JobId, volumes: Vec<DroppedVolume>) {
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

/// What a job keeps in a volume, apart from all names that a user chooses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MountPurpose {
    /// The repository of the task's image, or the program of a process.
    program: String,
    target: String,
    /// A hash of the task's environment.
    environment: u64,
}

impl MountPurpose {
    fn new(task: &TaskSpec, target: &str) -> Self {
        let program = match task.image() {
            Some((image, _)) => repository(&normalized(image)).to_owned(),
            None => task.command.first().cloned().unwrap_or_default(),
        };
        let mut hash = Xxh3::new();
        for text in task.environment.iter().flat_map(|(name, value)| [name, value]) {
            hash.update(text.as_bytes());
            hash.update(&[0]);
        }
        Self { program, target: target.to_owned(), environment: hash.digest() }
    }
}

/// The evidence that a new job continues another, the strongest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Similarity {
    leaves_now: bool,
    has_same_program: bool,
    has_same_environment: bool,
    shared_names: usize,
}

/// A volume with data to which only jobs that have left have written.
struct LeftVolume<'s> {
    id: &'s VolumeId,
    job: &'s JobId,
    purpose: MountPurpose,
    /// Whether the job leaves with the commit or submission that adds the new one.
    leaves_now: bool,
}

impl LeftVolume<'_> {
    /// None if a job with the volume `new` does not continue this one.
    fn similarity(
        &self,
        spec: &JobSpec,
        new: &VolumeId,
        purpose: &MountPurpose,
    ) -> Option<Similarity> {
        let shared_names = self.shared_names(spec, new);
        let found = Similarity {
            leaves_now: self.leaves_now,
            has_same_program: self.purpose.program == purpose.program,
            has_same_environment: self.purpose.environment == purpose.environment,
            shared_names: shared_names.unwrap_or_default(),
        };
        // Many applications have a database of the same image, so another project, or a separate
        // application that has left earlier, needs more evidence.
        let is_related = if self.job.project == spec.project {
            found.leaves_now || shared_names != Some(0)
        } else {
            self.job.name == spec.name && found.has_same_environment
        };
        let is_continued = is_related
            && (found.has_same_program || (found.leaves_now && found.shared_names > 1))
            && Path::new(&self.purpose.target) == Path::new(&purpose.target);
        is_continued.then_some(found)
    }

    /// How many of the names of the application, the service and the volume are the same. None
    /// unless the job is of a separate application, whose name precedes those of the other two.
    fn shared_names(&self, spec: &JobSpec, new: &VolumeId) -> Option<usize> {
        let name = spec.name.as_str();
        let length = name.len().checked_sub(spec.labels.get(COMPOSE_SERVICE_LABEL)?.len())?;
        let (prefix, service) = name.split_at_checked(length)?;
        if prefix.is_empty() {
            return None;
        }
        let key = new.name.rsplit_once(&format!("{}.", spec.project));
        let key = key.and_then(|(_, rest)| rest.get(length..));
        let former = self.job.name.as_str();
        let is_shared = [
            former.starts_with(prefix),
            former.ends_with(&format!("-{service}")),
            key.is_some_and(|key| self.id.name.ends_with(&format!("_{key}"))),
        ];
        Some(is_shared.into_iter().filter(|is_shared| *is_shared).count())
    }
}

/// Keeps the most likely predecessors of each new volume.
fn retain_best_matches(volumes: &mut Vec<DroppedVolume>) {
    let mut best = BTreeMap::new();
    for one in volumes.iter() {
        let highest = best.entry(one.new.clone()).or_insert(one.similarity);
        *highest = one.similarity.max(*highest);
    }
    volumes.retain(|one| one.similarity.is_none() || best.get(&one.new) == Some(&one.similarity));
}

impl Volume {
    /// The jobs that write to it, each with its purpose if that was kept at the job's deletion.
    fn purposes(&self) -> BTreeMap<&JobId, Option<&MountPurpose>> {
        if !self.users.is_empty() {
            let writing = self.users.iter().filter(|(_, user)| user.writes);
            return writing.map(|(job, user)| (job, user.purpose.as_ref())).collect();
        }
        // Only system jobs have it.
        let writes = self.copies.values().filter_map(|copy| copy.last_write.as_ref());
        let purpose = |job: &JobId| {
            self.system_purpose.as_ref().filter(|(own, _)| own == job).map(|(_, purpose)| purpose)
        };
        writes.map(|last| (&last.job, purpose(&last.job))).collect()
    }
}

impl MountStorage {
    fn volume_name(&self) -> Option<&str> {
        match self {
            Self::Named(VolumeId { name, .. }) | Self::Driver(name) => Some(name),
            Self::Anonymous(_) | Self::HostPath(_) | Self::Temporary(_) => None,
        }
    }

    /// The length of the end that two names share. A project only changes the beginning of a name.
    fn common_suffix(&self, other: &Self) -> usize {
        let [own, other] =
            [self, other].map(|one| one.volume_name().unwrap_or_default().bytes().rev());
        own.zip(other).take_while(|(own, other)| own == other).count()
    }
}

impl State {
    fn records_dropped(&self) -> bool {
        self.has(Rule::DroppedVolumes) && !self.has(Rule::DataStamps)
    }

    /// Mounts that differ only in their subpath, or in being writable, count as one.
    fn compared_mounts(&self, job: Option<&Job>, spec: &JobSpec) -> BTreeSet<StorageMount> {
        let mounts = self.storage_mounts(job, spec).into_iter();
        mounts.map(|one| StorageMount { subpath: PathBuf::new(), writes: true, ..one }).collect()
    }

    /// The volumes with data that `spec`, as the next version of its job, would replace by storage
    /// without data.
    fn find_dropped(&self, job: Option<&Job>, spec: &JobSpec) -> Vec<DroppedVolume> {
        let job = job.filter(|job| !job.purged);
        let id = spec.id();
        let has_volumes = |spec: &JobSpec| spec.named_volumes().next().is_some();
        let may_drop = match job {
            Some(job) => {
                has_volumes(job.spec())
                    || !job.volume_nodes.is_empty()
                    || !self.dropped_volumes.of(&id).is_empty()
            }
            None => has_volumes(spec),
        };
        if !may_drop || !self.has(Rule::VolumeRecords) {
            return Vec::new();
        }
        let mounts = self.compared_mounts(job, spec);
        let before = match job {
            Some(job) => self.compared_mounts(Some(job), job.spec()),
            None => self.recorded_mounts(spec, &mounts),
        };
        let removed = self.removed_mounts(&id, &before, &mounts);
        if removed.is_empty() {
            return Vec::new();
        }
        let known: BTreeSet<_> = before.iter().map(|mount| &mount.storage).collect();
        let known_paths: BTreeSet<_> = before.iter().map(|one| Path::new(&one.target)).collect();
        let filled = self.filled_storage(&id, job);
        let is_empty = |mount: &StorageMount| match &mount.storage {
            MountStorage::Named(volume) => !self.has_volume_data(volume),
            other => !filled.contains(other),
        };
        let mut dropped: Vec<DroppedVolume> = Vec::new();
        for old in &removed {
            let may_replace = |new: &&StorageMount| {
                let are_named =
                    old.storage.volume_name().is_some() && new.storage.volume_name().is_some();
                let is_at_new_path = !known_paths.contains(Path::new(&new.target));
                !known.contains(&new.storage)
                    && (new.covers(old) || (are_named && is_at_new_path && !new.is_disposable))
            };
            let rank = |new: &&StorageMount| {
                let depth = new.covers(old).then_some(new.target.len());
                (depth, old.storage.common_suffix(&new.storage), is_empty(new))
            };
            let Some(new) = mounts.iter().filter(may_replace).max_by_key(rank) else { continue };
            if !is_empty(new) || dropped.iter().any(|one| one.old == old.storage) {
                continue;
            }
            let is_known_empty = match new.storage {
                // A node may have a volume that the records lack.
                MountStorage::Named(_) => !new.is_external && self.volumes.awaited().is_empty(),
                MountStorage::Temporary(_) => true,
                _ => false,
            };
            dropped.push(DroppedVolume {
                old: old.storage.clone(),
                new: new.storage.clone(),
                is_known_empty,
                replicas: self.replicas_with(&id, &old.storage),
                former_job: None,
                similarity: None,
            });
        }
        dropped
    }

    /// The volumes that a job had before it was purged or has expired, and those that it would have
    /// with the other `isolate` of its project.
    fn recorded_mounts(
        &self,
        spec: &JobSpec,
        mounts: &BTreeSet<StorageMount>,
    ) -> BTreeSet<StorageMount> {
        let has_empty_volume = mounts.iter().any(|mount| match &mount.storage {
            MountStorage::Named(volume) => !self.has_volume_data(volume),
            other => other.volume_name().is_some(),
        });
        if !has_empty_volume {
            // Nothing can be replaced by an empty volume, so the scan is not needed.
            return BTreeSet::new();
        }
        let id = spec.id();
        let is_isolated = self.isolated_as(&id).is_some();
        let other_uses = spec.parts().flat_map(|part| part.volume_uses(!is_isolated));
        let other_names: BTreeSet<_> = other_uses.map(|one| one.id).collect();
        let own = self.volumes.all().filter(|(name, volume)| {
            // A system job is no user of its volumes.
            let mut writes = volume.copies.values().filter_map(|copy| copy.last_write.as_ref());
            volume.users.contains_key(&id)
                || (spec.kind == JobKind::System && writes.any(|last| last.job == id))
                || (volume.project == id.project && other_names.contains(*name))
        });
        own.map(|(name, _)| StorageMount::new(MountStorage::Named(name.clone()), "")).collect()
    }

    /// The mounts with data that the next version lacks. A volume that was dropped earlier counts
    /// again if its replacement is removed too, so that its warning names the current one.
    fn removed_mounts(
        &self,
        id: &JobId,
        before: &BTreeSet<StorageMount>,
        mounts: &BTreeSet<StorageMount>,
    ) -> Vec<StorageMount> {
        let current: BTreeSet<_> = mounts.iter().map(|mount| &mount.storage).collect();
        let mut removed = Vec::new();
        for mount in before.iter().filter(|mount| !current.contains(&mount.storage)) {
            let earlier = self.dropped_volumes.of(id).iter().filter(|one| one.new == mount.storage);
            removed.extend(earlier.map(|one| StorageMount::new(one.old.clone(), &mount.target)));
            removed.push(mount.clone());
        }
        let with_data = removed.into_iter().filter(|mount| {
            let replicas = self.replicas_with(id, &mount.storage);
            !mount.is_disposable
                && !current.contains(&mount.storage)
                && !self.nodes_with_storage(id, &mount.storage, &replicas).is_empty()
        });
        // The limit bounds the comparisons for a workflow with many steps.
        with_data.take(VOLUMES_MAX).collect()
    }

    /// The replicas that have an anonymous volume, with their nodes; none for other storage.
    fn replicas_with(&self, id: &JobId, storage: &MountStorage) -> BTreeMap<u32, NodeName> {
        let earlier = self.dropped_volumes.of(id).iter().find(|one| one.old == *storage);
        match (storage, earlier, self.job(id)) {
            (_, Some(earlier), _) => earlier.replicas.clone(),
            (MountStorage::Anonymous(_), None, Some(job)) => {
                job.volume_nodes.iter().map(|(index, node)| (*index, node.clone())).collect()
            }
            _ => BTreeMap::new(),
        }
    }

    /// The storage without a record in which a job is known to have left data.
    fn filled_storage(&self, id: &JobId, job: Option<&Job>) -> BTreeSet<MountStorage> {
        let healthy = job.iter().flat_map(|job| &job.versions).filter(|known| known.was_healthy);
        let mounts = healthy.flat_map(|known| self.compared_mounts(None, &known.spec));
        let outside = mounts.map(|mount| mount.storage).filter(|storage| {
            matches!(storage, MountStorage::HostPath(_) | MountStorage::Driver(_))
        });
        outside.chain(self.dropped_volumes.of(id).iter().map(|one| one.old.clone())).collect()
    }

    /// The nodes that have the data of a job's volume, or may have it since they are not connected.
    fn nodes_with_storage(
        &self,
        id: &JobId,
        storage: &MountStorage,
        replicas: &BTreeMap<u32, NodeName>,
    ) -> BTreeSet<&NodeName> {
        match storage {
            MountStorage::Named(name) => {
                let Some(volume) = self.volumes.get(name) else { return BTreeSet::new() };
                let copies = volume.copies_with_data();
                let present = copies.filter(|copy| !self.is_gone(volume, copy));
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

    fn may_be_renamed(&self, spec: &JobSpec) -> bool {
        spec.named_volumes().next().is_some() && self.job(&spec.id()).is_none_or(|job| job.purged)
    }

    fn has_left(&self, id: &JobId) -> bool {
        let owner = self.sources.owner(&id.project, &ItemKey::Job(id.name.clone()));
        owner.is_some_and(|(_, item)| item.orphaned)
            || self.releases.is_leaving(id)
            || self.job(id).is_none_or(|job| job.is_switched_off())
    }

    /// For a job that has left, whether an earlier commit or command has not removed it already.
    fn leaves_now(&self, id: &JobId) -> bool {
        let key = ItemKey::Job(id.name.clone());
        match self.sources.owner(&id.project, &key) {
            Some((source, item)) => {
                !item.orphaned
                    || self.sources.get(source).is_some_and(|one| one.leaving.contains_key(&key))
            }
            None => {
                self.releases.is_leaving(id)
                    || self.job(id).is_some_and(|job| !job.is_switched_off())
            }
        }
    }

    /// The volumes in which a job keeps data that has a record.
    fn mount_purposes(&self, spec: &JobSpec) -> Vec<(VolumeId, MountPurpose)> {
        let isolated = self.isolated_as(&spec.id()).map(|_| &spec.project);
        let mounts =
            spec.all_tasks().flat_map(|task| task.volumes.iter().map(move |mount| (task, mount)));
        let each = mounts.filter_map(|(task, mount)| {
            let how = task.options.mounts.get(&mount.target);
            if mount.read_only || how.is_some_and(|how| how.disposable || how.has_driver()) {
                return None;
            }
            Some((task.volume_of(mount, isolated)?, MountPurpose::new(task, &mount.target)))
        });
        each.take(VOLUMES_MAX).collect()
    }

    /// The volumes of the jobs that have left, without those that are the only predecessor of an
    /// active job's volume.
    fn left_volumes(&self, has_left: &dyn Fn(&JobId) -> bool) -> Vec<LeftVolume<'_>> {
        let active = self
            .dropped_volumes
            .all
            .keys()
            .filter(|id| self.job(id).is_some_and(|job| job.active()));
        let mut replaced = BTreeSet::new();
        for own in active.map(|id| self.dropped_volumes.of(id)) {
            let certain = own.iter().filter(|one| !own.iter().any(|it| it.is_alternative_to(one)));
            replaced.extend(certain.map(|one| &one.old));
        }
        let mut left = Vec::new();
        for (id, volume) in self.volumes.all() {
            for (job, kept) in volume.purposes().into_iter().filter(|(job, _)| has_left(job)) {
                let purpose = match self.job(job) {
                    Some(known) => {
                        let mut all = self.mount_purposes(known.spec()).into_iter();
                        all.find(|(own, _)| own == id).map(|(_, purpose)| purpose)
                    }
                    None => kept.cloned(),
                };
                if let Some(purpose) = purpose
                    && !replaced.contains(&MountStorage::Named(id.clone()))
                    && self.writing_services(id).into_iter().all(has_left)
                    && volume.copies_with_data().any(|copy| !self.is_gone(volume, copy))
                {
                    left.push(LeftVolume { id, job, purpose, leaves_now: self.leaves_now(job) });
                }
            }
        }
        left
    }

    /// Whether a volume has no data from before a job.
    fn begins_with(&self, id: &VolumeId, job: &JobId) -> bool {
        let job = self.job(job).filter(|job| !job.purged);
        let is_own = |copy: &VolumeCopy| {
            copy.origin.as_ref().zip(job).is_some_and(|(origin, job)| {
                origin.kind == CopyOriginKind::Created && origin.at >= job.created_at
            })
        };
        self.volumes.get(id).is_none_or(|volume| {
            let mut copies = volume.copies_with_data().filter_map(|copy| volume.copies.get(copy));
            !volume.has_driver && copies.all(is_own)
        })
    }

    /// For each empty volume of a job, those that it most likely replaces.
    fn find_renamed(&self, spec: &JobSpec, left: &[LeftVolume<'_>]) -> Vec<DroppedVolume> {
        let id = spec.id();
        let mounts = self.mount_purposes(spec);
        let mut renamed: Vec<DroppedVolume> = Vec::new();
        for (new, purpose) in mounts.iter().filter(|(new, _)| self.begins_with(new, &id)) {
            let mut options = spec.all_tasks().flat_map(|task| task.options.mounts.values());
            let is_known_empty =
                self.volumes.awaited().is_empty() && !options.any(|how| how.external);
            let unmounted = left.iter().filter(|old| mounts.iter().all(|(own, _)| own != old.id));
            let candidates = unmounted.filter_map(|old| {
                let similarity = old.similarity(spec, new, purpose)?;
                Some(DroppedVolume {
                    old: MountStorage::Named(old.id.clone()),
                    new: MountStorage::Named(new.clone()),
                    is_known_empty,
                    replicas: BTreeMap::new(),
                    former_job: Some(old.job.clone()),
                    similarity: Some(similarity),
                })
            });
            let mut candidates = Vec::from_iter(candidates);
            retain_best_matches(&mut candidates);
            for candidate in candidates.into_iter().take(VOLUMES_MAX) {
                if renamed.iter().all(|one| one.old != candidate.old) {
                    renamed.push(candidate);
                }
            }
        }
        renamed
    }
}

impl ApplyContext<'_> {
    /// Follows a job's next version. `job` does not have that yet, and is none for a new job.
    pub(crate) fn record_dropped_volumes(&mut self, job: Option<&Job>, spec: &JobSpec) {
        if !self.state.records_dropped() {
            return;
        }
        let id = spec.id();
        if job.is_none_or(|job| job.purged) && spec.named_volumes().next().is_some() {
            self.work.add_each(self.state.volumes.all().count(), cost::LOOKUP);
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
        let mounts = self.state.compared_mounts(job, spec);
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
    pub(crate) fn record_reuse(&mut self, alloc: &Allocation, spec: &JobSpec, grant: &VolumeGrant) {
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

    /// An operation has removed an anonymous volume. A node that its replica has left may have an
    /// older one for the same path.
    pub(crate) fn record_anonymous_removal_on(&mut self, own: &AnonymousMount, node: &NodeName) {
        let old = MountStorage::Anonymous(own.path.clone());
        let dropped = self.state.dropped_volumes.of(&own.job).iter().find(|one| one.old == old);
        if dropped.and_then(|one| one.replicas.get(&own.index)) == Some(node) {
            self.record_anonymous_removal(&own.job, own.index, &own.path);
        }
    }

    /// An operator has removed the anonymous volume that a replica had at a path.
    pub(crate) fn record_anonymous_removal(&mut self, job: &JobId, replica: u32, target: &str) {
        let removed = MountStorage::Anonymous(target.to_owned());
        let mut own = self.state.dropped_volumes.of(job).to_vec();
        for one in own.iter_mut().filter(|one| one.old == removed) {
            one.replicas.remove(&replica);
        }
        self.state.dropped_volumes.set(job, own);
    }

    /// Follows the anonymous volumes that a move, or its undoing, has taken to another node.
    pub(crate) fn move_dropped_volumes(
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
    pub(crate) fn prune_dropped_volumes(&mut self) {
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

    /// The volumes that a new job replaces. Those of other projects are not recorded, since the
    /// job's status would show them to readers who may not see those.
    fn renamed_volumes(&self, spec: &JobSpec) -> Vec<DroppedVolume> {
        let state = &*self.state;
        if !state.may_be_renamed(spec) {
            return Vec::new();
        }
        self.work.add_each(state.volumes.all().count(), cost::LOOKUP);
        let left = state.left_volumes(&|job| job.project == spec.project && state.has_left(job));
        self.work.add_each(left.len(), cost::JOB);
        state.find_renamed(spec, &left)
    }

    /// Follows a commit or a deployment that removes a job, once it has created the new ones.
    pub(crate) fn record_successors(&mut self, former: &JobId, is_new: &dyn Fn(&Job) -> bool) {
        let state = &*self.state;
        let has_volumes = |job: &Job| job.spec().named_volumes().next().is_some();
        if !state.records_dropped() || state.job(former).is_some_and(|job| !has_volumes(job)) {
            return;
        }
        self.work.add_each(state.volumes.all().count(), cost::LOOKUP);
        let mut left = state.left_volumes(&|job| job == former);
        for old in &mut left {
            old.leaves_now = true;
        }
        let mut found = Vec::new();
        for (id, job) in state.jobs_of(&former.project) {
            self.work.add(cost::SCAN);
            if id != former && is_new(job) {
                self.work.add(cost::ROW);
                found.push((id.clone(), state.find_renamed(job.spec(), &left)));
            }
        }
        for (id, renamed) in found.into_iter().filter(|(_, renamed)| !renamed.is_empty()) {
            let mut own = self.state.dropped_volumes.of(&id).to_vec();
            own.retain(|earlier| renamed.iter().all(|one| one.old != earlier.old));
            own.extend(renamed);
            retain_best_matches(&mut own);
            self.state.dropped_volumes.set(&id, own);
        }
    }

    /// Keeps what a stopped job had in its volumes, before its specification is deleted.
    pub(crate) fn record_purposes(&mut self, id: &JobId, job: &Job) {
        if !job.stopped || !self.state.records_dropped() {
            return;
        }
        for (volume, purpose) in self.state.mount_purposes(job.spec()) {
            self.work.add(cost::ROW);
            let Some(volume) = self.state.volumes.get_mut(&volume) else { continue };
            if job.spec().kind == JobKind::System {
                volume.system_purpose = Some((id.clone(), purpose));
            } else if let Some(user) = volume.users.get_mut(id) {
                user.purpose = Some(purpose);
                // A later job of this name may be any program.
                user.sharers.clear();
            }
        }
    }
}
