//! The data that a job would start without.
//!
//! A new version has to mount all data that its job has written, at the same target and subpath. In
//! place of that it may get a volume with other data, on which `choice/older` decides. Nothing connects
//! a renamed job with its former name, so a submission that leaves data behind must create no volume.
//! All of it is derived from the jobs and the records of volumes.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use super::mounts::{MountStorage, StorageMount};
use super::table::Volume;
use crate::limits::VOLUMES_MAX;
use crate::model::images::image::{normalized, repository};
use crate::model::jobs::container::COMPOSE_SERVICE_LABEL;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::volumes::data::DataMount;
use crate::model::volumes::volume::VolumeId;
use crate::state::{Job, State};

/// Nodes in one message.
const NODES_LISTED: usize = 5;

/// A mount in which a job has data, or may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountedData {
    pub job: JobId,
    mount: StorageMount,
    /// Whether the job is known to have written to it.
    is_written: bool,
    /// `volume data on n1 (…) has data`
    words: String,
}

impl MountedData {
    pub fn storage(&self) -> &MountStorage {
        &self.mount.storage
    }

    fn lost(&self, job: JobId, new: Option<&StorageMount>, how: &str) -> DataLoss {
        let new = new.map(|mount| mount.storage.clone());
        DataLoss {
            job,
            old: self.storage().clone(),
            bars_return: new.as_ref().is_some_and(|new| self.is_written || is_named(new)),
            new,
            sentence: format!("{}, but {how}", self.words),
        }
    }
}

/// Data that a job would not get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataLoss {
    pub job: JobId,
    pub old: MountStorage,
    /// What the job gets instead.
    pub new: Option<MountStorage>,
    /// An earlier version may do without a mount that was added since, or have it at another target.
    pub(crate) bars_return: bool,
    sentence: String,
}

impl fmt::Display for DataLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "job {}: {}", self.job, self.sentence)
    }
}

fn is_named(storage: &MountStorage) -> bool {
    matches!(storage, MountStorage::Named(_))
}

fn has_storage(mounts: &BTreeSet<StorageMount>, storage: &MountStorage) -> bool {
    mounts.iter().any(|mount| mount.storage == *storage)
}

fn has_same_image(one: &JobSpec, other: &JobSpec) -> bool {
    let image = |spec: &JobSpec| {
        let (image, _) = spec.tasks.first()?.image()?;
        Some(repository(&normalized(image)).to_owned())
    };
    image(one) == image(other)
}

/// The first few of some nodes; none if there is none.
pub fn nodes_in_words(nodes: &BTreeSet<&NodeName>) -> Option<String> {
    let shown = Vec::from_iter(nodes.iter().take(NODES_LISTED).map(|node| node.as_str()));
    match nodes.len() {
        0 => None,
        1..=NODES_LISTED => Some(shown.join(", ")),
        count => Some(format!("{} and {} more", shown.join(", "), count - NODES_LISTED)),
    }
}

impl StorageMount {
    /// Whether it shows the files of `old` at the target of that.
    fn continues(&self, old: &Self) -> bool {
        let Ok(inner) = Path::new(&old.target).strip_prefix(&self.target) else { return false };
        match (&self.storage, &old.storage) {
            (MountStorage::HostPath(own), MountStorage::HostPath(path)) => {
                Path::new(own).join(inner) == Path::new(path)
            }
            (own, storage) => own == storage && self.subpath.join(inner) == old.subpath,
        }
    }

    fn is_volume_missing_in(&self, mounts: &BTreeSet<Self>) -> bool {
        is_named(&self.storage) && !has_storage(mounts, &self.storage)
    }

    fn path_in_words(&self) -> String {
        if self.subpath.as_os_str().is_empty() {
            return self.target.clone();
        }
        format!("{} (subpath {})", self.target, self.subpath.display())
    }
}

impl State {
    /// A volume with the node, size and age of its copies; none if it has no data.
    pub fn volume_in_words(&self, id: &VolumeId, reader: &ProjectName) -> Option<String> {
        let volume = self.volumes.get(id)?;
        let present = volume.copies_with_data().filter(|copy| !self.is_gone(volume, copy));
        let all = Vec::from_iter(present.take(NODES_LISTED).map(|it| volume.describe(it, reader)));
        (!all.is_empty()).then(|| format!("volume {} {}", id.name, all.join(" and ")))
    }

    /// The volumes with data that no job mounts any more, each with an existing job that has written to
    /// it and `is_wanted`, and in words.
    pub fn unmounted_data(
        &self,
        is_wanted: impl Fn(&JobId) -> bool,
    ) -> Vec<(&JobId, &VolumeId, String)> {
        let mut all = Vec::new();
        for (id, volume) in self.volumes.all() {
            let mut writers = volume.past_writers();
            writers.retain(|job| is_wanted(job) && self.stored_job(job).is_some());
            if !writers.is_empty() && self.mounting_jobs(id).next().is_none() {
                all.extend(writers.into_iter().filter_map(|job| {
                    let words = self.volume_in_words(id, &job.project)?;
                    Some((job, id, format!("{words} has data that no job mounts any more")))
                }));
            }
        }
        all
    }

    fn stored_job(&self, id: &JobId) -> Option<&Job> {
        self.job(id).filter(|job| !job.purged).map(|job| &**job)
    }

    /// The mounts of a job's current version, and those of `spec` as its next one.
    fn mounts_around(&self, spec: &JobSpec) -> [BTreeSet<StorageMount>; 2] {
        let job = self.stored_job(&spec.id());
        let before = job.map(|job| self.storage_mounts(Some(job), job.spec()));
        [before.unwrap_or_default(), self.storage_mounts(job, spec)]
    }

    fn data_in(&self, id: &JobId, mount: &StorageMount) -> Option<MountedData> {
        let data = |is_written, words| {
            let data = MountedData { job: id.clone(), mount: mount.clone(), is_written, words };
            (!mount.is_disposable).then_some(data)
        };
        let job = self.stored_job(id);
        let (reported, mut nodes) = match &mount.storage {
            MountStorage::Named(volume) => {
                let words = self.volume_in_words(volume, &id.project)?;
                let mut copies = self.volumes.get(volume)?.copies.values();
                let is_written = mount.writes && copies.any(|copy| copy.last_write.is_some());
                return data(is_written, format!("{words} has data"));
            }
            MountStorage::Anonymous(target) => (
                DataMount::Anonymous(target.clone()),
                BTreeSet::from_iter(job?.volume_nodes.values()),
            ),
            MountStorage::HostPath(path) if mount.writes => {
                let started = self.allocs_of(id).filter(|alloc| alloc.began_at.is_some());
                let nodes = started.map(|alloc| &alloc.node).chain(job?.homes.values());
                (DataMount::HostPath(path.clone()), nodes.collect())
            }
            _ => return None,
        };
        // An agent of 0.5.0 reports no data, so that only the job's nodes are known.
        let homes = self.data_homes(job?).map(|(_, home)| home);
        let homes = homes.filter(|home| home.mounts.iter().any(|(_, own)| *own == reported));
        let written = BTreeSet::from_iter(homes.map(|home| &home.node));
        nodes.retain(|node| self.node(node).is_some());
        match (nodes_in_words(&written), nodes_in_words(&nodes)) {
            (Some(on), _) => data(true, format!("{reported} on {on} has data")),
            (None, Some(on)) => data(false, format!("{reported} on {on} may have data")),
            (None, None) if reported.is_anonymous() => None,
            (None, None) => data(false, format!("{reported} may have data")),
        }
    }

    /// The volumes that a version adds, and of which no data is known.
    fn added_empty<'m>(
        &self,
        [before, after]: &'m [BTreeSet<StorageMount>; 2],
    ) -> Vec<&'m StorageMount> {
        let known = BTreeSet::from_iter(before.iter().map(|mount| &mount.storage));
        let is_empty = |mount: &&StorageMount| match &mount.storage {
            MountStorage::Named(volume) => !self.has_volume_data(volume),
            other => matches!(other, MountStorage::Driver(_)),
        };
        let added = after.iter().filter(|it| !it.is_disposable && !known.contains(&it.storage));
        added.filter(is_empty).collect()
    }

    /// `volume new, which starts empty`
    fn empty_in_words(&self, new: &StorageMount, old: &MountStorage) -> String {
        let (runtime, is_known) = match &new.storage {
            MountStorage::Named(id) => {
                let runtime = if id.is_process { " of processes" } else { " of containers" };
                // A node may have a volume that the records lack.
                let is_known = !new.is_external && self.volumes.awaited.is_empty();
                (if is_named(old) && old.name() == id.name { runtime } else { "" }, is_known)
            }
            other => ("", matches!(other, MountStorage::Temporary(_))),
        };
        let starts = if is_known { "starts" } else { "may start" };
        format!("{}{runtime}, which {starts} empty", new.storage)
    }

    /// The data that a job would leave if this became its next version.
    pub fn data_left_by(&self, spec: &JobSpec) -> Vec<DataLoss> {
        let id = spec.id();
        let mounts = self.mounts_around(spec);
        let [before, after] = &mounts;
        let added = self.added_empty(&mounts).into_iter().next();
        let changed = before.difference(after).filter_map(|old| self.data_in(&id, old));
        // The limit bounds the comparisons for a workflow with many steps.
        let losses =
            changed.take(VOLUMES_MAX).filter_map(|data| self.loss_of(&data, &mounts, added));
        let losses = Vec::from_iter(losses);
        let begins_anew = self.stored_job(&id).is_none()
            || before.difference(after).any(|old| old.is_volume_missing_in(after));
        if added.is_none() || !begins_anew || !losses.is_empty() {
            return losses;
        }

        // Only the records show the data of a purged job, or that of a version before one that never
        // started. A project's `isolate` changes the names of its volumes.
        let is_isolated = self.isolated_as(&id).is_some();
        let other_uses = spec.parts().flat_map(|part| part.volume_uses(!is_isolated));
        let other_names = BTreeSet::from_iter(other_uses.map(|one| one.id));
        let is_own = |(name, volume): &(&VolumeId, &Volume)| {
            volume.users.contains_key(&id)
                || volume.past_writers().contains(&id)
                || (volume.project == id.project && other_names.contains(*name))
        };
        let own =
            self.volumes.all().filter(is_own).map(|(name, _)| MountStorage::Named(name.clone()));
        let left = own.filter(|it| !has_storage(after, it) && !has_storage(before, it));
        let left = left.filter_map(|storage| self.data_in(&id, &StorageMount::new(storage, "")));
        left.map(|data| self.unmounted(&data, added)).collect()
    }

    fn unmounted(&self, data: &MountedData, added: Option<&StorageMount>) -> DataLoss {
        let instead = added.map(|new| self.empty_in_words(new, data.storage()));
        let instead = instead.map(|new| format!(", and the job gets {new}")).unwrap_or_default();
        data.lost(data.job.clone(), added, &format!("is no longer mounted{instead}"))
    }

    /// `added` is an empty volume that the version adds.
    fn loss_of(
        &self,
        data: &MountedData,
        [before, after]: &[BTreeSet<StorageMount>; 2],
        added: Option<&StorageMount>,
    ) -> Option<DataLoss> {
        let old = &data.mount;
        let depth = |mount: &&StorageMount| Path::new(&mount.target).components().count();
        let covering = after.iter().filter(|new| new.covers(old));
        let deepest = covering.clone().map(|new| depth(&new)).max();
        let visible = Vec::from_iter(covering.filter(|new| Some(depth(new)) == deepest));
        if visible.iter().any(|new| new.continues(old)) {
            return None;
        }
        let same = after.iter().filter(|new| new.storage == old.storage);
        if let Some(moved) = same.max_by_key(|new| new.subpath == old.subpath)
            && (data.is_written || (old.writes && is_named(&old.storage)))
        {
            let how = format!(
                "is mounted at {} instead of {}, so the program may start without it",
                moved.path_in_words(),
                old.path_in_words()
            );
            let bars_return = data.is_written && moved.subpath != old.subpath;
            return Some(DataLoss { bars_return, ..data.lost(data.job.clone(), None, &how) });
        }
        let Some(new) = visible.into_iter().find(|new| !has_storage(before, &new.storage)) else {
            let added = if old.is_volume_missing_in(after) { added } else { None };
            return (data.is_written || added.is_some()).then(|| self.unmounted(data, added));
        };
        let has_run = self.stored_job(&data.job).is_some_and(|job| {
            job.stable.is_some()
                || !job.homes.is_empty()
                || self.allocs_of(&data.job).any(|alloc| alloc.began_at.is_some())
        });
        match (&old.storage, &new.storage) {
            (_, MountStorage::Named(volume)) if self.has_volume_data(volume) => None,
            (MountStorage::HostPath(_), MountStorage::HostPath(_)) if !has_run => None,
            _ => {
                let how = format!("is replaced by {}", self.empty_in_words(new, &old.storage));
                Some(data.lost(data.job.clone(), Some(new), &how))
            }
        }
    }

    /// The data of `leaving` jobs that neither the `jobs` of their submission nor another service
    /// continues with. A batch job that has had a volume before may only be its backup.
    pub fn orphaned_data(&self, jobs: &[&JobSpec], leaving: &BTreeSet<JobId>) -> Vec<MountedData> {
        let mut orphaned = Vec::new();
        for (id, job) in leaving.iter().filter_map(|id| Some((id, self.stored_job(id)?))) {
            let mounts = self.storage_mounts(Some(job), job.spec());
            let written = mounts.iter().filter(|mount| mount.writes);
            orphaned.extend(written.filter_map(|mount| self.data_in(id, mount)));
        }
        if orphaned.is_empty() {
            return orphaned;
        }
        let heirs = jobs
            .iter()
            .filter(|it| it.is_long_running() || self.job(&it.id()).is_none_or(|job| job.stopped));
        let mounts = heirs.flat_map(|spec| self.storage_mounts(None, spec));
        let kept = BTreeSet::from_iter(mounts.filter(|it| it.writes).map(|it| it.storage));
        orphaned.retain(|data| match data.storage() {
            MountStorage::Anonymous(_) => true,
            storage if kept.contains(storage) => false,
            MountStorage::Named(volume) => {
                self.writing_services(volume).into_iter().all(|job| leaving.contains(job))
            }
            _ => data.is_written,
        });
        orphaned
    }

    /// The data that a submission orphans while one of its `jobs` gets an empty volume. It stops the
    /// jobs of `removes`. Those that are only `absent` from it may still be in their Compose file, so
    /// they count only for a job with the same image and target.
    pub fn data_left_with(
        &self,
        jobs: &[&JobSpec],
        removes: &BTreeSet<JobId>,
        absent: &BTreeSet<JobId>,
    ) -> Vec<DataLoss> {
        let orphaned = self.orphaned_data(jobs, &(removes | absent));
        if orphaned.is_empty() {
            return Vec::new();
        }
        let mut added = Vec::new();
        for spec in jobs {
            let mounts = self.mounts_around(spec);
            let written = self.added_empty(&mounts).into_iter().filter(|new| new.writes);
            added.extend(written.map(|new| (*spec, new.clone())));
        }
        let each = orphaned.iter().filter_map(|data| {
            let former = self.job(&data.job)?.spec();
            let is_removed = removes.contains(&data.job);
            let is_at_target =
                |new: &StorageMount| Path::new(&new.target) == Path::new(&data.mount.target);
            let related = added.iter().filter(|(spec, new)| {
                spec.project == former.project
                    && (data.is_written || is_named(data.storage()))
                    && (is_removed || (is_at_target(new) && has_same_image(spec, former)))
            });
            let leaves = format!("stays with job {}, and this job gets", data.job);
            if let Some((spec, new)) = related.max_by_key(|(_, new)| is_at_target(new)) {
                let how = format!("{leaves} {}", self.empty_in_words(new, data.storage()));
                return Some(data.lost(spec.id(), Some(new), &how));
            }
            // The same service in an application of another name gets new anonymous volumes.
            let service = former.labels.get(COMPOSE_SERVICE_LABEL)?;
            let spec = jobs.iter().find(|spec| {
                spec.project == former.project
                    && spec.labels.get(COMPOSE_SERVICE_LABEL) == Some(service)
                    && self
                        .stored_job(&spec.id())
                        .is_none_or(|job| job.stopped && job.volume_nodes.is_empty())
            })?;
            (is_removed && matches!(data.storage(), MountStorage::Anonymous(_)))
                .then(|| data.lost(spec.id(), None, &format!("{leaves} an empty one")))
        });
        each.collect()
    }
}
