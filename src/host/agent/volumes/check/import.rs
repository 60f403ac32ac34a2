//! Keeps the first stamp of a copy off a wrong disk. Everything blocks.
//!
//! An agent of 0.5.0 has recorded the directories of each volume, and given some of them identities of
//! their own. Those records are only read. Without one, the host's setup shows a disk that is missing.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::files::{directory_key, has_files};
use super::mounts::{is_disk_type, mounts_in, unescape};
use crate::model::volumes::volume::VolumeIdentity;

/// The start of the line with the mount point in a mount unit of systemd.
const UNIT_POINT: &str = "Where=";
/// The host's root for an agent in a container with the host's PIDs.
const ROOT_OF_INIT: &str = "/proc/1/root";

/// What `fsck` has recovered does not show that a directory has the data.
const RECOVERED: &str = "lost+found";

/// The record of a volume.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct OldRecord {
    /// The last one is that of the last scan.
    versions: Vec<OldVersion>,
    pub(super) marks: OldMarks,
    pub(super) subpaths: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
pub(super) struct OldMarks {
    pub(super) times: Vec<u64>,
}

/// The directories that have had one identity.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct OldVersion {
    label: VolumeIdentity,
    /// The identity that the servers know in place of the label.
    identity: Option<VolumeIdentity>,
    /// It lacked the files of the version with this identity.
    emptied_from: Option<VolumeIdentity>,
    /// By their paths in the volume.
    directories: BTreeMap<String, OldDirectory>,
    #[serde(default)]
    uses: BTreeMap<String, OldUse>,
    /// What a container has seen for an agent that could not reach the directories; the last counts.
    #[serde(default)]
    layouts: Vec<OldLayout>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct OldDirectory {
    /// `FILE SYSTEM-INODE-CREATION`, perhaps followed by the name of the disk.
    key: String,
    /// It is the volume's own directory, or a mount point.
    is_root: bool,
    /// It is mounted for this volume alone.
    #[serde(default)]
    is_disk: bool,
    #[serde(default)]
    has_files: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct OldUse {
    /// The keys of the directories that earlier tasks have found at a path.
    former: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct OldLayout {
    /// `ROOT DISK INODE CREATION FILE_SYSTEM`, with `?` for what was unknown.
    keys: BTreeMap<String, String>,
}

impl OldRecord {
    /// The last version with data of the volume that has this label, or is listed so.
    pub(super) fn version_of(&self, listed: &VolumeIdentity) -> Option<&OldVersion> {
        self.versions.iter().rfind(|one| {
            one.emptied_from.is_none()
                && (!one.label.differs_from(listed) || one.identity.as_ref() == Some(listed))
        })
    }
}

impl OldVersion {
    pub(super) fn identity(&self) -> Option<&VolumeIdentity> {
        self.identity.as_ref()
    }

    /// Whether the volume at `top` still consists of these directories.
    fn is_shown_by(&self, top: &Path) -> bool {
        if let Some(layout) = self.layouts.last() {
            return layout.keys.iter().all(|(path, key)| has_words(&top.join(unescape(path)), key));
        }
        let mut roots = self.directories.iter().filter(|(_, known)| known.is_root);
        roots.all(|(path, known)| {
            let directory = top.join(path);
            let mut former = self.uses.get(path).into_iter().flat_map(|last| &last.former);
            // It was copied together with its label, as when a host is restored from its files.
            let mut is_copy = || {
                !known.is_disk
                    && !former.any(|key| has_key(&directory, key))
                    && (!known.has_files
                        || has_files(&directory, &[RECOVERED.into()]).unwrap_or(true))
            };
            // The keys of a subdirectory in memory, and of one that only its own user could read.
            ["tmpfs", "forbidden"].contains(&known.key.as_str())
                || has_key(&directory, &known.key)
                || is_copy()
        })
    }
}

fn has_key(path: &Path, key: &str) -> bool {
    let (Ok(system), Ok(facts)) = (rustix::fs::statvfs(path), path.metadata()) else {
        return false;
    };
    // Where the ID of a file system is its device number, it does not outlast a reboot.
    let id = if system.f_fsid == facts.dev() { 0 } else { system.f_fsid };
    directory_key(path).is_ok_and(|own| key.starts_with(&format!("{id:x}-{own}")))
}

fn has_words(path: &Path, key: &str) -> bool {
    let Ok(own) = directory_key(path) else { return false };
    let (inode, nanoseconds) = own.split_once('-').unwrap_or_default();
    let seconds = &nanoseconds[..nanoseconds.len().saturating_sub(9)];
    let mut words = key.split(' ').skip(2).zip([inode, seconds]);
    words.all(|(known, found)| known == "?" || known == found)
}

/// The lines of `/etc/fstab`, and those with the mount points of mount units.
fn configured_mounts(root: &Path) -> String {
    let mut lines = fs::read_to_string(root.join("etc/fstab")).unwrap_or_default();
    for entry in fs::read_dir(root.join("etc/systemd/system")).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|kind| kind == "mount")
            && let Ok(unit) = fs::read_to_string(entry.path())
            && let Some(line) = unit.lines().find(|line| line.starts_with(UNIT_POINT))
        {
            lines.push('\n');
            lines.push_str(line);
        }
    }
    lines
}

fn configured_point(line: &str) -> Option<PathBuf> {
    if let Some(point) = line.strip_prefix(UNIT_POINT) {
        return Some(PathBuf::from(point.trim()));
    }
    let mut fields = line.split_whitespace();
    let is_comment = fields.next()?.starts_with('#');
    let point = fields.next()?;
    (!is_comment && is_disk_type(fields.next()?)).then(|| unescape(point))
}

/// Whether the host at `root` is set up to mount a disk at or in its `directory`, and has not.
fn misses_disk(root: &Path, directory: &Path) -> bool {
    // The setup may name a link, which the kernel's table does not.
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let top = resolved(directory);
    let configured = [root, Path::new(ROOT_OF_INIT)].map(configured_mounts).join("\n");
    let points = configured.lines().filter_map(configured_point);
    points.filter(|point| point.starts_with(&top)).any(|point| {
        let point = resolved(&root.join(point.strip_prefix("/").unwrap_or(&point)));
        !mounts_in(&point).is_ok_and(|all| all.iter().any(|mount| mount.point == point))
    })
}

/// Where this process sees a volume and its host.
#[derive(Clone, Copy)]
pub(crate) struct VolumePlace<'p> {
    pub(crate) top: &'p Path,
    pub(crate) host_root: &'p Path,
    /// The path of `top` on the host.
    pub(crate) on_host: &'p Path,
}

/// Whether a volume without a stamp is known not to be the one with the data.
pub(crate) fn is_other_disk(place: VolumePlace<'_>, known: Option<&OldVersion>) -> bool {
    match known.filter(|known| !(known.directories.is_empty() && known.layouts.is_empty())) {
        Some(known) => !known.is_shown_by(place.top),
        None => misses_disk(place.host_root, place.on_host),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_disk_is_missing_if_the_host_is_set_up_to_mount_it_in_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("etc/systemd/system")).unwrap();
        let fstab = "UUID=2\t/v/a/ xfs nofail\n#UUID=3 /v/b xfs\nnone /v/c/tmp tmpfs\n\
            UUID=4 /v/d2 xfs\nh:/a /v/e\\040f/wal nfs";
        fs::write(root.join("etc/fstab"), fstab).unwrap();
        fs::write(root.join("etc/systemd/system/v-g.mount"), "[Mount]\nWhere=/v/g\n").unwrap();
        let names = ["a", "b", "c", "d", "e f", "g"];
        let missing = names.map(|name| misses_disk(root, &Path::new("/v").join(name)));
        assert_eq!(missing, [true, false, false, false, true, true]);
    }

    #[test]
    fn only_the_recorded_directory_with_data_passes() {
        let dir = tempfile::tempdir().unwrap();
        let top = &dir.path().join("db");
        fs::create_dir(top).unwrap();
        let facts = top.metadata().unwrap();
        let id = Some(rustix::fs::statvfs(top).unwrap().f_fsid).filter(|id| *id != facts.dev());
        let key = format!("{:x}-{}", id.unwrap_or(0), directory_key(top).unwrap());
        let scanned = json!({ "label": "id:a", "identity": "id:b",
            "directories": { "": { "key": key, "is_root": true, "has_files": true } } });
        let probed = json!({ "label": "id:a", "identity": "id:b", "directories": {},
            "layouts": [{ "keys": { "": format!("/db ? {} ? f3a", facts.ino()) } }] });
        let emptied = json!({ "label": "id:a", "identity": "id:c", "emptied_from": "id:b",
            "directories": { "": { "key": "0-1-2", "is_root": true } } });
        let copy = tempfile::tempdir().unwrap();
        fs::write(copy.path().join("rows"), "1").unwrap();
        let mut known: OldVersion = serde_json::from_value(scanned.clone()).unwrap();
        assert!(known.is_shown_by(copy.path()));
        known.directories.values_mut().for_each(|top| top.is_disk = true);
        assert!(!known.is_shown_by(copy.path()));
        for version in [scanned, probed] {
            let record = json!({ "versions": [version, emptied] });
            let record: OldRecord = serde_json::from_value(record).unwrap();
            let known = record.version_of(&VolumeIdentity::assigned("a")).unwrap();
            assert_eq!(known.identity(), Some(&VolumeIdentity::assigned("b")));
            assert!(known.is_shown_by(top) && !known.is_shown_by(dir.path()));
        }
    }
}
