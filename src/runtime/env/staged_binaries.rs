//! Programs that `orch server upgrade` has sent, below a server's data directory. A server may not
//! write where it is installed, so the installed program hands over to the one that is kept here.
//!
//! | below `program/` | is |
//! |---|---|
//! | `next/orch` | received and tried, but never started by itself: if it fails, the old one returns |
//! | `orch` | has caught up with a leader once, and is preferred to the installed program |
//! | `installed` | path, size and time of the installed program: when they change, that one wins |

#![expect(clippy::disallowed_methods, reason = "the simulation uploads no program")]

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use tokio::sync::Mutex;

use crate::model::access::Digest;
use crate::{Offload, disk};

/// The file of the running program, even after it was replaced.
pub const RUNNING: &str = "/proc/self/exe";

/// The staged binaries of a server.
#[derive(Debug, Clone)]
pub struct StagedBinaries {
    dir: PathBuf,
}

impl StagedBinaries {
    /// The binaries below a data directory.
    pub fn below(data_dir: &Path) -> Self {
        Self { dir: data_dir.join("program") }
    }

    /// The directory of the binaries.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The program that is to start next.
    pub fn next(&self) -> PathBuf {
        self.dir.join("next/orch")
    }

    /// An upload that has not been tried yet.
    pub fn part(&self) -> PathBuf {
        self.dir.join("next/part")
    }

    fn started(&self) -> PathBuf {
        self.dir.join("orch")
    }

    fn installed(&self) -> PathBuf {
        self.dir.join("installed")
    }

    /// Creates [`Self::part`].
    ///
    /// # Errors
    /// It can't be written.
    pub fn receive(&self) -> io::Result<File> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.dir.join("next"))?;
        File::options().create(true).truncate(true).write(true).mode(0o700).open(self.part())
    }

    /// Makes [`Self::part`] the next program.
    ///
    /// # Errors
    /// The directory can't be written.
    pub fn accept(&self) -> io::Result<()> {
        self.record_installed(&own_path()?)?;
        fs::rename(self.part(), self.next())?;
        disk::sync_directory(&self.dir.join("next"))
    }

    fn record_installed(&self, own: &Path) -> io::Result<()> {
        let installed = if self.has(own) {
            fs::read_to_string(self.installed())?.lines().next().unwrap_or_default().into()
        } else {
            own.to_owned()
        };
        disk::replace(&self.installed(), stamp(&installed)?.as_bytes())
    }

    fn has(&self, program: &Path) -> bool {
        self.dir.canonicalize().is_ok_and(|dir| program.starts_with(dir))
    }

    /// Called once the server has caught up with a leader. If this process is the next program, it is
    /// kept; if it is a newly installed one, the kept one is deleted. Returns whether it is kept here.
    ///
    /// # Errors
    /// The directory can't be written.
    pub fn settle(&self) -> io::Result<bool> {
        let own = own_path()?;
        if self.next().canonicalize().is_ok_and(|next| next == own) {
            fs::rename(self.next(), self.started())?;
            disk::sync_directory(&self.dir)?;
        } else if !self.has(&own) && !self.is_recorded(&own)? && self.started().exists() {
            fs::remove_file(self.started())?;
        }
        Ok(self.has(&own))
    }

    fn is_recorded(&self, installed: &Path) -> io::Result<bool> {
        Ok(fs::read_to_string(self.installed()).ok() == Some(stamp(installed)?))
    }

    /// The program that runs instead of this one, if there is one.
    ///
    /// # Errors
    /// There is one, but it belongs to another user.
    pub fn preferred(&self) -> io::Result<Option<PathBuf>> {
        self.preferred_to(&own_path()?)
    }

    fn preferred_to(&self, own: &Path) -> io::Result<Option<PathBuf>> {
        let Ok(about) = fs::symlink_metadata(self.started()) else { return Ok(None) };
        if self.has(own) || !self.is_recorded(own)? {
            return Ok(None);
        }
        // Otherwise the server's user could have root run anything.
        if about.uid() != rustix::process::geteuid().as_raw() {
            return Err(io::Error::other("it belongs to another user"));
        }
        Ok(Some(self.started()))
    }
}

/// Where this program was started from, even if another file is there now.
fn own_path() -> io::Result<PathBuf> {
    let path = fs::read_link(RUNNING)?;
    Ok(path
        .to_str()
        .and_then(|path| path.strip_suffix(" (deleted)"))
        .map_or(path.clone(), Into::into))
}

/// A fingerprint that distinguishes installed programs without reading them.
fn stamp(program: &Path) -> io::Result<String> {
    let about = fs::metadata(program)?;
    Ok(format!("{}\n{} {}\n", program.display(), about.len(), about.mtime()))
}

/// The SHA-256 of a file, as `sha256sum` prints it.
///
/// # Errors
/// It can't be read.
pub fn sha256(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut sum = Context::new(&SHA256);
    let mut block = vec![0; 1 << 20];
    loop {
        match file.read(&mut block)? {
            0 => break,
            length => sum.update(&block[..length]),
        }
    }
    let mut digest = Digest::default();
    digest.0.copy_from_slice(sum.finish().as_ref());
    Ok(digest.to_string())
}

/// The SHA-256 of a file that does not change, computed once, when it is first needed.
#[derive(Debug)]
pub struct CachedSha256 {
    path: PathBuf,
    sum: Arc<Mutex<Option<String>>>,
}

impl CachedSha256 {
    /// Does not read the file yet.
    pub fn new(path: PathBuf) -> Self {
        Self { path, sum: Arc::default() }
    }

    /// The sum. If the caller times out, the hashing continues and the next caller gets its result.
    ///
    /// # Errors
    /// The file can't be read.
    pub async fn get(&self, offload: Offload) -> io::Result<String> {
        let mut cached = self.sum.clone().lock_owned().await;
        if let Some(sum) = cached.as_ref() {
            return Ok(sum.clone());
        }
        let path = self.path.clone();
        offload.run(move || sha256(&path).map(|sum| cached.insert(sum).clone())).await?
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[test]
    fn a_program_that_has_started_is_preferred_until_another_is_installed() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let programs = StagedBinaries::below(&dir);
        let installed = dir.join("installed-orch");
        fs::write(&installed, "old").unwrap();
        drop(programs.receive().unwrap());
        programs.record_installed(&installed).unwrap();
        fs::rename(programs.part(), programs.next()).unwrap();
        assert_eq!(programs.preferred_to(&installed).unwrap(), None, "it has never started");
        fs::rename(programs.next(), programs.started()).unwrap();
        assert_eq!(programs.preferred_to(&installed).unwrap(), Some(programs.started()));
        assert_eq!(programs.preferred_to(&programs.started()).unwrap(), None);
        // A second upgrade, received by the program of the first.
        programs.record_installed(&programs.started()).unwrap();
        assert_eq!(programs.preferred_to(&installed).unwrap(), Some(programs.started()));
        fs::write(&installed, "newer").unwrap();
        assert_eq!(programs.preferred_to(&installed).unwrap(), None);
    }

    #[test]
    fn sums_are_those_of_sha256sum() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "abc").unwrap();
        let sum = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(sha256(file.path()).unwrap(), sum);
    }

    #[tokio::test]
    async fn a_file_is_hashed_once_even_if_its_first_caller_times_out() {
        let dir = tempfile::tempdir().unwrap();
        // Reading a pipe lasts until it is written.
        let pipe = dir.path().join("pipe");
        mknodat(CWD, &pipe, FileType::Fifo, Mode::RWXU, 0).unwrap();
        let cache = CachedSha256::new(pipe.clone());
        assert!(cache.get(Offload::Threads).now_or_never().is_none());
        fs::write(&pipe, "abc").unwrap();
        fs::remove_file(&pipe).unwrap();
        assert!(cache.get(Offload::Threads).await.unwrap().starts_with("ba7816bf"));
    }
}
