//! The files of one commit, in memory. Paths begin at the repository's root, and never leave it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use tar::EntryType;

use crate::limits::{
    GIT_CHECKOUT_BYTES_MAX, GIT_OBJECTS_MAX, GIT_PATH_BYTES_MAX, GIT_PATH_PARTS_MAX,
    GIT_TREE_DEPTH_MAX,
};
use crate::object::split_at_byte;
use crate::pack::{self, ObjectMap, spend};
use crate::reservation::{ENTRY_BYTES, MemoryReservation};
use crate::{AllowedSigners, Commit, GitError, ObjectId, ObjectKind};

type GitTree = BTreeMap<Vec<u8>, TreeEntry>;

enum TreeEntry {
    Directory(GitTree, ObjectId),
    File {
        id: ObjectId,
        data: Bytes,
        is_executable: bool,
    },
    /// A file above `bytes_max`, whose contents the server has left out.
    LargeFile {
        id: ObjectId,
        bytes_max: usize,
        is_executable: bool,
    },
    Link(Bytes),
    Submodule,
}

/// The names and entries from below the root to the end of a path, without links.
type ResolvedPath<'a> = Vec<(&'a [u8], &'a TreeEntry)>;

/// Clones share the files.
#[derive(Clone)]
pub struct Checkout {
    commit: Arc<Commit>,
    /// The commit's object, which has its signature.
    raw: Bytes,
    root: Arc<GitTree>,
    _memory: Arc<MemoryReservation>,
}

impl fmt::Debug for Checkout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Checkout").field(&self.commit.id).finish()
    }
}

impl Checkout {
    /// The commit `id` of a pack. Blocks.
    ///
    /// # Errors
    /// The pack is invalid or too large, or lacks a part of the commit.
    pub fn from_pack(pack: &[u8], id: ObjectId) -> Result<Self, GitError> {
        Self::from_filtered_pack(pack, id, None)
    }

    /// With a `filter`, a file that the pack lacks has more bytes than that.
    pub(crate) fn from_filtered_pack(
        pack: &[u8],
        id: ObjectId,
        filter: Option<usize>,
    ) -> Result<Self, GitError> {
        let mut memory = MemoryReservation::default();
        let objects = pack::read(pack, &mut memory)?;
        let mut reader =
            TreeReader { objects, filter, memory, budget: GIT_CHECKOUT_BYTES_MAX, entries: 0 };
        let raw = reader.object(id, ObjectKind::Commit)?;
        let (commit, tree) = Commit::parse(id, &raw)?;
        let root = Arc::new(reader.tree(tree, 0, 0)?);
        Ok(Self { commit: Arc::new(commit), raw, root, _memory: Arc::new(reader.memory) })
    }

    pub fn commit(&self) -> &Commit {
        &self.commit
    }

    /// Checks the commit's SSH signature; returns the signer's name.
    ///
    /// # Errors
    /// It has none, an invalid one, or one of another key.
    pub fn verify(&self, signers: &AllowedSigners) -> Result<String, GitError> {
        let id = self.commit.id;
        signers
            .verify(&self.raw)
            .map_err(|why| GitError::Signature(format!("commit {id:.8} {why}")))
    }

    /// The contents of a file; none if there is nothing or a directory.
    ///
    /// # Errors
    /// The path leads out of the repository, into a submodule or into a loop, or the file was too
    /// large to be fetched.
    pub fn read(&self, path: &str) -> Result<Option<&[u8]>, GitError> {
        match self.entry(path)? {
            Some(TreeEntry::File { data, .. }) => Ok(Some(&data[..])),
            Some(TreeEntry::LargeFile { bytes_max, .. }) => Err(GitError::Path(format!(
                "{path:?} has more than {bytes_max} bytes, and is not fetched; use a smaller file"
            ))),
            _ => Ok(None),
        }
    }

    /// Whether the path leads to a file, even one that was too large to be fetched.
    pub fn is_file(&self, path: &str) -> bool {
        matches!(self.entry(path), Ok(Some(TreeEntry::File { .. } | TreeEntry::LargeFile { .. })))
    }

    /// Whether the path leads to a file with Git's executable mode.
    pub fn is_executable(&self, path: &str) -> bool {
        matches!(
            self.entry(path),
            Ok(Some(
                TreeEntry::File { is_executable: true, .. }
                    | TreeEntry::LargeFile { is_executable: true, .. }
            ))
        )
    }

    /// The ID of the file or directory at a path, which changes with any of its contents.
    ///
    /// # Errors
    /// The path leads out of the repository, into a submodule or into a loop.
    pub fn object_id(&self, path: &str) -> Result<Option<ObjectId>, GitError> {
        Ok(match self.entry(path)? {
            Some(
                TreeEntry::Directory(_, id)
                | TreeEntry::File { id, .. }
                | TreeEntry::LargeFile { id, .. },
            ) => Some(*id),
            _ => None,
        })
    }

    fn entry(&self, path: &str) -> Result<Option<&TreeEntry>, GitError> {
        Ok(self.resolve(path)?.and_then(|mut found| found.pop()).map(|(_, entry)| entry))
    }

    /// The path without links, `.` and `..`; none if it leads nowhere.
    pub fn real_path(&self, path: &str) -> Option<String> {
        let found = self.resolve(path).ok()??;
        let names: Vec<_> = found.iter().map(|(name, _)| String::from_utf8_lossy(name)).collect();
        Some(names.join("/"))
    }

    /// The paths of all files below a directory, also in linked directories. They begin with its
    /// real path. Submodules and broken links are listed too, but can't be read.
    ///
    /// # Errors
    /// It is no directory, or has too many files.
    pub fn files_below(&self, path: &str) -> Result<Vec<String>, GitError> {
        let tree = self.resolve(path)?.and_then(|found| self.directory(&found));
        let (tree, real) = tree.zip(self.real_path(path)).ok_or_else(|| {
            GitError::Path(format!("the commit has no directory {path:?}; check the path"))
        })?;
        let mut files = Vec::new();
        let mut entries = 0;
        let mut pending = vec![(real, tree, vec![tree])];
        while let Some((parent, tree, above)) = pending.pop() {
            let slash = if parent.is_empty() { "" } else { "/" };
            for (name, entry) in tree {
                let path = format!("{parent}{slash}{}", String::from_utf8_lossy(name));
                entries += 1;
                check_bounds(entries, above.len() - 1, path.len())?;
                let inner = match entry {
                    TreeEntry::Directory(inner, _) => Some(inner),
                    TreeEntry::Link(_) => {
                        self.resolve(&path).ok().flatten().and_then(|to| self.directory(&to))
                    }
                    _ => None,
                };
                match inner {
                    Some(inner) if above.iter().any(|one| std::ptr::eq(*one, inner)) => {}
                    Some(inner) => {
                        pending.push((path, inner, above.iter().copied().chain([inner]).collect()));
                    }
                    None => files.push(path),
                }
            }
        }
        files.sort();
        Ok(files)
    }

    /// Writes all files as `git archive` does: links as links, submodules as empty directories.
    ///
    /// # Errors
    /// Those of `out`, or a file was not fetched.
    pub fn write_tar(&self, mut out: impl io::Write) -> io::Result<()> {
        let mut archive = tar::Builder::<&mut dyn io::Write>::new(&mut out);
        self.append(&mut archive, Path::new(""), &self.root)?;
        archive.finish()
    }

    fn append(
        &self,
        archive: &mut tar::Builder<&mut dyn io::Write>,
        parent: &Path,
        tree: &GitTree,
    ) -> io::Result<()> {
        for (name, entry) in tree {
            let path = parent.join(OsStr::from_bytes(name));
            let mut header = tar::Header::new_gnu();
            header.set_mtime(self.commit.time.0 / 1000);
            header.set_uid(0);
            header.set_gid(0);
            header.set_size(0);
            header.set_mode(0o755);
            match entry {
                TreeEntry::File { data, is_executable, .. } => {
                    header.set_entry_type(EntryType::Regular);
                    header.set_mode(if *is_executable { 0o755 } else { 0o644 });
                    header.set_size(data.len() as u64);
                    archive.append_data(&mut header, &path, &data[..])?;
                }
                TreeEntry::LargeFile { .. } => {
                    return Err(io::Error::other(format!("{} is not fetched", path.display())));
                }
                TreeEntry::Link(target) => {
                    header.set_entry_type(EntryType::Symlink);
                    archive.append_link(&mut header, &path, OsStr::from_bytes(target))?;
                }
                TreeEntry::Directory(..) | TreeEntry::Submodule => {
                    header.set_entry_type(EntryType::Directory);
                    archive.append_data(&mut header, &path, io::empty())?;
                }
            }
            if let TreeEntry::Directory(inner, _) = entry {
                self.append(archive, &path, inner)?;
            }
        }
        Ok(())
    }

    fn directory<'a>(&'a self, path: &[(&'a [u8], &'a TreeEntry)]) -> Option<&'a GitTree> {
        match path.last().copied() {
            None => Some(self.root.as_ref()),
            Some((_, TreeEntry::Directory(tree, _))) => Some(tree),
            Some(_) => None,
        }
    }

    fn resolve(&self, path: &str) -> Result<Option<ResolvedPath<'_>>, GitError> {
        let refuse = |why: &str| GitError::Path(format!("{path:?} {why}"));
        let outside = || refuse("leads out of the repository; use a file in it");
        if path.starts_with('/') {
            return Err(outside());
        }
        let mut found = ResolvedPath::new();
        // The rest of the path, and above it the rest of each link that is being followed.
        let mut pending = vec![path.as_bytes()];
        for _ in 0..GIT_PATH_PARTS_MAX {
            let Some(next) = pending.pop() else { return Ok(Some(found)) };
            let (part, rest) = split_at_byte(next, b'/');
            if !rest.is_empty() {
                pending.push(rest);
            }
            let Some(tree) = self.directory(&found) else { return Ok(None) };
            match (part, tree.get_key_value(part)) {
                (b"" | b".", _) => {}
                (b"..", _) => {
                    found.pop().ok_or_else(outside)?;
                }
                (_, None) => return Ok(None),
                (_, Some((_, TreeEntry::Link(to)))) if to.starts_with(b"/") => {
                    return Err(outside());
                }
                (_, Some((_, TreeEntry::Link(to)))) => pending.push(&to[..]),
                (_, Some((_, TreeEntry::Submodule))) => {
                    return Err(refuse("is in a submodule, which is not fetched; copy the files"));
                }
                (_, Some((name, entry))) => found.push((name.as_slice(), entry)),
            }
        }
        Err(refuse("has too many levels of links; remove the loop"))
    }
}

fn check_bounds(entries: usize, depth: usize, path_bytes: usize) -> Result<(), GitError> {
    let bounds = [
        (entries, GIT_OBJECTS_MAX, "files and directories"),
        (depth, GIT_TREE_DEPTH_MAX, "levels of directories"),
        (path_bytes, GIT_PATH_BYTES_MAX, "bytes in a path"),
    ];
    let exceeded = bounds.into_iter().find(|(value, max, _)| value > max);
    exceeded.map_or(Ok(()), |(_, max, what)| Err(GitError::TooLarge(max, what)))
}

/// Counts each use of an object: a few trees that repeat each other can describe billions of files.
struct TreeReader {
    objects: ObjectMap,
    filter: Option<usize>,
    memory: MemoryReservation,
    budget: usize,
    entries: usize,
}

impl TreeReader {
    fn object(&mut self, id: ObjectId, kind: ObjectKind) -> Result<Bytes, GitError> {
        let found = self.objects.get(&id).filter(|(has, _)| *has == kind);
        let (_, data) =
            found.ok_or(GitError::Invalid("the commit or one of its files is missing"))?;
        spend(&mut self.budget, data.len())?;
        Ok(data.clone())
    }

    fn tree(&mut self, id: ObjectId, depth: usize, prefix: usize) -> Result<GitTree, GitError> {
        const MALFORMED: GitError = GitError::Invalid("a directory has an invalid entry");
        let data = self.object(id, ObjectKind::Tree)?;
        let mut rest = &data[..];
        let mut tree = GitTree::new();
        while !rest.is_empty() {
            let (head, after) = split_at_byte(rest, 0);
            let (mode, name) = split_at_byte(head, b' ');
            let (id, after) = after.split_first_chunk::<20>().ok_or(MALFORMED)?;
            let id = ObjectId(*id);
            rest = after;
            self.entries += 1;
            check_bounds(self.entries, depth, prefix + name.len())?;
            self.memory.grow(name.len() + ENTRY_BYTES)?;
            let mode = std::str::from_utf8(mode).map_err(|_| MALFORMED)?;
            let mode = u32::from_str_radix(mode, 8).map_err(|_| MALFORMED)?;
            let is_executable = mode & 0o100 != 0;
            let entry = match mode >> 12 {
                0o04 => {
                    TreeEntry::Directory(self.tree(id, depth + 1, prefix + name.len() + 1)?, id)
                }
                0o10 => match self.filter {
                    Some(bytes_max) if !self.objects.contains_key(&id) => {
                        TreeEntry::LargeFile { id, bytes_max, is_executable }
                    }
                    _ => TreeEntry::File {
                        id,
                        data: self.object(id, ObjectKind::Blob)?,
                        is_executable,
                    },
                },
                0o12 => {
                    let target = self.object(id, ObjectKind::Blob)?;
                    check_bounds(self.entries, depth, target.len())?;
                    TreeEntry::Link(target)
                }
                0o16 => TreeEntry::Submodule,
                _ => return Err(MALFORMED),
            };
            let is_reserved =
                matches!(name, b"" | b"." | b"..") || name.eq_ignore_ascii_case(b".git");
            if is_reserved || name.contains(&b'/') || tree.insert(name.to_vec(), entry).is_some() {
                return Err(MALFORMED);
            }
        }
        Ok(tree)
    }
}
