//! The side that has the data.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};

use crate::record::{BATCH_BYTES, BlockHash, CopyChannel, FileData, PutEntry, TreeRecord};
use crate::scan::{
    SETTLE_TIME, ScanSink, changed_at, modified_at, now, scan, tracks_mapped_writes,
};
use crate::walk::walk;

/// Batches of the index that are requested ahead.
const INDEX_WINDOW: usize = 3;

/// Sends to one [`TreeReceiver`](crate::TreeReceiver). Both must be dropped after a pass that has
/// failed, or whose digests differ.
#[derive(Debug)]
pub struct TreeSender {
    settled: Vec<u128>,
    /// Stays open, so that no other directory gets its inode.
    root: Option<File>,
    pub(crate) settle_time: Duration,
    /// How long the previous pass has read and sent, without its syncs.
    pub(crate) scan_time: Duration,
}

impl Default for TreeSender {
    fn default() -> Self {
        Self {
            settled: Vec::new(),
            root: None,
            settle_time: SETTLE_TIME,
            scan_time: Duration::ZERO,
        }
    }
}

impl TreeSender {
    /// Sends what the receiver lacks, and returns the digest of what it has read.
    ///
    /// # Errors
    /// Anything can't be read, or has changed during the last pass.
    pub fn pass(
        &mut self,
        path: &Path,
        is_last: bool,
        channel: &mut dyn CopyChannel,
    ) -> io::Result<u128> {
        let root = self.open(path)?;
        let began = now();
        let is_tracked =
            !is_last && tracks_mapped_writes(&root)? && rustix::fs::syncfs(&root).is_ok();
        let settled_before = is_tracked.then(|| began.saturating_sub(self.settle_time));
        let mut changes =
            ChangeWriter { channel, batch: Vec::new(), entry: None, data: BytesMut::new(), end: 0 };
        for _ in 0..INDEX_WINDOW {
            changes.write(TreeRecord::ReadIndex(()))?;
        }
        let since = Instant::now();
        let digest = scan(&root, &mut self.settled, settled_before, &mut changes)?;
        self.scan_time = since.elapsed();
        changes.write(TreeRecord::End(()))?;
        changes.flush()?;
        for _ in 0..INDEX_WINDOW {
            channel.receive()?;
        }
        if is_last {
            let top = rustix::fs::fstat(&root)?;
            walk(&root, &mut |file| {
                // An agent's stamp changes the inode of the root at any time, and is not copied.
                let is_root = file.stat.st_ino == top.st_ino && file.stat.st_dev == top.st_dev;
                let at = if is_root { modified_at(&file.stat) } else { changed_at(&file.stat) };
                if (began..=now()).contains(&at) {
                    let why = "changed during the last pass; stop the program that writes to it";
                    return Err(io::Error::other(why));
                }
                channel.advance(0)
            })?;
        }
        self.open(path).map(|_| digest)
    }

    fn open(&mut self, path: &Path) -> io::Result<File> {
        let root = File::open(path)?;
        let first = self.root.get_or_insert(root.try_clone()?).metadata()?;
        let now = root.metadata()?;
        if (first.dev(), first.ino()) != (now.dev(), now.ino()) {
            return Err(io::Error::other(format!(
                "{} was replaced or unmounted during the copy",
                path.display()
            )));
        }
        Ok(root)
    }
}

struct ChangeWriter<'c> {
    channel: &'c mut dyn CopyChannel,
    batch: Vec<u8>,
    /// An unchanged entry, which is only sent if one of its blocks is.
    entry: Option<PutEntry>,
    /// Adjacent blocks, and the offset after them.
    data: BytesMut,
    end: u64,
}

impl ChangeWriter<'_> {
    fn flush(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if batch.is_empty() { Ok(()) } else { self.channel.send(batch.into()) }
    }

    fn append(&mut self, record: TreeRecord) -> io::Result<()> {
        record.append_to(&mut self.batch)?;
        if self.batch.len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    fn write_data(&mut self) -> io::Result<()> {
        if self.data.is_empty() {
            return Ok(());
        }
        let bytes = self.data.split().freeze();
        self.append(TreeRecord::Data(FileData { offset: self.end - bytes.len() as u64, bytes }))
    }

    fn write(&mut self, record: TreeRecord) -> io::Result<()> {
        self.write_data()?;
        self.append(record)
    }

    fn write_entry(&mut self) -> io::Result<()> {
        self.entry.take().map_or(Ok(()), |put| self.write(TreeRecord::Put(put)))
    }
}

impl ScanSink for ChangeWriter<'_> {
    fn read_index(&mut self) -> io::Result<Bytes> {
        self.write(TreeRecord::ReadIndex(()))?;
        self.flush()?;
        self.channel.receive()
    }

    fn entry(&mut self, put: PutEntry, is_changed: bool) -> io::Result<()> {
        // The receiver enters each directory, and a link's first name may be a new file.
        let is_needed = is_changed || put.entry.kind().is_dir() || put.entry.is_hard_link();
        self.entry = Some(put);
        if is_needed { self.write_entry() } else { Ok(()) }
    }

    fn block(&mut self, hash: BlockHash, data: Option<&[u8]>) -> io::Result<()> {
        let Some(data) = data else { return Ok(()) };
        self.write_entry()?;
        if hash.offset != self.end || self.data.len() >= BATCH_BYTES {
            self.write_data()?;
        }
        self.data.extend_from_slice(data);
        self.end = hash.offset + data.len() as u64;
        Ok(())
    }

    fn removed(&mut self, record: TreeRecord) -> io::Result<()> {
        if matches!(record, TreeRecord::Zeros(_)) {
            self.write_entry()?;
        }
        self.write(record)
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.channel.advance(bytes)
    }
}
