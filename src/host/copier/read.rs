//! Reads a tree for a backup, without following a link that replaces a name meanwhile.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{OFlags, Stat, fstat, stat};

use crate::metadata::{self, open_handle, reopen};
use crate::record::SEPARATOR;
use crate::walk::{unless_gone, walk};

/// A file of any type.
#[derive(Debug)]
pub struct TreeFile {
    /// Relative to the root; empty for that.
    pub path: PathBuf,
    pub stat: Stat,
    /// The text of a symbolic link.
    pub link: PathBuf,
    /// Extended attributes, by name.
    pub attributes: Vec<(Vec<u8>, Vec<u8>)>,
    /// Of a regular file.
    pub contents: Option<File>,
}

/// Visits the files in the order of their paths. Only those that are removed meanwhile are left out.
pub fn read_tree(path: &Path, visit: &mut dyn FnMut(TreeFile) -> io::Result<()>) -> io::Result<()> {
    let root = File::open(path)?;
    walk(&root, &mut |file| {
        let handle = unless_gone(open_handle(file.directory, file.name.to_bytes()))?;
        let Some(handle) = handle else { return Ok(()) };
        let stat = fstat(&handle)?;
        let entry = metadata::read(&handle, &stat, file.path)?;
        visit(TreeFile {
            path: file.path.split(|byte| *byte == SEPARATOR).map(OsStr::from_bytes).collect(),
            stat,
            link: OsStr::from_bytes(&entry.link).into(),
            contents: entry
                .kind()
                .is_file()
                .then(|| reopen(&handle, OFlags::RDONLY))
                .transpose()?,
            attributes: entry.attributes.into_iter().map(|one| (one.name, one.value)).collect(),
        })
    })?;
    let [first, now] = [fstat(root)?, stat(path)?].map(|stat| (stat.st_dev, stat.st_ino));
    if first == now { Ok(()) } else { Err(io::Error::other("was replaced or unmounted meanwhile")) }
}
