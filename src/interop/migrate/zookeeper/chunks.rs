//! Packs rows and transactions into the chunks that an import uploads. The same rows always give
//! the same chunks, so that an interrupted copy can resume.

use bytes::Bytes;

use crate::jute::file::{AclRow, NodeRow, OPEN_ACL_KEY};
use crate::jute::op::PERM_READ;
use crate::jute::path::CONFIG;
use crate::jute::rows::{HEADER_RESERVE_BYTES, RowBuffer, RowKind, SnapshotRow};
use crate::jute::txn::describe;
use crate::jute::{Acl, Field, StatPersisted};
use crate::limits::{ZK_CHUNK_BYTES, ZK_CHUNK_BYTES_MAX};

/// A row that exceeds the size of a chunk.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} takes {bytes} bytes; the maximum is {ZK_CHUNK_BYTES_MAX}")]
pub struct RowTooLarge {
    /// What the row describes.
    pub what: String,
    /// Its size in bytes.
    pub bytes: usize,
}

/// Collects rows into chunks.
#[derive(Debug, Default)]
pub struct RowChunker {
    bytes: Vec<u8>,
}

impl RowChunker {
    /// Adds a row. Returns the previous chunk once it is full.
    ///
    /// # Errors
    /// The row alone exceeds the size of a chunk.
    pub fn add(&mut self, row: &SnapshotRow<'_>) -> Result<Option<Vec<u8>>, RowTooLarge> {
        let begin = self.bytes.len();
        match row {
            SnapshotRow::Session(session) => {
                self.bytes.push(RowKind::Session.letter());
                session.write(&mut self.bytes);
            }
            SnapshotRow::Acl(acl) => {
                self.bytes.push(RowKind::Acl.letter());
                acl.write(&mut self.bytes);
            }
            SnapshotRow::Node(node) => {
                self.bytes.push(RowKind::Node.letter());
                node.write(&mut self.bytes);
            }
        }
        let what = || match row {
            SnapshotRow::Node(node) => format!("the znode {}", node.path),
            SnapshotRow::Acl(acl) => format!("the ACL {}", acl.key),
            SnapshotRow::Session(session) => format!("the session {:#x}", session.id),
        };
        self.cut(begin, what)
    }

    /// Ends the chunk before the row added at `begin` if it is full.
    fn cut(
        &mut self,
        begin: usize,
        what: impl Fn() -> String,
    ) -> Result<Option<Vec<u8>>, RowTooLarge> {
        let length = self.bytes.len() - begin;
        if length > ZK_CHUNK_BYTES_MAX {
            self.bytes.truncate(begin);
            return Err(RowTooLarge { what: what(), bytes: length });
        }
        if self.bytes.len() <= ZK_CHUNK_BYTES || begin == 0 {
            return Ok(None);
        }
        // The row does not fit any more and starts the next chunk.
        let mut next = Vec::with_capacity(ZK_CHUNK_BYTES + 1024);
        next.extend_from_slice(&self.bytes[begin..]);
        self.bytes.truncate(begin);
        Ok(Some(std::mem::replace(&mut self.bytes, next)))
    }

    /// The last chunk, if any rows are left.
    pub fn finish(self) -> Option<Vec<u8>> {
        Some(self.bytes).filter(|bytes| !bytes.is_empty())
    }
}

/// Encoded rows, with optional free space before them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowChunk {
    bytes: Vec<u8>,
    begin: usize,
}

impl RowChunk {
    /// The encoded rows.
    pub fn rows(&self) -> &[u8] {
        &self.bytes[self.begin..]
    }

    /// The buffer, and the offset at which the rows begin.
    pub fn into_parts(self) -> (Vec<u8>, usize) {
        (self.bytes, self.begin)
    }
}

impl From<RowChunk> for Bytes {
    fn from(chunk: RowChunk) -> Self {
        Self::from(chunk.bytes).slice(chunk.begin..)
    }
}

impl From<&[u8]> for RowChunk {
    fn from(rows: &[u8]) -> Self {
        let mut bytes = Vec::with_capacity(HEADER_RESERVE_BYTES + rows.len());
        bytes.resize(HEADER_RESERVE_BYTES, 0);
        bytes.extend_from_slice(rows);
        Self { bytes, begin: HEADER_RESERVE_BYTES }
    }
}

/// Encodes rows received from an observer as a chunk.
///
/// # Errors
/// A single row exceeds the size of a chunk.
pub fn chunk_of(rows: RowBuffer) -> Result<RowChunk, RowTooLarge> {
    let bytes = rows.len_bytes();
    if bytes > ZK_CHUNK_BYTES_MAX {
        let what = match rows.iter().next().map(|(kind, row)| kind.read(row)) {
            Some(Ok(SnapshotRow::Node(node))) => format!("the znode {}", node.path),
            _ => "a row".to_owned(),
        };
        return Err(RowTooLarge { what, bytes });
    }
    Ok(RowChunk { bytes: rows.into_bytes_with_reserve(), begin: HEADER_RESERVE_BYTES })
}

/// Znodes that every server has before its first transaction.
pub const INITIAL_NODES: [&str; 4] = ["", "/zookeeper", "/zookeeper/quota", CONFIG];

/// The rows that every server has before its first transaction.
pub fn initial_rows() -> Vec<SnapshotRow<'static>> {
    let key = 1;
    let readable = AclRow { key, acl: vec![Acl { perms: PERM_READ, ..Acl::open() }] };
    let nodes = INITIAL_NODES.into_iter().map(|path| {
        let acl = if path == CONFIG { key } else { OPEN_ACL_KEY };
        SnapshotRow::Node(NodeRow { path, data: Some(&[]), acl, stat: StatPersisted::default() })
    });
    std::iter::once(SnapshotRow::Acl(readable)).chain(nodes).collect()
}

/// The initial rows as a chunk.
pub fn initial_chunk() -> Vec<u8> {
    let mut chunks = RowChunker::default();
    for row in initial_rows() {
        // The rows are small: they can't fail or fill a chunk.
        let _ = chunks.add(&row);
    }
    chunks.finish().unwrap_or_default()
}

/// Groups transactions into chunks for an import.
#[derive(Debug, Default)]
pub struct TransactionChunker {
    bytes: Vec<u8>,
}

impl TransactionChunker {
    /// Adds a transaction. Returns the chunk once it is full.
    ///
    /// # Errors
    /// The transaction alone exceeds the size of a chunk.
    pub fn add(&mut self, zxid: i64, transaction: &[u8]) -> Result<Option<Vec<u8>>, RowTooLarge> {
        let bytes = transaction.len() + 4;
        if bytes > ZK_CHUNK_BYTES_MAX {
            return Err(RowTooLarge { what: describe(zxid, transaction), bytes });
        }
        let full = if self.bytes.len() + bytes > ZK_CHUNK_BYTES { self.take() } else { None };
        Some(transaction).write(&mut self.bytes);
        Ok(full)
    }

    /// The transactions collected so far, if any.
    pub fn take(&mut self) -> Option<Vec<u8>> {
        Some(std::mem::take(&mut self.bytes)).filter(|bytes| !bytes.is_empty())
    }

    /// Bytes collected so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Whether nothing is collected.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jute::rows::RowKind;
    use crate::jute::txn::{SetDataTxn, Transaction, Txn, TxnHeader};

    fn row<'a>(path: &'a str, data: &'a [u8]) -> SnapshotRow<'a> {
        SnapshotRow::Node(NodeRow {
            path,
            data: Some(data),
            acl: -1,
            stat: StatPersisted::default(),
        })
    }

    #[test]
    fn batches_hold_all_rows_in_order_and_none_is_too_long() {
        let sizes = [10, 400_000, 200_000, 1_000_000, 5, 5, 520_000, 100];
        let mut chunks = RowChunker::default();
        let mut collected = Vec::new();
        let data: Vec<Vec<u8>> = sizes.iter().map(|size| vec![7; *size]).collect();
        for data in &data {
            collected.extend(chunks.add(&row("/a", data)).unwrap());
        }
        collected.extend(chunks.finish());
        let all: usize = collected.iter().map(Vec::len).sum();
        let overhead = row_bytes();
        assert_eq!(all, sizes.iter().sum::<usize>() + sizes.len() * overhead);
        // A row that exceeds the chunk size gets a chunk of its own.
        assert_eq!(collected.len(), 4);
        assert!(
            collected.iter().all(|chunk| chunk.len() <= ZK_CHUNK_BYTES || chunk.len() > 1_000_000)
        );
    }

    fn row_bytes() -> usize {
        let mut chunks = RowChunker::default();
        chunks.add(&row("/a", b"")).unwrap();
        chunks.finish().unwrap().len()
    }

    #[test]
    fn what_no_batch_can_hold_is_named() {
        let mut chunks = RowChunker::default();
        let data = vec![0; ZK_CHUNK_BYTES_MAX];
        let error = chunks.add(&row("/big", &data)).unwrap_err();
        assert!(error.to_string().contains("the znode /big"), "{error}");
        assert_eq!(chunks.finish(), None);
        let set = SetDataTxn { path: "/a/b", data: Some(&data), version: 1 };
        let header = TxnHeader { client_id: 1, cxid: 1, zxid: 0x1f, time: 1, op: 5 };
        let transaction = Transaction { header, txn: Txn::SetData(set), digest: None }.to_bytes();
        let error = TransactionChunker::default().add(0x1f, &transaction).unwrap_err();
        assert!(error.to_string().contains("0x1f (node \"/a/b\")"), "{error}");
    }

    #[test]
    fn a_row_of_an_observer_that_no_batch_can_hold_is_named() {
        let rows = |data: &[u8]| {
            let acl = -1;
            let stat = StatPersisted::default();
            let mut rows = RowBuffer::with_capacity(0);
            let row = NodeRow { path: "/big", data: Some(data), acl, stat };
            rows.push(RowKind::Node, &row.to_bytes());
            rows
        };
        let mut chunks = RowChunker::default();
        chunks.add(&row("/big", b"data")).unwrap();
        assert_eq!(chunk_of(rows(b"data")).unwrap().rows(), chunks.finish().unwrap());
        let error = chunk_of(rows(&vec![0; ZK_CHUNK_BYTES_MAX])).unwrap_err();
        assert!(error.to_string().contains("the znode /big"), "{error}");
    }

    #[test]
    fn transactions_come_in_batches() {
        let mut collected = TransactionChunker::default();
        assert_eq!(collected.add(1, &[1; 300_000]).unwrap(), None);
        assert_eq!(collected.add(2, &[2; 300_000]).unwrap().unwrap().len(), 300_004);
        assert_eq!((collected.len(), collected.is_empty()), (300_004, false));
        assert_eq!(collected.take().unwrap()[4..], [2; 300_000]);
        assert_eq!(collected.take(), None);
    }
}
