//! The records of an index and of a pass, in batches of length-delimited protobuf messages.

use std::io;

use bytes::Bytes;
use prost::{Message, Oneof};
use rustix::fs::FileType;

/// The unit of comparison; a page of PostgreSQL.
pub(crate) const BLOCK_BYTES: u64 = 8 << 10;
/// A batch is sent when it has this size.
pub(crate) const BATCH_BYTES: usize = 128 << 10;
/// Separates the names of a path, so that the order of bytes is the order of a walk.
pub(crate) const SEPARATOR: u8 = 0;

/// Carries batches to the other side, in order. Towards the sender, it has to buffer four.
pub trait CopyChannel {
    fn send(&mut self, batch: Bytes) -> io::Result<()>;

    fn receive(&mut self) -> io::Result<Bytes>;

    /// Counts the bytes that were compared; is called for empty files too. An error ends the pass.
    fn advance(&mut self, bytes: u64) -> io::Result<()>;
}

/// All that is compared of a file of any type, except its contents.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TreeEntry {
    /// Each name follows a separator; empty for the root.
    #[prost(bytes, tag = "1")]
    pub(crate) path: Vec<u8>,
    /// With the type; 0 for a further name of a file, which has only `path` and `link`.
    #[prost(uint32, tag = "2")]
    pub(crate) mode: u32,
    #[prost(uint32, tag = "3")]
    pub(crate) owner: u32,
    #[prost(uint32, tag = "4")]
    pub(crate) group: u32,
    #[prost(message, required, tag = "5")]
    pub(crate) modified: FileTime,
    #[prost(uint64, tag = "6")]
    pub(crate) size: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) device: u64,
    /// The text of a symbolic link, or the first path of a hard link.
    #[prost(bytes, tag = "8")]
    pub(crate) link: Vec<u8>,
    /// By name. ACLs are among them.
    #[prost(message, repeated, tag = "9")]
    pub(crate) attributes: Vec<ExtendedAttribute>,
}

impl TreeEntry {
    pub(crate) fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub(crate) fn is_hard_link(&self) -> bool {
        self.mode == 0
    }
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct FileTime {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(uint32, tag = "2")]
    pub(crate) nanos: u32,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExtendedAttribute {
    #[prost(bytes, tag = "1")]
    pub(crate) name: Vec<u8>,
    #[prost(bytes, tag = "2")]
    pub(crate) value: Vec<u8>,
}

/// Creates or updates an entry.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PutEntry {
    #[prost(message, required, tag = "1")]
    pub(crate) entry: TreeEntry,
    #[prost(message, required, tag = "2")]
    pub(crate) accessed: FileTime,
    /// The receiver has nothing under its name.
    #[prost(bool, tag = "3")]
    pub(crate) is_new: bool,
    /// It has no holes, so that its blocks of zeros get disk space too.
    #[prost(bool, tag = "4")]
    pub(crate) is_dense: bool,
}

/// A block that is not all zeros.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct BlockHash {
    #[prost(uint64, tag = "1")]
    pub(crate) offset: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) low: u64,
    #[prost(fixed64, tag = "3")]
    pub(crate) high: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct FileData {
    #[prost(uint64, tag = "1")]
    pub(crate) offset: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) bytes: Bytes,
}

/// Blocks and data belong to the entry before them.
#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum TreeRecord {
    #[prost(message, tag = "1")]
    Entry(TreeEntry),
    #[prost(message, tag = "2")]
    Block(BlockHash),
    #[prost(message, tag = "3")]
    Put(PutEntry),
    #[prost(message, tag = "4")]
    Data(FileData),
    /// The block at this offset is all zeros now.
    #[prost(uint64, tag = "5")]
    Zeros(u64),
    /// Removes a path, with all below it.
    #[prost(bytes, tag = "6")]
    Remove(Vec<u8>),
    /// Requests the next batch of the index; those after its end are empty.
    #[prost(message, tag = "7")]
    ReadIndex(()),
    #[prost(message, tag = "8")]
    End(()),
}

#[derive(Clone, PartialEq, Message)]
struct RecordEnvelope {
    #[prost(oneof = "TreeRecord", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    record: Option<TreeRecord>,
}

impl TreeRecord {
    pub(crate) fn append_to(self, batch: &mut Vec<u8>) -> io::Result<()> {
        Ok(RecordEnvelope { record: Some(self) }.encode_length_delimited(batch)?)
    }

    pub(crate) fn take_from(batch: &mut Bytes) -> io::Result<Self> {
        RecordEnvelope::decode_length_delimited(batch)?.record.ok_or_else(unexpected)
    }
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "unexpected record")
}

/// Adds the path to an error.
pub(crate) fn at(path: &[u8]) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        let path = String::from_utf8_lossy(path).replace(char::from(SEPARATOR), "/");
        io::Error::new(error.kind(), format!(".{}: {error}", path.escape_debug()))
    }
}
