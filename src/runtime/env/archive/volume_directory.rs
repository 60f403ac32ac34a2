//! Writes and unpacks the file of a `volume` that is a directory of this host. Blocks its thread.
//!
//! The directory belongs to a task, and the agent may be root: no link in it is ever followed.

#![expect(clippy::disallowed_methods, reason = "the simulation saves and restores no volume")]

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use flate2::bufread::GzDecoder;
use rustix::fs::{Dir, Mode, OFlags, openat, readlinkat};
use rustix::io::Errno;
use tar::{Archive, Builder, EntryType, Header};

use super::volume::{DIRECTORY, VolumeOrigin, encoder};

/// Directories within each other. Internal.
const DEPTH_MAX: usize = 256;

/// Whether a file gets the named pipes of its volume. [`unpack`] can't make them, but an engine can.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pipes {
    /// They are in the file.
    Kept,
    /// They are left out.
    Omitted,
}

/// Writes the file. Sockets and devices are left out.
///
/// # Errors
/// A file can't be read, or `to` fails. What was written is then no valid file.
pub fn write(
    origin: &VolumeOrigin,
    directory: &Path,
    pipes: Pipes,
    to: impl Write,
) -> io::Result<()> {
    let mut walk = DirectoryWalk {
        tar: Builder::new(encoder(origin, Guarded(Some(to)))),
        linked: BTreeMap::new(),
        open: Vec::new(),
        pipes,
    };
    let written = File::open(directory).and_then(|top| walk.add_all(&top));
    if written.is_err() {
        // Both would add a valid end when they are dropped.
        walk.tar.get_mut().get_mut().0 = None;
    }
    written?;
    walk.tar.into_inner()?.finish()?.flush()
}

/// A writer that can be closed.
struct Guarded<W>(Option<W>);

impl<W: Write> Write for Guarded<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.as_mut().ok_or(io::ErrorKind::BrokenPipe)?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.as_mut().map_or(Ok(()), Write::flush)
    }
}

struct DirectoryWalk<W: Write> {
    tar: Builder<W>,
    /// The first path of each file with several, by its device and inode.
    linked: BTreeMap<(u64, u64), PathBuf>,
    /// The directories that are being read, the innermost last.
    open: Vec<(Dir, PathBuf)>,
    pipes: Pipes,
}

fn header_of(file: &File) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_metadata(&file.metadata()?);
    Ok(header)
}

impl<W: Write> DirectoryWalk<W> {
    fn add_all(&mut self, top: &File) -> io::Result<()> {
        self.enter(top, Path::new(DIRECTORY))?;
        while let Some((directory, path)) = self.open.last_mut() {
            let Some(entry) = directory.next().transpose()? else {
                self.open.pop();
                continue;
            };
            let name = OsStr::from_bytes(entry.file_name().to_bytes());
            if name != "." && name != ".." {
                let parent = File::from(directory.fd()?.try_clone_to_owned()?);
                let path = path.join(name);
                self.add(&parent, name, &path)?;
            }
        }
        Ok(())
    }

    fn enter(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        if self.open.len() == DEPTH_MAX {
            return Err(io::Error::other(format!(
                "more than {DEPTH_MAX} directories within each other"
            )));
        }
        self.open.push((Dir::read_from(directory)?, path.to_owned()));
        self.tar.append_data(&mut header_of(directory)?, path, io::empty())
    }

    fn add(&mut self, parent: &File, name: &OsStr, path: &Path) -> io::Result<()> {
        let open = |flags| {
            let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
            match openat(parent, name, flags, Mode::empty()) {
                Ok(file) => Ok(Some(File::from(file))),
                // A task that is not paused has removed it.
                Err(Errno::NOENT) => Ok(None),
                Err(error) => Err(io::Error::other(format!("{}: {error}", path.display()))),
            }
        };
        let Some(entry) = open(OFlags::PATH)? else { return Ok(()) };
        let kind = entry.metadata()?.file_type();
        if kind.is_symlink() {
            let target = readlinkat(&entry, "", Vec::new())?;
            return self.tar.append_link(
                &mut header_of(&entry)?,
                path,
                OsStr::from_bytes(target.as_bytes()),
            );
        }
        if kind.is_fifo() && self.pipes == Pipes::Kept {
            return self.tar.append_data(&mut header_of(&entry)?, path, io::empty());
        }
        let file = if kind.is_dir() || kind.is_file() { open(OFlags::RDONLY)? } else { None };
        let Some(file) = file else { return Ok(()) };
        let facts = file.metadata()?;
        if facts.is_dir() {
            return self.enter(&file, path);
        }
        let mut header = header_of(&file)?;
        if facts.nlink() > 1 {
            match self.linked.entry((facts.dev(), facts.ino())) {
                Entry::Vacant(first) => drop(first.insert(path.to_owned())),
                Entry::Occupied(first) => {
                    header.set_entry_type(EntryType::Link);
                    header.set_size(0);
                    return self.tar.append_link(&mut header, path, first.get());
                }
            }
        }
        // Its length may change meanwhile.
        let size = header.size()?;
        self.tar.append_data(&mut header, path, file.take(size).chain(io::repeat(0)).take(size))
    }
}

/// Unpacks a verified file into a directory that nothing else can reach, and returns the volume in
/// it once that is on disk. No file gets the set-user-ID or set-group-ID bit.
///
/// # Errors
/// A file can't be written.
pub fn unpack(file: impl Read, into: &Path) -> io::Result<PathBuf> {
    let mut archive = Archive::new(GzDecoder::new(BufReader::new(file)));
    archive.set_preserve_permissions(true);
    archive.set_mask(0o6000);
    archive.set_preserve_ownerships(rustix::process::geteuid().is_root());
    archive.unpack(into)?;
    rustix::fs::syncfs(File::open(into)?)?;
    Ok(into.join(DIRECTORY))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::archive::volume::verify;

    #[test]
    fn links_are_kept_and_not_followed() {
        let temporary = tempfile::tempdir().unwrap();
        let [from, to] = ["from", "to"].map(|name| temporary.path().join(name));
        let long = from.join("d".repeat(200));
        fs::create_dir_all(&long).unwrap();
        fs::write(long.join("rows"), "1").unwrap();
        fs::hard_link(long.join("rows"), from.join("again")).unwrap();
        std::os::unix::fs::symlink("/etc", from.join("out")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(from.join("socket")).unwrap();
        let origin = VolumeOrigin { project: "shop".into(), name: "data".into() };
        let mut file = Vec::new();
        write(&origin, &from, Pipes::Omitted, &mut file).unwrap();
        assert_eq!(verify(file.as_slice()).unwrap(), origin);
        let volume = unpack(file.as_slice(), &to).unwrap();
        assert_eq!(fs::read_link(volume.join("out")).unwrap(), Path::new("/etc"));
        assert_eq!(fs::read(volume.join("again")).unwrap(), b"1");
        assert_eq!(volume.join("again").metadata().unwrap().nlink(), 2);
        assert_eq!(fs::read_dir(&volume).unwrap().count(), 3);

        fs::create_dir_all(from.join("a/".repeat(DEPTH_MAX))).unwrap();
        file.clear();
        write(&origin, &from, Pipes::Omitted, &mut file).unwrap_err();
        verify(file.as_slice()).unwrap_err();
    }
}
