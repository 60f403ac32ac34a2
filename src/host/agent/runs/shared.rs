//! The directory that a step shares with the agent: `output`, `usage`, `heartbeat` and `checkpoint/`.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io::{self, BufReader, Read as _, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::error::StepFilesError;
use super::outputs::parse_outputs;
use crate::archive::{self, ArchiveError, TopLevel};
use crate::limits::RUN_VALUES_BYTES_MAX;

/// The shared directory of one attempt.
#[derive(Debug, Clone)]
pub(super) struct SharedDir(pub(super) PathBuf);

impl SharedDir {
    /// Its entries, with the environment variables that give the task their paths.
    pub(super) const VARIABLES: [(&str, &str); 4] = [
        ("ORCH_OUTPUT", "output"),
        ("ORCH_USAGE", "usage"),
        ("ORCH_HEARTBEAT", "heartbeat"),
        ("ORCH_CHECKPOINT", "checkpoint"),
    ];

    /// Creates it empty. Any user of the task can write to it; users of the host can't reach it.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn create(&self, outer: &Path) -> Result<(), StepFilesError> {
        let make = || {
            match fs::remove_dir_all(outer) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
            fs::create_dir_all(self.0.join("checkpoint"))?;
            fs::set_permissions(outer, Permissions::from_mode(0o700))?;
            for file in ["output", "usage", "heartbeat"] {
                File::create(self.0.join(file))?;
            }
            open_to_all(&self.0)
        };
        make().map_err(|source| StepFilesError::File { path: outer.to_owned(), source })
    }

    /// Unpacks the checkpoint of an earlier attempt.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn restore(&self, from: &Path) -> Result<(), StepFilesError> {
        let file = File::open(from)
            .map_err(|source| StepFilesError::File { path: from.to_owned(), source })?;
        let into = self.0.join("checkpoint");
        archive::unpack(BufReader::new(file), &into, &TopLevel::Keep)?;
        Ok(open_to_all(&into)?)
    }

    /// When a file below a directory was last changed; none if it has none.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn last_modified(&self, name: &str) -> Option<SystemTime> {
        let mut newest = None;
        let mut pending = vec![self.0.join(name)];
        while let Some(path) = pending.pop() {
            let Ok(data) = fs::symlink_metadata(&path) else { continue };
            if data.is_dir() {
                pending.extend(
                    fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.path()),
                );
            } else {
                newest = newest.max(data.modified().ok());
            }
        }
        newest
    }

    /// Packs the checkpoint; returns whether there is one.
    pub(super) fn pack_checkpoint(&self, to: impl Write) -> Result<bool, ArchiveError> {
        if self.last_modified("checkpoint").is_none() {
            return Ok(false);
        }
        let from = self.0.join("checkpoint");
        let packed = archive::pack(&from, Path::new(""), to);
        packed.map(|()| true)
    }

    /// The values in `$ORCH_OUTPUT`.
    pub(super) fn outputs(&self) -> Result<BTreeMap<String, String>, StepFilesError> {
        let unreadable = StepFilesError::OutputsUnreadable;
        let path = self.0.join("output");
        let mut text = String::new();
        // A link could lead to a file that the task can't read itself.
        let file = archive::open_file(&path).map_err(unreadable)?;
        file.take(2 * RUN_VALUES_BYTES_MAX as u64).read_to_string(&mut text).map_err(unreadable)?;
        if text.len() > RUN_VALUES_BYTES_MAX {
            return Err(StepFilesError::OutputsTooLarge);
        }
        Ok(parse_outputs(&text)?)
    }
}

/// Lets every user read and change a directory with all that it has.
#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
fn open_to_all(path: &Path) -> io::Result<()> {
    let mut pending = vec![path.to_owned()];
    while let Some(path) = pending.pop() {
        let data = fs::symlink_metadata(&path)?;
        if data.is_dir() {
            fs::set_permissions(&path, Permissions::from_mode(0o777))?;
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        } else if data.is_file() {
            fs::set_permissions(&path, Permissions::from_mode(data.permissions().mode() | 0o666))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outputs_are_lines_with_a_name() {
        let dir = tempfile::tempdir().unwrap();
        let shared = SharedDir(dir.path().join("x/shared"));
        shared.create(&dir.path().join("x")).unwrap();
        assert_eq!(shared.outputs().unwrap(), BTreeMap::new());
        fs::write(shared.0.join("output"), "a=1\n\nb = x=y\na=2\n").unwrap();
        let found = shared.outputs().unwrap();
        assert_eq!((found["a"].as_str(), found["b"].as_str()), ("2", " x=y"));
        fs::write(shared.0.join("output"), "what\n").unwrap();
        assert!(shared.outputs().is_err());
        fs::remove_file(shared.0.join("output")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", shared.0.join("output")).unwrap();
        assert!(shared.outputs().unwrap_err().to_string().contains("can't be read"));
    }

    #[test]
    fn a_checkpoint_is_there_again() {
        let dir = tempfile::tempdir().unwrap();
        let [one, two] = ["one", "two"].map(|name| {
            let shared = SharedDir(dir.path().join(name).join("shared"));
            shared.create(&dir.path().join(name)).unwrap();
            shared
        });
        let spool = dir.path().join("spool");
        assert!(!one.pack_checkpoint(File::create(&spool).unwrap()).unwrap());
        fs::create_dir(one.0.join("checkpoint/deep")).unwrap();
        fs::write(one.0.join("checkpoint/deep/at"), "7").unwrap();
        assert!(one.pack_checkpoint(File::create(&spool).unwrap()).unwrap());
        two.restore(&spool).unwrap();
        assert_eq!(fs::read(two.0.join("checkpoint/deep/at")).unwrap(), b"7");
    }
}
