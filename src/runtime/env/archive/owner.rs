//! Gives the entries of a tar file to a user of a container.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use tar::{Archive, Builder, EntryType, Header};

fn set_ids(header: &mut Header, (uid, gid): (u32, u32)) {
    header.set_uid(uid.into());
    header.set_gid(gid.into());
    header.set_cksum();
}

/// Sets the UID and GID of all entries, in place.
///
/// # Errors
/// The file is malformed, or can't be written.
#[expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]
pub fn set_owner(path: &Path, ids: (u32, u32)) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut archive = Archive::new(&file);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        let mut header = entry.header().clone();
        set_ids(&mut header, ids);
        file.write_all_at(header.as_bytes(), entry.raw_header_position())?;
    }
    Ok(())
}

/// A tar stream with one empty directory.
///
/// # Errors
/// The name is not a relative path.
pub fn directory(name: &Path, ids: (u32, u32)) -> io::Result<Vec<u8>> {
    directory_with(name, ids, 0o755, 0)
}

fn directory_with(name: &Path, ids: (u32, u32), mode: u32, mtime: u64) -> io::Result<Vec<u8>> {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Directory);
    header.set_size(0);
    header.set_mode(mode);
    header.set_mtime(mtime);
    set_ids(&mut header, ids);
    let mut builder = Builder::new(Vec::new());
    builder.append_data(&mut header, name, io::empty())?;
    builder.into_inner()
}

/// If the first entry of a tar stream is a directory of root: a stream that gives it to a user under
/// `name`, with the same mode and time.
///
/// # Errors
/// The stream is malformed, or the name is not a relative path.
pub fn give_directory(stream: &[u8], name: &Path, ids: (u32, u32)) -> io::Result<Option<Vec<u8>>> {
    let mut archive = Archive::new(stream);
    let entry = archive.entries()?.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let found = entry.header();
    if !found.entry_type().is_dir() || found.uid()? != 0 {
        return Ok(None);
    }
    directory_with(name, ids, found.mode()?, found.mtime()?).map(Some)
}

/// The text of the first file in a tar stream, such as `/etc/passwd`.
pub fn first_text(stream: &[u8]) -> Option<String> {
    let mut archive = Archive::new(stream);
    let mut bytes = Vec::new();
    archive.entries().ok()?.next()?.ok()?.read_to_end(&mut bytes).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::pack;

    #[test]
    fn only_a_directory_of_root_is_given_away() {
        let name = Path::new("a/b");
        let of_root = directory_with(Path::new("b"), (0, 0), 0o750, 7).unwrap();
        let given = give_directory(&of_root, name, (999, 5)).unwrap().unwrap();
        assert_eq!(given, directory_with(name, (999, 5), 0o750, 7).unwrap());
        assert_eq!(give_directory(&given, name, (1000, 0)).unwrap(), None);
    }

    #[test]
    fn entries_get_another_owner_and_keep_their_names_and_bytes() {
        let [file, tar] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, "text").unwrap();
        let name = "long".repeat(40);
        pack(file.path(), Path::new(&name), &tar).unwrap();
        set_owner(tar.path(), (1234, 56)).unwrap();
        let bytes = std::fs::read(&tar).unwrap();
        assert_eq!(first_text(&bytes).unwrap(), "text");
        let mut archive = Archive::new(bytes.as_slice());
        let entry = archive.entries().unwrap().next().unwrap().unwrap();
        assert_eq!(entry.path().unwrap(), Path::new(&name));
        assert_eq!((entry.header().uid().unwrap(), entry.header().gid().unwrap()), (1234, 56));
    }
}
