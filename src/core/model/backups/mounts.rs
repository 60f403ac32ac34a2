//! The names of host paths and anonymous volumes in backups: `/srv/pg`, and `shop/db.0:/data`.
//!
//! They stand wherever the name of a volume does. Unlike those, they have a slash.

use std::fmt;
use std::path::Path;

use xxhash_rust::xxh3::xxh3_64;

use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::name::{JobId, ProjectName, TaskName};
use crate::model::volumes::data::DataMount;

/// The characters of a name that its directory in a snapshot shows.
const DIRECTORY_CHARS: usize = 100;

/// Data outside of named volumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountName<'n> {
    HostPath(&'n str),
    /// `task` is only named in a job that has several, as in `db.0:server:/data`.
    Anonymous {
        job: JobId,
        index: u32,
        task: Option<&'n str>,
        target: &'n str,
    },
}

impl<'n> MountName<'n> {
    /// None for the name of a volume.
    pub fn parse(name: &'n str) -> Option<Self> {
        if name.starts_with('/') {
            return Some(name.trim_end_matches('/'))
                .filter(|it| !it.is_empty())
                .map(Self::HostPath);
        }
        let (head, target) = name.split_at(name.find(":/")?);
        let (replica, task) = head.split_once(':').map_or((head, None), |it| (it.0, Some(it.1)));
        let (job, index) = replica.rsplit_once('.')?;
        let index = index.parse().ok()?;
        Some(Self::Anonymous { job: job.parse().ok()?, index, task, target: &target[1..] })
    }

    /// That of a mount of a task of a replica.
    pub fn of(spec: &JobSpec, index: u32, task: &'n TaskName, mount: &'n DataMount) -> Self {
        match mount {
            DataMount::HostPath(path) => Self::HostPath(path),
            DataMount::Anonymous(target) => {
                let task = (spec.tasks.len() > 1).then(|| task.as_str());
                Self::Anonymous { job: spec.id(), index, task, target }
            }
        }
    }

    /// The full name of what a user of `project` has typed.
    pub fn resolve(typed: &'n str, project: &ProjectName) -> Option<String> {
        let mut name = Self::parse(typed)?;
        if let Self::Anonymous { job, .. } = &mut name
            && !typed.split(':').next()?.contains('/')
        {
            job.project = project.clone();
        }
        Some(name.to_string())
    }

    /// Its series, if this is the first replica that has it on its node. That follows the replica, so
    /// that an empty start on another node shows as a loss.
    pub fn series(&self, job: &JobId, index: u32) -> String {
        format!("{:016x}", xxh3_64(format!("{job}.{index} {self}").as_bytes()))
    }

    /// Whether a job would keep data in it.
    pub fn is_of(&self, id: &JobId, spec: &JobSpec) -> bool {
        spec.all_tasks().any(|task| match self {
            Self::HostPath(path) => {
                task.host_data_paths().any(|own| Path::new(own) == Path::new(path))
            }
            Self::Anonymous { job, target, .. } => job == id && task.keeps_anonymous(target),
        })
    }

    /// Whether it is a host path in which a task can change files.
    pub fn is_written_by(&self, task: &TaskSpec) -> bool {
        let Self::HostPath(own) = self else { return false };
        let mut paths = task.host_data_paths();
        paths.any(|path| Path::new(path).starts_with(own) || Path::new(own).starts_with(path))
    }
}

/// Whether the name of a saved or restored volume is a [`MountName`].
pub fn is_mount_name(name: &str) -> bool {
    MountName::parse(name).is_some()
}

/// The top directory of a snapshot that has the volume with this name.
pub fn saved_directory(name: &str) -> String {
    if !is_mount_name(name) {
        return name.to_owned();
    }
    let plain = name.trim_start_matches('/').replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    format!("{plain:.DIRECTORY_CHARS$}-{:08x}", xxh3_64(name.as_bytes()) as u32)
}

/// A name as one word of a command.
pub fn name_in_command(name: &str) -> String {
    if name.chars().all(|c| c.is_ascii_alphanumeric() || "/:._-".contains(c)) {
        return name.to_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}

impl fmt::Display for MountName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostPath(path) => f.write_str(path.trim_end_matches('/')),
            Self::Anonymous { job, index, task: None, target } => {
                write!(f, "{job}.{index}:{target}")
            }
            Self::Anonymous { job, index, task: Some(task), target } => {
                write!(f, "{job}.{index}:{task}:{target}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_name_gets_its_project_and_a_volume_is_no_mount() {
        for (typed, name) in [
            ("/srv/pg/", Some("/srv/pg")),
            ("db.0:/a:/b", Some("shop/db.0:/a:/b")),
            ("default/db.12:server:/data", Some("db.12:server:/data")),
            ("shop/db.0", None),
            ("db:/data", None),
            ("/", None),
        ] {
            assert_eq!(MountName::resolve(typed, &"shop".parse().unwrap()).as_deref(), name);
        }
    }
}
