//! Joins an ensemble as an observer: a server that receives all committed transactions, without a
//! vote and without clients. The ensemble's configuration does not have to list it.
//!
//! [`find_leader`] finds the leader, [`join`] connects to it, and [`Observer::next`] returns what
//! it sends: the whole tree or the missing transactions, then each transaction as it is committed.
//! `learner` is the task behind it, which acknowledges the leader's messages.
//!
//! The leader's pings carry the ensemble's last zxid, even when its client ports are closed for a
//! cutover.

mod config;
mod error;
mod event;
mod learner;
mod leader;
mod stream;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

pub use self::config::{EnsembleServer, read_config};
pub use self::error::{ObserverError, ObserverStage};
pub use self::event::Event;
pub use self::leader::{EnsembleLeader, FindError, QUORUM_PORT, ServerResponse, find_leader};
use self::learner::Learner;
use crate::limits::{ZK_JOIN_TIMEOUT_MS, ZK_OBSERVED_EVENTS_MAX};
use crate::net::SharedNet;

/// Server IDs of orch's observers: one for each purpose, and none that a ZooKeeper server has.
///
/// Leaders count by ID alone which servers are in sync. An observer with the ID of a voting server
/// would stand in for it, and a leader without a majority would not step down.
pub mod ids {
    /// Follows an ensemble during a migration.
    pub const FOLLOWING: i64 = 1_000_250;
    /// Makes the reference copy with which the migration's copy is compared.
    pub const COMPARING: i64 = 1_000_251;
    /// Tests whether an observer is accepted.
    pub const PROBING: i64 = 1_000_252;
    /// Copies an ensemble once.
    pub const IMPORTING: i64 = 1_000_253;
    /// Makes the reference copy for a one-time import.
    pub const COMPARING_IMPORT: i64 = 1_000_254;
    /// Measures how fast an ensemble sends its tree.
    pub const MEASURING: i64 = 1_000_255;
}

/// Options of an observer.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// One of [`ids`]; no other observer may use it at the same time.
    pub server_id: i64,
    /// The last transaction that the observer has; none: it needs the whole tree.
    pub last_zxid: Option<i64>,
    /// Timeout of each response while joining.
    pub wait: Duration,
}

impl Default for Options {
    fn default() -> Self {
        let wait = Duration::from_millis(ZK_JOIN_TIMEOUT_MS);
        Self { server_id: ids::FOLLOWING, last_zxid: None, wait }
    }
}

/// An event with its share of the buffer.
type BufferedEvent = (Event, OwnedSemaphorePermit);

/// An observer of an ensemble; leaves it when dropped.
#[derive(Debug)]
pub struct Observer {
    address: String,
    epoch: i64,
    events: mpsc::Receiver<Result<BufferedEvent, ObserverError>>,
    _task: AbortOnDropHandle<()>,
}

/// Joins through the leader at `address` (`host:port` of its quorum port).
///
/// # Errors
/// If the server can't be reached, is not a leader, or refuses.
pub async fn join(
    net: &SharedNet,
    address: &str,
    options: &Options,
) -> Result<Observer, ObserverError> {
    let stream = net.connect(address.to_owned(), options.wait).await;
    let stream =
        stream.map_err(|source| ObserverError::Connect { address: address.to_owned(), source })?;
    let (sender, events) = mpsc::channel(ZK_OBSERVED_EVENTS_MAX);
    let buffer_permits = Arc::new(Semaphore::new(learner::BUFFER_PERMITS));
    let (learner, epoch) = Learner::join(stream, address, options, sender, buffer_permits).await?;
    let task = AbortOnDropHandle::new(tokio::spawn(learner.run()));
    Ok(Observer { address: address.to_owned(), epoch, events, _task: task })
}

impl Observer {
    /// The address of the leader's quorum port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The leader's epoch.
    pub fn epoch(&self) -> i64 {
        self.epoch
    }

    /// The next event. Reads ahead up to [`crate::limits::ZK_OBSERVED_BYTES_MAX`]. The leader drops
    /// an observer that is slower for longer than the ensemble's `syncLimit`.
    ///
    /// # Errors
    /// Why the observer has stopped; to continue, join again.
    pub async fn next(&mut self) -> Result<Event, ObserverError> {
        match self.events.recv().await {
            Some(Ok((event, _permit))) => Ok(event),
            Some(Err(error)) => Err(error),
            None => Err(ObserverError::Ended),
        }
    }
}

#[cfg(test)]
mod tests;
