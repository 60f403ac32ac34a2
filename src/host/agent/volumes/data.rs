//! Finds out whether a host path or an anonymous volume has data. All of it blocks.
//!
//! An engine fills a new volume with the files of the image. An attribute of its directory has the
//! time just before its first task started, so that later files can be told from those.

#![expect(clippy::disallowed_methods, reason = "the simulation has no such mounts")]

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{XattrFlags, getxattr, setxattr};

use super::check::{has_files_since, is_on_share};

/// Has the seconds and nanoseconds of that time, on the clock of the file system.
const FILLED_AT: &str = "user.orch.filled";

/// An anonymous volume of a container.
#[derive(Debug, Clone)]
pub struct AnonymousDirectory {
    /// Its path in the container.
    pub(crate) target: String,
    pub(crate) path: PathBuf,
    /// The paths in it at which the container has other mounts.
    pub(crate) mount_points: Vec<PathBuf>,
}

/// Records that the files in a new volume are its image's.
pub(crate) fn mark_filled(directory: &Path) -> io::Result<()> {
    // This gives the directory the current time of its file system, which may be coarse.
    setxattr(directory, FILLED_AT, b"", XattrFlags::CREATE)?;
    let found = fs::metadata(directory)?;
    let time = format!("{} {}", found.ctime(), found.ctime_nsec());
    Ok(setxattr(directory, FILLED_AT, time.as_bytes(), XattrFlags::REPLACE)?)
}

fn filled_at(directory: &Path) -> Option<(i64, i64)> {
    let mut value = [0; 64];
    let length = getxattr(directory, FILLED_AT, &mut value[..]).ok()?;
    let (seconds, nanoseconds) = str::from_utf8(&value[..length]).ok()?.split_once(' ')?;
    seconds.parse().ok().zip(nanoseconds.parse().ok())
}

/// Whether an anonymous volume has a file that a task has written. Without the attribute, any file
/// counts.
pub(crate) fn is_written(directory: &Path, mount_points: &[PathBuf]) -> io::Result<bool> {
    has_files_since(directory, mount_points, filled_at(directory))
}

/// Whether a host path may have files that no other node has. One that the agent can't see may.
pub(crate) fn is_local(path: &Path) -> bool {
    fs::metadata(path)
        .map_or(true, |found| (found.is_dir() || found.is_file()) && !is_on_share(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn only_a_file_from_after_the_filling_is_data() {
        let volume = tempfile::tempdir().unwrap();
        let root = volume.path();
        fs::create_dir(root.join("html")).unwrap();
        fs::write(root.join("html/index"), "of the image").unwrap();
        assert!(is_written(root, &[]).unwrap(), "nothing shows where it is from");
        mark_filled(root).unwrap();
        assert!(!is_written(root, &[]).unwrap());
        let time = |path: &Path| fs::metadata(path).map(|it| (it.ctime(), it.ctime_nsec())).ok();
        while time(&root.join("html/index")) <= filled_at(root) {
            fs::write(root.join("html/index"), "of a task").unwrap();
        }
        assert!(is_written(root, &[]).unwrap());
        assert!(mark_filled(root).is_err() && is_written(root, &[]).unwrap());
    }

    #[test]
    fn a_socket_or_a_device_is_no_data() {
        let host = tempfile::tempdir().unwrap();
        let socket = host.path().join("agent");
        let _listener = UnixListener::bind(&socket).unwrap();
        let paths = [host.path(), &host.path().join("unseen"), &socket, Path::new("/dev/null")];
        assert_eq!(paths.map(is_local), [true, true, false, false]);
    }
}
