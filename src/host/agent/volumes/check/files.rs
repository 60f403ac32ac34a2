//! Reads whether a directory has files, and what distinguishes it. Everything blocks.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// A tree with more entries counts as one with files.
const ENTRIES_SEARCHED: usize = 4096;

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
