//! Events of an observer: the snapshot, transactions, and the leader's heartbeats.

use crate::jute::rows::RowBuffer;

/// The events of an observer, in this order: [`Self::Snapshot`] with its rows, [`Self::Diff`] or
/// [`Self::Truncate`]; transactions; [`Self::UpToDate`]; then transactions until it stops.
/// [`Self::Heartbeat`] can come between any of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The whole tree follows, and replaces what the observer had.
    Snapshot {
        /// The leader's last transaction.
        zxid: i64,
    },
    /// Rows of the tree, in the order of [`crate::jute::rows`]: at most
    /// [`crate::limits::ZK_CHUNK_BYTES`], or a single row.
    Rows(RowBuffer),
    /// The end of the tree.
    SnapshotEnd {
        /// The last transaction that is completely included. Later ones may be included in part.
        zxid: i64,
    },
    /// Only the missing transactions follow.
    Diff,
    /// The leader lacks transactions that the observer has: it has lost committed ones, or this is
    /// another ensemble. An operator has to decide how to continue.
    Truncate {
        /// The leader's last transaction.
        zxid: i64,
    },
    /// A committed transaction. There are no gaps and no duplicates.
    Transaction {
        /// Its zxid.
        zxid: i64,
        /// Its bytes, for [`crate::jute::txn::Transaction`].
        bytes: Vec<u8>,
    },
    /// Everything written during the snapshot has arrived: from now on the tree is exact.
    UpToDate {
        /// The leader's epoch.
        epoch: i64,
    },
    /// A heartbeat with the leader's progress.
    Heartbeat {
        /// The last proposed transaction; its counter is 0 if the epoch has none yet.
        zxid: i64,
    },
}
