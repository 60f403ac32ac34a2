//! The mounts through which jobs write to copies of volumes, and what decides whether two of them
//! may do so at once. Agents enforce that, and servers plan and warn by it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::volume::VolumeId;
use crate::images::image::repository;
use crate::jobs::job::{JobKind, JobSpec, MountOptions, TaskSpec, UpdateOrder, UpdateStrategy};
use crate::name::{ProjectName, TaskName};
use crate::values::sparse::static_default;

/// A database whose files only one server may use at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DatabaseKind {
    PostgreSql,
    MySql,
    MariaDb,
    MongoDb,
    /// A kind that a later release has added.
    #[serde(other)]
    Other,
}

static_default!(BTreeMap<u32, DatabaseKind>, BTreeMap::new());

impl DatabaseKind {
    /// The kind in a sentence, with its article.
    pub fn in_words(self) -> &'static str {
        match self {
            Self::PostgreSql => "a PostgreSQL database",
            Self::MySql => "a MySQL database",
            Self::MariaDb => "a MariaDB database",
            Self::MongoDb => "a MongoDB database",
            Self::Other => "a database",
        }
    }
}

/// The key `writers` of a mount. If two jobs disagree, the greater value holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriterPolicy {
    /// Services share a copy, unless it has a database.
    One,
    /// Services share a copy, even if it has a database.
    Many,
    /// Services never share a copy.
    Exclusive,
}

impl MountOptions {
    pub fn writers(&self) -> WriterPolicy {
        if self.exclusive_writer {
            WriterPolicy::Exclusive
        } else if self.many_writers {
            WriterPolicy::Many
        } else {
            WriterPolicy::One
        }
    }
}

/// A copy of a volume, or the part of it that is mounted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyDirectory {
    pub volume: VolumeId,
    /// The path in the copy; empty for all of it.
    pub subpath: PathBuf,
}

impl CopyDirectory {
    /// Whether the other directory is this one, or is below it.
    pub fn contains(&self, other: &Self) -> bool {
        self.volume == other.volume && other.subpath.starts_with(&self.subpath)
    }

    /// The directory that is in both; none if they have no file in common.
    pub fn shared_with<'d>(&'d self, other: &'d Self) -> Option<&'d Self> {
        if self.contains(other) { Some(other) } else { other.contains(self).then_some(self) }
    }
}

/// A named volume that a task mounts for writing.
#[derive(Debug, Clone)]
pub struct WriteMount<'s> {
    pub task: &'s TaskSpec,
    /// The position of the mount among the volumes of the task.
    pub position: u32,
    /// The path of the mount in the task.
    pub target: &'s str,
    pub directory: CopyDirectory,
    pub policy: WriterPolicy,
    /// Such a mount can't have `writers`, so that nothing could allow sharing its database.
    pub has_driver: bool,
    pub is_per_replica: bool,
}

impl JobSpec {
    /// The mounts through which the tasks write to named volumes. `isolated` is the job's project, if
    /// that is isolated and the job does not have the names of its volumes yet.
    pub fn write_mounts(&self, isolated: Option<&ProjectName>) -> Vec<WriteMount<'_>> {
        let mut mounts = Vec::new();
        for task in &self.tasks {
            for (position, mount) in (0..).zip(&task.volumes).filter(|(_, one)| !one.read_only) {
                let Some(volume) = task.volume_of(mount, isolated) else { continue };
                let how = task.options.mounts.get(&mount.target);
                let subpath = how.and_then(|how| how.subpath.as_deref()).unwrap_or_default();
                mounts.push(WriteMount {
                    task,
                    position,
                    target: &mount.target,
                    directory: CopyDirectory { volume, subpath: subpath.into() },
                    policy: how.map_or(WriterPolicy::One, MountOptions::writers),
                    has_driver: how.is_some_and(MountOptions::has_driver),
                    is_per_replica: how.is_some_and(|how| how.per_replica),
                });
            }
        }
        mounts
    }

    /// Makes the mount of a task at a target read-only.
    pub fn make_read_only(&mut self, task: &TaskName, target: &str) {
        let tasks = self.tasks.iter_mut().filter(|own| own.name == *task);
        let mounts = tasks.flat_map(|task| &mut task.volumes);
        mounts.filter(|mount| mount.target == target).for_each(|mount| mount.read_only = true);
    }

    /// Whether the job runs until it is stopped.
    pub fn is_long_running(&self) -> bool {
        matches!(self.kind, JobKind::Service { .. } | JobKind::System)
    }

    /// Whether the job's update policy lets a replacement start beside the old allocation.
    pub fn asks_for_overlap(&self) -> bool {
        matches!(self.kind, JobKind::Service { .. })
            && (self.order() == UpdateOrder::StartFirst
                || self.update.strategy != UpdateStrategy::Rolling)
    }
}

impl TaskSpec {
    /// Whether two tasks have the same image, whatever its tag, and the same entrypoint and command.
    pub fn has_same_command(&self, other: &Self) -> bool {
        self.image().map(|(image, _)| repository(image))
            == other.image().map(|(image, _)| repository(image))
            && self.entrypoint == other.entrypoint
            && self.command == other.command
    }
}
