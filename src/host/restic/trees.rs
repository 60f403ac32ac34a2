//! Measures and compares the volumes in snapshots by their trees, without reading any file's data.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use orch_model::backups::{BackupSnapshot, SavedSize, saved_directory};
use orch_model::time::Timestamp;
use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{DataId, IndexedIdsStatus, LsOptions, Repository, TreeId};

use crate::outcome::{CHECK, library_error};
use crate::tasks::OpenRepository;

/// The percentage of a volume's bytes that another has to have in order to have its contents.
const SAME_PERCENT: u128 = 90;

/// The files directly in a directory, and its subdirectories.
#[derive(Default)]
struct DirectorySummary {
    size: SavedSize,
    subtrees: Vec<TreeId>,
}

pub(crate) struct SnapshotTrees {
    repository: Repository<IndexedIdsStatus>,
    /// The snapshots by their IDs.
    files: BTreeMap<String, SnapshotFile>,
    /// Snapshots share most of their directories, so each is read once.
    directories: BTreeMap<TreeId, DirectorySummary>,
}

impl SnapshotTrees {
    pub(crate) fn new(
        repository: OpenRepository,
        files: BTreeMap<String, SnapshotFile>,
    ) -> io::Result<Self> {
        let repository = repository.to_indexed_ids().map_err(library_error)?;
        Ok(Self { repository, files, directories: BTreeMap::new() })
    }

    fn file(&self, snapshot: &BackupSnapshot) -> io::Result<&SnapshotFile> {
        let id = snapshot.short_id();
        let file = self.files.get(&snapshot.id);
        file.ok_or_else(|| io::Error::other(format!("snapshot {id} can't be read; {CHECK}")))
    }

    fn top(&self, snapshot: &BackupSnapshot, name: &str) -> io::Result<Node> {
        let tree = self.file(snapshot)?.tree;
        self.repository
            .node_from_path(tree, Path::new(&saved_directory(name)))
            .map_err(library_error)
    }

    /// The size of the volume `name`. A snapshot's summary has only the sum of its volumes.
    pub(crate) fn size(&mut self, snapshot: &BackupSnapshot, name: &str) -> io::Result<SavedSize> {
        if snapshot.items.len() == 1
            && let Some(summary) = &self.file(snapshot)?.summary
        {
            let bytes = summary.total_bytes_processed;
            return Ok(SavedSize { bytes, files: summary.total_files_processed });
        }
        let mut total = SavedSize::default();
        let mut pending = Vec::from_iter(self.top(snapshot, name)?.subtree);
        while let Some(id) = pending.pop() {
            let directory = match self.directories.entry(id) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(vacant) => {
                    let tree = self.repository.get_tree(&id).map_err(library_error)?;
                    vacant.insert(summarize(&tree.nodes))
                }
            };
            total.bytes = total.bytes.saturating_add(directory.size.bytes);
            total.files += directory.size.files;
            pending.extend_from_slice(&directory.subtrees);
        }
        Ok(total)
    }

    /// Whether `test` holds for a regular file of a volume. It ends at the first such file.
    fn any_file(
        &self,
        snapshot: &BackupSnapshot,
        name: &str,
        mut test: impl FnMut(&Node) -> bool,
    ) -> io::Result<bool> {
        let top = self.top(snapshot, name)?;
        let options = LsOptions::default();
        for found in self.repository.ls(&top, &options).map_err(library_error)? {
            let node = found.map_err(library_error)?.1;
            if node.is_file() && test(&node) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a file of a volume was last written at `time` or earlier.
    pub(crate) fn has_file_before(
        &self,
        snapshot: &BackupSnapshot,
        name: &str,
        time: Timestamp,
    ) -> io::Result<bool> {
        self.any_file(snapshot, name, |node| {
            node.meta.mtime.is_some_and(|written| written.as_millisecond() <= time.0 as i64)
        })
    }

    /// Whether a volume has nearly all the data of an earlier one, under any names.
    pub(crate) fn has_contents_of(
        &self,
        snapshot: &BackupSnapshot,
        name: &str,
        earlier: &BackupSnapshot,
        earlier_name: &str,
    ) -> io::Result<bool> {
        let mut present = BTreeSet::<DataId>::new();
        self.any_file(snapshot, name, |node| {
            present.extend(node.content.iter().flatten().copied());
            false
        })?;
        let mut all = 0_u128;
        let mut shared = 0_u128;
        self.any_file(earlier, earlier_name, |node| {
            let chunks = node.content.as_deref().unwrap_or_default();
            let found = chunks.iter().filter(|id| present.contains(*id)).count();
            all += u128::from(node.meta.size);
            shared += u128::from(node.meta.size) * found as u128 / chunks.len().max(1) as u128;
            false
        })?;
        Ok(shared * 100 >= all * SAME_PERCENT)
    }
}

fn summarize(nodes: &[Node]) -> DirectorySummary {
    let mut summary = DirectorySummary::default();
    for node in nodes {
        if let Some(subtree) = node.subtree {
            summary.subtrees.push(subtree);
        } else {
            summary.size.bytes = summary.size.bytes.saturating_add(node.meta.size);
            summary.size.files += 1;
        }
    }
    summary
}
