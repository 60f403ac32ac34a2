//! Reads what a host knows of its disks: which it is set up to mount, and their names. Everything
//! blocks.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

use super::mounts::{MountEntry, mounts_in, unescape};
use super::scan::{KERNEL_TYPES, MEMORY_TYPE};

/// The host's root for an agent on the host, and for one in a container with the host's PIDs.
const HOST_ROOTS: [&str; 2] = ["/", "/proc/1/root"];
/// The start of the line with the mount point in a mount unit of systemd.
const UNIT_POINT: &str = "Where=";
const UUID_LINKS: &str = "/dev/disk/by-uuid";

/// The disks of a volume that are set up and not mounted: their relative paths, each with the number
/// of components in its mount point.
pub(crate) type MissingDisks = BTreeMap<String, usize>;

/// The lines of `/etc/fstab`, and those with the mount points of mount units.
fn configured_mounts(root: &Path) -> String {
    let mut lines = fs::read_to_string(root.join("etc/fstab")).unwrap_or_default();
    for entry in fs::read_dir(root.join("etc/systemd/system")).into_iter().flatten().flatten() {
        if entry.path().extension().is_some_and(|kind| kind == "mount")
            && let Ok(unit) = fs::read_to_string(entry.path())
            && let Some(line) = unit.lines().find(|line| line.starts_with(UNIT_POINT))
        {
            lines.push('\n');
            lines.push_str(line);
        }
    }
    lines
}

fn configured_point(line: &str) -> Option<PathBuf> {
    if let Some(point) = line.strip_prefix(UNIT_POINT) {
        return Some(PathBuf::from(point.trim()));
    }
    let mut fields = line.split_whitespace();
    let is_comment = fields.next()?.starts_with('#');
    let point = fields.next()?;
    let kind = fields.next()?;
    (!is_comment && kind != MEMORY_TYPE && !KERNEL_TYPES.contains(&kind)).then(|| unescape(point))
}

/// The missing disks of the volume at `top`, from lines such as those of [`configured_mounts`].
pub(crate) fn missing_disks_in(
    configured: &str,
    top: &Path,
    is_mounted: impl Fn(&Path) -> bool,
) -> MissingDisks {
    let mut missing = MissingDisks::new();
    for point in configured.lines().filter_map(configured_point) {
        if let Ok(relative) = point.strip_prefix(top)
            && !is_mounted(&point)
        {
            missing.insert(relative.display().to_string(), point.components().count());
        }
    }
    missing
}

/// The missing disks of a volume, as far as the agent can read the host's setup.
pub(super) fn missing_disks(directory: &Path) -> MissingDisks {
    let top = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let configured = HOST_ROOTS.map(|root| configured_mounts(Path::new(root))).join("\n");
    missing_disks_in(&configured, &top, |point| {
        // The setup may name a link, which the kernel's table does not.
        let point = point.canonicalize().unwrap_or_else(|_| point.to_owned());
        mounts_in(&point).is_ok_and(|all| all.iter().any(|mount| mount.point == point))
    })
}

/// Whether the source of a mount names a share of a server. Unlike the name of a device, that
/// outlasts a reboot.
pub(crate) fn is_share(source: &str) -> bool {
    source.starts_with("//") || (source.contains(':') && !source.starts_with('/'))
}

/// Whether a path is on a network file system. False if that can't be found out.
pub(crate) fn is_on_share(path: &Path) -> bool {
    let (Ok(path), Ok(mounts)) = (path.canonicalize(), super::mounts_in(Path::new("/"))) else {
        return false;
    };
    let above = mounts.iter().filter(|mount| path.starts_with(&mount.point));
    // Of those at one point, the last hides the others.
    above.max_by_key(|mount| mount.point.as_os_str().len()).is_some_and(|it| is_share(&it.source))
}

/// The share or the UUID of a mounted file system.
pub(super) fn disk_name(mount: &MountEntry) -> Option<String> {
    if is_share(&mount.source) {
        return Some(mount.source.clone());
    }
    link_to(Path::new(UUID_LINKS), &mount.device)
}

/// The name of the link in a directory that leads to the device `MAJOR:MINOR`.
fn link_to(directory: &Path, device: &str) -> Option<String> {
    let is_device = |number: u64| format!("{}:{}", major(number), minor(number)) == device;
    let mut links = fs::read_dir(directory).ok()?.flatten();
    let link = links.find(|link| link.path().metadata().is_ok_and(|it| is_device(it.rdev())))?;
    link.file_name().into_string().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_missing_if_the_host_is_set_up_to_mount_it_in_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        fs::create_dir_all(root.join("etc/systemd/system")).unwrap();
        let fstab = "UUID=1 / ext4 defaults 0 1\nUUID=2\t/v/db/ xfs nofail\n#UUID=3 /v/db/old xfs\n\
            UUID=4 /v/db2 xfs\nnone /v/db/tmp tmpfs\nUUID=5 /v/db/wal xfs\nh:/a /v/db/a\\040b nfs";
        fs::write(root.join("etc/fstab"), fstab).unwrap();
        let unit = "[Mount]\nWhat=/dev/sdb\nWhere=/v/db/index\n";
        fs::write(root.join("etc/systemd/system/v-db-index.mount"), unit).unwrap();
        let is_mounted = |point: &Path| point.ends_with("wal");
        let missing = missing_disks_in(&configured_mounts(root), Path::new("/v/db"), is_mounted);
        let expected = [("", 3), ("a b", 4), ("index", 4)];
        assert_eq!(missing, BTreeMap::from(expected.map(|(path, depth)| (path.to_owned(), depth))));
    }

    #[test]
    fn a_disk_is_named_by_its_share_or_its_link() {
        assert!(is_share("host:/db") && is_share("//host/db"));
        assert!(!is_share("/dev/sdb") && !is_share("/dev/disk/by-path/pci-0000:00:1f.2"));
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/dev/null", dir.path().join("a1")).unwrap();
        assert_eq!(link_to(dir.path(), "1:3").as_deref(), Some("a1"));
        assert_eq!(link_to(dir.path(), "1:5"), None);
    }
}
