//! Which mounts other than named volumes have a job's data.
//!
//! Each writable one may, unless it is exempt here. Only the agent knows whether it does: whether an
//! anonymous volume was written to, and whether a host path is on the node's own disks.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Component, Path};

use serde::{Deserialize, Serialize};

use crate::jobs::job::{JobKind, JobSpec, TaskSpec, UpdateStrategy, VolumeMount, VolumeSource};
use crate::name::{NodeName, TaskName};
use crate::values::sparse::static_default;

/// The paths at and below which nothing is an application's data.
const SYSTEM_PATHS: [&str; 12] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/var/cache",
    "/var/log",
    "/var/run",
    "/var/tmp",
];

/// Whether nothing at a path of a host or a container is an application's data.
pub fn is_system_path(path: &str) -> bool {
    let path = Path::new(path);
    let is_below = |system: &&str| path.starts_with(system);
    !path.components().any(|part| part == Component::ParentDir)
        && (path.parent().is_none() || SYSTEM_PATHS.iter().any(is_below))
}

/// A mount of a task that has data on its node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DataMount {
    /// By its path on the host.
    HostPath(String),
    /// By its path in the container.
    Anonymous(String),
}

static_default!(Option<Vec<DataMount>>, None);

impl DataMount {
    pub fn is_anonymous(&self) -> bool {
        matches!(self, Self::Anonymous(_))
    }
}

impl fmt::Display for DataMount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostPath(path) => write!(f, "the host path {path}"),
            Self::Anonymous(target) => write!(f, "the anonymous volume at {target}"),
        }
    }
}

/// The host paths and anonymous volumes with the data of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataHome {
    pub node: NodeName,
    pub mounts: BTreeSet<(TaskName, DataMount)>,
}

impl DataHome {
    /// Those that a version needs. A renamed task may still have the same host path.
    pub fn mounts<'h>(&'h self, spec: &'h JobSpec) -> impl Iterator<Item = &'h DataMount> {
        let needed = self.mounts.iter().filter(|(name, mount)| {
            let mut tasks =
                spec.all_tasks().filter(|task| !mount.is_anonymous() || task.name == *name);
            tasks.any(|task| task.keeps_data(mount))
        });
        needed.map(|(_, mount)| mount)
    }
}

impl JobSpec {
    /// Whether the next container of a replica gets its anonymous volumes with data. Those of a job
    /// file's runs, of Marathon's apps and of Mesos' tasks end with their containers.
    pub fn passes_on_anonymous(&self) -> bool {
        self.is_compose()
            || (self.is_long_running()
                && self.tasks.iter().all(|task| task.legacy_environment.is_none()))
    }

    /// Whether it is an exposed Compose service without an order, which updates start-first unless
    /// it can have data.
    pub fn overlaps_without_data(&self) -> bool {
        let update = &self.update;
        matches!(self.kind, JobKind::Service { .. })
            && (update.strategy, update.order, update.limits)
                == (UpdateStrategy::Rolling, None, None)
            && !self.expose.is_empty()
            && self.is_compose()
    }
}

impl TaskSpec {
    pub fn is_disposable(&self, mount: &VolumeMount) -> bool {
        self.options.mounts.get(&mount.target).is_some_and(|how| how.disposable)
    }

    fn is_kept(&self, mount: &VolumeMount) -> bool {
        !mount.read_only && !self.is_disposable(mount)
    }

    /// Whether an anonymous volume of its own, or one of those that its image declares, can have data.
    pub fn may_keep_anonymous(&self, declared: &[String]) -> bool {
        self.anonymous_volumes(declared).any(|target| self.keeps_anonymous(target))
    }

    /// The paths of the host that it can write to, and that are neither the system's nor disposable.
    pub fn host_data_paths(&self) -> impl Iterator<Item = &str> {
        self.volumes.iter().filter_map(|mount| match &mount.source {
            VolumeSource::Path(path) if self.is_kept(mount) && !is_system_path(path) => {
                Some(path.as_str())
            }
            _ => None,
        })
    }

    /// Whether it has such a path.
    pub fn has_host_data(&self) -> bool {
        self.host_data_paths().next().is_some()
    }

    /// Whether an anonymous volume at this path has data once it is written to. A job file's mount
    /// without a source is scratch space.
    pub fn keeps_anonymous(&self, target: &str) -> bool {
        let mount = self.volumes.iter().find(|mount| mount.target.trim_end_matches('/') == target);
        !is_system_path(target)
            && mount.is_none_or(|mount| {
                mount.source == VolumeSource::Own && self.is_compose() && self.is_kept(mount)
            })
    }

    /// Whether it needs the data that an agent has found in a mount, maybe of an earlier version.
    pub fn keeps_data(&self, mount: &DataMount) -> bool {
        match mount {
            DataMount::HostPath(path) => self.host_data_paths().any(|own| own == path),
            DataMount::Anonymous(target) => self.keeps_anonymous(target),
        }
    }
}
