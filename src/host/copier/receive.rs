//! The side that gets the data. No record can name a file outside of its directory.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use rustix::fs::{self, Advice, AtFlags, FallocateFlags, FileType, Mode, OFlags};
use rustix::io::Errno;

use crate::metadata::{self, allocated_bytes, open_handle, path_of, reopen};
use crate::record::{
    BATCH_BYTES, BLOCK_BYTES, BlockHash, CopyChannel, FileData, PutEntry, SEPARATOR, TreeRecord,
    at, unexpected,
};
use crate::scan::{ScanSink, ZEROS, now, scan};
use crate::walk::{DEPTH_MAX, open_directory};

/// Stays free for the others on a file system; of a small one, a twentieth.
const RESERVED_BYTES: u64 = 256 << 20;
/// Writeback is started after so many bytes, so that no backlog delays the syncs of others.
const WRITEBACK_BYTES: u64 = 8 << 20;
/// Longer than a tick of the clock of change times.
const CLOCK_TICK: Duration = Duration::from_millis(20);

/// The free space that a receiver may use on the file system of a file.
pub fn usable_bytes(file: &File) -> io::Result<u64> {
    let disk = fs::fstatvfs(file)?;
    let [free, size] = [disk.f_bavail, disk.f_blocks].map(|one| one.saturating_mul(disk.f_frsize));
    Ok(free.saturating_sub(RESERVED_BYTES.min(size / 20)))
}

pub(crate) fn require_space(file: &File, bytes: u64) -> io::Result<()> {
    if usable_bytes(file)? > bytes {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::StorageFull, "not enough free disk space"))
}

/// Receives from one [`TreeSender`](crate::TreeSender), on top of whatever its directory has.
#[derive(Debug, Default)]
pub struct TreeReceiver {
    index: Option<File>,
    settled: Vec<u128>,
}

impl TreeReceiver {
    /// Applies and syncs a pass, and returns the digest of what the directory has then. The index is
    /// a file without a name in `scratch`.
    pub fn pass(
        &mut self,
        root: &Path,
        scratch: &Path,
        channel: &mut dyn CopyChannel,
    ) -> io::Result<u128> {
        let root = File::open(root)?;
        if self.index.is_none() {
            self.renew_index(&root, scratch, channel)?;
        }
        self.apply(&root, channel)?;
        std::thread::scope(|scope| {
            let sync = scope.spawn(|| fs::syncfs(&root));
            let digest = self.renew_index(&root, scratch, channel);
            sync.join().unwrap_or(Err(Errno::IO))?;
            digest
        })
    }

    fn apply(&mut self, root: &File, channel: &mut dyn CopyChannel) -> io::Result<()> {
        self.index.iter_mut().try_for_each(File::rewind)?;
        let mut tree = TreeWriter::new(root);
        loop {
            let mut batch = channel.receive()?;
            channel.advance(0)?;
            while !batch.is_empty() {
                match TreeRecord::take_from(&mut batch)? {
                    TreeRecord::ReadIndex(()) => channel.send(read_batch(self.index.as_ref())?)?,
                    TreeRecord::Put(put) => tree.put(put)?,
                    TreeRecord::Data(data) => tree.write(&data)?,
                    TreeRecord::Zeros(offset) => tree.punch_hole(offset)?,
                    TreeRecord::Remove(path) => {
                        let (directory, name) = tree.enter_parent(&path)?;
                        remove(directory, name).map_err(at(&path))?;
                    }
                    TreeRecord::End(()) => return tree.close_until(None),
                    TreeRecord::Entry(_) | TreeRecord::Block(_) => return Err(unexpected()),
                }
            }
            require_space(root, 0)?;
        }
    }

    fn renew_index(
        &mut self,
        root: &File,
        scratch: &Path,
        channel: &mut dyn CopyChannel,
    ) -> io::Result<u128> {
        self.index.iter_mut().try_for_each(File::rewind)?;
        let new = tempfile::tempfile_in(scratch)?;
        let mut writer = IndexWriter { old: self.index.take(), new, batch: Vec::new(), channel };
        let digest = scan(root, &mut self.settled, now().checked_sub(CLOCK_TICK), &mut writer)?;
        writer.flush()?;
        // An empty batch marks the end.
        writer.flush()?;
        self.index = Some(writer.new);
        Ok(digest)
    }
}

fn read_batch(index: Option<&File>) -> io::Result<Bytes> {
    let Some(mut index) = index else { return Ok(Bytes::new()) };
    let mut length = [0; size_of::<usize>()];
    index.read_exact(&mut length)?;
    let mut batch = vec![0; usize::from_le_bytes(length)];
    index.read_exact(&mut batch)?;
    if batch.is_empty() {
        index.seek_relative(-(length.len() as i64))?;
    }
    Ok(batch.into())
}

struct IndexWriter<'c> {
    old: Option<File>,
    new: File,
    batch: Vec<u8>,
    channel: &'c mut dyn CopyChannel,
}

impl IndexWriter<'_> {
    fn flush(&mut self) -> io::Result<()> {
        self.new.write_all(&self.batch.len().to_le_bytes())?;
        self.new.write_all(&std::mem::take(&mut self.batch))
    }

    fn append(&mut self, record: TreeRecord) -> io::Result<()> {
        record.append_to(&mut self.batch)?;
        if self.batch.len() >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }
}

impl ScanSink for IndexWriter<'_> {
    fn read_index(&mut self) -> io::Result<Bytes> {
        read_batch(self.old.as_ref())
    }

    fn entry(&mut self, put: PutEntry, _: bool) -> io::Result<()> {
        self.append(TreeRecord::Entry(put.entry))
    }

    fn block(&mut self, hash: BlockHash, _: Option<&[u8]>) -> io::Result<()> {
        self.append(TreeRecord::Block(hash))
    }

    fn removed(&mut self, _: TreeRecord) -> io::Result<()> {
        Ok(())
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.channel.advance(bytes)
    }
}

pub(crate) struct TreeWriter<'r> {
    root: &'r File,
    /// The last entry, and the directories above it. Each gets its metadata when it is closed.
    open: Vec<(File, PutEntry)>,
    /// The offset in the last file up to which writeback was started.
    written_back: u64,
}

/// The path of the parent, and the name in it.
fn split(path: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let last = path.iter().rposition(|byte| *byte == SEPARATOR).ok_or_else(unexpected)?;
    let mut names = path.split(|byte| *byte == SEPARATOR).skip(1);
    if path.contains(&b'/') || names.any(|name| matches!(name, b"" | b"." | b"..")) {
        return Err(unexpected());
    }
    Ok((&path[..last], &path[last + 1..]))
}

impl<'r> TreeWriter<'r> {
    pub(crate) fn new(root: &'r File) -> Self {
        Self { root, open: Vec::new(), written_back: 0 }
    }

    /// The last entry, which has to be a regular file.
    pub(crate) fn last_file(&self) -> io::Result<&File> {
        Ok(&self.last(FileType::RegularFile)?.0)
    }

    pub(crate) fn close_until(&mut self, parent: Option<&[u8]>) -> io::Result<()> {
        while let Some((file, put)) = self.open.pop_if(|(_, put)| Some(&*put.entry.path) != parent)
        {
            close(&file, &put).map_err(at(&put.entry.path))?;
        }
        Ok(())
    }

    fn enter_parent<'p>(&mut self, path: &'p [u8]) -> io::Result<(&File, &'p [u8])> {
        let (parent, name) = split(path)?;
        self.close_until(Some(parent))?;
        Ok((&self.last(FileType::Directory)?.0, name))
    }

    fn last(&self, kind: FileType) -> io::Result<&(File, PutEntry)> {
        if self.open.len() > DEPTH_MAX + 1 {
            return Err(unexpected());
        }
        self.open.last().filter(|(_, put)| put.entry.kind() == kind).ok_or_else(unexpected)
    }

    pub(crate) fn put(&mut self, put: PutEntry) -> io::Result<()> {
        let root = self.root;
        let path = &put.entry.path;
        let file = if path.is_empty() && self.open.is_empty() {
            root.try_clone()?
        } else {
            let (directory, name) = self.enter_parent(path)?;
            if put.entry.is_hard_link() {
                return link(root, directory, name, &put).map_err(at(path));
            }
            open(directory, name, &put).map_err(at(path))?
        };
        self.open.push((file, put));
        self.written_back = 0;
        Ok(())
    }

    pub(crate) fn write(&mut self, FileData { offset, bytes }: &FileData) -> io::Result<()> {
        let (file, put) = self.last(FileType::RegularFile)?;
        file.write_all_at(bytes, *offset).map_err(at(&put.entry.path))?;
        let pending = offset.saturating_sub(self.written_back);
        if put.is_new && pending >= WRITEBACK_BYTES {
            fs::fadvise(file, self.written_back, NonZeroU64::new(pending), Advice::DontNeed)?;
            self.written_back = *offset;
        }
        Ok(())
    }

    fn punch_hole(&self, offset: u64) -> io::Result<()> {
        let (file, put) = self.last(FileType::RegularFile)?;
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if !put.is_dense && fs::fallocate(file, flags, offset, BLOCK_BYTES).is_ok() {
            return Ok(());
        }
        file.write_all_at(&ZEROS, offset).map_err(at(&put.entry.path))
    }
}

fn open(directory: &File, name: &[u8], put: &PutEntry) -> io::Result<File> {
    let kind = put.entry.kind();
    match kind {
        _ if !put.is_new => {}
        FileType::RegularFile => {
            let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
            return Ok(fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into());
        }
        FileType::Directory => fs::mkdirat(directory, name, Mode::RWXU)?,
        FileType::Symlink => fs::symlinkat(&put.entry.link[..], directory, name)?,
        _ => fs::mknodat(directory, name, kind, Mode::empty(), put.entry.device)?,
    }
    let handle = open_handle(directory, name)?;
    if FileType::from_raw_mode(fs::fstat(&handle)?.st_mode) != kind {
        return Err(io::Error::other("another program has replaced it"));
    }
    if kind.is_file() { reopen(&handle, OFlags::WRONLY) } else { Ok(handle) }
}

fn close(file: &File, put: &PutEntry) -> io::Result<()> {
    if put.entry.kind().is_file() {
        let stat = fs::fstat(file)?;
        let size = put.entry.size;
        if stat.st_size as u64 != size {
            file.set_len(size)?;
        }
        if put.is_dense && allocated_bytes(&stat) < size {
            require_space(file, size - allocated_bytes(&stat))?;
            match fs::fallocate(file, FallocateFlags::empty(), 0, size) {
                Err(Errno::NOTSUP) => {}
                allocated => allocated?,
            }
        }
    }
    metadata::write(file, put)
}

fn link(root: &File, directory: &File, name: &[u8], put: &PutEntry) -> io::Result<()> {
    let (parent, first) = split(&put.entry.link)?;
    let mut names = parent.split(|byte| *byte == SEPARATOR).skip(1);
    let parent = names.try_fold(root.try_clone()?, |above, name| open_directory(&above, name))?;
    let inode = |directory: &File, name: &[u8]| {
        fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).map(|stat| stat.st_ino)
    };
    if !put.is_new {
        if inode(directory, name)? == inode(&parent, first)? {
            return Ok(());
        }
        remove(directory, name)?;
    }
    Ok(fs::linkat(&parent, first, directory, name, AtFlags::empty())?)
}

fn remove(directory: &File, name: &[u8]) -> io::Result<()> {
    match fs::unlinkat(directory, name, AtFlags::empty()) {
        // This follows no link either.
        Err(Errno::ISDIR) => {
            std::fs::remove_dir_all(Path::new(&path_of(directory)).join(OsStr::from_bytes(name)))
        }
        removed => Ok(removed?),
    }
}
