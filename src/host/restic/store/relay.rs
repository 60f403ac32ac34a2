//! A directory of another host: requests and replies on standard input and output, one at a time.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::sync::mpsc;

use orch_rpc::backup::WorkerReply;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::DirectoryStore;
use super::{FILE_BYTES_MAX, FileStore, StoreReply, StoreRequest};
use crate::outcome;
use crate::progress::WaitGuard;

pub(crate) fn receive<T: DeserializeOwned>(max: u64) -> io::Result<T> {
    let mut length = [0; 8];
    let mut bytes = Vec::new();
    io::stdin().read_exact(&mut length)?;
    io::stdin().take(u64::from_be_bytes(length).min(max)).read_to_end(&mut bytes)?;
    orch_rpc::unpack(&bytes).map_err(io::Error::other)
}

fn send(message: &impl Serialize) -> io::Result<()> {
    let bytes = orch_rpc::pack(message).map_err(io::Error::other)?;
    let mut output = io::stdout();
    output.write_all(&(bytes.len() as u64).to_be_bytes())?;
    output.write_all(&bytes)?;
    output.flush()
}

pub(super) struct RelayedStore(Mutex<mpsc::Receiver<Result<StoreReply, String>>>);

impl RelayedStore {
    pub(super) fn start() -> Self {
        let (received, replies) = mpsc::sync_channel(1);
        std::thread::spawn(move || {
            while receive(FILE_BYTES_MAX).is_ok_and(|reply| received.send(reply).is_ok()) {}
            outcome::fail("cancelled");
        });
        Self(Mutex::new(replies))
    }
}

impl FileStore for RelayedStore {
    fn call(&self, request: &StoreRequest) -> io::Result<StoreReply> {
        // The parent of the other worker notices if that hangs.
        let _wait = WaitGuard::begin();
        let replies = self.0.lock();
        send(request)?;
        replies.recv().map_err(io::Error::other)?.map_err(io::Error::other)
    }
}

/// Answers until the other worker is gone, and then removes the locks that it has left.
pub(crate) fn serve(path: &Path) -> WorkerReply {
    let store = DirectoryStore(path.to_owned());
    let mut locks = BTreeSet::new();
    let mut wait = WaitGuard::begin();
    while let Ok(request) = receive(FILE_BYTES_MAX) {
        drop(wait);
        if let StoreRequest::Write(path, _) = &request
            && path.starts_with("locks/")
        {
            locks.insert(path.clone());
        }
        let reply = store.call(&request).map_err(|error| error.to_string());
        wait = WaitGuard::begin();
        if send(&reply).is_err() {
            break;
        }
    }
    drop(wait);
    locks.iter().for_each(|path| drop(store.remove(path)));
    WorkerReply::default()
}
