//! Gives the library a store. It writes nothing after a failure, and nothing that refers to other
//! files or removes them once the lock is gone.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rustic_core::{
    BytesList, ErrorKind, FileType, Id, ReadBackend, RusticError, RusticResult, WriteBackend,
};

use crate::cache::FileCache;
use crate::lock;
use crate::outcome::{self, CHECK};
use crate::store::SharedStore;

pub(crate) static UPLOADED_BYTES: AtomicU64 = AtomicU64::new(0);

#[derive(Clone)]
pub(crate) struct StoreBackend {
    pub(crate) store: SharedStore,
    pub(crate) cache: Option<Arc<FileCache>>,
    /// A restore reads the index itself, since the library fails at a damaged file of it.
    pub(crate) hides_index: bool,
}

pub(crate) fn path_of(kind: FileType, id: &Id) -> String {
    let name = id.to_hex();
    match kind {
        FileType::Config => "config".to_owned(),
        FileType::Pack => format!("data/{0:.2}/{0}", name.as_str()),
        _ => format!("{}/{}", kind.dirname(), name.as_str()),
    }
}

/// The library ignores some errors, so each is also a failure of the whole job.
fn guarded<T>(work: impl FnOnce() -> io::Result<T>) -> RusticResult<T> {
    outcome::check().and_then(|()| work()).map_err(|error| {
        outcome::fail(&error);
        RusticError::new(ErrorKind::Backend, error.to_string())
    })
}

impl StoreBackend {
    pub(crate) fn write(&self, kind: FileType, id: &Id, contents: Bytes) -> io::Result<()> {
        outcome::check()?;
        if matches!(kind, FileType::Index | FileType::Snapshot) {
            lock::verify()?;
        }
        UPLOADED_BYTES.fetch_add(contents.len() as u64, Ordering::Relaxed);
        self.store.write(&path_of(kind, id), contents)
    }

    fn read(&self, kind: FileType, id: &Id, range: Option<(u32, u32)>) -> RusticResult<Bytes> {
        guarded(|| {
            let path = path_of(kind, id);
            let is_whole = |it: &Bytes| range.is_none_or(|(_, length)| it.len() == length as usize);
            match self.store.read(&path, range)?.filter(is_whole) {
                Some(contents) => Ok(contents),
                // It may have expired since it was listed.
                None if kind == FileType::Snapshot => Ok(Bytes::new()),
                None => Err(io::Error::other(format!("{path} is missing or truncated; {CHECK}"))),
            }
        })
    }
}

impl ReadBackend for StoreBackend {
    fn location(&self) -> String {
        "the target".to_owned()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        guarded(|| {
            if kind == FileType::Index && self.hides_index {
                return Ok(Vec::new());
            }
            if kind == FileType::Config {
                let config = self.store.read("config", None)?;
                return Ok(Vec::from_iter(config.map(|it| (Id::default(), it.len() as u32))));
            }
            let files = match &self.cache {
                Some(cache) if kind != FileType::Key => cache.list(kind)?.into_iter(),
                _ => self.store.list(kind.dirname())?.into_iter(),
            };
            Ok(files.filter_map(|(name, size)| Some((name.parse().ok()?, size as u32))).collect())
        })
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        if let Some(cache) = &self.cache
            && matches!(kind, FileType::Index | FileType::Snapshot)
            && let Some(contents) = guarded(|| cache.read(kind, id))?
        {
            return Ok(contents);
        }
        self.read(kind, id, None)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        is_tree: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        if let Some(cache) = &self.cache
            && is_tree
            && let Some(contents) = guarded(|| cache.read_tree(id, offset, length))?
        {
            return Ok(contents);
        }
        self.read(kind, id, Some((offset, length)))
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        path_of(kind, id)
    }
}

impl WriteBackend for StoreBackend {
    fn write_bytes(&self, kind: FileType, id: &Id, _: bool, parts: BytesList) -> RusticResult<()> {
        guarded(|| self.write(kind, id, parts.into_vec().concat().into()))
    }

    fn remove(&self, kind: FileType, id: &Id, _: bool) -> RusticResult<()> {
        guarded(|| lock::verify().and_then(|()| self.store.remove(&path_of(kind, id))))
    }
}
