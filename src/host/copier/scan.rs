//! Compares a tree with an index. The sender turns the result into changes, the receiver into its
//! next index.
//!
//! Size and modification time prove nothing. A file is only not read if it has the inode and the
//! change time with which the previous scan has read it, and that time was old then. A write through
//! `mmap` sets the change time only if its page is clean, and only on some file systems: the sender
//! syncs first, and on others reads everything.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use rustix::fs::{FileType, OFlags, SeekFrom, Stat, fstat, fstatfs, seek};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::metadata::{self, allocated_bytes, open_handle, reopen};
use crate::record::{
    BATCH_BYTES, BLOCK_BYTES, BlockHash, FileTime, PutEntry, SEPARATOR, TreeEntry, TreeRecord,
};
use crate::walk::{WalkedFile, unless_gone, walk};

/// The magic numbers of ext4, XFS and Btrfs.
const TRACKS_MAPPED_WRITES: [u32; 3] = [0xef53, 0x5846_5342, 0x9123_683e];
/// A write sets the change time when it begins, and is taken to have ended after this time.
pub(crate) const SETTLE_TIME: Duration = Duration::from_secs(60);
/// Further files are read in each pass. Internal.
const SETTLED_FILES_MAX: usize = 2 << 20;
pub(crate) static ZEROS: [u8; BLOCK_BYTES as usize] = [0; BLOCK_BYTES as usize];

/// The time of the clock that file systems use.
pub(crate) fn now() -> Duration {
    clock_gettime(ClockId::Realtime).try_into().unwrap_or_default()
}

pub(crate) fn changed_at(stat: &Stat) -> Duration {
    Duration::new(stat.st_ctime.max(0) as u64, stat.st_ctime_nsec as u32)
}

pub(crate) fn modified_at(stat: &Stat) -> Duration {
    Duration::new(stat.st_mtime.max(0) as u64, stat.st_mtime_nsec as u32)
}

pub(crate) fn tracks_mapped_writes(root: &File) -> io::Result<bool> {
    Ok(TRACKS_MAPPED_WRITES.contains(&(fstatfs(root)?.f_type as u32)))
}

/// The size of a tree.
#[derive(Debug, Default)]
pub struct TreeUsage {
    pub files: u64,
    /// Without holes.
    pub bytes: u64,
    /// Those of the files that a further pass would read again.
    pub active_bytes: u64,
}

/// Reads no contents.
pub fn measure(root: &Path) -> io::Result<TreeUsage> {
    let root = File::open(root)?;
    let settled = tracks_mapped_writes(&root)?.then(|| now().saturating_sub(SETTLE_TIME));
    let mut usage = TreeUsage::default();
    walk(&root, &mut |WalkedFile { stat, .. }| {
        let bytes = content_bytes(stat);
        usage.files += 1;
        usage.bytes += bytes;
        usage.active_bytes += if Some(changed_at(stat)) < settled { 0 } else { bytes };
        Ok(())
    })?;
    Ok(usage)
}

/// Each name of a file has its share.
fn content_bytes(stat: &Stat) -> u64 {
    let size =
        if FileType::from_raw_mode(stat.st_mode).is_file() { stat.st_size as u64 } else { 0 };
    size.min(allocated_bytes(stat)) / (stat.st_nlink as usize).max(1) as u64
}

/// Supplies the index, and takes the result in the order of the tree.
pub(crate) trait ScanSink {
    /// The next batch of the index; empty at its end.
    fn read_index(&mut self) -> io::Result<Bytes>;

    fn entry(&mut self, put: PutEntry, is_changed: bool) -> io::Result<()>;

    /// A block of the last entry, with its data if the index has another hash.
    fn block(&mut self, hash: BlockHash, data: Option<&[u8]>) -> io::Result<()>;

    /// A path or block that only the index has, as the record that removes it.
    fn removed(&mut self, record: TreeRecord) -> io::Result<()>;

    fn advance(&mut self, bytes: u64) -> io::Result<()>;
}

/// Returns the digest of the tree. `settled` identifies the files that the index has as they are;
/// it is replaced by those that were last changed before `settled_before`.
pub(crate) fn scan(
    root: &File,
    settled: &mut Vec<u128>,
    settled_before: Option<Duration>,
    sink: &mut dyn ScanSink,
) -> io::Result<u128> {
    let mut scan = TreeScan {
        sink,
        batch: Bytes::new(),
        next: None,
        digest: Xxh3::new(),
        links: BTreeMap::new(),
        buffer: vec![0; BATCH_BYTES],
        device: fstat(root)?.st_dev,
        was_settled: std::mem::take(settled),
        settled: Vec::new(),
        settled_before,
    };
    scan.take_record()?;
    walk(root, &mut |file| scan.visit(file))?;
    scan.seek_entry(&[u8::MAX])?;
    *settled = scan.settled;
    settled.sort_unstable();
    Ok(scan.digest.digest128())
}

struct TreeScan<'s> {
    sink: &'s mut dyn ScanSink,
    batch: Bytes,
    /// The next record of the index.
    next: Option<TreeRecord>,
    digest: Xxh3,
    /// The first path of each file with several names, by device and inode.
    links: BTreeMap<(u64, u64), Box<[u8]>>,
    buffer: Vec<u8>,
    device: u64,
    was_settled: Vec<u128>,
    settled: Vec<u128>,
    settled_before: Option<Duration>,
}

fn fingerprint(path: &[u8], stat: &Stat) -> u128 {
    let numbers =
        [stat.st_dev, stat.st_ino, stat.st_size as u64, changed_at(stat).as_nanos() as u64];
    xxh3_128(&[numbers.map(u64::to_le_bytes).as_flattened(), path].concat())
}

impl TreeScan<'_> {
    fn take_record(&mut self) -> io::Result<Option<TreeRecord>> {
        if self.batch.is_empty() {
            self.batch = self.sink.read_index()?;
        }
        let next = (!self.batch.is_empty()).then(|| TreeRecord::take_from(&mut self.batch));
        Ok(std::mem::replace(&mut self.next, next.transpose()?))
    }

    /// The next block of the index, if it begins before `end`.
    fn take_block(&mut self, end: u64) -> io::Result<Option<BlockHash>> {
        match self.next {
            Some(TreeRecord::Block(hash)) if hash.offset < end => {
                self.take_record().map(|_| Some(hash))
            }
            _ => Ok(None),
        }
    }

    /// The entry that the index has for a path. Those before it are removed.
    fn seek_entry(&mut self, path: &[u8]) -> io::Result<Option<TreeEntry>> {
        loop {
            match &self.next {
                None => return Ok(None),
                Some(TreeRecord::Entry(entry)) if *entry.path > *path => return Ok(None),
                Some(_) => {}
            }
            match self.take_record()? {
                Some(TreeRecord::Entry(entry)) if entry.path == path => return Ok(Some(entry)),
                Some(TreeRecord::Entry(entry)) => self.remove(entry.path)?,
                _ => {}
            }
        }
    }

    fn remove(&mut self, path: Vec<u8>) -> io::Result<()> {
        let prefix = [&path[..], &[SEPARATOR]].concat();
        while self.next.as_ref().is_some_and(|next| match next {
            TreeRecord::Entry(entry) => entry.path.starts_with(&prefix),
            _ => true,
        }) {
            self.take_record()?;
        }
        self.sink.removed(TreeRecord::Remove(path))
    }

    fn visit(&mut self, file: &WalkedFile<'_>) -> io::Result<()> {
        let path = file.path;
        let kind = FileType::from_raw_mode(file.stat.st_mode);
        self.sink.advance(0)?;
        let old = self.seek_entry(path)?;
        let first = self.links.get(&(file.stat.st_dev, file.stat.st_ino));
        if let Some(first) = first
            && !kind.is_dir()
        {
            let entry = TreeEntry { path: path.into(), link: first.to_vec(), ..Default::default() };
            return self.put(entry, old, &file.stat);
        }
        let is_settled = self.was_settled.binary_search(&fingerprint(path, &file.stat)).is_ok();
        if is_settled && let Some(entry) = &old {
            self.put(entry.clone(), old, &file.stat)?;
            while let Some(hash) = self.take_block(u64::MAX)? {
                self.put_block(hash, None)?;
            }
            return self.sink.advance(content_bytes(&file.stat));
        }
        let handle = if kind.is_dir() {
            Some(file.directory.try_clone()?)
        } else {
            unless_gone(open_handle(file.directory, file.name.to_bytes()))?
        };
        let stat = handle.as_ref().map(fstat).transpose()?;
        let stat = stat.filter(|stat| FileType::from_raw_mode(stat.st_mode) == kind);
        let Some((handle, stat)) = handle.zip(stat) else {
            return old.map_or(Ok(()), |old| self.remove(old.path));
        };
        self.put(metadata::read(&handle, &stat, path)?, old, &stat)?;
        if kind.is_file() && stat.st_size > 0 {
            self.compare_contents(&reopen(&handle, OFlags::RDONLY)?, &stat)?;
        }
        Ok(())
    }

    fn put(&mut self, entry: TreeEntry, mut old: Option<TreeEntry>, stat: &Stat) -> io::Result<()> {
        let is_other = |old: &mut TreeEntry| {
            (old.kind(), &old.link, old.device) != (entry.kind(), &entry.link, entry.device)
        };
        if let Some(other) = old.take_if(is_other) {
            self.remove(other.path)?;
        }
        if !entry.is_hard_link() && !entry.kind().is_dir() {
            if stat.st_nlink > 1 {
                self.links.insert((stat.st_dev, stat.st_ino), entry.path[..].into());
            }
            // Whole seconds are too coarse, and a mount may have another file system.
            if Some(changed_at(stat)) < self.settled_before
                && stat.st_ctime_nsec != 0
                && stat.st_dev == self.device
                && self.settled.len() < SETTLED_FILES_MAX
            {
                self.settled.push(fingerprint(&entry.path, stat));
            }
        }
        self.digest.update(&entry.encode_length_delimited_to_vec());
        let is_changed = old.as_ref() != Some(&entry);
        let put = PutEntry {
            accessed: FileTime { seconds: stat.st_atime, nanos: stat.st_atime_nsec as u32 },
            is_new: old.is_none(),
            is_dense: allocated_bytes(stat) >= entry.size,
            entry,
        };
        self.sink.entry(put, is_changed)
    }

    fn put_block(&mut self, hash: BlockHash, data: Option<&[u8]>) -> io::Result<()> {
        self.digest.update([hash.offset, hash.low, hash.high].map(u64::to_le_bytes).as_flattened());
        self.sink.block(hash, data)
    }

    fn compare_contents(&mut self, file: &File, stat: &Stat) -> io::Result<()> {
        let size = stat.st_size as u64;
        let is_sparse = allocated_bytes(stat) < size;
        if is_sparse && !tracks_mapped_writes(file)? {
            // Some releases of ZFS report data that is not on disk yet as a hole.
            file.sync_data()?;
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        let mut offset = 0;
        while offset < size {
            if is_sparse {
                offset = match seek(file, SeekFrom::Data(offset)) {
                    Err(Errno::NXIO) => break,
                    found => size.min(found? / BLOCK_BYTES * BLOCK_BYTES),
                };
            }
            let chunk = &mut buffer[..(size - offset).min(BATCH_BYTES as u64) as usize];
            match file.read_exact_at(chunk, offset) {
                // It was truncated, and the next pass reads it again.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
                read => read?,
            }
            for block in chunk.chunks(BLOCK_BYTES as usize) {
                if *block != ZEROS[..block.len()] {
                    let hash = xxh3_128(block);
                    let hash = BlockHash { offset, low: hash as u64, high: (hash >> 64) as u64 };
                    self.remove_blocks(offset)?;
                    let is_changed = self.take_block(offset + 1)? != Some(hash);
                    self.put_block(hash, is_changed.then_some(block))?;
                }
                offset += block.len() as u64;
            }
            self.sink.advance(chunk.len() as u64)?;
        }
        self.buffer = buffer;
        self.remove_blocks(size)
    }

    fn remove_blocks(&mut self, end: u64) -> io::Result<()> {
        while let Some(hash) = self.take_block(end)? {
            self.sink.removed(TreeRecord::Zeros(hash.offset))?;
        }
        Ok(())
    }
}
