//! Reads and writes the stamp on a volume's directory, and on the disks that are mounted in it.
//! Everything blocks.
//!
//! A stamp is an extended attribute: a file in the directory would keep `initdb` from running, and one
//! beside it would stay when the disk changes. The name of the attribute depends on that of the
//! volume, so that `cp -a` from another volume does not overwrite it.

#![expect(clippy::disallowed_methods, reason = "simulated volumes have no directories")]

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags, XattrFlags, fgetxattr, fsetxattr, fsync, open, statfs};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::model::volumes::stamp::{DataStamp, FileSystemType, FoundStamp, StampAction};
use crate::volumes::check::{OldVersion, VolumePlace, is_on_share, is_other_disk, mounts_in};

/// The most that ext4 stores in an attribute.
const STAMP_BYTES: usize = 4096;

/// What to do with one directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DirectoryAction {
    /// The name of the volume, which is the same for all its copies.
    pub(crate) volume: String,
    pub(crate) action: StampAction,
    pub(crate) known: Option<OldVersion>,
}

/// The value of the attribute.
#[derive(Serialize, Deserialize)]
struct StoredStamp {
    #[serde(flatten)]
    stamp: DataStamp,
    /// The path of this directory in its volume, so that two disks can't be swapped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    path: String,
    /// By their paths in the volume.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    disks: BTreeMap<String, DiskStamp>,
}

/// Whether a disk in a volume has the stamp too.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum DiskStamp {
    Written,
    /// It only has to be mounted.
    Unsupported,
}

/// Whether an error shows a directory that never takes a stamp.
fn is_unsupported(error: Errno) -> bool {
    matches!(error, Errno::NOTSUP | Errno::ACCESS | Errno::PERM | Errno::ROFS)
}

/// One descriptor serves all steps, so that a disk which is mounted meanwhile gets none of them.
struct StampedDirectory {
    descriptor: OwnedFd,
    stored: Option<StoredStamp>,
    has_attribute: bool,
}

impl StampedDirectory {
    fn open(path: &Path, attribute: &str) -> Result<Self, Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let descriptor = open(path, flags, Mode::empty())?;
        // Other nodes may have the same share in their copies, and would overwrite the stamp.
        if is_on_share(path) {
            return Err(Errno::NOTSUP);
        }
        let mut value = [0; STAMP_BYTES];
        let length = match fgetxattr(&descriptor, attribute, &mut value[..]) {
            Err(Errno::NODATA) => None,
            length => Some(length?),
        };
        let stored = length.and_then(|length| serde_json::from_slice(&value[..length]).ok());
        Ok(Self { descriptor, stored, has_attribute: length.is_some() })
    }

    fn write(&self, attribute: &str, stored: &StoredStamp) -> Result<(), Errno> {
        let value = serde_json::to_vec(stored).map_err(|_| Errno::INVAL)?;
        // Of two agents that share an engine, only one writes the first stamp.
        let flags = if self.has_attribute { XattrFlags::REPLACE } else { XattrFlags::CREATE };
        fsetxattr(&self.descriptor, attribute, &value, flags)?;
        fsync(&self.descriptor)
    }
}

/// The disks that are mounted in a volume, or that its stamp names and whose mount points exist.
struct VolumeDisks {
    all: BTreeMap<String, Option<StampedDirectory>>,
    mounted: Vec<String>,
    named: BTreeMap<String, DiskStamp>,
}

impl VolumeDisks {
    fn open(top: &Path, attribute: &str, stored: Option<&StoredStamp>) -> io::Result<Self> {
        let top = top.canonicalize()?;
        let mounts = mounts_in(&top)?;
        let below = mounts.iter().filter(|mount| mount.is_disk() && mount.point != top);
        let below = below.filter_map(|mount| mount.point.strip_prefix(&top).ok()?.to_str());
        let mounted = Vec::from_iter(below.map(str::to_owned));
        let named = stored.map(|stored| stored.disks.clone()).unwrap_or_default();
        let inode = |path: &Path| path.metadata().ok().map(|facts| (facts.dev(), facts.ino()));
        let mut seen = BTreeSet::from([inode(&top)]);
        let mut all = BTreeMap::new();
        for path in BTreeSet::from_iter(mounted.iter().chain(named.keys())) {
            // A directory that is mounted twice has one stamp.
            if inode(&top.join(path)).is_some_and(|own| !seen.insert(Some(own))) {
                continue;
            }
            match StampedDirectory::open(&top.join(path), attribute) {
                // An operator has taken the disk out of the volume, or has mounted a single file.
                Err(Errno::NOENT | Errno::NOTDIR) => {}
                Err(error) if !is_unsupported(error) => return Err(error.into()),
                opened => drop(all.insert(path.clone(), opened.ok())),
            }
        }
        Ok(Self { all, mounted, named })
    }

    /// What the volume has, if its own directory has this stamp.
    fn found(&self, own: &DataStamp) -> FoundStamp {
        for (path, disk) in &self.all {
            match (disk.as_ref().and_then(|disk| disk.stored.as_ref()), self.named.get(path)) {
                (Some(stored), _) if stored.path != *path => {
                    return FoundStamp::MissingDisk(path.clone());
                }
                (Some(stored), _) if own.compare(&stored.stamp).is_whole() => {}
                (Some(stored), _) => return FoundStamp::Stamp(stored.stamp.clone()),
                (None, Some(DiskStamp::Unsupported) | None) if self.mounted.contains(path) => {}
                (None, _) => return FoundStamp::MissingDisk(path.clone()),
            }
        }
        FoundStamp::Stamp(own.clone())
    }

    fn has_new(&self) -> bool {
        self.all.keys().any(|path| !self.named.contains_key(path))
    }

    /// Stamps the disks before their volume, so that an interruption leaves none of them behind it.
    fn write(&self, attribute: &str, stamp: &DataStamp) -> Result<StoredStamp, Errno> {
        let stored =
            |path: &str, disks| StoredStamp { stamp: stamp.clone(), path: path.to_owned(), disks };
        let mut disks = BTreeMap::new();
        for (path, disk) in &self.all {
            let had_stamp = disk.as_ref().is_some_and(|disk| disk.stored.is_some());
            let is_mounted = self.mounted.contains(path);
            let written = match disk {
                Some(disk) if had_stamp || is_mounted => {
                    disk.write(attribute, &stored(path, BTreeMap::new()))
                }
                _ => Err(Errno::NOTSUP),
            };
            match written {
                Ok(()) => drop(disks.insert(path.clone(), DiskStamp::Written)),
                Err(error) if had_stamp || !is_unsupported(error) => return Err(error),
                Err(_) => disks.extend(is_mounted.then(|| (path.clone(), DiskStamp::Unsupported))),
            }
        }
        Ok(stored("", disks))
    }
}

impl DirectoryAction {
    /// Returns what the volume has afterwards. A stamp that can't be written is no error, since a
    /// full disk must not keep a task from starting.
    pub(crate) fn apply(&self, place: VolumePlace<'_>) -> io::Result<FoundStamp> {
        let attribute = format!("user.orch.{:016x}", xxh3_64(self.volume.as_bytes()));
        // The numbers of all types have 32 bits.
        let file_system = || statfs(place.top).map(|found| FileSystemType(found.f_type as u32));
        let absent = |file_system| FoundStamp::Absent {
            file_system,
            is_other_disk: is_other_disk(place, self.known.as_ref()),
        };
        let top = match StampedDirectory::open(place.top, &attribute) {
            Err(Errno::NOENT | Errno::NOTDIR) => return Ok(FoundStamp::MissingDisk(String::new())),
            Err(error) if is_unsupported(error) => {
                let found = absent(file_system()?);
                let is_due = self.action.next(&found).is_some();
                return Ok(if is_due { FoundStamp::Unsupported(file_system()?) } else { found });
            }
            top => top?,
        };
        let disks = VolumeDisks::open(place.top, &attribute, top.stored.as_ref())?;
        let found = match &top.stored {
            Some(stored) if !stored.path.is_empty() => FoundStamp::MissingDisk(String::new()),
            Some(stored) => disks.found(&stored.stamp),
            None => absent(file_system()?),
        };
        let with_new_disks = || match &self.action {
            StampAction::Follow { record, .. }
                if disks.has_new() && record.compare(&found).is_whole() =>
            {
                found.stamp().cloned()
            }
            _ => None,
        };
        let Some(next) = self.action.next(&found).or_else(with_new_disks) else { return Ok(found) };
        match disks.write(&attribute, &next).and_then(|stored| top.write(&attribute, &stored)) {
            Ok(()) => Ok(FoundStamp::Stamp(next)),
            Err(error) if top.stored.is_none() && is_unsupported(error) => {
                Ok(FoundStamp::Unsupported(file_system()?))
            }
            Err(error) => {
                tracing::warn!(volume = self.volume, %error, "can't stamp a volume");
                Ok(found)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::time::Timestamp;
    use crate::model::volumes::stamp::StampRecord;

    fn run(top: &Path, volume: &str, action: StampAction) -> FoundStamp {
        let place = VolumePlace { top, host_root: top, on_host: top };
        DirectoryAction { volume: volume.to_owned(), action, known: None }.apply(place).unwrap()
    }

    fn raise(record: &StampRecord, at: u64) -> StampAction {
        StampAction::Follow { record: record.clone(), rise: Some(Timestamp(at)) }
    }

    #[test]
    fn only_the_stamp_of_the_record_rises() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [disk, clone] = dirs.each_ref().map(tempfile::TempDir::path);
        let mut record = StampRecord::first(7, Timestamp(1));
        let first = run(clone, "db", raise(&record, 2));
        record.observe(&run(disk, "db", raise(&record, 2)));
        record.observe(&run(disk, "db", raise(&record, 9)));
        assert_eq!(record.written_stamp().map(|stamp| stamp.at), Some(Timestamp(9)));
        assert_eq!(run(clone, "db", raise(&record, 10)), first);
        assert!(matches!(run(disk, "other", raise(&record, 10)), FoundStamp::Absent { .. }));
    }
}
