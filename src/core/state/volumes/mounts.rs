//! Where the files of a job's mounts are, and which jobs mount a volume.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::table::Volume;
use crate::model::jobs::job::{
    JobKind, JobSpec, MountOptions, TaskSpec, VolumeMount, VolumeSource,
};
use crate::model::name::JobId;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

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
    /// Its name, or else its path.
    pub fn name(&self) -> &str {
        let (Self::Named(VolumeId { name, .. })
        | Self::Driver(name)
        | Self::Anonymous(name)
        | Self::HostPath(name)
        | Self::Temporary(name)) = self;
        name
    }
}

impl fmt::Display for MountStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(id) => write!(f, "volume {}", id.name),
            Self::Driver(name) => write!(f, "volume {name} with a driver"),
            Self::Anonymous(path) => write!(f, "the anonymous volume at {path}"),
            Self::HostPath(path) => write!(f, "the host path {path}"),
            Self::Temporary(path) => write!(f, "temporary storage at {path}"),
        }
    }
}

/// A mount of a task, or a volume that its image declares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StorageMount {
    pub(crate) storage: MountStorage,
    /// Empty if only the record of a volume shows that the job had the mount.
    pub(crate) target: String,
    pub(crate) is_disposable: bool,
    pub(crate) is_external: bool,
    pub(crate) subpath: PathBuf,
    pub(crate) writes: bool,
}

impl StorageMount {
    pub(crate) fn new(storage: MountStorage, target: &str) -> Self {
        Self {
            storage,
            target: target.to_owned(),
            is_disposable: false,
            is_external: false,
            subpath: PathBuf::new(),
            writes: true,
        }
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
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

impl Job {
    /// Whether a user has stopped it, or has scaled it to zero.
    pub(crate) fn is_switched_off(&self) -> bool {
        let spec = self.spec();
        self.stopped || (spec.kind == JobKind::Service { replicas: 0 } && spec.autoscale.is_none())
    }
}

impl Volume {
    /// The jobs that have written to it, also purged ones. A system job is not among its `users`.
    pub fn past_writers(&self) -> BTreeSet<&JobId> {
        let users = self.users.iter().filter(|(_, user)| user.writes).map(|(job, _)| job);
        let writes = self.copies.values().filter_map(|copy| copy.last_write.as_ref());
        users.chain(writes.map(|last| &last.job)).collect()
    }
}

impl State {
    /// The mounts of a job's tasks and steps. `job` knows what their images declare.
    pub(crate) fn storage_mounts(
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
                subpath: how.subpath.as_deref().unwrap_or_default().into(),
                writes: !mount.read_only,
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

    /// Whether a job is about to leave, with a release or with a commit of its source.
    pub(super) fn is_departing(&self, id: &JobId) -> bool {
        self.releases.is_leaving(id) || self.leaves_source(id)
    }

    /// The services that are meant to run, and to write to a volume.
    pub(crate) fn writing_services(&self, id: &VolumeId) -> Vec<&JobId> {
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

    /// The jobs that have written to a volume and still mount it, also stopped ones.
    pub fn mounting_jobs<'s>(&'s self, id: &'s VolumeId) -> impl Iterator<Item = &'s Job> {
        let writers = self.volumes.get(id).into_iter().flat_map(Volume::past_writers);
        let jobs = writers.filter_map(|job| self.job(job)).map(|job| &**job);
        jobs.filter(|job| !job.purged && !self.mounts_of(job.spec(), id).is_empty())
    }

    /// Whether a job that mounts a volume gets data, or waits for it.
    pub fn has_volume_data(&self, id: &VolumeId) -> bool {
        let volume = self.volumes.get(id);
        volume.is_some_and(|volume| volume.has_driver || volume.copies_with_data().next().is_some())
    }
}

impl ApplyContext<'_> {
    /// Ends a deleted job's right to share its volumes, since a later job of its name may be any
    /// program.
    pub(crate) fn end_sharing(&mut self, id: &JobId, job: &Job) {
        if !job.stopped || !self.state.has(Rule::DataStamps) {
            return;
        }
        for mount in self.state.volume_uses(job.spec()) {
            self.work.add(cost::ROW);
            if let Some(user) =
                self.state.volumes.get_mut(&mount.id).and_then(|it| it.users.get_mut(id))
            {
                user.sharers.clear();
            }
        }
    }
}
