//! Compares the mounts of a job's next version with those that have its data.
//!
//! Names don't show that two volumes are meant for the same data. So a volume counts as replaced by
//! what the version adds at its path, or else by a named volume that it adds at a new path.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::dropped::DroppedVolume;
use crate::limits::VOLUMES_MAX;
use crate::model::jobs::job::{
    JobKind, JobSpec, MountOptions, TaskSpec, VolumeMount, VolumeSource,
};
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::{Job, State};

/// Where the files of a mount are. Equal values of one job have the same files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MountStorage {
    /// A named volume without a driver.
    Named(VolumeId),
    /// A named volume with a driver, by its name.
    Driver(String),
    /// An anonymous volume that outlasts its container, by its path in the container.
    Anonymous(String),
    /// A path of the host.
    HostPath(String),
    /// A tmpfs, or a volume that is removed with its container, by its path in the container.
    Temporary(String),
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

/// A mount of a task, or a volume that its image declares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StorageMount {
    pub(super) storage: MountStorage,
    /// Empty if only the record of a volume shows that the job had the mount.
    target: String,
    is_disposable: bool,
    is_external: bool,
}

impl StorageMount {
    fn new(storage: MountStorage, target: &str) -> Self {
        Self { storage, target: target.to_owned(), is_disposable: false, is_external: false }
    }

    fn covers(&self, other: &Self) -> bool {
        Path::new(&other.target).starts_with(&self.target)
    }
}

/// `is_stated` is whether the task has a mount for it, which is scratch space in a job file.
fn unnamed_storage(
    job: Option<&Job>,
    task: &TaskSpec,
    target: &str,
    is_stated: bool,
) -> MountStorage {
    let target = target.trim_end_matches('/').to_owned();
    let has_data = |job: &Job| {
        let mount = (task.name.clone(), DataMount::Anonymous(target.clone()));
        let mut homes = job.volume_nodes.keys().filter_map(|index| job.data_homes.get(index));
        homes.any(|home| home.mounts.contains(&mount))
    };
    if task.is_compose() || (!is_stated && job.is_some_and(has_data)) {
        MountStorage::Anonymous(target)
    } else {
        MountStorage::Temporary(target)
    }
}

/// The volumes that a task's image declares. An image that no node has resolved yet is assumed to
/// declare the same as the one before it.
fn declared_volumes<'j>(job: &'j Job, task: &TaskSpec) -> Option<&'j [String]> {
    let (image, _) = task.image()?;
    let earlier = || {
        job.versions.iter().rev().find_map(|known| {
            let same = known.spec.tasks.iter().find(|other| other.name == task.name)?;
            job.last_pin(same.image()?.0)
        })
    };
    job.last_pin(image).or_else(earlier).map(|pin| pin.config.volumes.as_slice())
}

impl State {
    /// The volumes with data that `spec`, as the next version of its job, would replace by storage
    /// without data.
    pub(super) fn find_dropped(&self, job: Option<&Job>, spec: &JobSpec) -> Vec<DroppedVolume> {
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
        let mounts = self.storage_mounts(job, spec);
        let before = match job {
            Some(job) => self.storage_mounts(Some(job), job.spec()),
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
                MountStorage::Named(_) => !new.is_external && self.volumes.awaited.is_empty(),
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

    /// The mounts of a job's tasks and steps. `job` knows what their images declare.
    pub(super) fn storage_mounts(
        &self,
        job: Option<&Job>,
        spec: &JobSpec,
    ) -> BTreeSet<StorageMount> {
        let isolated = self.isolated_as(&spec.id()).map(|_| &spec.project);
        let usual = MountOptions::default();
        let of_mount = |task: &TaskSpec, mount: &VolumeMount| {
            let how = task.options.mounts.get(&mount.target).unwrap_or(&usual);
            let storage = match (task.volume_of(mount, isolated), &mount.source) {
                (Some(id), _) if how.has_driver() => MountStorage::Driver(id.name),
                (Some(id), _) => MountStorage::Named(id),
                (None, VolumeSource::Path(path)) => MountStorage::HostPath(path.clone()),
                (None, VolumeSource::Tmpfs) => MountStorage::Temporary(mount.target.clone()),
                // To call data disposable is to give it up.
                (None, _) => unnamed_storage(job, task, &mount.target, !how.disposable),
            };
            StorageMount {
                is_disposable: how.disposable,
                is_external: how.external,
                ..StorageMount::new(storage, &mount.target)
            }
        };
        let mut mounts = BTreeSet::new();
        for task in spec.all_tasks() {
            mounts.extend(task.volumes.iter().map(|mount| of_mount(task, mount)));
            let declared = job.and_then(|job| declared_volumes(job, task)).unwrap_or_default();
            for path in task.unmounted(declared) {
                mounts.insert(StorageMount::new(unnamed_storage(job, task, path, false), path));
            }
        }
        mounts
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
        let mounts = healthy.flat_map(|known| self.storage_mounts(None, &known.spec));
        let outside = mounts.map(|mount| mount.storage).filter(|storage| {
            matches!(storage, MountStorage::HostPath(_) | MountStorage::Driver(_))
        });
        outside.chain(self.dropped_volumes.of(id).iter().map(|one| one.old.clone())).collect()
    }

    /// Whether a job that mounts a volume gets data, or waits for it.
    pub fn has_volume_data(&self, id: &VolumeId) -> bool {
        let volume = self.volumes.get(id);
        volume.is_some_and(|volume| volume.has_driver || volume.copies_with_data().next().is_some())
    }
}
