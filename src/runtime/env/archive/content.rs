//! The digest of what a tar stream contains, whatever the order and the times of its entries.

use std::collections::BTreeMap;
use std::io::{self, Read, Write as _};

use tar::{Archive, EntryType};

use super::checksum::ChecksumWriter;
use crate::limits::CACHE_FILES_MAX;
use crate::model::access::Digest;

fn digest_of(prefix: &[u8], mut rest: impl Read) -> io::Result<Digest> {
    let mut hasher = ChecksumWriter::new(io::sink());
    hasher.write_all(prefix)?;
    io::copy(&mut rest, &mut hasher)?;
    Ok(hasher.checksum())
}

/// Hashes the paths, types, modes, owners, link targets and bytes of the entries. Of several with
/// one path, the last one counts; a hard link counts as its file.
///
/// # Errors
/// The stream is malformed, or has too many entries.
pub fn digest(from: impl Read) -> io::Result<Digest> {
    let mut archive = Archive::new(from);
    let mut entries: BTreeMap<Digest, Digest> = BTreeMap::new();
    for entry in archive.entries()? {
        let entry = entry?;
        let path = digest_of(&entry.path_bytes(), io::empty())?;
        let target = digest_of(&entry.link_name_bytes().unwrap_or_default(), io::empty())?;
        let header = entry.header();
        let content = if header.entry_type() == EntryType::Link {
            *entries.get(&target).ok_or_else(|| io::Error::other("hard link to a missing file"))?
        } else {
            let kind = header.entry_type().as_byte();
            let mode = header.mode()?;
            let metadata = format!("{kind} {mode} {} {} {target} ", header.uid()?, header.gid()?);
            digest_of(metadata.as_bytes(), entry)?
        };
        entries.insert(path, content);
        if entries.len() > CACHE_FILES_MAX {
            return Err(io::Error::other("too many files"));
        }
    }
    // Reads the padding after the end marker, so that the sender can finish.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    let mut hasher = ChecksumWriter::new(io::sink());
    for (path, content) in entries {
        hasher.write_all(&path.0)?;
        hasher.write_all(&content.0)?;
    }
    Ok(hasher.checksum())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(files: &[(&str, &str)], mode: u32, time: u64) -> Digest {
        let mut builder = tar::Builder::new(Vec::new());
        for (path, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(mode);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time);
            builder.append_data(&mut header, path, content.as_bytes()).unwrap();
        }
        digest(builder.into_inner().unwrap().as_slice()).unwrap()
    }

    #[test]
    fn names_modes_and_bytes_count_but_not_times_or_order() {
        let first = of(&[("a", "1"), ("b", "2")], 0o644, 1);
        assert_eq!(first, of(&[("b", "2"), ("a", "1")], 0o644, 2));
        assert_ne!(first, of(&[("a", "2"), ("b", "1")], 0o644, 1));
        assert_ne!(first, of(&[("a", "1"), ("c", "2")], 0o644, 1));
        assert_ne!(first, of(&[("a", "1"), ("b", "2")], 0o755, 1));
        assert!(digest(&b"no archive"[..]).is_err());
    }
}
