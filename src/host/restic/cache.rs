//! Keeps copies of a bucket's snapshots, index files and packs of trees, encrypted as they are, so
//! that a run does not read them all again.
//!
//! A copy counts only if its hash is its name, and the bucket lists the object with the size and
//! the ETag that it had then. Decay changes neither, so each task also reads the oldest copy of each
//! kind again. A fault of the cache only costs requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rustic_core::{FileType, Id};

use crate::backend::path_of;
use crate::cipher::hash;
use crate::progress;
use crate::store::SharedStore;

/// For all repositories of a host. It also leaves as much of the disk free. Internal.
const CACHE_BYTES_MAX: u64 = 512 << 20;
/// A repository that no task has used for this time may have no backup any more.
const UNUSED_AFTER: Duration = Duration::from_secs(35 * 24 * 3600);
const BLOCK_BYTES: u64 = 4096;

#[derive(Clone)]
struct CachedFile {
    path: PathBuf,
    size: u64,
}

pub(crate) struct FileCache {
    store: SharedStore,
    directory: PathBuf,
    /// What it may still add.
    free_bytes: Mutex<u64>,
    /// The objects of the last listing of each kind, without those found damaged.
    listed: Mutex<BTreeMap<&'static str, BTreeMap<Id, CachedFile>>>,
    /// The packs whose copies this process has hashed. Threads wait here for each other's download.
    verified: Mutex<BTreeSet<Id>>,
}

fn entries(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn age(entry: &DirEntry) -> Option<Duration> {
    entry.metadata().ok()?.modified().ok()?.elapsed().ok()
}

/// The paths of the snapshots and index files that have copies in a repository's directory.
pub(crate) fn cached_paths(directory: &Path) -> BTreeSet<String> {
    BTreeSet::from_iter(entries(directory).filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let (kind, rest) = name.split_once('-')?;
        let (id, _) = rest.split_once('-')?;
        matches!(kind, "snapshots" | "index").then(|| format!("{kind}/{id}"))
    }))
}

impl FileCache {
    /// `top` has a directory for each repository. None if it can't be used.
    pub(crate) fn open(store: SharedStore, top: &Path, name: &str) -> Option<Self> {
        let directory = top.join(name);
        DirBuilder::new().recursive(true).mode(0o700).create(&directory).ok()?;
        let mut used = 0;
        for repository in entries(top) {
            if age(&repository) > Some(UNUSED_AFTER) && repository.path() != directory {
                let _ = fs::remove_dir_all(repository.path());
            }
            let files = entries(&repository.path()).filter_map(|file| file.metadata().ok());
            used += files.map(|file| file.len().next_multiple_of(BLOCK_BYTES)).sum::<u64>();
        }
        let disk = orch_copier::usable_bytes(&File::open(top).ok()?).ok()?;
        let free = CACHE_BYTES_MAX.saturating_sub(used).min(disk.saturating_sub(CACHE_BYTES_MAX));
        Some(Self {
            store,
            directory,
            free_bytes: Mutex::new(free),
            listed: Mutex::default(),
            verified: Mutex::default(),
        })
    }

    /// Lists the bucket, and removes the copies of what it does not have any more.
    pub(crate) fn list(&self, kind: FileType) -> io::Result<Vec<(String, u64)>> {
        let prefix = kind.dirname();
        let listing = self.store.list_with_etags(prefix)?;
        let mut files = BTreeMap::new();
        for (name, size) in &listing.files {
            if let (Ok(id), Some(etag)) = (name.parse::<Id>(), listing.etags.get(name)) {
                let version = hash(format!("{size} {etag}").as_bytes()).to_hex();
                let path = self.directory.join(format!("{prefix}-{name}-{:.16}", version.as_str()));
                files.insert(id, CachedFile { path, size: *size });
            }
        }
        let current = BTreeSet::from_iter(files.values().map(|file| &file.path));
        let mut kept = Vec::new();
        for entry in entries(&self.directory) {
            if current.contains(&entry.path()) {
                kept.push(entry);
            } else if entry.file_name().to_string_lossy().starts_with(prefix) {
                let _ = fs::remove_file(entry.path());
            }
        }
        let is_first = self.listed.lock().insert(prefix, files).is_none();
        if is_first && let Some(oldest) = kept.into_iter().max_by_key(age) {
            let _ = fs::remove_file(oldest.path());
        }
        Ok(listing.files)
    }

    fn find(&self, kind: FileType, id: &Id) -> Option<CachedFile> {
        self.listed.lock().get(kind.dirname())?.get(id).cloned()
    }

    fn reserve(&self, bytes: u64) -> bool {
        let mut free = self.free_bytes.lock();
        let rest = free.checked_sub(bytes.next_multiple_of(BLOCK_BYTES));
        *free = rest.unwrap_or(*free);
        rest.is_some()
    }

    /// A whole file; none if the caller has to ask the bucket, as for one that is damaged there.
    pub(crate) fn read(&self, kind: FileType, id: &Id) -> io::Result<Option<Bytes>> {
        let Some(file) = self.find(kind, id) else { return Ok(None) };
        progress::step();
        if let Ok(copy) = fs::read(&file.path)
            && hash(&copy) == *id
        {
            return Ok(Some(copy.into()));
        }
        let _ = fs::remove_file(&file.path);
        if !self.reserve(file.size) {
            return Ok(None);
        }
        let contents = self.store.read(&path_of(kind, id), None)?.filter(|it| hash(it) == *id);
        let write = |bytes: &Bytes| {
            // With this prefix, a later listing removes what a killed worker leaves.
            let mut new = tempfile::NamedTempFile::with_prefix_in(kind.dirname(), &self.directory)?;
            new.write_all(bytes)?;
            io::Result::Ok(new.persist(&file.path)?)
        };
        if contents.as_ref().is_none_or(|bytes| write(bytes).is_err()) {
            self.listed.lock().entry(kind.dirname()).or_default().remove(id);
        }
        Ok(contents)
    }

    /// The same for a part of a pack of trees.
    pub(crate) fn read_tree(&self, id: &Id, offset: u32, length: u32) -> io::Result<Option<Bytes>> {
        let mut verified = self.verified.lock();
        if !self.listed.lock().contains_key(FileType::Pack.dirname()) {
            self.list(FileType::Pack)?;
        }
        if !verified.contains(id) && self.read(FileType::Pack, id)?.is_none() {
            return Ok(None);
        }
        verified.insert(*id);
        drop(verified);
        progress::step();
        let Some(file) = self.find(FileType::Pack, id) else { return Ok(None) };
        let mut part = vec![0; length as usize];
        let read = File::open(file.path).and_then(|it| it.read_exact_at(&mut part, offset.into()));
        Ok(read.is_ok().then(|| part.into()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::store::{FileStore, StoreReply, StoreRequest};

    /// Index files with their ETags, and the number of reads.
    #[derive(Default)]
    struct MemoryBucket(Mutex<BTreeMap<String, (Bytes, &'static str)>>, Mutex<usize>);

    impl FileStore for MemoryBucket {
        fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
            let mut reply = StoreReply::default();
            for (name, (contents, etag)) in &*self.0.lock() {
                reply.files.push((name.clone(), contents.len() as u64));
                reply.etags.insert(name.clone(), (*etag).to_owned());
                if matches!(request, StoreRequest::Read(path, _) if path.ends_with(name)) {
                    *self.1.lock() += 1;
                    reply.contents = Some(contents.clone());
                }
            }
            Ok(reply)
        }
    }

    #[test]
    fn a_copy_is_not_used_once_it_or_its_object_has_changed() {
        let top = tempfile::tempdir().unwrap();
        let bucket = Arc::new(MemoryBucket::default());
        let ids = ["a", "b", "c"].map(|text| hash(text.as_bytes()));
        let put = |id: Id, text: &'static str, etag| {
            bucket.0.lock().insert(id.to_hex().to_string(), (text.into(), etag));
        };
        // Returns the files that a task gets from the cache, and its reads.
        let task = || {
            let cache = FileCache::open(bucket.clone(), top.path(), "b").unwrap();
            cache.list(FileType::Index).unwrap();
            let files = ids.iter().filter_map(|id| cache.read(FileType::Index, id).unwrap());
            (Vec::from_iter(files).concat(), std::mem::take(&mut *bucket.1.lock()))
        };
        let copies = || entries(top.path()).flat_map(|one| entries(&one.path()));
        ids.into_iter().zip(["a", "b", "c"]).for_each(|(id, text)| put(id, text, "1"));
        assert_eq!(task(), (b"abc".into(), 3));
        assert_eq!(task(), (b"abc".into(), 1));
        copies().for_each(|copy| fs::write(copy.path(), "x").unwrap());
        assert_eq!(task(), (b"abc".into(), 3));
        put(ids[0], "x", "2");
        bucket.0.lock().remove(ids[1].to_hex().as_str());
        assert_eq!(task().0, b"c");
        assert_eq!(copies().count(), 1);
        put(ids[2], "x", "1");
        assert_eq!(task().0, b"");
    }
}
