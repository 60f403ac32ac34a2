//! Reads and sets owner, mode, times and extended attributes.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

use rustix::fs::{self, AtFlags, CWD, FileType, Mode, OFlags, Stat, Timespec, Timestamps};
use rustix::io::Errno;

use crate::record::{ExtendedAttribute, FileTime, PutEntry, TreeEntry};

/// Linux' limit for a value, and for the list of names.
const ATTRIBUTE_BYTES: usize = 64 << 10;
/// Prefixes of attributes that a host or its file system sets for itself, and of those with which
/// agents describe a directory.
const HOST_ATTRIBUTES: [&[u8]; 6] = [
    b"security.selinux",
    b"security.ima",
    b"security.evm",
    b"btrfs.",
    b"trusted.SGI_ACL_",
    b"user.orch.",
];

/// Refers to a file without opening it, which for a device or a pipe would have effects.
pub(crate) fn open_handle(directory: &File, name: &[u8]) -> Result<File, Errno> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    fs::openat(directory, name, flags, Mode::empty()).map(File::from)
}

/// A path that resolves to exactly this file, even if that is a symbolic link.
pub(crate) fn path_of(handle: &File) -> String {
    format!("/proc/self/fd/{}", handle.as_raw_fd())
}

pub(crate) fn reopen(handle: &File, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOATIME | OFlags::CLOEXEC;
    Ok(fs::open(path_of(handle), flags, Mode::empty())?.into())
}

pub(crate) fn allocated_bytes(stat: &Stat) -> u64 {
    stat.st_blocks as u64 * 512
}

pub(crate) fn read(handle: &File, stat: &Stat, path: &[u8]) -> io::Result<TreeEntry> {
    let kind = FileType::from_raw_mode(stat.st_mode);
    let link = kind.is_symlink().then(|| fs::readlinkat(handle, "", Vec::new())).transpose()?;
    Ok(TreeEntry {
        path: path.to_owned(),
        mode: stat.st_mode,
        owner: stat.st_uid,
        group: stat.st_gid,
        modified: FileTime { seconds: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 },
        size: if kind.is_file() { stat.st_size as u64 } else { 0 },
        device: if kind.is_char_device() || kind.is_block_device() { stat.st_rdev } else { 0 },
        link: link.unwrap_or_default().into_bytes(),
        attributes: attributes(&path_of(handle))?,
    })
}

fn attributes(path: &str) -> io::Result<Vec<ExtendedAttribute>> {
    let mut all = Vec::new();
    if matches!(fs::listxattr(path, &mut [0u8; 1]), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(all);
    }
    let mut buffer = vec![0; 2 * ATTRIBUTE_BYTES];
    let (names, value) = buffer.split_at_mut(ATTRIBUTE_BYTES);
    let length = fs::listxattr(path, &mut *names)?;
    for name in names[..length].split(|byte| *byte == 0) {
        if name.is_empty() || HOST_ATTRIBUTES.iter().any(|own| name.starts_with(own)) {
            continue;
        }
        match fs::getxattr(path, name, &mut *value) {
            Err(Errno::NODATA) => {}
            length => {
                all.push(ExtendedAttribute { name: name.into(), value: value[..length?].into() });
            }
        }
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(all)
}

/// The order matters: a new owner clears capabilities and the set-user-ID bit, and an ACL changes
/// the mode.
pub(crate) fn write(handle: &File, put: &PutEntry) -> io::Result<()> {
    let path = path_of(handle);
    let entry = &put.entry;
    let found = read(handle, &fs::fstat(handle)?, &entry.path)?;
    if found == *entry {
        return Ok(());
    }
    // Among them is the ACL that it has inherited.
    for attribute in &found.attributes {
        fs::removexattr(&path, &attribute.name[..])?;
    }
    if (found.owner, found.group) != (entry.owner, entry.group) {
        std::os::unix::fs::chown(&path, Some(entry.owner), Some(entry.group))?;
    }
    for ExtendedAttribute { name, value } in &entry.attributes {
        fs::setxattr(&path, &name[..], value, fs::XattrFlags::empty()).map_err(|error| {
            io::Error::other(format!("can't set attribute {}: {error}", name.escape_ascii()))
        })?;
    }
    if !found.kind().is_symlink() {
        fs::chmod(&path, Mode::from_raw_mode(entry.mode))?;
    }
    let [last_access, last_modification] = [put.accessed, entry.modified]
        .map(|time| Timespec { tv_sec: time.seconds, tv_nsec: time.nanos.into() });
    Ok(fs::utimensat(CWD, &path, &Timestamps { last_access, last_modification }, AtFlags::empty())?)
}
