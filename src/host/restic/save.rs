//! Writes a snapshot. All files are read each time, since sizes and times prove nothing. Inodes and
//! change times are left out, so that a new local copy of the same files adds no data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Take};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{OnceLock, mpsc};

use bytes::{Buf as _, Bytes};
use jiff::Timestamp;
use orch_copier::{TreeFile, read_tree};
use orch_model::backups::{BackupItem, BackupSnapshot, saved_directory};
use orch_rpc::backup::{CLUSTER_FILES, WorkerReply};
use rustic_core::repofile::{Metadata, Node, NodeType, SnapshotFile};
use rustix::fs::FileType;

use crate::archive::{self, SourceEntry};
use crate::backend::{StoreBackend, UPLOADED_BYTES};
use crate::live::{LiveVolumes, TORN_TAG};
use crate::restore::PATH_BYTES_MAX;
use crate::tasks::OpenRepository;
use crate::{outcome, progress};

/// Precedes the backup's project and name.
pub(crate) const BACKUP_TAG: &str = "orch-backup=";
/// The tag of a snapshot with `is_unused`.
pub(crate) const UNUSED_TAG: &str = "orch-unused";
/// Precedes the ID of the cluster that has made a snapshot.
pub(crate) const CLUSTER_TAG: &str = "orch-cluster-id=";
/// The tag of a snapshot with `is_guest`.
pub(crate) const GUEST_TAG: &str = "orch-guest";
/// Files that are opened ahead.
const QUEUE_CAPACITY: usize = 64;
// restic stores modes as Go's `fs.FileMode`.
const GO_DIRECTORY: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
const GO_DEVICE: u32 = 1 << 26;
const GO_PIPE: u32 = 1 << 25;
pub(crate) const GO_SETUID: u32 = 1 << 23;
pub(crate) const GO_SETGID: u32 = 1 << 22;
const GO_CHARACTER: u32 = 1 << 21;
const GO_STICKY: u32 = 1 << 20;
/// What the directory of a restore may add to a path.
const DESTINATION_BYTES: usize = 512;

/// Names the first path that a restore may not be able to create.
static LONG_PATH_WARNING: OnceLock<String> = OnceLock::new();
/// Names the first file with an extended attribute that restic's format can't have.
static ATTRIBUTE_WARNING: OnceLock<String> = OnceLock::new();

#[derive(Clone)]
pub(crate) enum SaveSource {
    Directories(Vec<PathBuf>),
    Cluster([Bytes; 2]),
}

/// A source with the paths of its items in the snapshot, and the snapshot's time.
#[derive(Clone)]
struct SnapshotSource(SaveSource, Vec<PathBuf>, Timestamp);

/// Reads as many bytes as the file had when it was opened.
struct ExactReader(Take<File>, PathBuf);

impl Read for ExactReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = match self.0.read(bytes) {
            Ok(0) if self.0.limit() > 0 && !bytes.is_empty() => {
                Err(io::Error::other("it was truncated meanwhile; save its volume with a pause"))
            }
            read => read,
        };
        progress::add_done(read.as_ref().map_or(0, |length| *length as u64));
        read.inspect_err(|error| outcome::fail(format!("can't read {:?}: {error}", self.1)))
    }
}

fn entry(
    path: PathBuf,
    kind: NodeType,
    mut meta: Metadata,
    open: Option<Box<dyn Read + Send>>,
) -> SourceEntry {
    progress::step();
    if path.as_os_str().len() + DESTINATION_BYTES > PATH_BYTES_MAX {
        LONG_PATH_WARNING.get_or_init(|| {
            format!(
                "path {:.80}… may be too long for a restore; shorten it",
                path.to_string_lossy()
            )
        });
    }
    (meta.atime, meta.ctime) = (meta.mtime, meta.mtime);
    let node = Node::new_node(path.file_name().unwrap_or_default(), kind, meta);
    SourceEntry { path, node, open }
}

/// None for a socket. `links` numbers the files that have several names.
fn file_entry(
    top: &Path,
    TreeFile { path, stat, link, attributes, contents }: TreeFile,
    links: &mut BTreeMap<(u64, u64), u64>,
) -> io::Result<Option<SourceEntry>> {
    let device = stat.st_rdev;
    let (kind, mut mode) = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => (NodeType::File, 0),
        FileType::Directory => (NodeType::Dir, GO_DIRECTORY),
        FileType::Symlink => (NodeType::from_link(&link), GO_SYMLINK),
        FileType::Fifo => (NodeType::Fifo, GO_PIPE),
        FileType::BlockDevice => (NodeType::Dev { device }, GO_DEVICE),
        FileType::CharacterDevice => (NodeType::Chardev { device }, GO_DEVICE | GO_CHARACTER),
        FileType::Socket | FileType::Unknown => return Ok(None),
    };
    for (unix, go) in [(0o4000, GO_SETUID), (0o2000, GO_SETGID), (0o1000, GO_STICKY)] {
        mode |= if stat.st_mode & unix == 0 { 0 } else { go };
    }
    // Go reads only the years 1 to 9999.
    let seconds = stat.st_mtime.clamp(-62_000_000_000, 253_000_000_000);
    let mut meta = Metadata {
        mode: Some(mode | (stat.st_mode & 0o777)),
        mtime: Timestamp::new(seconds, stat.st_mtime_nsec as i32).ok(),
        uid: Some(stat.st_uid),
        gid: Some(stat.st_gid),
        size: if contents.is_some() { stat.st_size as u64 } else { 0 },
        ..Metadata::default()
    };
    for (name, value) in attributes {
        let Ok(name) = String::from_utf8(name) else {
            ATTRIBUTE_WARNING.get_or_init(|| {
                format!(
                    "extended attributes whose names are not UTF-8 are left out, first at {:.200}",
                    PathBuf::from_iter(top.join(&path).components()).to_string_lossy()
                )
            });
            continue;
        };
        // Its type is not exported.
        let empty = serde_json::from_value(serde_json::json!({ "name": name, "value": null }))?;
        meta.extended_attributes.push_mut(empty).value = Some(value);
    }
    if contents.is_some() && stat.st_nlink > 1 {
        let next = links.len() as u64 + 1;
        meta.inode = *links.entry((stat.st_dev, stat.st_ino)).or_insert(next);
        (meta.device_id, meta.links) = (1, 2);
    }
    let path = top.join(path);
    let open = contents.map(|file| Box::new(ExactReader(file.take(meta.size), path.clone())) as _);
    Ok(Some(entry(path, kind, meta, open)))
}

impl SnapshotSource {
    fn read(self, send: &dyn Fn(SourceEntry) -> io::Result<()>) -> io::Result<()> {
        let Self(source, tops, at) = self;
        let mut links = BTreeMap::new();
        match source {
            SaveSource::Directories(all) => {
                all.iter().zip(tops).try_for_each(|(directory, top)| {
                    let mut visit = |file| file_entry(&top, file, &mut links)?.map_or(Ok(()), send);
                    read_tree(directory, &mut visit)
                        .map_err(|error| io::Error::other(format!("can't read {top:?}: {error}")))
                })
            }
            SaveSource::Cluster(files) => {
                let meta = |mode, size| Metadata {
                    mode: Some(mode),
                    mtime: Some(at),
                    size,
                    ..Metadata::default()
                };
                send(entry(tops[0].clone(), NodeType::Dir, meta(GO_DIRECTORY | 0o700, 0), None))?;
                CLUSTER_FILES.iter().zip(files).try_for_each(|(name, bytes)| {
                    let meta = meta(0o600, bytes.len() as u64);
                    send(entry(
                        tops[0].join(name),
                        NodeType::File,
                        meta,
                        Some(Box::new(bytes.reader())),
                    ))
                })
            }
        }
    }

    /// A failure is recorded before the entries end, so that no snapshot is written.
    fn entries(&self) -> mpsc::IntoIter<SourceEntry> {
        let (sender, entries) = mpsc::sync_channel(QUEUE_CAPACITY);
        let source = self.clone();
        std::thread::spawn(move || {
            let send = |entry| sender.send(entry).map_err(|_| io::ErrorKind::BrokenPipe.into());
            source.read(&send).unwrap_or_else(outcome::fail);
        });
        entries.into_iter()
    }
}

/// The items are in the order of their directories.
pub(crate) fn run(
    backend: StoreBackend,
    repository: &OpenRepository,
    mut snapshot: BackupSnapshot,
    source: SaveSource,
) -> io::Result<WorkerReply> {
    let at = Timestamp::from_millisecond(snapshot.at.0 as i64).map_err(io::Error::other)?;
    let mut file = SnapshotFile {
        time: at.to_zoned(jiff::tz::TimeZone::UTC),
        hostname: snapshot.host.clone(),
        program_version: concat!("orch ", env!("CARGO_PKG_VERSION")).to_owned(),
        ..SnapshotFile::default()
    };
    file.tags.add(format!("{BACKUP_TAG}{}", snapshot.backup));
    snapshot.items.iter().flat_map(BackupItem::to_tags).for_each(|tag| file.tags.add(tag));
    if snapshot.is_unused {
        file.tags.add(UNUSED_TAG.to_owned());
    }
    if let Some(cluster) = snapshot.cluster {
        file.tags.add(format!("{CLUSTER_TAG}{cluster:016x}"));
    }
    if snapshot.is_guest {
        file.tags.add(GUEST_TAG.to_owned());
    }
    let tops = snapshot.items.iter().map(|item| Path::new("/").join(saved_directory(&item.name)));
    let live = LiveVolumes::read(&snapshot, &source)?;
    let source = SnapshotSource(source, tops.collect(), at);
    source.1.iter().for_each(|top| file.paths.add(top.to_string_lossy().into_owned()));
    let mut changed = Vec::new();
    let file = archive::run(backend, repository, source.entries(), file, |file| {
        changed = live.changes(&snapshot)?;
        if !changed.is_empty() {
            file.tags.add(TORN_TAG.to_owned());
        }
        Ok(())
    })?;
    snapshot.may_be_torn = !changed.is_empty();
    snapshot.id = file.id.to_hex().to_string();
    snapshot.bytes = file.summary.map_or(0, |summary| summary.total_bytes_processed);
    let uploaded_bytes = UPLOADED_BYTES.load(Ordering::Relaxed);
    let warnings = [LONG_PATH_WARNING.get(), ATTRIBUTE_WARNING.get()].into_iter().flatten();
    let warning = warnings.cloned().reduce(|first, second| format!("{first}; {second}"));
    let snapshots = vec![snapshot];
    let changed = Some(changed);
    Ok(WorkerReply { snapshots, uploaded_bytes, warning, changed, ..WorkerReply::default() })
}
