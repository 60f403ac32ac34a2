//! Opens the repository, takes the lock that a task needs, and lists or removes snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use orch_model::backups::{BackupItem, BackupSnapshot};
use orch_model::time::Timestamp;
use orch_rpc::backup::{WorkerReply, WorkerTask};
use rustic_core::repofile::{IndexFile, SnapshotFile, SnapshotId};
use rustic_core::{
    ConfigOptions, Credentials, KeyOptions, LimitOption, OpenStatus, PruneOptions, Repository,
    RepositoryBackends, RepositoryOptions,
};
use sha2::{Digest as _, Sha256};

use crate::backend::StoreBackend;
use crate::cache::FileCache;
use crate::outcome::{CHECK, library_error};
use crate::save::{BACKUP_TAG, CLUSTER_TAG, GUEST_TAG, SaveSource, UNUSED_TAG};
use crate::store::SharedStore;
use crate::trees::SnapshotTrees;
use crate::{lock, losses, restore, save};

const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// For a snapshot whose job has been paused already.
const SAVE_LOCK_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) type OpenRepository = Repository<OpenStatus>;

/// Only the steps of a run use the cache. What a user lists, restores or checks is from the target.
pub(crate) fn uses_cache(task: &WorkerTask) -> bool {
    !matches!(
        task,
        WorkerTask::Open { .. }
            | WorkerTask::List
            | WorkerTask::Restore { .. }
            | WorkerTask::Check { read_data: true }
    )
}

pub(crate) fn run(
    store: &SharedStore,
    cache: Option<FileCache>,
    key: &str,
    task: WorkerTask,
) -> io::Result<WorkerReply> {
    let hides_index = matches!(task, WorkerTask::Restore { .. });
    let backend = StoreBackend { store: store.clone(), cache: cache.map(Arc::new), hides_index };
    let repository = match &task {
        WorkerTask::Open { password, may_create } => {
            open(backend.clone(), &Credentials::password(password), *may_create)?
        }
        _ => open(backend.clone(), &Credentials::Masterkey(serde_json::from_str(key)?), false)?,
    };
    let key = repository.key();
    let lock = |is_exclusive, timeout| lock::acquire(store, key.clone(), is_exclusive, timeout);
    let is_busy = |error: &io::Error| error.kind() == io::ErrorKind::ResourceBusy;
    let mut reply = WorkerReply::default();
    match task {
        WorkerTask::Serve => return Err(io::ErrorKind::InvalidInput.into()),
        WorkerTask::List | WorkerTask::Open { .. } => {
            reply = WorkerReply {
                key: serde_json::to_string(&key)?,
                ..list(store, &repository)?.reply
            };
        }
        WorkerTask::Check { read_data } => {
            lock(false, LOCK_TIMEOUT)?;
            check(store, &repository, read_data)?;
        }
        WorkerTask::Verify => {
            lock(false, SAVE_LOCK_TIMEOUT)?;
            check(store, &repository, false)?;
        }
        WorkerTask::SaveVolumes(snapshot, directories) => {
            lock(false, SAVE_LOCK_TIMEOUT)?;
            reply =
                save::run(backend, &repository, snapshot, SaveSource::Directories(directories))?;
        }
        WorkerTask::SaveCluster(snapshot, files) => {
            lock(false, SAVE_LOCK_TIMEOUT)?;
            reply = save::run(backend, &repository, snapshot, SaveSource::Cluster(files))?;
        }
        WorkerTask::Restore { snapshot, item, into, allow_damaged } => {
            // The target may be full or read-only, or locked by a host that is lost. A restore
            // can't harm it, and fails if data is removed meanwhile.
            let _ = lock(false, LOCK_TIMEOUT);
            reply.unread = restore::run(store, repository, &snapshot, &item, &into, allow_damaged)?;
        }
        WorkerTask::Expire(query) => {
            let decide =
                || io::Result::Ok(query.decide(&all_known(list(store, &repository)?.reply)?));
            let mut decision = decide()?;
            if !decision.ids.is_empty() {
                match lock(true, Duration::ZERO) {
                    Err(error) if is_busy(&error) => {
                        reply.warning = Some(format!("old snapshots stay for now: {error}"));
                        decision.outcome.removed = None;
                    }
                    locked => {
                        locked?;
                        decision = decide()?;
                        remove(&repository, &decision.ids)?;
                    }
                }
            }
            reply.expiry = decision.outcome;
        }
        WorkerTask::Forget(id, _) => {
            lock(true, LOCK_TIMEOUT)?;
            remove(&repository, &[id])?;
        }
        WorkerTask::FindLosses(query) => {
            let listed = list(store, &repository)?;
            let mut snapshots = query.lineage.history(&all_known(listed.reply)?);
            snapshots.retain(|one| one.backup == query.backup);
            let trees = SnapshotTrees::new(repository, listed.by_id)?;
            reply.losses = losses::find(trees, &snapshots, &query)?;
        }
        WorkerTask::Inventory(_) => {
            // It takes no lock, so another backup's prune may remove files that it has listed.
            reply = match inventory(store, &repository) {
                Ok(found) if found.warning.is_none() => found,
                _ => inventory(store, &repository)?,
            };
        }
    }
    Ok(reply)
}

fn inventory(store: &SharedStore, repository: &OpenRepository) -> io::Result<WorkerReply> {
    let listed = list(store, repository)?;
    let snapshots = all_known(listed.reply)?;
    let warning = lost_trees(repository, &listed.by_id)?;
    Ok(WorkerReply { snapshots, warning, ..WorkerReply::default() })
}

/// The warning on snapshots whose top directory the index lacks. It reads no tree.
fn lost_trees(
    repository: &OpenRepository,
    by_id: &BTreeMap<String, SnapshotFile>,
) -> io::Result<Option<String>> {
    let mut lost = BTreeSet::from_iter(by_id.values().map(|file| file.tree.into_inner()));
    for index in repository.stream_files::<IndexFile>().map_err(library_error)? {
        let packs = index.map_err(library_error)?.1.packs;
        for blob in packs.into_iter().flat_map(|pack| pack.blobs) {
            lost.remove(&blob.id.into_inner());
        }
    }
    let damaged = by_id.iter().filter(|(_, file)| lost.contains(&file.tree.into_inner()));
    let damaged = Vec::from_iter(damaged.map(|(id, _)| id));
    Ok(damaged.first().map(|id| {
        format!("snapshot {id:.8} has lost its data ({} in all); {CHECK}", damaged.len())
    }))
}

/// Fails unless all snapshots are known.
fn all_known(listed: WorkerReply) -> io::Result<Vec<BackupSnapshot>> {
    if listed.damaged > 0 {
        return Err(io::Error::other(format!("a snapshot is damaged; {CHECK}")));
    }
    Ok(listed.snapshots)
}

fn open(
    backend: StoreBackend,
    credentials: &Credentials,
    may_create: bool,
) -> io::Result<OpenRepository> {
    let store = backend.store.clone();
    let backends = RepositoryBackends::new(Arc::new(backend), None);
    let repository = Repository::new(&RepositoryOptions::default().no_cache(true), &backends);
    let repository = repository.map_err(library_error)?;
    if store.read("config", None)?.is_some() {
        return repository.open(credentials).map_err(|error| match credentials {
            _ if error.is_incorrect_password() => io::Error::other(
                "wrong password for the repository; use its own, or another target",
            ),
            Credentials::Masterkey(_) => io::Error::other(
                "the repository was replaced, or its config is damaged; put the backup again with \
                 its password",
            ),
            Credentials::Password(_) => library_error(error),
        });
    }
    if !may_create {
        return Err(io::Error::other(
            "the target has no repository; check its path, and that its disk is mounted",
        ));
    }
    if !store.list("keys")?.is_empty() || !store.list("data")?.is_empty() {
        return Err(io::Error::other(
            "the target has files of a repository, but not its config; restore that file, or use \
             another target",
        ));
    }
    // Packs are held in memory, so they must not grow with the repository.
    let config = ConfigOptions::default().set_datapack_growfactor(0).set_treepack_growfactor(0);
    repository.init(credentials, &KeyOptions::default(), &config).map_err(library_error)
}

/// The snapshots that orch has made.
struct SnapshotListing {
    reply: WorkerReply,
    by_id: BTreeMap<String, SnapshotFile>,
}

fn list(store: &SharedStore, repository: &OpenRepository) -> io::Result<SnapshotListing> {
    let mut by_id = BTreeMap::new();
    let mut reply = WorkerReply::default();
    let mut unread = BTreeSet::new();
    let ids = Vec::from_iter(repository.list::<SnapshotId>().map_err(library_error)?);
    unread.extend(ids.iter().map(|id| id.to_hex().to_string()));
    let files = repository.stream_files_list::<SnapshotFile>(ids).map_err(library_error)?;
    for (id, file) in files.flatten() {
        let id = id.to_hex().to_string();
        unread.remove(&id);
        let items = BackupItem::from_tags(&Vec::from_iter(file.tags.iter().map(String::as_str)));
        let backup = file.tags.iter().find_map(|tag| tag.strip_prefix(BACKUP_TAG));
        if let Some(backup) = backup
            && !items.is_empty()
        {
            by_id.insert(id.clone(), file.clone());
            reply.snapshots.push(BackupSnapshot {
                id,
                backup: backup.to_owned(),
                is_unused: file.tags.iter().any(|tag| tag == UNUSED_TAG),
                is_guest: file.tags.iter().any(|tag| tag == GUEST_TAG),
                cluster: file
                    .tags
                    .iter()
                    .find_map(|tag| u64::from_str_radix(tag.strip_prefix(CLUSTER_TAG)?, 16).ok()),
                at: Timestamp(file.time.timestamp().as_millisecond().max(0) as u64),
                may_be_torn: file.tags.iter().any(|tag| tag == crate::live::TORN_TAG),
                host: file.hostname,
                bytes: file.summary.map_or(0, |summary| summary.total_bytes_processed),
                items,
            });
        }
    }
    for id in unread {
        reply.damaged += u64::from(store.read(&format!("snapshots/{id}"), None)?.is_some());
    }
    reply.snapshots.sort_by(|one, other| (other.at, &other.id).cmp(&(one.at, &one.id)));
    Ok(SnapshotListing { reply, by_id })
}

/// A new snapshot refers to all data that the index has, and needs a key file to be restored.
fn check(store: &SharedStore, repository: &OpenRepository, read_data: bool) -> io::Result<()> {
    let is_intact = |path: &str| {
        let file = store.read(path, None)?.unwrap_or_default();
        io::Result::Ok(path.ends_with(&hex::encode(Sha256::digest(file))))
    };
    let mut has_key = false;
    for (name, _) in store.list("keys")? {
        has_key |= is_intact(&format!("keys/{name}"))?;
    }
    if !has_key {
        return Err(io::Error::other(
            "the repository has no intact file in keys, so no password opens it; restore that \
             file, or use another target",
        ));
    }
    let mut missing = BTreeSet::new();
    for index in repository.stream_files::<IndexFile>().map_err(library_error)? {
        let packs = index.map_err(library_error)?.1.packs.into_iter();
        missing.extend(packs.map(|pack| (pack.id.to_hex().to_string(), pack.pack_size().into())));
    }
    for file in store.list("data")? {
        let path = format!("data/{0:.2}/{0}", file.0);
        if missing.remove(&file) && read_data && !is_intact(&path)? {
            return Err(io::Error::other(format!("{path} is damaged; {CHECK}")));
        }
    }
    missing.first().map_or(Ok(()), |(name, _)| {
        Err(io::Error::other(format!(
            "the repository has lost data: pack {name:.8} is missing or truncated ({} in all); \
             {CHECK}",
            missing.len()
        )))
    })
}

/// The plan comes first, since it fails if the remaining snapshots lack data.
fn remove(repository: &OpenRepository, ids: &[String]) -> io::Result<()> {
    let ids: Result<Vec<SnapshotId>, _> = ids.iter().map(|id| id.parse()).collect();
    let ids = ids.map_err(library_error)?;
    let options = PruneOptions::default().instant_delete(true);
    // Repacking needs space, which a full target only has after this.
    let first = options.clone().ignore_snaps(ids.clone()).max_repack(LimitOption::Percentage(0));
    let plan = repository.prune_plan(&first).map_err(library_error)?;
    repository.delete_snapshots(&ids).map_err(library_error)?;
    repository.prune(&first, plan).map_err(library_error)?;
    let plan = repository.prune_plan(&options).map_err(library_error)?;
    repository.prune(&options, plan).map_err(library_error)
}
