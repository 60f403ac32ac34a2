//! Reads which directories a volume consists of, and whether they have files. Everything blocks.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::disks::disk_name;
use super::mounts::{
    FUSE_TYPE, MountEntry, MountOwner, OVERLAY_TYPE, SQUASHFS_TYPE, is_forbidden, mounts_in,
};

/// The relative path of a volume's own directory.
pub(super) const TOP: &str = "";
/// A tree with more entries counts as one with files.
const ENTRIES_SEARCHED: usize = 4096;
/// The types of file systems that never have a volume's data.
pub(crate) const KERNEL_TYPES: [&str; 4] = ["proc", "sysfs", "devtmpfs", "devpts"];
/// The types of file systems that an operator mounts as disks, and programs for their own run.
const AMBIGUOUS_TYPES: [&str; 3] = [OVERLAY_TYPE, FUSE_TYPE, SQUASHFS_TYPE];
pub(super) const MEMORY_TYPE: &str = "tmpfs";
/// The key of a disk that only its own user can read.
const FORBIDDEN_KEY: &str = "forbidden";
/// What `fsck` has recovered does not show that a disk is the one with the data.
const RECOVERED_FILES: &str = "lost+found";

/// A volume's own directory, or one in it where a disk is or was mounted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DirectoryFacts {
    /// Distinguishes it from others that have had its path; empty if it does not exist.
    pub(super) key: String,
    /// It is the volume's own directory or a mount point, so that no program replaces it.
    pub(super) is_root: bool,
    pub(super) has_files: bool,
    /// The number of components in the mount point of its file system, which falls when that is
    /// not mounted.
    #[serde(default)]
    pub(super) mount_depth: usize,
    /// It is mounted for this volume alone, and not in memory.
    #[serde(default)]
    pub(super) is_disk: bool,
    /// It is a FUSE mount that counts as a disk, although a task may serve it.
    #[serde(default)]
    pub(super) may_be_of_task: bool,
}

impl DirectoryFacts {
    fn absent() -> Self {
        Self { is_root: true, ..Self::default() }
    }
}

/// The directories of a volume, by their relative paths.
pub(super) type DirectoryMap = BTreeMap<String, DirectoryFacts>;

/// Distinguishes a directory from others of its file system. It has no device number, since that can
/// change at a reboot.
///
/// # Errors
/// The directory can't be reached.
pub(crate) fn directory_key(path: &Path) -> io::Result<String> {
    let facts = path.metadata()?;
    let born = facts.created().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    Ok(format!("{}-{}", facts.ino(), born.unwrap_or_default().as_nanos()))
}

/// Whether a tree has a regular file or a link outside of the `ignored` relative paths.
///
/// # Errors
/// It can't be read.
pub(crate) fn has_files(top: &Path, ignored: &[PathBuf]) -> io::Result<bool> {
    has_files_since(top, ignored, None)
}

/// The same for files whose inodes have changed after a time, in seconds and nanoseconds.
///
/// # Errors
/// It can't be read.
pub(crate) fn has_files_since(
    top: &Path,
    ignored: &[PathBuf],
    since: Option<(i64, i64)>,
) -> io::Result<bool> {
    let is_new = |entry: &fs::DirEntry| {
        // A task has removed one that can't be read.
        since.is_none_or(|at| entry.metadata().is_ok_and(|it| (it.ctime(), it.ctime_nsec()) > at))
    };
    let mut waiting = vec![PathBuf::new()];
    let mut count = 0;
    while let Some(directory) = waiting.pop() {
        let entries = match fs::read_dir(top.join(&directory)) {
            // A running task has removed it meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && top.is_dir() => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            let kind = entry.file_type()?;
            if ignored.contains(&path) {
                continue;
            }
            count += 1;
            if ((kind.is_file() || kind.is_symlink()) && is_new(&entry)) || count > ENTRIES_SEARCHED
            {
                return Ok(true);
            }
            if kind.is_dir() {
                waiting.push(path);
            }
        }
    }
    Ok(false)
}

/// The time since 1970 on the clock from which files get their times.
pub(super) fn file_time() -> Duration {
    Duration::from_nanos(crate::clock::wall_nanos())
}

/// Whether a directory has an entry that was last written, copied or moved before `time`. No copy
/// keeps the time of that change, unlike that of the contents.
///
/// # Errors
/// It can't be read.
pub(super) fn has_entry_before(directory: &Path, time: Duration) -> io::Result<bool> {
    for entry in fs::read_dir(directory)?.take(ENTRIES_SEARCHED) {
        let entry = entry?;
        let facts = entry.metadata()?;
        let changed = Duration::from_secs(facts.ctime().unsigned_abs())
            + Duration::from_nanos(facts.ctime_nsec().unsigned_abs());
        if changed < time && entry.file_name() != RECOVERED_FILES {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the agent can scan a volume's directory.
pub(crate) fn is_reachable(path: &Path) -> bool {
    scan(path, &BTreeSet::new(), &BTreeSet::new(), |_| MountOwner::Task).is_ok()
}

/// Like [`directory_key`], but also among file systems: the top directories of two new ones can have
/// the same inode and creation time.
pub(super) fn global_key(path: &Path) -> io::Result<String> {
    // Where the ID of a file system is its device number, as with XFS, it does not outlast a reboot.
    let id = rustix::fs::statvfs(path)?.f_fsid;
    let id = if id == path.metadata()?.dev() { 0 } else { id };
    Ok(format!("{id:x}-{}", directory_key(path)?))
}

/// The volume's own directory, the disks in it, and those of the `known` directories that exist.
/// At the paths of `task_mounts`, a mount of an unknown owner is a task's.
///
/// # Errors
/// The agent can't reach them, as in a container or without root.
pub(super) fn scan(
    path: &Path,
    known: &BTreeSet<String>,
    task_mounts: &BTreeSet<String>,
    owner_of: impl Fn(&MountEntry) -> MountOwner,
) -> io::Result<DirectoryMap> {
    let top = match path.canonicalize() {
        // The disk that is missing may be that of the parent, or the target of a link.
        Err(error)
            if error.kind() == io::ErrorKind::NotFound
                && path.parent().is_some_and(Path::is_dir) =>
        {
            return Ok(DirectoryMap::from([(TOP.to_owned(), DirectoryFacts::absent())]));
        }
        top => top?,
    };
    let mut roots = BTreeSet::from([TOP.to_owned()]);
    let mut in_memory = BTreeSet::new();
    let mut doubtful = BTreeSet::new();
    let mounts = mounts_in(Path::new("/"))?;
    for mount in &mounts {
        let MountEntry { point, kind, .. } = mount;
        let Some(relative) = point.strip_prefix(&top).ok().and_then(Path::to_str) else { continue };
        let is_of_task = || match owner_of(mount) {
            MountOwner::Task => true,
            MountOwner::Unknown => task_mounts.contains(relative),
            MountOwner::Operator => false,
        };
        // The second question covers a task that has started, and mounted it again, since the first.
        let is_of_operator = || !is_of_task() && mount.is_working() && !is_of_task();
        let is_disk = if AMBIGUOUS_TYPES.contains(&kind.as_str()) {
            // The data of such an overlay is in the volume, also if a crashed task has left it.
            let is_inside = mount.is_overlay() && mount.is_stored_in(std::slice::from_ref(&top));
            !is_inside && (known.contains(relative) || is_of_operator())
        } else {
            !KERNEL_TYPES.contains(&kind.as_str())
        };
        if is_disk {
            roots.insert(relative.to_owned());
            if relative != TOP && mount.is_fuse() && owner_of(mount) != MountOwner::Operator {
                doubtful.insert(relative.to_owned());
            }
        }
        if kind.as_str() == MEMORY_TYPE && relative != TOP {
            in_memory.insert(relative.to_owned());
        }
    }
    let mount_point = |path: &Path| {
        let above = mounts.iter().map(|mount| &mount.point).filter(|point| path.starts_with(point));
        above.max_by_key(|point| point.components().count())
    };
    // This directory has all volumes of the runtime.
    let store = path.ancestors().nth(2).and_then(|store| store.canonicalize().ok());
    let mut found = DirectoryMap::new();
    for relative in roots.union(known) {
        let path = top.join(relative);
        let point = mount_point(&path);
        let mount_depth = point.map_or(0, |point| point.components().count());
        let is_root = roots.contains(relative);
        let may_be_of_task = doubtful.contains(relative);
        if relative != TOP && is_root && is_forbidden(&path) {
            let key = FORBIDDEN_KEY.to_owned();
            let facts = DirectoryFacts {
                key,
                is_root,
                has_files: true,
                mount_depth,
                is_disk: true,
                may_be_of_task,
            };
            found.insert(relative.clone(), facts);
            continue;
        }
        if relative != TOP && !path.symlink_metadata().is_ok_and(|facts| facts.is_dir()) {
            // A disk that is mounted and does not answer must not be forgotten.
            if is_root && known.contains(relative) && path.try_exists().is_err() {
                found.insert(relative.clone(), DirectoryFacts::absent());
            }
            continue;
        }
        // A subdirectory in memory, as for temporary files, is new and empty after each reboot.
        let is_in_memory = in_memory.contains(relative);
        let is_disk = is_root
            && !is_in_memory
            && store.as_ref().is_some_and(|store| mount_point(store) != point);
        let mut key = if is_in_memory { MEMORY_TYPE.to_owned() } else { global_key(&path)? };
        // Without a file system ID and a creation time, the tops of two disks have the same key.
        if is_disk
            && key.starts_with("0-")
            && key.ends_with("-0")
            && let Some(mount) = mounts.iter().rfind(|mount| Some(&mount.point) == point)
        {
            key += &disk_name(mount).unwrap_or_default();
        }
        let facts = DirectoryFacts {
            key,
            is_root,
            // A directory that can't be read is not known to be empty.
            has_files: has_files(&path, &[RECOVERED_FILES.into()]).unwrap_or(true),
            mount_depth,
            is_disk,
            may_be_of_task,
        };
        found.insert(relative.clone(), facts);
    }
    Ok(found)
}
