//! Turns files into the blobs and trees of a snapshot: `chunks` cuts them, and `packs` stores them.
//! The library recomputes the tables of its chunker and of zstd for each file, which takes longer
//! than saving a small one, and its memory grows with the number of processors.

mod chunks;
mod packs;

use std::io::{self, Read};

use rustic_core::repofile::{BlobType, Node, SnapshotFile, SnapshotSummary, Tree};
use rustic_core::{Id, ReadSourceEntry};

use self::chunks::FileChunker;
use self::packs::{BlobWriter, PendingId};
use crate::backend::StoreBackend;
use crate::tasks::OpenRepository;

pub(crate) type SourceEntry = ReadSourceEntry<Box<dyn Read + Send>>;

/// The children of a directory so far, with the chunks of each.
type OpenTree = Vec<(Node, Vec<PendingId>)>;

fn save_tree(writer: &mut BlobWriter, children: OpenTree) -> io::Result<Id> {
    let nodes = children.into_iter().map(|(mut node, chunks)| {
        if node.is_file() {
            node.content = Some(chunks.iter().map(|id| (*id.wait()).into()).collect());
        }
        node
    });
    let mut json = serde_json::to_vec(&Tree { nodes: nodes.collect() })?;
    // restic ends a tree so, and the same directory should be the same blob.
    json.push(b'\n');
    Ok(*writer.add(BlobType::Tree, json)?.wait())
}

/// The root, and the directories below it whose contents have not ended.
#[derive(Default)]
struct TreeStack {
    root: OpenTree,
    open: Vec<(Node, OpenTree)>,
}

impl TreeStack {
    fn add(&mut self, node: Node, chunks: Vec<PendingId>) {
        self.open.last_mut().map_or(&mut self.root, |top| &mut top.1).push((node, chunks));
    }

    /// Saves all but the first `depth` directories.
    fn close(&mut self, writer: &mut BlobWriter, depth: usize) -> io::Result<()> {
        while self.open.len() > depth
            && let Some((mut node, children)) = self.open.pop()
        {
            node.subtree = Some(save_tree(writer, children)?.into());
            self.add(node, Vec::new());
        }
        Ok(())
    }
}

/// The entries have absolute paths and are in their order. Returns the snapshot as it was written;
/// `complete` can change it when all files have been read.
pub(crate) fn run(
    backend: StoreBackend,
    repository: &OpenRepository,
    entries: impl Iterator<Item = SourceEntry>,
    mut snapshot: SnapshotFile,
    complete: impl FnOnce(&mut SnapshotFile) -> io::Result<()>,
) -> io::Result<SnapshotFile> {
    let mut summary = SnapshotSummary::default();
    let mut chunker = FileChunker::new(repository.config())?;
    let mut writer = BlobWriter::start(backend, repository)?;
    let mut trees = TreeStack::default();
    for SourceEntry { path, node, open } in entries {
        trees.close(&mut writer, path.components().count().saturating_sub(2))?;
        if node.is_dir() {
            summary.total_dirs_processed += 1;
            trees.open.push((node, Vec::new()));
            continue;
        }
        let mut chunks = Vec::new();
        if let Some(mut file) = open {
            chunker.split(&mut file, |chunk| {
                summary.total_bytes_processed += chunk.len() as u64;
                writer.add(BlobType::Data, chunk).map(|id| chunks.push(id))
            })?;
        }
        summary.total_files_processed += 1;
        trees.add(node, chunks);
    }
    complete(&mut snapshot)?;
    trees.close(&mut writer, 0)?;
    snapshot.tree = save_tree(&mut writer, trees.root)?.into();
    summary.backup_end = jiff::Zoned::now();
    snapshot.summary = Some(summary);
    snapshot.id = writer.finish(&snapshot)?.into();
    Ok(snapshot)
}
