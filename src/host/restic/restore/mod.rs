//! Restores an item into an empty directory: `walk` lists it, and `files` writes it from verified
//! `blobs`. The library stops at the first damage and reads ahead without bound, so it only adds
//! special files and metadata.

mod blobs;
mod files;
#[cfg(test)]
mod tests;
mod walk;

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use orch_model::backups::{BackupItem, BackupItemKind, saved_directory};
use orch_rpc::backup::UnreadPaths;
use rustic_core::repofile::{Node, NodeType, SnapshotFile};
use rustic_core::{LocalDestination, RestoreOptions, RestorePlan};

use self::blobs::BlobReader;
pub use self::blobs::pack_header_ranges;
use self::walk::ItemRestore;
pub(crate) use self::walk::PATH_BYTES_MAX;
use crate::cipher::RepositoryCipher;
use crate::outcome::{self, library_error};
use crate::progress::{self, WaitGuard};
use crate::save::{GO_SETGID, GO_SETUID};
use crate::store::SharedStore;
use crate::tasks::OpenRepository;

/// The files that are held in memory and written together.
const PART_NODES: usize = 20_000;
const SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// A process runs on the host, where these would give it the rights of others.
fn drop_privileges(node: &mut Node) -> bool {
    if !node.is_dir() {
        node.meta.mode = node.meta.mode.map(|mode| mode & !(GO_SETUID | GO_SETGID));
    }
    let kept = ["user.", "system.posix_acl_"];
    node.meta.extended_attributes.retain(|one| kept.iter().any(|it| one.name.starts_with(it)));
    !matches!(node.node_type, NodeType::Dev { .. } | NodeType::Chardev { .. })
}

pub(crate) fn run(
    store: &SharedStore,
    repository: OpenRepository,
    snapshot: &str,
    item: &BackupItem,
    into: &Path,
    allow_damaged: bool,
) -> io::Result<UnreadPaths> {
    let reader = BlobReader::open(store.clone(), RepositoryCipher::new(repository.key())?)?;
    let restore = ItemRestore::new(&reader, into, allow_damaged);
    let path = format!("snapshots/{snapshot}");
    let Some(file) = reader.file::<SnapshotFile>(&path)? else {
        if store.read(&path, None)?.is_none() {
            let why = format!("snapshot {snapshot:.8} was removed; use another --snapshot");
            return Err(io::Error::other(why));
        }
        return Err(restore.damaged("the snapshot", "use another --snapshot"));
    };
    let mut walk = restore.walk(file.tree, &saved_directory(&item.name))?;
    // The size of a snapshot includes holes, so it does not tell whether it fits.
    let directory = File::open(into)?;
    let disk = File::open(into)?;
    std::thread::spawn(move || {
        while orch_copier::usable_bytes(&disk).is_ok_and(|bytes| bytes > 0) {
            std::thread::sleep(SPACE_INTERVAL);
        }
        outcome::fail("not enough free disk space; free some, or choose another node");
    });
    // Until the item is listed to its end, the size of all items stands for its own.
    let all_bytes = file.summary.map_or(0, |summary| summary.total_bytes_processed);
    let mut listed_bytes = 0_u64;
    let mut write_part = || {
        let mut nodes = restore.next_nodes(&mut walk, PART_NODES)?;
        if nodes.is_empty() {
            return Ok(None);
        }
        let sizes = nodes.iter().map(|(_, node)| node.meta.size);
        listed_bytes = sizes.fold(listed_bytes, u64::saturating_add);
        progress::set_total(if walk.has_ended() { listed_bytes } else { all_bytes });
        if item.kind != BackupItemKind::Volume {
            nodes.retain_mut(|(_, node)| drop_privileges(node));
        }
        restore.write(nodes).map(Some)
    };
    // The library takes each part when it is written, and finishes a directory after its contents.
    let parts = std::iter::from_fn(|| {
        write_part().unwrap_or_else(|error| {
            outcome::fail_with(outcome::worker_error(&error));
            None
        })
    });
    let nodes = parts.flatten().inspect(|_| progress::step()).map(Ok);
    let mut options = RestoreOptions::default().numeric_id(true);
    options.no_ownership = item.kind == BackupItemKind::Cluster;
    let path = into.to_str().ok_or_else(|| io::Error::other(format!("{into:?} is not UTF-8")))?;
    let destination = LocalDestination::new(path, false, false).map_err(library_error)?;
    let repository = repository.to_indexed_ids().map_err(library_error)?;
    repository
        .restore(RestorePlan::default(), &options, nodes, &destination)
        .map_err(library_error)?;
    outcome::check()?;
    let unread = restore.unread()?;
    // This shows no progress, and lasts as long as all writers of the disk make it.
    let _wait = WaitGuard::begin();
    rustix::fs::syncfs(directory)?;
    Ok(unread)
}
