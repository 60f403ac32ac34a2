//! Reads the mounted file systems. Everything blocks.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The types of file systems that are no disks: the kernel's, and those that programs mount for
/// their own run.
const DISKLESS_TYPES: [&str; 8] =
    ["devpts", "devtmpfs", "fuse", "overlay", "proc", "squashfs", "sysfs", "tmpfs"];

/// A mounted file system.
pub(crate) struct MountEntry {
    pub(crate) point: PathBuf,
    kind: String,
    /// The device or the share that was mounted.
    source: String,
}

pub(super) fn unescape(path: &str) -> PathBuf {
    PathBuf::from(path.replace("\\040", " "))
}

/// Whether a type of file system, as in `/etc/fstab`, may have a volume's data.
pub(super) fn is_disk_type(kind: &str) -> bool {
    !DISKLESS_TYPES.contains(&kind.split('.').next().unwrap_or(kind))
}

impl MountEntry {
    /// Reads a line of `mountinfo`.
    fn parse(line: &str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let point = unescape(mount.split(' ').nth(4)?);
        let mut fields = system.split(' ').map(str::to_owned);
        Some(Self { point, kind: fields.next()?, source: fields.next()? })
    }

    pub(crate) fn is_disk(&self) -> bool {
        is_disk_type(&self.kind)
    }
}

/// The file systems at or below a path that has no links.
///
/// # Errors
/// The kernel's table can't be read.
pub(crate) fn mounts_in(path: &Path) -> io::Result<Vec<MountEntry>> {
    let table = fs::read("/proc/self/mountinfo")?;
    let table = String::from_utf8_lossy(&table);
    let mounts = table.lines().filter_map(MountEntry::parse);
    Ok(mounts.filter(|mount| mount.point.starts_with(path)).collect())
}

/// Whether the source of a mount names a share of a server.
fn is_share(source: &str) -> bool {
    source.starts_with("//") || (source.contains(':') && !source.starts_with('/'))
}

/// Whether a path is on a network file system. False if that can't be found out.
pub(crate) fn is_on_share(path: &Path) -> bool {
    let (Ok(path), Ok(mounts)) = (path.canonicalize(), mounts_in(Path::new("/"))) else {
        return false;
    };
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    // Of those at one point, the last hides the others.
    above.max_by_key(|mount| mount.point.as_os_str().len()).is_some_and(|it| is_share(&it.source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_table_shows_a_disk_or_a_share() {
        let parse = |rest| MountEntry::parse(&format!("4 3 8:32 / /v/a\\040b rw - {rest} rw"));
        let disk = parse("xfs /dev/disk/by-path/pci-0000:00:1f.2").unwrap();
        assert!(disk.is_disk() && !is_share(&disk.source) && disk.point == Path::new("/v/a b"));
        assert!(!parse("fuse.sshfs host:").unwrap().is_disk());
        assert!(is_share(&parse("nfs host:/db").unwrap().source) && is_share("//host/db"));
    }
}
