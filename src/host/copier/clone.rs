//! Copies a tree that is not in use within its file system, with reflinks where that has any.
//!
//! The result is neither verified nor synced, since it is only what a receiver begins with.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rustix::fs::{Mode, OFlags, SeekFrom, ioctl_ficlone, open, seek};
use rustix::io::Errno;

use crate::metadata::{self, allocated_bytes, open_handle, reopen};
use crate::receive::{TreeWriter, require_space};
use crate::record::{FileData, FileTime, PutEntry, TreeEntry};
use crate::walk::walk;

/// The bytes that are copied at a time, if there are no reflinks.
const CHUNK_BYTES: u64 = 1 << 20;

/// Whether files in a directory can share their blocks; false if that can't be found out.
pub fn has_reflinks(directory: &Path) -> bool {
    // A file with a name would change the directory's times, by which a volume may be identified.
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let unnamed = || open(directory, flags, Mode::RUSR | Mode::WUSR).map(File::from);
    let probe = || -> io::Result<()> {
        let mut original = unnamed()?;
        original.write_all(&[1])?;
        let clone = unnamed()?;
        Ok(ioctl_ficlone(&clone, &original)?)
    };
    probe().is_ok()
}

/// Copies `from` into the empty directory `to`.
///
/// # Errors
/// A file can't be copied, the disk is nearly full, or `proceed` has failed, which is called
/// between any two files or chunks.
pub fn clone_tree(
    from: &Path,
    to: &Path,
    proceed: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let root = File::open(to)?;
    let mut tree = TreeWriter::new(&root);
    // The first path of each file with several names, by device and inode.
    let mut links: BTreeMap<(u64, u64), Vec<u8>> = BTreeMap::new();
    walk(&File::open(from)?, &mut |file| {
        proceed()?;
        let stat = &file.stat;
        let handle = open_handle(file.directory, file.name.to_bytes())?;
        let mut entry = metadata::read(&handle, stat, file.path)?;
        if stat.st_nlink > 1 && !entry.kind().is_dir() {
            let first = links.entry((stat.st_dev, stat.st_ino)).or_insert(entry.path.clone());
            if *first != entry.path {
                let link = first.clone();
                entry = TreeEntry { path: file.path.to_vec(), link, ..TreeEntry::default() };
            }
        }
        let size = entry.size;
        tree.put(PutEntry {
            accessed: FileTime { seconds: stat.st_atime, nanos: stat.st_atime_nsec as u32 },
            is_new: true,
            is_dense: allocated_bytes(stat) >= size,
            entry,
        })?;
        if size > 0 {
            copy_contents(&reopen(&handle, OFlags::RDONLY)?, &mut tree, &mut *proceed)?;
        }
        Ok(())
    })?;
    tree.close_until(None)
}

/// Fills the last file of `tree`, and keeps the holes.
fn copy_contents(
    original: &File,
    tree: &mut TreeWriter<'_>,
    proceed: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    if ioctl_ficlone(tree.last_file()?, original).is_ok() {
        return Ok(());
    }
    let mut offset = 0;
    loop {
        offset = match seek(original, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => return Ok(()),
            found => found?,
        };
        let end = seek(original, SeekFrom::Hole(offset))?;
        while offset < end {
            proceed()?;
            let length = CHUNK_BYTES.min(end - offset);
            require_space(original, length)?;
            let mut bytes = vec![0_u8; length as usize];
            original.read_exact_at(&mut bytes, offset)?;
            tree.write(&FileData { offset, bytes: bytes.into() })?;
            offset += length;
        }
    }
}
