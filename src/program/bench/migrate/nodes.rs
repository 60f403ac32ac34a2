//! The tree to measure with: as many parents as needed, with a thousand znodes below each.

use crate::jute::StatPersisted;
use crate::jute::file::{NodeRow, OPEN_ACL_KEY};
use crate::jute::rows::SnapshotRow;
use orch_migrate::zookeeper::chunks::{INITIAL_NODES, RowChunker, RowTooLarge};

const ZNODES_PER_PARENT: usize = 1000;
/// Creation time of all znodes, in 2023.
const CREATED_AT: i64 = 1_700_000_000_000;

/// Describes the tree.
#[derive(Debug, Clone)]
pub(crate) struct TreeLayout {
    /// The common ancestor of all znodes.
    pub(super) top: String,
    /// Number of znodes with data; parents are not included.
    pub(super) count: usize,
    /// The data of each znode.
    pub(super) value: Vec<u8>,
}

impl TreeLayout {
    pub(crate) fn new(top: String, count: usize, value_bytes: usize) -> Self {
        Self { top, count, value: vec![0x5a; value_bytes] }
    }

    /// Number of parents, without the topmost znode.
    pub(super) fn parents(&self) -> usize {
        self.count.div_ceil(ZNODES_PER_PARENT)
    }

    pub(super) fn parent(&self, number: usize) -> String {
        format!("{}/d{number:05}", self.top)
    }

    /// Path of a znode with data.
    pub(super) fn path(&self, number: usize) -> String {
        format!("{}/d{:05}/n{number:08}", self.top, number / ZNODES_PER_PARENT)
    }

    /// Total number of znodes on a server with only this tree.
    pub(crate) fn total(&self) -> usize {
        INITIAL_NODES.len() + 1 + self.parents() + self.count
    }

    /// Path and data of any znode; parents come first.
    fn at(&self, place: usize) -> (String, &[u8]) {
        let Some(place) = place.checked_sub(INITIAL_NODES.len()) else {
            return (INITIAL_NODES[place].to_owned(), &[]);
        };
        match place.checked_sub(1 + self.parents()) {
            Some(number) => (self.path(number), &self.value),
            None if place == 0 => (self.top.clone(), &[]),
            None => (self.parent(place - 1), &[]),
        }
    }

    /// Passes a range of rows to `put`, as in a snapshot at transaction `zxid`.
    pub(super) fn rows<E>(
        &self,
        places: std::ops::Range<usize>,
        zxid: i64,
        mut put: impl FnMut(NodeRow<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let made = StatPersisted {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: CREATED_AT,
            mtime: CREATED_AT,
            ..StatPersisted::default()
        };
        for place in places {
            let (path, data) = self.at(place);
            let stat = if place < INITIAL_NODES.len() { StatPersisted::default() } else { made };
            put(NodeRow { path: &path, data: Some(data), acl: OPEN_ACL_KEY, stat })?;
        }
        Ok(())
    }

    /// Passes all rows to `put` in chunks for an import. Returns the total size of paths and data.
    pub(crate) fn chunks<E: From<RowTooLarge>>(
        &self,
        zxid: i64,
        mut put: impl FnMut(Vec<u8>) -> Result<(), E>,
    ) -> Result<usize, E> {
        let mut chunks = RowChunker::default();
        let mut bytes = 0;
        self.rows(0..self.total(), zxid, |row| {
            bytes += row.path.len() + row.data.map_or(0, <[u8]>::len);
            match chunks.add(&SnapshotRow::Node(row))? {
                Some(chunk) => put(chunk),
                None => Ok(()),
            }
        })?;
        if let Some(chunk) = chunks.finish() {
            put(chunk)?;
        }
        Ok(bytes)
    }
}
