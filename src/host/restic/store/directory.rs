//! A repository in a directory of this host.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use orch_env::disk::sync_directory;

use super::{FILE_BYTES_MAX, FileStore, StoreReply, StoreRequest};
use crate::progress;

const DIRECTORIES: [&str; 5] = ["data", "index", "keys", "locks", "snapshots"];
const TEMPORARY: &str = ".orch-upload-";
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

pub(super) struct DirectoryStore(pub(super) PathBuf);

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn list(directory: &Path, files: &mut Vec<(String, u64)>) -> io::Result<()> {
    for entry in unless_missing(fs::read_dir(directory))?.into_iter().flatten() {
        let entry = entry?;
        // A large repository on a network disk takes long to list.
        progress::step();
        match unless_missing(entry.metadata())? {
            Some(found) if found.is_dir() => list(&entry.path(), files)?,
            Some(found) => files.push((entry.file_name().to_string_lossy().into(), found.len())),
            None => {}
        }
    }
    Ok(())
}

fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let Some(parent) = path.parent() else { return Ok(()) };
    create_directory(parent)?;
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    sync_directory(parent)
}

impl DirectoryStore {
    /// Removes the temporary files of workers that were cancelled or killed.
    fn remove_abandoned(&self) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let age =
                entry.metadata().and_then(|it| it.modified()).ok().and_then(|at| at.elapsed().ok());
            if entry.file_name().to_string_lossy().starts_with(TEMPORARY)
                && age > Some(ABANDONED_AFTER)
            {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    fn check_present(&self, name: &str) -> io::Result<()> {
        if name == "config" || self.0.join("config").try_exists()? {
            return Ok(());
        }
        Err(io::Error::other("the repository is gone; check that its disk is mounted"))
    }

    fn write(&self, name: &str, path: &Path, contents: &[u8]) -> io::Result<()> {
        if name.starts_with("keys/") {
            DIRECTORIES.iter().try_for_each(|one| create_directory(&self.0.join(one)))?;
        } else {
            self.check_present(name)?;
        }
        if name.starts_with("locks/") {
            self.remove_abandoned();
        }
        let free = orch_copier::usable_bytes(&File::open(&self.0)?)?;
        if name.starts_with("data/") && free < contents.len() as u64 {
            return Err(io::Error::other(
                "not enough free disk space; free some, or: orch backup rm NAME --snapshot ID",
            ));
        }
        let directory = path.parent().unwrap_or(path);
        create_directory(directory)?;
        let mut file = tempfile::NamedTempFile::with_prefix_in(TEMPORARY, &self.0)?;
        file.write_all(contents)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        sync_directory(directory)
    }

    fn answer(&self, request: &StoreRequest, name: &str, path: &Path) -> io::Result<StoreReply> {
        // The request may come from another node.
        let mut parts = name.split('/');
        if !parts.next().is_some_and(|top| top == "config" || DIRECTORIES.contains(&top))
            || !parts.all(|part| part.bytes().all(|byte| byte.is_ascii_hexdigit()))
        {
            return Err(io::Error::other("not a file of a repository"));
        }
        let mut reply = StoreReply::default();
        match request {
            StoreRequest::List(_) => list(path, &mut reply.files)?,
            StoreRequest::Read(_, range) => {
                let Some(mut file) = unless_missing(File::open(path))? else {
                    return self.check_present(name).map(|()| reply);
                };
                let (offset, length) = range.unwrap_or((0, u32::MAX));
                let size = file.metadata()?.len().min(FILE_BYTES_MAX).min(length.into());
                let mut bytes = Vec::with_capacity(size as usize);
                file.seek(SeekFrom::Start(offset.into()))?;
                file.take(FILE_BYTES_MAX.min(length.into())).read_to_end(&mut bytes)?;
                reply.contents = Some(bytes.into());
            }
            StoreRequest::Write(_, contents) => self.write(name, path, contents)?,
            StoreRequest::Remove(_) => {
                unless_missing(fs::remove_file(path))?;
                // An index must not outlive its data.
                sync_directory(path.parent().unwrap_or(path))?;
            }
        }
        Ok(reply)
    }
}

impl FileStore for DirectoryStore {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        let (verb, name) = request.verb_and_path();
        self.answer(request, name, &self.0.join(name)).map_err(|error| {
            let remedy = if orch_env::disk::is_full(&error) { "; free a few Mi first" } else { "" };
            io::Error::other(format!(
                "can't {verb} {name:.18} in {}: {error}{remedy}",
                self.0.display()
            ))
        })
    }
}
