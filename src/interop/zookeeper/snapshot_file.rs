//! Reads and writes snapshot files (`snapshot.<zxid in hex>`): a header, the rows of the tree and a
//! checksum; since 3.6 also the tree's digest and a checksum, since 3.9 the last zxid and a
//! checksum.
//!
//! ZooKeeper writes a snapshot while it applies transactions. The name has the last zxid that is
//! completely included; later transactions may be included in part, and can be applied again.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};

use simd_adler32::Adler32;

use super::compression::Decompressor;
pub use super::compression::FileCompression;
use super::read_buffer::ReadBuffer;
use crate::jute::Field;
use crate::jute::file::{
    AclRow, FORMAT_VERSION, FileHeader, NODES_END, NodeRow, SNAPSHOT_MAGIC, SessionRow,
};
use crate::jute::op::EphemeralOwner;
use crate::jute::rows::{self, DecodeStep, RowDecoder, RowError, SnapshotRow};

/// Why a snapshot file is not valid. Offsets are those of uncompressed bytes.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// It can't be read or decompressed.
    #[error("can't read at byte {offset}: {source}")]
    Read {
        /// The offset reached.
        offset: u64,
        source: io::Error,
    },
    /// It is empty, which happens if ZooKeeper's disk is full.
    #[error("the file is empty")]
    Empty,
    /// It is truncated.
    #[error("the file is incomplete: it ends at byte {offset}, in {place}")]
    Truncated {
        /// The offset of its end.
        offset: u64,
        /// The part that is incomplete.
        place: &'static str,
    },
    /// It is not a snapshot.
    #[error("not a ZooKeeper snapshot: starts with {0:#010x} instead of {SNAPSHOT_MAGIC:#x}")]
    Magic(i32),
    /// Its version is not supported.
    #[error("unsupported snapshot version {0}; must be {FORMAT_VERSION}")]
    Version(i32),
    /// A row is not valid.
    #[error("invalid data at byte {offset}, in {place}: {error}")]
    Row {
        /// The offset of the row.
        offset: u64,
        /// The table.
        place: &'static str,
        error: RowError,
    },
    /// A checksum does not match.
    #[error("checksum mismatch at byte {offset}: the file is damaged")]
    Checksum {
        /// The offset of the checksum.
        offset: u64,
    },
    /// A digest in an old format is not a number.
    #[error("the digest at byte {offset} is not a hexadecimal number")]
    Digest {
        /// The offset of the digest.
        offset: u64,
    },
}

/// The tree's digest in a snapshot. All zeros if the server had applied no transaction since its
/// start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotDigest {
    /// The transaction after which the tree had this digest.
    pub zxid: i64,
    /// The version of the formula.
    pub version: i32,
    /// The digest.
    pub digest: i64,
}

/// The fields after the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotTrailer {
    /// Since 3.6, unless digests are disabled.
    pub digest: Option<SnapshotDigest>,
    /// The last zxid; since 3.9.
    pub last_zxid: Option<i64>,
}

/// The length of a checksum field: the checksum and a path.
const CHECKSUM_FIELD_BYTES: usize = 8 + 4 + NODES_END.len();

/// Reads a snapshot row by row; rows borrow from its buffer.
pub struct SnapshotReader<R: Read> {
    window: ReadBuffer<Decompressor<R>>,
    compression: FileCompression,
    rows: RowDecoder,
    tail: Option<SnapshotTrailer>,
}

impl<R: Read> SnapshotReader<R> {
    /// Reads the header. `input` need not be buffered.
    ///
    /// # Errors
    /// See [`SnapshotError`].
    pub fn open(input: R) -> Result<Self, SnapshotError> {
        let input = Decompressor::open(input)
            .map_err(|source| SnapshotError::Read { offset: 0, source })?;
        let compression = input.compression();
        let mut reader = Self {
            window: ReadBuffer::new(input),
            compression,
            rows: RowDecoder::default(),
            tail: None,
        };
        if !reader.fill(1)? {
            return Err(SnapshotError::Empty);
        }
        let header: FileHeader = reader.field(16, "the header")?;
        if header.magic != SNAPSHOT_MAGIC {
            return Err(SnapshotError::Magic(header.magic));
        }
        if header.version != FORMAT_VERSION {
            return Err(SnapshotError::Version(header.version));
        }
        Ok(reader)
    }

    /// The compression of the file.
    pub fn compression(&self) -> FileCompression {
        self.compression
    }

    /// The number of uncompressed bytes read.
    pub fn offset(&self) -> u64 {
        self.window.offset()
    }

    /// The next row; none at the end, after all checksums were verified.
    ///
    /// # Errors
    /// See [`SnapshotError`]; the reader can't continue then.
    pub fn next_row(&mut self) -> Result<Option<SnapshotRow<'_>>, SnapshotError> {
        if self.tail.is_some() {
            return Ok(None);
        }
        let size = loop {
            match self.rows.next(self.window.unused()).map_err(|error| self.row(error))? {
                DecodeStep::Need(size) => {
                    if !self.fill(size)? {
                        return Err(self.truncated(self.rows.section()));
                    }
                }
                DecodeStep::Skip(size) => {
                    self.window.take(size);
                }
                DecodeStep::Row(size) => break size,
                DecodeStep::End(size) => {
                    self.window.take(size);
                    self.tail = Some(self.read_tail()?);
                    return Ok(None);
                }
            }
        };
        let offset = self.window.offset();
        let place = self.rows.section();
        let row = self.rows.read(self.window.take(size));
        row.map(Some).map_err(|error| SnapshotError::Row { offset, place, error })
    }

    /// The fields after the tree, once it has been read.
    pub fn tail(&self) -> Option<SnapshotTrailer> {
        self.tail
    }

    fn read_tail(&mut self) -> Result<SnapshotTrailer, SnapshotError> {
        self.verify_checksum("the first checksum")?;
        let mut tail = SnapshotTrailer::default();
        if self.fill(1)? {
            let zxid: i64 = self.field(8, "the digest")?;
            // With digests disabled, the last zxid follows at once, and then its checksum matches
            // here.
            let last = self.fill(CHECKSUM_FIELD_BYTES)? && self.checksum_matches();
            if last {
                tail.last_zxid = Some(zxid);
                self.verify_checksum("the second checksum")?;
                return Ok(tail);
            }
            tail.digest = Some(self.read_digest(zxid)?);
            self.verify_checksum("the second checksum")?;
        }
        if self.fill(1)? {
            tail.last_zxid = Some(self.field(8, "the last zxid")?);
            self.verify_checksum("the third checksum")?;
        }
        Ok(tail)
    }

    fn read_digest(&mut self, zxid: i64) -> Result<SnapshotDigest, SnapshotError> {
        let version: i32 = self.field(4, "the digest")?;
        if version >= crate::jute::digest::VERSION {
            let digest = self.field(8, "the digest")?;
            return Ok(SnapshotDigest { zxid, version, digest });
        }
        // Before version 2, the digest is text.
        let offset = self.window.offset();
        let wrong = || SnapshotError::Digest { offset };
        let length: i32 = self.field(4, "the digest")?;
        let length =
            usize::try_from(length).ok().filter(|length| *length <= 16).ok_or_else(wrong)?;
        if !self.fill(length)? {
            return Err(self.truncated("the digest"));
        }
        let text = std::str::from_utf8(self.window.take(length)).map_err(|_| wrong())?;
        let digest = u64::from_str_radix(text, 16).map_err(|_| wrong())?.cast_signed();
        Ok(SnapshotDigest { zxid, version, digest })
    }

    fn checksum_matches(&mut self) -> bool {
        let seal = checksum_field(self.window.sum());
        self.window.unused().starts_with(&seal)
    }

    fn verify_checksum(&mut self, place: &'static str) -> Result<(), SnapshotError> {
        if !self.fill(CHECKSUM_FIELD_BYTES)? {
            return Err(self.truncated(place));
        }
        if !self.checksum_matches() {
            return Err(SnapshotError::Checksum { offset: self.window.offset() });
        }
        self.window.take(CHECKSUM_FIELD_BYTES);
        Ok(())
    }

    fn field<T: for<'a> Field<'a>>(
        &mut self,
        size: usize,
        place: &'static str,
    ) -> Result<T, SnapshotError> {
        if !self.fill(size)? {
            return Err(self.truncated(place));
        }
        T::from_bytes(self.window.take(size)).map_err(|error| {
            let error = RowError::Field { what: place, error };
            SnapshotError::Row { offset: self.window.offset(), place, error }
        })
    }

    fn fill(&mut self, need: usize) -> Result<bool, SnapshotError> {
        self.window.fill(need).map_err(|source| match source.kind() {
            // A truncated compressed file.
            io::ErrorKind::UnexpectedEof => self.truncated(self.rows.section()),
            _ => SnapshotError::Read { offset: self.end(), source },
        })
    }

    fn end(&self) -> u64 {
        self.window.offset() + self.window.unused().len() as u64
    }

    fn truncated(&self, place: &'static str) -> SnapshotError {
        SnapshotError::Truncated { offset: self.end(), place }
    }

    fn row(&self, error: RowError) -> SnapshotError {
        SnapshotError::Row { offset: self.window.offset(), place: self.rows.section(), error }
    }
}

/// The bytes of a checksum field.
fn checksum_field(sum: u32) -> [u8; CHECKSUM_FIELD_BYTES] {
    let mut seal = [0; CHECKSUM_FIELD_BYTES];
    seal[4..8].copy_from_slice(&sum.to_be_bytes());
    seal[8..].copy_from_slice(b"\0\0\0\x01/");
    seal
}

/// The size of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotContents {
    /// Number of sessions.
    pub sessions: u64,
    /// Number of ACLs.
    pub acls: u64,
    /// Number of znodes.
    pub nodes: u64,
    /// Number of znodes with a TTL.
    pub ttl_nodes: u64,
    /// Uncompressed size in bytes.
    pub bytes: u64,
    /// The fields after the tree.
    pub tail: SnapshotTrailer,
}

/// Reads a snapshot to its end, to verify it and count its contents.
///
/// # Errors
/// See [`SnapshotError`].
pub fn verify(input: impl Read) -> Result<SnapshotContents, SnapshotError> {
    let mut reader = SnapshotReader::open(input)?;
    let mut contents = SnapshotContents::default();
    let mut sessions = BTreeSet::new();
    while let Some(row) = reader.next_row()? {
        match row {
            SnapshotRow::Session(session) => {
                contents.sessions += 1;
                sessions.insert(session.id);
            }
            SnapshotRow::Acl(_) => contents.acls += 1,
            SnapshotRow::Node(node) => {
                contents.nodes += 1;
                let owner =
                    EphemeralOwner::among(node.stat.ephemeral_owner, |id| sessions.contains(&id));
                contents.ttl_nodes += u64::from(matches!(owner, EphemeralOwner::Ttl(_)));
            }
        }
    }
    contents.bytes = reader.offset();
    contents.tail = reader.tail().unwrap_or_default();
    Ok(contents)
}

/// The size of the write buffer.
const WRITE_BYTES: usize = 64 << 10;

/// Writes an uncompressed file, byte for byte as ZooKeeper 3.6 and later do.
pub struct SnapshotWriter<W: Write> {
    out: W,
    sum: Adler32,
    bytes: Vec<u8>,
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes the header and the tables. `out` need not be buffered.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn new<'s, 'a>(
        out: W,
        sessions: impl ExactSizeIterator<Item = &'s SessionRow>,
        acls: impl ExactSizeIterator<Item = &'a AclRow>,
    ) -> io::Result<Self> {
        let header = FileHeader { magic: SNAPSHOT_MAGIC, version: FORMAT_VERSION, dbid: -1 };
        let mut bytes = header.to_bytes();
        rows::write_tables(sessions, acls, &mut bytes);
        let mut writer = Self { out, sum: Adler32::new(), bytes };
        writer.flush(WRITE_BYTES)?;
        Ok(writer)
    }

    /// Writes a znode: the root first, and parents before their children.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn node(&mut self, node: &NodeRow<'_>) -> io::Result<()> {
        node.write(&mut self.bytes);
        self.flush(WRITE_BYTES)
    }

    /// Writes the fields after the tree with their checksums, and returns the output. A last zxid
    /// is for 3.9 and later.
    ///
    /// # Errors
    /// If it can't be written.
    pub fn finish(mut self, tail: SnapshotTrailer) -> io::Result<W> {
        NODES_END.write(&mut self.bytes);
        self.write_checksum()?;
        if let Some(SnapshotDigest { zxid, version, digest }) = tail.digest {
            zxid.write(&mut self.bytes);
            version.write(&mut self.bytes);
            digest.write(&mut self.bytes);
            self.write_checksum()?;
        }
        if let Some(zxid) = tail.last_zxid {
            zxid.write(&mut self.bytes);
            self.write_checksum()?;
        }
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_checksum(&mut self) -> io::Result<()> {
        self.flush(1)?;
        self.bytes.extend(checksum_field(self.sum.finish()));
        self.flush(1)
    }

    /// Writes the buffer if it has at least this size.
    fn flush(&mut self, least: usize) -> io::Result<()> {
        if self.bytes.len() >= least {
            self.sum.write(&self.bytes);
            self.out.write_all(&self.bytes)?;
            self.bytes.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::jute::{Acl, StatPersisted};

    #[derive(Debug, Clone, PartialEq, Default)]
    struct Tree {
        sessions: Vec<SessionRow>,
        acls: Vec<AclRow>,
        /// Path, data and access list.
        nodes: Vec<(String, Option<Vec<u8>>, i64)>,
        tail: SnapshotTrailer,
    }

    fn write(tree: &Tree) -> Vec<u8> {
        let sessions = tree.sessions.iter();
        let acls = tree.acls.iter();
        let mut writer = SnapshotWriter::new(Vec::new(), sessions, acls).unwrap();
        for (path, data, acl) in &tree.nodes {
            let stat = StatPersisted { czxid: path.len() as i64, ..StatPersisted::default() };
            writer.node(&NodeRow { path, data: data.as_deref(), acl: *acl, stat }).unwrap();
        }
        writer.finish(tree.tail).unwrap()
    }

    fn read(bytes: impl Read) -> Result<Tree, SnapshotError> {
        let mut reader = SnapshotReader::open(bytes)?;
        let mut tree = Tree::default();
        while let Some(row) = reader.next_row()? {
            match row {
                SnapshotRow::Session(session) => tree.sessions.push(session),
                SnapshotRow::Acl(acl) => tree.acls.push(acl),
                SnapshotRow::Node(NodeRow { path, data, acl, stat }) => {
                    assert_eq!(stat.czxid, path.len() as i64);
                    tree.nodes.push((path.to_owned(), data.map(<[u8]>::to_vec), acl));
                }
            }
        }
        assert!(reader.next_row()?.is_none());
        tree.tail = reader.tail().unwrap();
        Ok(tree)
    }

    fn small() -> Tree {
        Tree {
            sessions: vec![SessionRow { id: 7, timeout: 4000 }],
            acls: vec![AclRow { key: 1, acl: vec![Acl::open()] }],
            nodes: vec![
                (String::new(), Some(Vec::new()), -1),
                ("/ä".to_owned(), Some(b"data".to_vec()), 1),
                // A list that is missing, as a fuzzy file has it.
                ("/ä/b".to_owned(), None, 99),
            ],
            tail: SnapshotTrailer {
                digest: Some(SnapshotDigest { zxid: 9, version: 2, digest: -5 }),
                last_zxid: Some(10),
            },
        }
    }

    /// Hands bytes out in small pieces.
    struct Dribble<'a>(&'a [u8], usize);

    impl Read for Dribble<'_> {
        fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
            let count = self.1.min(out.len());
            self.0.read(&mut out[..count])
        }
    }

    fn tails() -> impl Strategy<Value = SnapshotTrailer> {
        let digest = prop::option::of(any::<(i64, i64)>());
        (digest, any::<Option<i64>>()).prop_map(|(digest, last_zxid)| SnapshotTrailer {
            digest: digest.map(|(zxid, digest)| SnapshotDigest { zxid, version: 2, digest }),
            last_zxid,
        })
    }

    proptest! {
        #[test]
        fn what_was_written_is_read(
            sessions in prop::collection::vec(any::<(i64, i32)>(), 0..5),
            acls in prop::collection::vec((any::<i64>(), 0..4usize), 0..5),
            nodes in prop::collection::vec(
                ("/[a-zé]{0,8}x", prop::option::of(prop::collection::vec(any::<u8>(), 0..300))),
                0..8,
            ),
            tail in tails(),
            at_once in 1..100usize,
        ) {
            let mut tree = Tree { tail, ..Tree::default() };
            tree.sessions.extend(sessions.iter().map(|(id, timeout)| SessionRow { id: *id, timeout: *timeout }));
            tree.acls.extend(acls.iter().map(|(key, n)| AclRow { key: *key, acl: vec![Acl::open(); *n] }));
            tree.nodes.push((String::new(), None, -1));
            tree.nodes.extend(nodes.into_iter().map(|(path, data)| (path, data, 1)));
            let bytes = write(&tree);
            prop_assert_eq!(read(Dribble(&bytes, at_once)).unwrap(), tree.clone());
            let contents = verify(bytes.as_slice()).unwrap();
            prop_assert_eq!(contents.nodes, tree.nodes.len() as u64);
            prop_assert_eq!(contents.bytes, bytes.len() as u64);
        }

        #[test]
        fn no_bytes_make_it_panic(
            magic in any::<bool>(),
            mut bytes in prop::collection::vec(prop_oneof![3 => Just(0u8), 1 => any::<u8>()], 0..200),
        ) {
            if magic {
                bytes.splice(0..0, write(&small())[..16].iter().copied());
            }
            prop_assert!(verify(bytes.as_slice()).is_err());
        }
    }

    #[test]
    fn a_file_of_each_version_is_read() {
        for tail in [
            SnapshotTrailer::default(),
            SnapshotTrailer { last_zxid: None, ..small().tail },
            SnapshotTrailer { digest: None, ..small().tail },
            small().tail,
        ] {
            let tree = Tree { tail, ..small() };
            assert_eq!(read(write(&tree).as_slice()).unwrap(), tree);
        }
    }

    #[test]
    fn digests_of_the_first_version_are_text() {
        let mut tree = small();
        let mut bytes = write(&Tree { tail: SnapshotTrailer::default(), ..small() });
        bytes.extend(9i64.to_be_bytes());
        bytes.extend(1i32.to_be_bytes());
        "ff".write(&mut bytes);
        let sum = simd_adler32::adler32(&bytes.as_slice());
        bytes.extend(checksum_field(sum));
        let digest = SnapshotDigest { zxid: 9, version: 1, digest: 255 };
        tree.tail = SnapshotTrailer { digest: Some(digest), last_zxid: None };
        assert_eq!(read(bytes.as_slice()).unwrap(), tree);
    }

    #[test]
    fn a_torn_file_is_distinguished_from_a_whole_one() {
        let bytes = write(&small());
        // Older versions end with the first or the second seal.
        let no_tail = write(&Tree { tail: SnapshotTrailer::default(), ..small() }).len();
        let no_last = no_tail + 8 + 4 + 8 + CHECKSUM_FIELD_BYTES;
        assert!(matches!(read(&b""[..]), Err(SnapshotError::Empty)));
        for end in 1..bytes.len() {
            match read(&bytes[..end]) {
                Ok(_) => assert!(end == no_tail || end == no_last, "cut at {end}"),
                Err(SnapshotError::Truncated { offset, .. }) => assert_eq!(offset, end as u64),
                Err(error) => panic!("cut at {end}: {error}"),
            }
        }
    }

    #[test]
    fn every_bit_is_under_a_seal() {
        let bytes = write(&small());
        for at in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            assert!(verify(damaged.as_slice()).is_err(), "bit {at}");
        }
    }

    #[test]
    fn messages_say_what_and_where() {
        let error_of = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert_eq!(
            error_of(b"PK\x03\x04 is no snapshot"),
            "not a ZooKeeper snapshot: starts with 0x504b0304 instead of 0x5a4b534e"
        );
        let bytes = write(&small());
        assert_eq!(
            error_of(&bytes[..100]),
            "the file is incomplete: it ends at byte 100, in the znodes"
        );
        let mut bytes = bytes.clone();
        bytes[16 + 4 + 12..][..4].fill(0xff);
        assert_eq!(
            error_of(&bytes),
            "invalid data at byte 32, in the ACLs: invalid number of ACLs: -1"
        );
    }
}
