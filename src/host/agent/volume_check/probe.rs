//! What an agent learns through the engine about a volume whose directory it can't reach.
//!
//! The engine shows no inodes or mounts, but it shows times. A program that empties a directory
//! changes its time, while the directory below a mount point has not changed since it was hidden.
//! Two directories with files differ in the mounts that a container sees, or else in their `times`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::scan::{DirectoryMap, TOP};
use super::times::FileTimes;

/// When a volume is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeMoment {
    /// The result decides whether this is the volume with the data.
    BeforeUse,
    /// A task has just started on it, so that the result is only recorded.
    AfterStart,
    /// Tasks use it or have used it. The result decides as before a use, but no container follows.
    InUse,
}

/// What a probe has found out about the disks of a volume.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskEvidence {
    /// None if the mounts can't be read.
    pub(crate) layout: Option<DiskLayout>,
    /// The volume lacks a change that an earlier probe has found.
    pub(crate) lacks_change: bool,
    /// What the next probe is compared with; none keeps the last times.
    pub(crate) times: Option<FileTimes>,
}

/// The result of a probe. Its times are milliseconds since 1970 on the engine's host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VolumeProbe {
    /// A time just before the volume was read.
    pub(crate) at: u64,
    /// The last change of any of its directories; none if it has files.
    pub(crate) empty_since: Option<u64>,
}

impl VolumeProbe {
    pub(crate) fn has_files(self) -> bool {
        self.empty_since.is_none()
    }

    /// Whether it is empty, and not as it was at an earlier probe.
    pub(super) fn is_newly_empty(self, earlier: Self) -> bool {
        !self.has_files() && self.empty_since != earlier.empty_since
    }

    /// Whether it was already empty at the time of an earlier probe.
    pub(super) fn is_unchanged_since(self, earlier: Self) -> bool {
        self.empty_since.is_some_and(|since| since < earlier.at)
    }
}

/// The disks that a volume consists of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskLayout {
    /// What distinguishes its own directory and each mount point in it, by their relative paths.
    pub(crate) keys: BTreeMap<String, String>,
    /// The number of components in the mount point of its own directory's file system, which falls
    /// when that is not mounted.
    pub(crate) depth: usize,
}

impl DiskLayout {
    /// Whether it lacks a disk that a scan has found.
    pub(super) fn lacks_disk_of(&self, scanned: &DirectoryMap) -> bool {
        let mut disks = scanned.iter().filter(|(_, facts)| facts.is_disk);
        disks.any(|(path, facts)| match path.as_str() {
            // A container has the host's root in a directory, which adds a component.
            TOP => self.depth <= facts.mount_depth,
            // The kernel's table has an escape for a space.
            _ => !self.keys.contains_key(&path.replace(' ', "\\040")),
        })
    }

    /// Whether it lacks a disk of the last of the `known` layouts, or is an earlier one of them.
    pub(super) fn is_reverted_from(&self, known: &[Self]) -> bool {
        let Some((last, earlier)) = known.split_last() else { return false };
        let is_below = self.depth < last.depth && self.keys.get(TOP) != last.keys.get(TOP);
        is_below
            || last.keys.keys().any(|path| !self.keys.contains_key(path))
            || earlier.iter().any(|one| one.keys == self.keys)
    }
}
