//! Puts several tar streams into one.

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use tar::{Archive, Builder, EntryType, Header};

use super::{ArchiveError, TopLevel, link_name};

/// A tar stream that is put together from others.
pub struct TarBundle<W: Write>(Builder<W>);

impl<W: Write> TarBundle<W> {
    /// Writes to `to`.
    pub fn new(to: W) -> Self {
        Self(Builder::new(to))
    }

    /// Adds all files, directories and links of another stream, below a directory.
    ///
    /// # Errors
    /// The stream is malformed, an entry leaves its directory, or writing failed.
    pub fn add(&mut self, from: impl Read, below: &Path) -> Result<(), ArchiveError> {
        self.add_selected(from, |name| Some(below.join(name))).map(drop)
    }

    /// Adds the entries for whose name `place` returns a path. Returns the paths of hard links that
    /// were not added, because their content is in an entry that was left out.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub fn add_selected(
        &mut self,
        from: impl Read,
        place: impl Fn(&Path) -> Option<PathBuf>,
    ) -> Result<Vec<PathBuf>, ArchiveError> {
        let mut unresolved = Vec::new();
        let mut archive = Archive::new(from);
        for entry in archive.entries().map_err(ArchiveError::Stream)? {
            let mut entry = entry.map_err(ArchiveError::Stream)?;
            let name =
                TopLevel::Keep.relative_path(&entry.path().map_err(ArchiveError::Stream)?)?;
            let Some(path) = place(&name).filter(|path| !path.as_os_str().is_empty()) else {
                continue;
            };
            let mut header = header_like(entry.header());
            let added = match header.entry_type() {
                EntryType::Directory => self.0.append_data(&mut header, &path, io::empty()),
                EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                    header.set_entry_type(EntryType::Regular);
                    header.set_size(entry.size());
                    self.0.append_data(&mut header, &path, &mut entry)
                }
                EntryType::Symlink => {
                    self.0.append_link(&mut header, &path, link_name(&entry, &name)?)
                }
                // A hard link's target is named from the top of the stream.
                EntryType::Link => {
                    match place(&TopLevel::Keep.relative_path(&link_name(&entry, &name)?)?) {
                        Some(target) => self.0.append_link(&mut header, &path, target),
                        None => {
                            unresolved.push(path);
                            Ok(())
                        }
                    }
                }
                _ => Ok(()),
            };
            added.map_err(ArchiveError::Sink)?;
        }
        // Reads the padding after the end marker, so that the sender can finish.
        io::copy(&mut archive.into_inner(), &mut io::sink()).map_err(ArchiveError::Stream)?;
        Ok(unresolved)
    }

    /// Ends the stream.
    ///
    /// # Errors
    /// Writing failed.
    pub fn finish(self) -> Result<W, ArchiveError> {
        self.0.into_inner().map_err(ArchiveError::Sink)
    }
}

/// A header without name and size. A clone would keep the prefix of a long name.
fn header_like(other: &Header) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(other.entry_type());
    header.set_size(0);
    header.set_mode(other.mode().unwrap_or(0o644));
    header.set_uid(other.uid().unwrap_or_default());
    header.set_gid(other.gid().unwrap_or_default());
    header.set_mtime(other.mtime().unwrap_or_default());
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::{TopLevel, pack, unpack};

    #[test]
    fn streams_are_put_below_their_directories() {
        let dir = tempfile::tempdir().unwrap();
        let from = dir.path().join("dist");
        std::fs::create_dir(&from).unwrap();
        std::fs::write(from.join("a"), "1").unwrap();
        std::os::unix::fs::symlink("a", from.join("b")).unwrap();
        let mut one = Vec::new();
        pack(&from, Path::new("dist"), &mut one).unwrap();
        let mut bundle = TarBundle::new(Vec::new());
        bundle.add(one.as_slice(), Path::new("")).unwrap();
        bundle.add(one.as_slice(), Path::new("test/0")).unwrap();
        let all = bundle.finish().unwrap();
        let into = dir.path().join("into");
        std::fs::create_dir(&into).unwrap();
        unpack(all.as_slice(), &into, &TopLevel::Keep).unwrap();
        for place in ["dist/a", "dist/b", "test/0/dist/a"] {
            assert_eq!(std::fs::read(into.join(place)).unwrap(), b"1", "{place}");
        }
        assert!(TarBundle::new(Vec::new()).add(&b"no tar at all"[..], Path::new("")).is_err());
    }

    #[test]
    fn a_hard_link_to_a_file_that_was_left_out_is_reported() {
        let mut builder = Builder::new(Vec::new());
        let mut header = Header::new_gnu();
        header.set_size(1);
        builder.append_data(&mut header, "a", &b"1"[..]).unwrap();
        header.set_size(0);
        header.set_entry_type(EntryType::Link);
        builder.append_link(&mut header, "b", "a").unwrap();
        let stream = builder.into_inner().unwrap();
        let add = |wanted: &[&str]| {
            let place = |name: &Path| wanted.iter().find(|one| name == **one).map(PathBuf::from);
            TarBundle::new(Vec::new()).add_selected(stream.as_slice(), place).unwrap()
        };
        assert_eq!(add(&["b"]), [PathBuf::from("b")]);
        assert!(add(&["a", "b"]).is_empty());
    }
}
