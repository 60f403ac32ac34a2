//! Tracks open connections, and drains them when the proxy stops.
//!
//! The next process starts only when this one has ended, so a proxy that stopped accepting first
//! would be down for as long as its slowest connection lasts. It therefore continues to accept, and
//! pauses only once all open connections are so new that they are likely to end at once.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, sleep};

/// The longest pause in accepting, and the age up to which a connection counts as new.
const PAUSE: Duration = Duration::from_secs(1);
/// The least time between two pauses, in which the connections that have waited are accepted.
const PAUSE_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The start of each open connection, with a number that makes it unique.
type OpenConns = Arc<Mutex<BTreeSet<(Instant, u64)>>>;

/// The open connections of clients.
#[derive(Debug, Default)]
pub(super) struct ConnTracker {
    open: OpenConns,
    next: AtomicU64,
    /// Listeners read it while they accept, and a pause holds it for writing.
    accepting: RwLock<()>,
    is_draining: AtomicBool,
}

/// Counts a connection as open until dropped.
#[derive(Debug)]
pub(super) struct TrackedConn {
    open: OpenConns,
    key: (Instant, u64),
}

impl Drop for TrackedConn {
    fn drop(&mut self) {
        self.open.lock().remove(&self.key);
    }
}

impl ConnTracker {
    pub(super) fn len(&self) -> usize {
        self.open.lock().len()
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining.load(Relaxed)
    }

    pub(super) fn track(&self) -> TrackedConn {
        let key = (Instant::now(), self.next.fetch_add(1, Relaxed));
        self.open.lock().insert(key);
        TrackedConn { open: self.open.clone(), key }
    }

    /// Spawns a task that counts as a connection.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let tracked = self.track();
        tokio::spawn(async move {
            task.await;
            drop(tracked);
        });
    }

    /// Polls `accept` only outside of pauses, and no pause begins during a poll. So a drain sees every
    /// connection that `accept` tracks.
    pub(super) async fn unless_paused<T>(&self, accept: impl Future<Output = T>) -> T {
        let accepting = &self.accepting;
        let mut accept = pin!(accept);
        loop {
            let polled = poll_fn(|cx| match accepting.try_read() {
                Ok(_guard) => accept.as_mut().poll(cx).map(Some),
                Err(_) => Poll::Ready(None),
            });
            if let Some(accepted) = polled.await {
                return accepted;
            }
            drop(accepting.read().await);
        }
    }

    /// Returns once no connection is open, or after `timeout`; from then on, nothing is accepted.
    /// Until `notice` has passed, there is no pause. `set_paused` is called when one begins or ends.
    pub(super) async fn drain(
        &self,
        notice: Duration,
        timeout: Duration,
        set_paused: impl Fn(bool),
    ) {
        self.is_draining.store(true, Relaxed);
        let began = Instant::now();
        let deadline = began + timeout;
        let is_new = |(start, _): &(Instant, u64)| *start > began && start.elapsed() < PAUSE;
        let has_old = || self.open.lock().first().is_some_and(|oldest| !is_new(oldest));
        let has_new = || self.open.lock().last().is_some_and(is_new);
        sleep(notice.min(timeout)).await;
        loop {
            wait_while(has_old, deadline).await;
            let pause = self.accepting.write().await;
            set_paused(true);
            wait_while(has_new, Instant::now() + PAUSE).await;
            if self.len() == 0 || Instant::now() >= deadline {
                // The last pause never ends.
                std::mem::forget(pause);
                return;
            }
            drop(pause);
            set_paused(false);
            sleep(PAUSE_INTERVAL).await;
        }
    }
}

async fn wait_while(condition: impl Fn() -> bool, deadline: Instant) {
    while Instant::now() < deadline && condition() {
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Drains with connections that last from one millisecond to another. Returns the times at
    /// which pauses began and ended, and the end of the drain, in tenths of a second.
    async fn pauses(notice: Duration, connections: &[[u64; 2]]) -> Vec<u128> {
        let tracker = Arc::new(ConnTracker::default());
        for &[start, end] in connections {
            let tracker = tracker.clone();
            let earlier = (start == 0).then(|| tracker.track());
            tokio::spawn(async move {
                sleep(Duration::from_millis(start)).await;
                let _tracked = earlier.unwrap_or_else(|| tracker.track());
                sleep(Duration::from_millis(end - start)).await;
            });
        }
        let began = Instant::now();
        let times = Mutex::new(Vec::new());
        let record = || times.lock().push(began.elapsed().as_millis() / 100);
        tracker.drain(notice, TIMEOUT, |_| record()).await;
        record();
        let accepting = tracker.unless_paused(std::future::ready(()));
        assert!(tokio::time::timeout(TIMEOUT, accepting).await.is_err());
        times.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn no_connection_pauses_accepting_for_more_than_a_second() {
        let at_once = Duration::ZERO;
        assert_eq!(pauses(at_once, &[]).await, [0, 0]);
        assert_eq!(pauses(Duration::from_secs(6), &[]).await, [60, 60]);
        // A WebSocket, and a request that begins just before the timeout.
        assert_eq!(pauses(at_once, &[[0, 99_000], [19_900, 20_300]]).await, [200, 203]);
        // A slow request begins just before the last earlier one ends.
        assert_eq!(pauses(at_once, &[[0, 3000], [2900, 8000]]).await, [30, 39, 80, 80]);
    }
}
