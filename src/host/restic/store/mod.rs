//! The files of a repository, wherever they are.

mod checked;
mod directory;
pub(crate) mod relay;
mod s3;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use orch_rpc::backup::{RepositoryCredentials, RepositoryLocation, WorkerTask};
use serde::{Deserialize, Serialize};

pub(crate) use self::checked::CheckedStore;
pub use self::s3::read_s3_answer;
use crate::progress;

/// A file that is read or relayed at once. Internal.
pub(crate) const FILE_BYTES_MAX: u64 = 1 << 30;

/// A path is `config`, or one below `data`, `index`, `keys`, `locks` or `snapshots`.
#[derive(Serialize, Deserialize)]
pub(crate) enum StoreRequest {
    List(String),
    /// All of it, or with an offset and a length.
    Read(String, Option<(u32, u32)>),
    /// Atomically and durably.
    Write(String, Bytes),
    Remove(String),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct StoreReply {
    /// Names without directories, and sizes.
    pub(crate) files: Vec<(String, u64)>,
    /// The ETags of a bucket's files, by name.
    #[serde(skip)]
    pub(crate) etags: BTreeMap<String, String>,
    /// None if the file does not exist.
    pub(crate) contents: Option<Bytes>,
}

pub(crate) trait FileStore: Send + Sync {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply>;

    /// Leaves out what is not named by a hash, such as temporary files.
    fn list(&self, directory: &str) -> io::Result<Vec<(String, u64)>> {
        self.list_with_etags(directory).map(|listing| listing.files)
    }

    fn list_with_etags(&self, directory: &str) -> io::Result<StoreReply> {
        progress::step();
        let mut listing = self.call(&StoreRequest::List(directory.to_owned()))?;
        let is_hash =
            |name: &str| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit());
        listing.files.retain(|(name, _)| is_hash(name));
        Ok(listing)
    }

    fn read(&self, path: &str, range: Option<(u32, u32)>) -> io::Result<Option<Bytes>> {
        progress::step();
        Ok(self.call(&StoreRequest::Read(path.to_owned(), range))?.contents)
    }

    fn write(&self, path: &str, contents: Bytes) -> io::Result<()> {
        progress::step();
        self.call(&StoreRequest::Write(path.to_owned(), contents)).map(drop)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        progress::step();
        self.call(&StoreRequest::Remove(path.to_owned())).map(drop)
    }
}

pub(crate) type SharedStore = Arc<dyn FileStore>;

impl StoreRequest {
    fn verb_and_path(&self) -> (&'static str, &str) {
        match self {
            Self::List(path) => ("list", path),
            Self::Read(path, _) => ("read", path),
            Self::Write(path, _) => ("write", path),
            Self::Remove(path) => ("remove", path),
        }
    }
}

#[cfg(test)]
pub(crate) fn in_directory(path: &std::path::Path) -> SharedStore {
    Arc::new(directory::DirectoryStore(path.to_owned()))
}

pub(crate) fn open(
    location: RepositoryLocation,
    credentials: &RepositoryCredentials,
    task: &WorkerTask,
) -> io::Result<SharedStore> {
    // Also notices the end of the parent.
    let relayed = relay::RelayedStore::start();
    Ok(match location {
        RepositoryLocation::S3(location) => {
            Arc::new(s3::S3Store::new(location, credentials, task)?)
        }
        RepositoryLocation::Directory(path) => Arc::new(directory::DirectoryStore(path)),
        RepositoryLocation::Relayed => Arc::new(relayed),
    })
}
