//! The file of `orch volume save`: a tar archive of the directory `volume`, compressed with gzip.
//! The comment in the gzip header names the volume. Blocks its thread.

use std::cell::Cell;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::path::{Component, Path};

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;
use flate2::{Compression, GzBuilder};
use tar::Archive;

/// The directory that has all entries.
pub const DIRECTORY: &str = "volume";
const COMMENT_PREFIX: &str = "orch volume ";
/// Bytes of the headers of one entry, which are read into memory. Internal.
const HEADER_BYTES_MAX: u64 = 1 << 20;
const BLOCK_BYTES: usize = 512;

/// The volume from which a file was saved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOrigin {
    /// Its project.
    pub project: String,
    /// Its name in the engine.
    pub name: String,
}

/// Compresses the tar stream of a volume. Returns whether it has a regular file or a link outside
/// of `lost+found`.
///
/// # Errors
/// The stream is not valid or incomplete, or `to` fails.
pub fn write(origin: &VolumeOrigin, tar: impl Read, to: impl Write) -> io::Result<bool> {
    let mut encoder = encoder(origin, to);
    let has_files = check_tar(tar, &mut encoder)?;
    encoder.finish()?.flush()?;
    Ok(has_files)
}

pub(super) fn encoder<W: Write>(origin: &VolumeOrigin, to: W) -> GzEncoder<W> {
    let comment = format!("{COMMENT_PREFIX}{}/{}", origin.project, origin.name).replace('\0', "");
    GzBuilder::new().comment(comment).write(to, Compression::fast())
}

/// Reads a whole file, and checks its entries and its checksum.
///
/// # Errors
/// It is of another kind, truncated or corrupt.
pub fn verify(file: impl Read) -> io::Result<VolumeOrigin> {
    let mut decoder = GzDecoder::new(BufReader::new(file));
    let origin = decoder.header().and_then(|header| {
        let comment = str::from_utf8(header.comment()?).ok()?;
        let (project, name) = comment.strip_prefix(COMMENT_PREFIX)?.split_once('/')?;
        Some(VolumeOrigin { project: project.to_owned(), name: name.to_owned() })
    });
    let origin = origin.ok_or_else(|| io::Error::other("not a file of orch volume save"))?;
    let checked =
        check_tar(&mut decoder, io::sink()).and_then(|_| match decoder.get_mut().fill_buf()? {
            [] => Ok(origin),
            _ => Err(io::Error::other("data after its end")),
        });
    checked.map_err(|error| io::Error::other(format!("truncated or corrupt ({error})")))
}

/// Copies what is read, and fails beyond a budget of bytes.
struct Tee<'b, R, W> {
    from: R,
    copy: W,
    budget: &'b Cell<u64>,
}

impl<R: Read, W: Write> Read for Tee<'_, R, W> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.from.read(bytes)?;
        let left = self.budget.get().checked_sub(read as u64);
        self.budget.set(left.ok_or_else(|| io::Error::other("a tar header is too large"))?);
        self.copy.write_all(&bytes[..read])?;
        Ok(read)
    }
}

fn is_inside(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.starts_with(DIRECTORY))
        && path.components().all(|part| matches!(part, Component::Normal(_)))
}

fn check_tar(from: impl Read, copy: impl Write) -> io::Result<bool> {
    let budget = Cell::new(HEADER_BYTES_MAX);
    let mut archive = Archive::new(Tee { from, copy, budget: &budget });
    let mut has_root = false;
    let mut has_files = false;
    let recovered = Path::new(DIRECTORY).join("lost+found");
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?;
        let kind = entry.header().entry_type();
        let is_valid = match std::mem::replace(&mut has_root, true) {
            false => kind.is_dir() && path == Path::new(DIRECTORY),
            true if kind.is_hard_link() => {
                is_inside(&path) && entry.link_name()?.is_some_and(|to| is_inside(&to))
            }
            // Engines write no sparse entries, whose holes could take hours to read.
            true => is_inside(&path) && !kind.is_gnu_sparse(),
        };
        if !is_valid {
            return Err(io::Error::other(format!("unexpected entry {path:?}")));
        }
        has_files |= (kind.is_file() || kind.is_symlink()) && !path.starts_with(&recovered);
        budget.set(u64::MAX);
        io::copy(&mut entry, &mut io::sink())?;
        budget.set(HEADER_BYTES_MAX);
    }
    // Two blocks of zeros end an archive, and the first one has been read.
    let mut rest = Vec::new();
    archive.into_inner().read_to_end(&mut rest)?;
    if !has_root || rest.len() < BLOCK_BYTES || rest.iter().any(|byte| *byte != 0) {
        return Err(io::Error::other("the tar archive is incomplete"));
    }
    Ok(has_files)
}

#[cfg(test)]
mod tests {
    use tar::{Builder, EntryType, Header};

    use super::*;

    fn tar(kind: EntryType, name: &str, link: &str, data: &[u8]) -> Vec<u8> {
        let mut builder = Builder::new(Vec::new());
        for (kind, name, data) in [(EntryType::Directory, "volume/", &[][..]), (kind, name, data)] {
            let mut header = Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_link_name_literal(link).unwrap();
            header.set_entry_type(kind);
            header.set_size(data.len() as u64);
            header.set_cksum();
            builder.append(&header, data).unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn saved(tar: &[u8]) -> io::Result<Vec<u8>> {
        let origin = VolumeOrigin { project: "shop".into(), name: "shop_data".into() };
        let mut file = Vec::new();
        write(&origin, tar, &mut file).map(|_| file)
    }

    #[test]
    fn only_a_whole_file_is_accepted() {
        let tar = tar(EntryType::Regular, "volume/a", "", b"rows");
        let mut file = saved(&tar).unwrap();
        assert_eq!(verify(&file[..]).unwrap().name, "shop_data");
        assert!((0..file.len()).all(|end| verify(&file[..end]).is_err()));
        assert!((0..tar.len()).step_by(256).all(|end| saved(&tar[..end]).is_err()));
        assert!(verify(&file.repeat(2)[..]).is_err() && verify(&tar[..]).is_err());
        let checksum = file.len() - 8;
        file[checksum] ^= 1;
        assert!(verify(&file[..]).is_err());
    }

    #[test]
    fn entries_stay_in_the_volume() {
        assert!(saved(&tar(EntryType::Symlink, "volume/a", "/etc", b"")).is_ok());
        for (kind, name, link) in [
            (EntryType::Regular, "etc/a", ""),
            (EntryType::Regular, "volume/../a", ""),
            (EntryType::Symlink, "volume", "/etc"),
            (EntryType::Link, "volume/a", "etc/hosts"),
        ] {
            assert!(saved(&tar(kind, name, link, b"")).is_err(), "{name}");
        }
        let long = tar(EntryType::GNULongName, "name", "", &vec![b'a'; 2 << 20]);
        assert!(saved(&long).unwrap_err().to_string().contains("too large"));
    }
}
