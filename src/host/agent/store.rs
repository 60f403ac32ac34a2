//! The agent's data directory: its identity, its cluster, and the allocations assigned to it.
//!
//! Every file is written under another name, synced, and renamed into place.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::FlockOperation;
use serde::{Deserialize, Serialize};

use super::converge::Alloc;
use super::error::AgentError;
use crate::env::Offload;
use crate::env::disk::replace;
use crate::model::name::{AllocId, NodeName};
use crate::rpc;

/// The file with the agent's identity.
const IDENTITY: &str = "identity.json";
/// The file that a running agent has locked.
pub(super) const LOCK: &str = "lock";

/// The identity of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
pub(super) struct AgentIdentity {
    /// A random ID, created with the directory.
    pub(super) agent_id: u64,
    /// The ID of its cluster; 0 before it has joined one.
    #[serde(default)]
    pub(super) cluster_id: u64,
    /// Its node; none before it has joined one.
    #[serde(default)]
    pub(super) node: Option<NodeName>,
    /// The highest term of a leader that it has followed.
    #[serde(default)]
    pub(super) term: u64,
    /// gRPC addresses of the servers that it has learned.
    #[serde(default)]
    pub(super) servers: Vec<String>,
}

/// The data directory, locked by this process.
#[derive(Debug)]
pub(super) struct AgentStore {
    dir: PathBuf,
    _lock: File,
}

impl AgentStore {
    /// Opens and locks the directory; creates it if necessary.
    ///
    /// # Errors
    /// If another process uses it, or it can't be used.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn open(dir: &Path) -> Result<Self, AgentError> {
        let path = dir.join("allocs");
        fs::create_dir_all(&path).map_err(io_error("can't create", &path))?;
        let path = dir.join(LOCK);
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&path)
            .map_err(io_error("can't open", &path))?;
        match rustix::fs::flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { dir: dir.to_owned(), _lock: lock }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(AgentError::InUse(dir.to_owned())),
            Err(error) => Err(io_error("can't lock", &path)(error.into())),
        }
    }

    /// Whether `dir` is the data directory of an agent.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn is_in(dir: &Path) -> bool {
        dir.join(IDENTITY).exists()
    }

    /// The identity in `dir`, if there is one, without locking the directory.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn peek(dir: &Path) -> Option<AgentIdentity> {
        serde_json::from_slice(&fs::read(dir.join(IDENTITY)).ok()?).ok()
    }

    /// The path of the directory.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Reads the identity; in a new directory, creates one with the ID `fresh`.
    ///
    /// # Errors
    /// If the file can't be read, decoded or written.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn identity(
        &self,
        fresh: impl FnOnce() -> u64,
    ) -> Result<AgentIdentity, AgentError> {
        let path = self.dir.join(IDENTITY);
        match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes)
                .map_err(|error| AgentError::Damaged { path, why: error.to_string() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let identity = AgentIdentity { agent_id: fresh(), ..AgentIdentity::default() };
                self.save_identity(&identity)?;
                Ok(identity)
            }
            Err(error) => Err(io_error("can't read", &path)(error)),
        }
    }

    /// Writes the identity.
    ///
    /// # Errors
    /// If it can't be written.
    pub(super) fn save_identity(&self, identity: &AgentIdentity) -> Result<(), AgentError> {
        let path = self.dir.join(IDENTITY);
        let bytes = serde_json::to_vec_pretty(identity)
            .map_err(|error| AgentError::Damaged { path: path.clone(), why: error.to_string() })?;
        replace(&path, &bytes).map_err(io_error("can't write", &path))
    }

    /// The recorded allocations. A damaged file is renamed, with a warning: the leader sends the
    /// assignments anyway.
    ///
    /// # Errors
    /// If the directory can't be read.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn allocs(&self) -> Result<BTreeMap<AllocId, Alloc>, AgentError> {
        let dir = self.dir.join("allocs");
        let mut allocs = BTreeMap::new();
        for entry in fs::read_dir(&dir).map_err(io_error("can't read", &dir))? {
            let path = entry.map_err(io_error("can't read", &dir))?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.ends_with(".new") {
                // An incomplete write of an agent that was killed.
                let _ = fs::remove_file(&path);
                continue;
            }
            let Ok(id) = name.parse::<AllocId>() else { continue };
            let bytes = fs::read(&path).map_err(io_error("can't read", &path))?;
            match rpc::unpack::<Alloc>(&bytes) {
                Ok(alloc) if alloc.assignment.id == id => {
                    allocs.insert(id, alloc);
                }
                Ok(_) => quarantine(&path, "it describes another allocation"),
                Err(error) => quarantine(&path, &error.to_string()),
            }
        }
        Ok(allocs)
    }

    /// The boot ID that was [recorded](Self::save_boot_id) last.
    #[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
    pub(super) fn saved_boot_id(&self) -> Option<String> {
        fs::read_to_string(self.dir.join("boot")).ok()
    }

    /// Records the boot ID that the recorded allocations belong to.
    ///
    /// # Errors
    /// If it can't be written.
    pub(super) fn save_boot_id(&self, boot: &str) -> Result<(), AgentError> {
        let path = self.dir.join("boot");
        replace(&path, boot.as_bytes()).map_err(io_error("can't write", &path))
    }

    /// A change for the disk: an allocation to write, or to delete if there is none.
    pub(super) fn change(&self, id: AllocId, alloc: Option<&Alloc>) -> Option<AllocWrite> {
        let bytes = alloc.map(rpc::pack).transpose().ok()?;
        Some(AllocWrite { id, path: self.alloc_path(id), bytes })
    }

    fn alloc_path(&self, id: AllocId) -> PathBuf {
        self.dir.join("allocs").join(id.to_string())
    }
}

#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
fn quarantine(path: &Path, why: &str) {
    tracing::warn!(
        path = %path.display(),
        why,
        "an allocation's file is damaged; renamed it to *.damaged"
    );
    let _ = fs::rename(path, path.with_extension("damaged"));
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AgentError {
    let path = path.to_owned();
    move |source| AgentError::DataDir { what, path, source }
}

/// An allocation to write or delete.
#[derive(Debug)]
pub(super) struct AllocWrite {
    pub(super) id: AllocId,
    pub(super) path: PathBuf,
    /// None to delete it.
    pub(super) bytes: Option<Vec<u8>>,
}

/// An allocation that could not be written or deleted, and why.
#[derive(Debug)]
pub(super) struct FailedWrite {
    pub(super) id: AllocId,
    pub(super) error: String,
}

/// Writes and deletes allocations; blocks its thread. Continues after errors, and returns the
/// changes that failed.
#[expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]
pub(super) fn save_allocs(changes: Vec<AllocWrite>) -> Vec<FailedWrite> {
    let mut unsaved = Vec::new();
    for AllocWrite { id, path, bytes } in changes {
        let done = match bytes {
            Some(bytes) => replace(&path, &bytes),
            None => match fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            },
        };
        if let Err(error) = done {
            unsaved.push(FailedWrite { id, error: format!("{}: {error}", path.display()) });
        }
    }
    unsaved
}

/// Writes the changes on a separate thread, and returns those that failed.
pub(super) async fn write(offload: Offload, changes: Vec<AllocWrite>) -> Vec<FailedWrite> {
    let ids: Vec<_> = changes.iter().map(|change| change.id).collect();
    match offload.run(move || save_allocs(changes)).await {
        Ok(unsaved) => unsaved,
        Err(error) => {
            let unsaved = |id| FailedWrite { id, error: error.to_string() };
            ids.into_iter().map(unsaved).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_belongs_to_one_agent() {
        let dir = tempfile::tempdir().unwrap();
        let store = AgentStore::open(dir.path()).unwrap();
        assert!(matches!(AgentStore::open(dir.path()), Err(AgentError::InUse(_))));
        let first = store.identity(|| 7).unwrap();
        drop(store);
        let store = AgentStore::open(dir.path()).unwrap();
        assert_eq!(store.identity(|| 8).unwrap(), first);
    }

    #[test]
    fn what_cannot_be_written_is_named_and_the_rest_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let store = AgentStore::open(dir.path()).unwrap();
        let change = |id: u64| AllocWrite {
            id: AllocId(id),
            path: store.alloc_path(AllocId(id)),
            bytes: Some(b"x".to_vec()),
        };
        // A directory is in the way.
        fs::create_dir(store.alloc_path(AllocId(1)).with_extension("new")).unwrap();
        let unsaved = save_allocs(vec![change(1), change(2)]);
        assert_eq!(unsaved.iter().map(|one| one.id).collect::<Vec<_>>(), [AllocId(1)]);
        assert!(store.alloc_path(AllocId(2)).exists());
        fs::remove_dir(store.alloc_path(AllocId(1)).with_extension("new")).unwrap();
        assert!(save_allocs(vec![change(1)]).is_empty());
    }

    #[test]
    fn damage_is_reported_or_put_aside() {
        let dir = tempfile::tempdir().unwrap();
        let store = AgentStore::open(dir.path()).unwrap();
        fs::write(store.alloc_path(AllocId(3)), b"junk").unwrap();
        assert!(store.allocs().unwrap().is_empty());
        assert!(!store.alloc_path(AllocId(3)).exists());
        fs::write(dir.path().join("identity.json"), b"{").unwrap();
        assert!(matches!(store.identity(|| 8), Err(AgentError::Damaged { .. })));
    }
}
