//! Refuses a listing that omits a known snapshot or index file, since a prune would remove its data.

use std::collections::BTreeSet;
use std::io;

use parking_lot::Mutex;

use super::{FileStore, SharedStore, StoreReply, StoreRequest};

pub(crate) struct CheckedStore {
    store: SharedStore,
    /// The paths of the snapshots and index files that may exist.
    known: Mutex<BTreeSet<String>>,
}

impl CheckedStore {
    pub(crate) fn new(store: SharedStore, known: BTreeSet<String>) -> Self {
        Self { store, known: Mutex::new(known) }
    }

    /// `noun` is what messages call a file of the directory.
    fn list_checked(&self, directory: &str, noun: &str) -> io::Result<StoreReply> {
        let mut known = self.known.lock();
        let listing = self.store.call(&StoreRequest::List(directory.to_owned()))?;
        let prefix = format!("{directory}/");
        let paths = listing.files.iter().map(|(name, _)| format!("{prefix}{name}"));
        let listed = BTreeSet::from_iter(paths);
        for path in known.difference(&listed) {
            if let Some(id) = path.strip_prefix(&prefix)
                && self.store.read(path, None)?.is_some()
            {
                return Err(io::Error::other(format!(
                    "the target's listing omits {noun} {id:.8}, which exists; no data is removed \
                     until it is complete; check the target's server"
                )));
            }
        }
        known.retain(|path| !path.starts_with(&prefix));
        known.extend(listed);
        Ok(listing)
    }
}

impl FileStore for CheckedStore {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        match request {
            StoreRequest::List(path) if path == "snapshots" => self.list_checked(path, "snapshot"),
            StoreRequest::List(path) if path == "index" => self.list_checked(path, "index file"),
            StoreRequest::Remove(path) => {
                self.known.lock().remove(path);
                self.store.call(request)
            }
            _ => self.store.call(request),
        }
    }
}
