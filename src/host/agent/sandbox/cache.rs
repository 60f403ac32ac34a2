//! The node's cache of fetched files, each keyed by the digest of the scope in which it may be
//! used. The least recently used are evicted first.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use rustix::fs::{Timespec, Timestamps, UTIME_NOW, futimens};
use tempfile::NamedTempFile;
use tokio::sync::OwnedMutexGuard;

use super::download::hex;

/// The name prefix of incomplete downloads.
const PARTIAL: &str = ".partial-";

#[derive(Debug)]
pub(super) struct FetchCache {
    dir: PathBuf,
    size: u64,
    /// One download of a file at a time; others wait for its result.
    locks: Mutex<BTreeMap<String, Weak<tokio::sync::Mutex<()>>>>,
}

/// The name of a file in the cache.
pub(super) fn key(parts: &[&str]) -> String {
    let mut digest = Context::new(&SHA256);
    digest.update(parts.join("\0").as_bytes());
    hex(digest)
}

impl FetchCache {
    /// Removes the downloads that an earlier agent has left incomplete.
    pub(super) fn open(dir: PathBuf, size: u64) -> Self {
        for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PARTIAL) {
                let _ = fs::remove_file(entry.path());
            }
        }
        Self { dir, size, locks: Mutex::default() }
    }

    pub(super) async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock();
            locks.retain(|_, lock| lock.strong_count() > 0);
            let lock = locks.get(key).and_then(Weak::upgrade).unwrap_or_default();
            locks.insert(key.to_owned(), Arc::downgrade(&lock));
            lock
        };
        lock.lock_owned().await
    }

    /// Opens a file; it can be read to its end even if it is removed meanwhile.
    pub(super) fn get(&self, key: &str) -> Option<File> {
        let file = File::open(self.dir.join(key)).ok()?;
        let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
        let _ = futimens(&file, &Timestamps { last_access: now, last_modification: now });
        Some(file)
    }

    /// Gives a file a second key, if it exists.
    pub(super) fn alias(&self, known: &str, key: &str) {
        let _ = fs::hard_link(self.dir.join(known), self.dir.join(key));
    }

    pub(super) fn remove(&self, key: &str) {
        let _ = fs::remove_file(self.dir.join(key));
    }

    /// A file for a download, which is removed unless it is [stored](Self::store).
    pub(super) fn begin(&self) -> io::Result<NamedTempFile> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.dir)?;
        tempfile::Builder::new().prefix(PARTIAL).tempfile_in(&self.dir)
    }

    /// Keeps a file that is on disk, and opens it.
    pub(super) fn store(&self, key: &str, file: NamedTempFile) -> io::Result<File> {
        let opened = file.reopen()?;
        file.persist(self.dir.join(key))?;
        Ok(opened)
    }

    /// Removes files until the rest fits, except for those in `keep`.
    pub(super) fn trim(&self, keep: &[String]) {
        let entries = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        let files = entries.filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let data = entry.metadata().ok()?;
            (!name.starts_with(PARTIAL)).then_some((data.modified().ok()?, data.len(), name))
        });
        let mut files: Vec<_> = files.collect();
        files.sort();
        // An empty file takes space too.
        let cost = |size: u64| size.max(4096);
        let mut total: u64 = files.iter().map(|(_, size, _)| cost(*size)).sum();
        for (_, size, name) in files.iter().filter(|(.., name)| !keep.contains(name)) {
            if total <= self.size {
                break;
            }
            self.remove(name);
            total -= cost(*size);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn what_was_used_longest_ago_is_removed_first() {
        let dir = tempfile::tempdir().unwrap();
        let cache = FetchCache::open(dir.path().join("cache"), 25_000);
        for (age, key) in (0..).zip(["a", "b", "c", "d"]) {
            let file = cache.begin().unwrap();
            file.as_file().set_len(10_000).unwrap();
            file.as_file().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(age)).unwrap();
            cache.store(key, file).unwrap();
        }
        cache.get("a").unwrap();
        cache.trim(&["b".to_owned()]);
        assert_eq!(
            ["a", "b", "c", "d"].map(|key| cache.get(key).is_some()),
            [true, true, false, false]
        );
    }
}
