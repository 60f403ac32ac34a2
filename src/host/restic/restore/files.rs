//! Creates the directories and files of an item. The blobs of each part are read once, in the order
//! of the packs, and each thread holds only one batch of them.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustic_core::repofile::Node;

use super::blobs::{BlobReader, PackedBlob, in_parallel};
use super::walk::ItemRestore;
use crate::progress;

/// A request reads the blobs that begin in one such part of a pack.
const BATCH_BYTES: u32 = 2 << 20;
/// A further request is cheaper than reading more unused bytes than this. Internal.
const GAP_BYTES_MAX: u32 = 256 << 10;

/// A blob at a position of a file.
struct FileChunk<'r> {
    blob: &'r PackedBlob,
    /// The index of the file among the nodes.
    file: usize,
    position: u64,
}

fn is_same_batch(one: &PackedBlob, next: &PackedBlob) -> bool {
    one.pack == next.pack
        && one.offset / BATCH_BYTES == next.offset / BATCH_BYTES
        && (next.offset - one.offset).saturating_sub(one.length) <= GAP_BYTES_MAX
}

/// The chunks of a file and its size; none if the repository lacks one.
fn chunks_of<'r>(
    reader: &'r BlobReader,
    file: usize,
    node: &Node,
) -> Option<(Vec<FileChunk<'r>>, u64)> {
    let mut chunks = Vec::new();
    let mut position = 0;
    for id in node.content.iter().flatten() {
        let blob = reader.find(**id).first()?;
        chunks.push(FileChunk { blob, file, position });
        position += blob.size();
    }
    Some((chunks, position))
}

fn write_error(path: &Path, error: &io::Error) -> io::Error {
    let is_full = orch_env::disk::is_full(error);
    let remedy = if is_full { "; not enough free disk space; free some" } else { "" };
    io::Error::other(format!("can't write {path:?}: {error}{remedy}"))
}

impl ItemRestore<'_> {
    fn change(&self, path: &Path, work: impl FnOnce(PathBuf) -> io::Result<()>) -> io::Result<()> {
        progress::step();
        work(self.into.join(path)).map_err(|error| write_error(path, &error))
    }

    /// Returns the nodes that are whole. Nothing remains of the others.
    pub(super) fn write(&self, nodes: Vec<(PathBuf, Node)>) -> io::Result<Vec<(PathBuf, Node)>> {
        let mut chunks = Vec::new();
        let mut first_names = self.first_names.lock();
        let mut links = Vec::new();
        let mut lost = BTreeSet::new();
        for (file, (path, node)) in nodes.iter().enumerate() {
            if node.is_dir() {
                self.change(path, fs::create_dir)?;
            }
            if !node.is_file() {
                continue;
            }
            let meta = &node.meta;
            if meta.links > 1 && meta.device_id != 0 && meta.inode != 0 {
                let first = first_names.entry((meta.device_id, meta.inode)).or_insert(path.clone());
                if first != path {
                    links.push((first.clone(), file));
                    continue;
                }
            }
            let Some((own, size)) = chunks_of(self.reader, file, node) else {
                self.leave_out_damaged(path, node)?;
                lost.insert(file);
                continue;
            };
            chunks.extend(own);
            self.change(path, |path| {
                OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)?
                    .set_len(size)
            })?;
        }
        for file in self.fill(&nodes, chunks)? {
            self.change(&nodes[file].0, fs::remove_file)?;
            lost.insert(file);
        }
        for (first, file) in links {
            let (path, node) = &nodes[file];
            if self.is_left_out(&first) {
                self.leave_out_damaged(path, node)?;
                lost.insert(file);
            } else {
                self.change(path, |path| fs::hard_link(self.into.join(first), path))?;
                progress::add_done(node.meta.size);
            }
        }
        let whole = nodes.into_iter().enumerate().filter(|(file, _)| !lost.contains(file));
        Ok(whole.map(|(_, node)| node).collect())
    }

    /// Returns the files that lack a chunk.
    fn fill(
        &self,
        nodes: &[(PathBuf, Node)],
        mut chunks: Vec<FileChunk<'_>>,
    ) -> io::Result<BTreeSet<usize>> {
        chunks.sort_unstable_by_key(|chunk| (chunk.blob.pack, chunk.blob.offset, chunk.blob.id));
        let batches =
            Vec::from_iter(chunks.chunk_by(|one, next| is_same_batch(one.blob, next.blob)));
        let incomplete = Mutex::new(BTreeSet::new());
        in_parallel(&batches, |batch| {
            let first = batch[0].blob;
            let last = batch[batch.len() - 1].blob;
            let length = (last.offset - first.offset).saturating_add(last.length);
            let bytes = self.reader.range(first.pack, first.offset, length)?;
            for uses in batch.chunk_by(|one, next| one.blob.id == next.blob.id) {
                let blob = uses[0].blob;
                let plain = match self.reader.unpack(blob, first.offset, &bytes) {
                    None => self.reader.read(&self.reader.find(blob.id)[1..])?,
                    plain => plain,
                };
                let is_hole = plain.as_ref().is_some_and(|it| it.iter().all(|byte| *byte == 0));
                for chunk in uses {
                    let (path, node) = &nodes[chunk.file];
                    match &plain {
                        Some(_) if is_hole => {}
                        Some(plain) => self.change(path, |path| {
                            let file = OpenOptions::new().write(true).open(path)?;
                            file.write_all_at(plain, chunk.position)
                        })?,
                        None => {
                            self.leave_out_damaged(path, node)?;
                            incomplete.lock().insert(chunk.file);
                        }
                    }
                    progress::add_done(blob.size());
                }
            }
            Ok(())
        })?;
        Ok(incomplete.into_inner())
    }
}
