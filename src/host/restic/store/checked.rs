//! Refuses a listing of the snapshots that omits a known one, since a prune would remove its data.

use std::collections::BTreeSet;
use std::io;

use parking_lot::Mutex;

use super::{FileStore, SharedStore, StoreReply, StoreRequest};

pub(crate) struct CheckedStore {
    store: SharedStore,
    /// The IDs of the snapshots that may exist.
    known: Mutex<BTreeSet<String>>,
}

impl CheckedStore {
    pub(crate) fn new(store: SharedStore, known: BTreeSet<String>) -> Self {
        Self { store, known: Mutex::new(known) }
    }

    fn list_snapshots(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        let mut known = self.known.lock();
        let listing = self.store.call(request)?;
        let listed = BTreeSet::from_iter(listing.files.iter().map(|(name, _)| name.clone()));
        for id in known.difference(&listed) {
            if self.store.read(&format!("snapshots/{id}"), None)?.is_some() {
                return Err(io::Error::other(format!(
                    "the target's listing omits snapshot {id:.8}, which exists; no data is removed \
                     until it is complete; check the target's server"
                )));
            }
        }
        *known = listed;
        Ok(listing)
    }
}

impl FileStore for CheckedStore {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        match request {
            StoreRequest::List(path) if path == "snapshots" => return self.list_snapshots(request),
            StoreRequest::Remove(path) => {
                if let Some(id) = path.strip_prefix("snapshots/") {
                    self.known.lock().remove(id);
                }
            }
            _ => {}
        }
        self.store.call(request)
    }
}
