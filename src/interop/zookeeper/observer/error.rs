//! Errors of an observer, with hints for the ensemble's configuration.

use std::fmt;
use std::io;
use std::time::Duration;

use crate::jute::codec;
use crate::jute::rows::RowError;

/// The stage at which an error occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObserverStage {
    /// While joining the ensemble.
    Joining,
    /// While waiting for the leader's choice of snapshot or transactions.
    Syncing,
    /// While receiving the snapshot.
    Snapshot,
    /// While receiving transactions.
    Following,
}

impl fmt::Display for ObserverStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "while orch joined as an observer",
            Self::Syncing => "before it sent any data",
            Self::Snapshot => "during the snapshot",
            Self::Following => "while orch followed its transactions",
        })
    }
}

/// Why an observer can't join or continue.
#[derive(Debug, thiserror::Error)]
pub enum ObserverError {
    /// No connection.
    #[error("{address}: {source}{}", connect_hint(source))]
    Connect {
        /// The server's address.
        address: String,
        source: io::Error,
    },
    /// Nothing was received for too long.
    #[error("{address}: no data for {} ms {during}{}", wait.as_millis(), hint(*during))]
    Timeout {
        /// The server's address.
        address: String,
        /// The stage.
        during: ObserverStage,
        /// The time waited.
        wait: Duration,
    },
    /// The server closed the connection.
    #[error("{address} closed the connection {during}{}", hint(*during))]
    Closed {
        /// The server's address.
        address: String,
        /// The stage.
        during: ObserverStage,
    },
    /// The connection was lost.
    #[error("{address}: connection lost {during}: {source}")]
    Broken {
        /// The server's address.
        address: String,
        /// The stage.
        during: ObserverStage,
        source: io::Error,
    },
    /// The server responded with TLS, as a proxy in front of it may.
    #[error(
        "{address} uses TLS, which orch does not support: with sslQuorum=true in its zoo.cfg, set \
         portUnification=true there during the migration, \
         or copy from the data directory or the client port (zk://…)"
    )]
    Tls {
        /// The server's address.
        address: String,
    },
    /// A message that no ZooKeeper leader sends.
    #[error("{address}: got {what} {during}: not the quorum port of ZooKeeper 3.4 or later")]
    UnexpectedMessage {
        /// The server's address.
        address: String,
        /// The stage.
        during: ObserverStage,
        /// The message.
        what: String,
    },
    /// A message can't be decoded.
    #[error("{address}: invalid message {during}: {error}")]
    Message {
        /// The server's address.
        address: String,
        /// The stage.
        during: ObserverStage,
        error: codec::Error,
    },
    /// A row of the tree is not valid.
    #[error("{address}: invalid data in {place} of the snapshot: {error}")]
    Row {
        /// The server's address.
        address: String,
        /// The table.
        place: &'static str,
        error: RowError,
    },
    /// The tree is not followed by the end of the snapshot.
    #[error("{address}: the snapshot has no valid end")]
    SnapshotEnd {
        /// The server's address.
        address: String,
    },
    /// A commit does not belong to the oldest proposal.
    #[error("{address}: got the commit of {committed:#x}, expected {}", proposal(*.proposed))]
    Commit {
        /// The server's address.
        address: String,
        /// The committed transaction.
        committed: i64,
        /// The oldest proposal.
        proposed: Option<i64>,
    },
    /// Uncommitted proposals exceed the limit.
    #[error("{address}: more than {max} bytes of uncommitted proposals")]
    TooMuchProposed {
        /// The server's address.
        address: String,
        /// The limit.
        max: usize,
    },
    /// Transactions are missing.
    #[error("{address}: the transactions between {after:#x} and {found:#x} are missing")]
    Gap {
        /// The server's address.
        address: String,
        /// The last transaction before the gap.
        after: i64,
        /// The next transaction after the gap.
        found: i64,
    },
    /// The observer has stopped, with an error that was already returned.
    #[error("the observer has stopped")]
    Ended,
}

fn connect_hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::ConnectionRefused => {
            "; only the leader of an ensemble listens on its quorum port (2888 by default), and a \
             standalone server has none"
        }
        io::ErrorKind::TimedOut => "; check the firewalls",
        _ => "",
    }
}

fn hint(during: ObserverStage) -> &'static str {
    match during {
        ObserverStage::Joining => {
            "; look into its zoo.cfg: with sslQuorum=true, set portUnification=true during the \
             migration, and with quorum.auth.serverRequireSasl=true, set that to false; otherwise \
             it has no quorum, or this is another port; if you can't change that, copy from the \
             data directory or the client port (zk://…)"
        }
        ObserverStage::Syncing => {
            "; it may be sending other snapshots (leader.maxConcurrentSnapSyncs) or have lost its \
             quorum; try again"
        }
        ObserverStage::Snapshot | ObserverStage::Following => "",
    }
}

fn proposal(proposed: Option<i64>) -> String {
    proposed.map_or_else(|| "nothing".to_owned(), |zxid| format!("{zxid:#x}"))
}
