//! Decodes the rows of a serialized tree: sessions, ACLs, znodes. Snapshot files have them between
//! header and checksum; the stream to a learner consists of them.
//!
//! [`RowDecoder`] does no I/O, so that files and sockets can feed it alike. It returns the size of the
//! next row, and refuses lengths beyond the limits before the caller waits for that many bytes.

use super::codec::{self, Field};
use super::file::{AclRow, NODES_END, NodeRow, SessionRow};
use crate::limits::{ZK_ACL_BYTES_MAX, ZK_DATA_BYTES_MAX, ZK_PATH_BYTES_MAX};

/// A row of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SnapshotRow<'a> {
    /// A session.
    Session(SessionRow),
    /// An ACL. Znodes may refer to a missing one, because the server continues to write during a
    /// snapshot.
    Acl(AclRow),
    /// A znode, with its path and metadata as written.
    Node(NodeRow<'a>),
}

/// Type of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowKind {
    /// See [`SessionRow`].
    Session,
    /// See [`AclRow`].
    Acl,
    /// See [`NodeRow`].
    Node,
}

impl RowKind {
    /// The byte written before a row if rows of several types follow each other.
    pub const fn letter(self) -> u8 {
        match self {
            Self::Session => b's',
            Self::Acl => b'a',
            Self::Node => b'n',
        }
    }

    /// Decodes a row of this type that fills all of `bytes`.
    ///
    /// # Errors
    /// A field is malformed.
    pub fn read(self, bytes: &[u8]) -> Result<SnapshotRow<'_>, RowError> {
        let (what, row) = match self {
            Self::Session => ("a session", Field::from_bytes(bytes).map(SnapshotRow::Session)),
            Self::Acl => (ACL_ROW, Field::from_bytes(bytes).map(SnapshotRow::Acl)),
            Self::Node => ("a znode", Field::from_bytes(bytes).map(SnapshotRow::Node)),
        };
        row.map_err(|error| RowError::Field { what, error })
    }
}

/// Free bytes before [`RowBuffer`], so that a header can be added without copying the rows.
pub const HEADER_RESERVE_BYTES: usize = 256;

/// Encoded rows in one buffer, each preceded by its type's letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowBuffer {
    /// The rows, after [`HEADER_RESERVE_BYTES`] free bytes.
    bytes: Vec<u8>,
    /// Type and end of each row.
    ends: Vec<(RowKind, usize)>,
}

impl RowBuffer {
    /// Creates an empty buffer with this capacity.
    pub fn with_capacity(bytes: usize) -> Self {
        let mut all = Vec::with_capacity(HEADER_RESERVE_BYTES + bytes);
        all.resize(HEADER_RESERVE_BYTES, 0);
        Self { bytes: all, ends: Vec::new() }
    }

    /// Appends a row of this type.
    pub fn push(&mut self, kind: RowKind, row: &[u8]) {
        self.bytes.push(kind.letter());
        self.bytes.extend_from_slice(row);
        self.ends.push((kind, self.bytes.len()));
    }

    /// Type and bytes of each row.
    pub fn iter(&self) -> impl Iterator<Item = (RowKind, &[u8])> {
        let mut start = HEADER_RESERVE_BYTES;
        self.ends.iter().map(move |(kind, end)| {
            let row = &self.bytes[start + 1..*end];
            start = *end;
            (*kind, row)
        })
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Size of all rows in bytes, with their letters.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len() - HEADER_RESERVE_BYTES
    }

    /// The encoded rows.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[HEADER_RESERVE_BYTES..]
    }

    /// The encoded rows, after [`HEADER_RESERVE_BYTES`] free bytes.
    pub fn into_bytes_with_reserve(self) -> Vec<u8> {
        self.bytes
    }
}

/// What the next bytes contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecodeStep {
    /// Incomplete: at least this many bytes are needed.
    Need(usize),
    /// This many bytes that belong to no row and can be skipped.
    Skip(usize),
    /// A row of this many bytes, for [`RowDecoder::read`].
    Row(usize),
    /// The end marker, with this many bytes.
    End(usize),
}

/// Why rows are malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    /// A negative count.
    #[error("invalid number of {what}: {count}")]
    Count {
        /// What is counted.
        what: &'static str,
        count: i32,
    },
    /// A length is negative or exceeds the maximum.
    #[error("invalid length of {what}: {length} bytes; the maximum is {max}")]
    Length {
        /// What has this length.
        what: &'static str,
        length: i32,
        max: usize,
    },
    /// The first znode is not the root, or the root appears twice.
    #[error("the root must be the first znode, and appear only once")]
    Root,
    /// A field is malformed.
    #[error("{what}: {error}")]
    Field {
        /// The type of the row.
        what: &'static str,
        error: codec::Error,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DecoderState {
    SessionCount,
    Sessions(i32),
    AclCount,
    Acls(i32),
    Root,
    Nodes,
    End,
}

/// Decodes a stream of rows.
#[derive(Debug, Clone)]
pub struct RowDecoder {
    at: DecoderState,
}

impl Default for RowDecoder {
    fn default() -> Self {
        Self { at: DecoderState::SessionCount }
    }
}

/// Size of a session in bytes.
const SESSION_BYTES: usize = 8 + 4;
/// Size of a znode's fields after its data: key of the ACL and metadata.
const NODE_TAIL_BYTES: usize = 8 + 60;

impl RowDecoder {
    /// Determines what comes next in `bytes`, which start after the last row.
    ///
    /// # Errors
    /// See [`RowError`]; decoding can't continue after an error.
    pub fn next(&mut self, bytes: &[u8]) -> Result<DecodeStep, RowError> {
        match self.at {
            DecoderState::Sessions(0) => self.at = DecoderState::AclCount,
            DecoderState::Acls(0) => self.at = DecoderState::Root,
            _ => {}
        }
        let next = match self.at {
            DecoderState::SessionCount | DecoderState::AclCount => {
                let Some(count) = int(bytes, 0) else { return Ok(DecodeStep::Need(4)) };
                let (what, next): (_, fn(i32) -> DecoderState) = match self.at {
                    DecoderState::SessionCount => ("sessions", DecoderState::Sessions),
                    _ => ("ACLs", DecoderState::Acls),
                };
                if count < 0 {
                    return Err(RowError::Count { what, count });
                }
                self.at = next(count);
                return Ok(DecodeStep::Skip(4));
            }
            DecoderState::Sessions(_) => DecodeStep::Row(SESSION_BYTES),
            DecoderState::Acls(_) => acl_row(bytes)?,
            DecoderState::Root | DecoderState::Nodes => self.node(bytes)?,
            DecoderState::End => return Ok(DecodeStep::End(0)),
        };
        match next {
            DecodeStep::Row(size) if bytes.len() < size => Ok(DecodeStep::Need(size)),
            DecodeStep::End(_) => {
                self.at = DecoderState::End;
                Ok(next)
            }
            next => Ok(next),
        }
    }

    fn node(&self, bytes: &[u8]) -> Result<DecodeStep, RowError> {
        let Some(length) = int(bytes, 0) else { return Ok(DecodeStep::Need(4)) };
        let path = bounded("a path", length, ZK_PATH_BYTES_MAX)?;
        if self.at == DecoderState::Nodes && path == NODES_END.len() {
            match bytes.get(4..4 + path) {
                None => return Ok(DecodeStep::Need(4 + path)),
                Some(end) if end == NODES_END.as_bytes() => return Ok(DecodeStep::End(4 + path)),
                Some(_) => {}
            }
        }
        if (path == 0) != (self.at == DecoderState::Root) {
            return Err(RowError::Root);
        }
        let Some(length) = int(bytes, 4 + path) else { return Ok(DecodeStep::Need(8 + path)) };
        let data = if length == -1 { 0 } else { bounded("data", length, ZK_DATA_BYTES_MAX)? };
        Ok(DecodeStep::Row(8 + path + data + NODE_TAIL_BYTES))
    }

    /// Decodes the row found by [`Self::next`]; `bytes` must have the size it returned.
    ///
    /// # Errors
    /// A field is malformed.
    pub fn read<'a>(&mut self, bytes: &'a [u8]) -> Result<SnapshotRow<'a>, RowError> {
        self.skip_row().read(bytes)
    }

    /// Skips the row found by [`Self::next`] and returns its type.
    pub fn skip_row(&mut self) -> RowKind {
        let (kind, next) = match self.at {
            DecoderState::Sessions(left) => {
                (RowKind::Session, DecoderState::Sessions(left.saturating_sub(1)))
            }
            DecoderState::Acls(left) => (RowKind::Acl, DecoderState::Acls(left.saturating_sub(1))),
            _ => (RowKind::Node, DecoderState::Nodes),
        };
        self.at = next;
        kind
    }

    /// The current part of the stream, for messages.
    pub fn section(&self) -> &'static str {
        match self.at {
            DecoderState::SessionCount | DecoderState::Sessions(_) => "the sessions",
            DecoderState::AclCount | DecoderState::Acls(_) => "the ACLs",
            DecoderState::Root | DecoderState::Nodes | DecoderState::End => "the znodes",
        }
    }
}

const ACL_ROW: &str = "an ACL";

/// Determines the size of an ACL with its key.
fn acl_row(bytes: &[u8]) -> Result<DecodeStep, RowError> {
    let Some(count) = int(bytes, 8) else { return Ok(DecodeStep::Need(12)) };
    if count < -1 {
        return Err(RowError::Count { what: "entries in an ACL", count });
    }
    let mut size = 12;
    for _ in 0..count {
        // Permissions, then scheme and id.
        size += 4;
        for _ in 0..2 {
            let Some(length) = int(bytes, size) else { return Ok(DecodeStep::Need(size + 4)) };
            let length = if length == -1 { 0 } else { length };
            size += 4 + bounded("an identity", length, ZK_ACL_BYTES_MAX)?;
        }
        if size > ZK_ACL_BYTES_MAX {
            let length = i32::try_from(size).unwrap_or(i32::MAX);
            return Err(RowError::Length { what: ACL_ROW, length, max: ZK_ACL_BYTES_MAX });
        }
    }
    Ok(DecodeStep::Row(size))
}

fn int(bytes: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn bounded(what: &'static str, length: i32, max: usize) -> Result<usize, RowError> {
    usize::try_from(length).ok().filter(|length| *length <= max).ok_or(RowError::Length {
        what,
        length,
        max,
    })
}

/// Appends the tables of sessions and ACLs, which come before the znodes.
pub fn write_tables<'s, 'a>(
    sessions: impl ExactSizeIterator<Item = &'s SessionRow>,
    acls: impl ExactSizeIterator<Item = &'a AclRow>,
    out: &mut Vec<u8>,
) {
    count(sessions.len()).write(out);
    sessions.for_each(|session| session.write(out));
    count(acls.len()).write(out);
    acls.for_each(|acl| acl.write(out));
}

fn count(rows: usize) -> i32 {
    i32::try_from(rows).unwrap_or(i32::MAX)
}
