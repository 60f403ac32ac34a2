//! Visits a tree in the order of its paths. Each name is opened relative to its open directory, so
//! that a link which replaces one of them meanwhile leads nowhere.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io;

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, fstat, openat, statat};
use rustix::io::Errno;

use crate::record::{SEPARATOR, at};

/// Each level has an open file. Internal.
pub(crate) const DEPTH_MAX: usize = 512;

/// A file of any type. A directory is `.` in itself.
pub(crate) struct WalkedFile<'w> {
    pub(crate) directory: &'w File,
    pub(crate) name: &'w CStr,
    pub(crate) path: &'w [u8],
    pub(crate) stat: Stat,
}

type Visit<'v> = dyn FnMut(&WalkedFile<'_>) -> io::Result<()> + 'v;

pub(crate) fn open_directory(parent: &File, name: &[u8]) -> Result<File, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::NOATIME | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty()).map(File::from)
}

/// None if a file was removed or replaced since it was listed.
pub(crate) fn unless_gone<T>(result: Result<T, Errno>) -> io::Result<Option<T>> {
    match result {
        Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
        result => Ok(Some(result?)),
    }
}

pub(crate) fn walk(root: &File, visit: &mut Visit<'_>) -> io::Result<()> {
    let mut path = Vec::new();
    descend(&open_directory(root, b".")?, &mut path, 1, visit).map_err(|error| at(&path)(error))
}

/// After an error, `path` is where it happened.
fn descend(
    directory: &File,
    path: &mut Vec<u8>,
    depth: usize,
    visit: &mut Visit<'_>,
) -> io::Result<()> {
    if depth > DEPTH_MAX {
        return Err(io::Error::other(format!("more than {DEPTH_MAX} levels of directories")));
    }
    visit(&WalkedFile { directory, name: c".", path, stat: fstat(directory)? })?;
    let length = path.len();
    for name in sorted_names(directory)? {
        path.push(SEPARATOR);
        path.extend(name.as_bytes());
        match unless_gone(statat(directory, &name, AtFlags::SYMLINK_NOFOLLOW))? {
            Some(stat) if FileType::from_raw_mode(stat.st_mode).is_dir() => {
                if let Some(inner) = unless_gone(open_directory(directory, name.as_bytes()))? {
                    descend(&inner, path, depth + 1, visit)?;
                }
            }
            Some(stat) => visit(&WalkedFile { directory, name: &name, path, stat })?,
            None => {}
        }
        path.truncate(length);
    }
    Ok(())
}

fn sorted_names(directory: &File) -> io::Result<Vec<CString>> {
    let entries = Dir::new(directory.try_clone()?)?;
    let names = entries.map(|entry| Ok(entry?.file_name().to_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| !matches!(name.as_bytes(), b"." | b".."));
    names.sort_unstable();
    // A name that is replaced meanwhile can be listed twice.
    names.dedup();
    Ok(names)
}
