//! Finds the files of a tree that have changed, appeared or vanished between two walks. If there is
//! none, all that was read in between is of one moment. No clock is compared.

use std::fs::File;
use std::io;
use std::path::Path;

use bytes::{Buf as _, BufMut as _};
use rustix::fs::FileType;
use xxhash_rust::xxh3::xxh3_64;

use crate::record::SEPARATOR;
use crate::scan::changed_at;
use crate::walk::{WalkedFile, walk};

/// The paths of a tree with their versions. Each path is stored without what it shares with the
/// previous one, so that millions fit into memory.
#[derive(Debug)]
pub struct TreeVersions(Vec<u8>);

/// What has changed in a tree.
#[derive(Debug, Default)]
pub struct TreeChanges {
    /// The number of all paths.
    pub count: u64,
    /// The first ones, relative to the root, which is `.`.
    pub paths: Vec<String>,
}

impl TreeChanges {
    fn add(&mut self, path: &[u8], max: usize) {
        self.count += 1;
        if self.paths.len() < max {
            let text = String::from_utf8_lossy(path).replace(char::from(SEPARATOR), "/");
            self.paths.push(text.strip_prefix('/').unwrap_or(".").to_owned());
        }
    }
}

/// Reads [`TreeVersions`] in their order.
struct VersionCursor<'v> {
    rest: &'v [u8],
    path: Vec<u8>,
    /// None after the last path.
    version: Option<u64>,
}

impl VersionCursor<'_> {
    fn advance(&mut self) {
        self.version = None;
        if self.rest.has_remaining() {
            self.version = Some(self.rest.get_u64());
            self.path.truncate(self.rest.get_u32() as usize);
            let length = self.rest.get_u32() as usize;
            self.path.extend(&self.rest[..length]);
            self.rest.advance(length);
        }
    }
}

/// Visits the path and the version of each file, link and directory, and whether it is a directory.
fn walk_versions(root: &Path, visit: &mut dyn FnMut(&[u8], u64, bool)) -> io::Result<()> {
    let root = File::open(root)?;
    // A write through `mmap` only sets a time if its page is clean, or when that is written back.
    let _ = rustix::fs::syncfs(&root);
    walk(&root, &mut |WalkedFile { path, stat, .. }| {
        let kind = FileType::from_raw_mode(stat.st_mode);
        let numbers = match kind {
            FileType::Directory => {
                [stat.st_ino, stat.st_mtime as u64, u64::from(stat.st_mtime_nsec as u32)]
            }
            FileType::RegularFile | FileType::Symlink => {
                [stat.st_ino, stat.st_size as u64, changed_at(stat).as_nanos() as u64]
            }
            _ => return Ok(()),
        };
        visit(path, xxh3_64(numbers.map(u64::to_le_bytes).as_flattened()), kind.is_dir());
        Ok(())
    })
}

impl TreeVersions {
    /// Reads no contents, and calls `step` for each file.
    pub fn read(root: &Path, step: &dyn Fn()) -> io::Result<Self> {
        let mut bytes = Vec::<u8>::new();
        let mut previous = Vec::<u8>::new();
        walk_versions(root, &mut |path, version, _| {
            step();
            let shared = previous.iter().zip(path).take_while(|(a, b)| a == b).count();
            bytes.put_u64(version);
            bytes.put_u32(shared as u32);
            bytes.put_u32((path.len() - shared) as u32);
            bytes.put_slice(&path[shared..]);
            path.clone_into(&mut previous);
        })?;
        Ok(Self(bytes))
    }

    /// Compares them with the tree as it is now, and names at most `max` paths. A changed directory
    /// only counts if no file does: it has then had a file that neither walk has seen.
    pub fn changes(&self, root: &Path, max: usize, step: &dyn Fn()) -> io::Result<TreeChanges> {
        let mut old = VersionCursor { rest: &self.0, path: Vec::new(), version: None };
        old.advance();
        let mut files = TreeChanges::default();
        let mut directories = TreeChanges::default();
        walk_versions(root, &mut |path, version, is_directory| {
            step();
            while old.version.is_some() && old.path.as_slice() < path {
                files.add(&old.path, max);
                old.advance();
            }
            if old.version.is_none() || old.path != path {
                files.add(path, max);
                return;
            }
            if old.version != Some(version) {
                let changes = if is_directory { &mut directories } else { &mut files };
                changes.add(path, max);
            }
            old.advance();
        })?;
        while old.version.is_some() {
            files.add(&old.path, max);
            old.advance();
        }
        Ok(if files.count > 0 { files } else { directories })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn files_that_change_appear_or_vanish_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        fs::create_dir(root.join("a")).unwrap();
        for name in ["a/gone", "a/grows", "a/same", "a.b", "z"] {
            fs::write(root.join(name), "1").unwrap();
        }
        let versions = TreeVersions::read(root, &|| ()).unwrap();
        let changes = |max| versions.changes(root, max, &|| ()).unwrap();
        assert_eq!(changes(9).count, 0);

        File::open(root.join("a")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(changes(9).paths, ["a"]);

        fs::write(root.join("a/grows"), "12").unwrap();
        fs::write(root.join("a/new"), "").unwrap();
        fs::remove_file(root.join("a/gone")).unwrap();
        fs::remove_file(root.join("z")).unwrap();
        assert_eq!(changes(9).paths, ["a/gone", "a/grows", "a/new", "z"]);
        let bounded = changes(1);
        assert_eq!((bounded.count, bounded.paths.len()), (4, 1));
    }
}
