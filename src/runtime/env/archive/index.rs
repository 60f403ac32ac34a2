//! The entries of a tar file that a [`TarBundle`](super::bundle::Bundle) has written, read without
//! their content.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Seek as _};
use std::path::PathBuf;

use tar::{Archive, EntryType};

use super::{ArchiveError, TopLevel, link_name, refused};

const BLOCK_BYTES: u64 = 512;
const END_MARKER_BYTES: u64 = 2 * BLOCK_BYTES;

/// The type and contents of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Directory,
    /// A file, or a hard link to one.
    File {
        /// The position of its bytes in the tar file.
        offset: u64,
        /// Their number.
        size: u64,
    },
    /// A symbolic link with its target.
    Symlink(PathBuf),
}

/// The entries by path.
pub type Index = BTreeMap<PathBuf, Content>;

/// Reads the entries; of several with one path, the last one counts. Stops once there are more
/// than `max` that are no directories.
///
/// # Errors
/// The file is malformed or incomplete, or an entry leaves its directory.
pub fn read(mut file: &File, max: usize) -> Result<Index, ArchiveError> {
    let length = file.metadata().map_err(ArchiveError::Stream)?.len();
    file.rewind().map_err(ArchiveError::Stream)?;
    let mut index = BTreeMap::new();
    let mut files = 0;
    let mut end = 0;
    for entry in Archive::new(file).entries_with_seek().map_err(ArchiveError::Stream)? {
        let entry = entry.map_err(ArchiveError::Stream)?;
        let name = TopLevel::Keep.relative_path(&entry.path().map_err(ArchiveError::Stream)?)?;
        let offset = entry.raw_file_position();
        let size = entry.size();
        end = offset.saturating_add(size).min(length).next_multiple_of(BLOCK_BYTES);
        let content = match entry.header().entry_type() {
            EntryType::Directory => Content::Directory,
            EntryType::Regular => Content::File { offset, size },
            EntryType::Symlink => Content::Symlink(link_name(&entry, &name)?),
            EntryType::Link => {
                let target =
                    index.get(&TopLevel::Keep.relative_path(&link_name(&entry, &name)?)?).cloned();
                target.ok_or_else(|| refused(&name, "hard link to a missing file"))?
            }
            _ => return Err(refused(&name, "unknown file type")),
        };
        let is_file = content != Content::Directory;
        files += usize::from(index.insert(name, content).is_none() && is_file);
        if files > max {
            return Ok(index);
        }
    }
    // A header that was overwritten with zeros looks like the end marker.
    if end + END_MARKER_BYTES != length {
        return Err(ArchiveError::Stream(io::Error::other("its end marker is misplaced")));
    }
    Ok(index)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;
    use std::path::Path;

    use super::*;

    #[test]
    fn files_are_found_and_a_damaged_archive_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), "first").unwrap();
        std::fs::write(dir.path().join("b"), "second").unwrap();
        let file = tempfile::tempfile().unwrap();
        crate::archive::pack(dir.path(), Path::new("d"), &file).unwrap();
        let index = read(&file, usize::MAX).unwrap();
        assert_eq!(index[Path::new("d")], Content::Directory);
        assert_eq!(index[Path::new("d/b")], Content::File { offset: 2048, size: 6 });
        assert_eq!(read(&file, 0).unwrap().len(), 2);
        file.write_all_at(&[0; 512], 1536).unwrap();
        assert!(read(&file, usize::MAX).is_err());
        file.set_len(1536).unwrap();
        assert!(read(&file, usize::MAX).is_err());
    }
}
