//! Bounded, cancellable work on [`Offload`]: a queue admits a fixed number at a time, and work whose
//! caller is gone is asked to end.
//!
//! A timeout is the caller's: it drops the future, like a client that disconnects. Never reads a
//! clock, so that a simulation stays deterministic.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::Offload;

/// Whether the result of some work is still wanted. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Cancellation(Arc<AtomicBool>);

/// The result of the work is no longer wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cancelled")]
pub struct Cancelled;

impl Cancellation {
    /// Asks the work to end.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Cheap enough for each round of a loop.
    ///
    /// # Errors
    /// The work should end.
    pub fn check(&self) -> Result<(), Cancelled> {
        if self.0.load(Ordering::Relaxed) { Err(Cancelled) } else { Ok(()) }
    }
}

#[derive(Default)]
struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// Admits a fixed number of computations at a time, in the order of arrival. Clones share it.
#[derive(Debug, Clone)]
pub struct WorkQueue {
    permits: Arc<Semaphore>,
    offload: Offload,
}

impl WorkQueue {
    /// For `max` computations at a time.
    pub fn new(offload: Offload, max: usize) -> Self {
        Self { permits: Arc::new(Semaphore::new(max)), offload }
    }

    /// Waits for a turn, without a thread.
    pub async fn enter(&self) -> Permit {
        // The semaphore is never closed.
        let held = self.permits.clone().acquire_owned().await.ok();
        Permit { _held: held, offload: self.offload }
    }
}

/// A turn in a [`WorkQueue`]. It lasts until the work has ended, also if its caller is gone before.
#[derive(Debug)]
pub struct Permit {
    _held: Option<OwnedSemaphorePermit>,
    offload: Offload,
}

impl Permit {
    /// Runs `work`, which is cancelled when the future is dropped.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Cancellation) -> T + Send + 'static,
    ) -> io::Result<T> {
        let guard = CancelOnDrop::default();
        let offload = self.offload;
        let cancellation = guard.0.clone();
        let work = move || {
            let _permit = self;
            work(&cancellation)
        };
        offload.run(work).await
    }

    /// Like [`run`](Self::run), for work that also waits for other tasks. Once it is cancelled, it
    /// is dropped where it next waits.
    ///
    /// # Errors
    /// It panicked, or the process is stopping.
    pub async fn run_async<F>(self, work: impl FnOnce(Cancellation) -> F) -> io::Result<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let guard = CancelOnDrop::default();
        let (_waiting, gone) = oneshot::channel::<()>();
        let offload = self.offload;
        let work = Box::pin(work(guard.0.clone()));
        let done = offload.spawn(async move {
            let _permit = self;
            tokio::select! {
                biased;
                _ = gone => Err(io::Error::other(Cancelled)),
                done = work => Ok(done),
            }
        });
        done.await.map_err(io::Error::other)?
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn work_is_cancelled_with_its_caller_and_keeps_its_turn_until_it_ends() {
        let queue = WorkQueue::new(Offload::Threads, 1);
        let (begin, begun) = oneshot::channel();
        let (notice, noticed) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        let caller = tokio::spawn(queue.enter().await.run(move |cancellation| {
            begin.send(cancellation.check()).unwrap();
            while cancellation.check().is_ok() {
                std::thread::yield_now();
            }
            notice.send(()).unwrap();
            let _ = ended.blocking_recv();
        }));
        assert_eq!(begun.await.unwrap(), Ok(()));
        caller.abort();
        noticed.await.unwrap();
        assert!(queue.enter().now_or_never().is_none());
        drop(end);
        assert_eq!(queue.enter().await.run(|_| 7).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn work_that_waits_is_dropped_with_its_caller() {
        for offload in [Offload::Threads, Offload::Inline] {
            let queue = WorkQueue::new(offload, 1);
            let (begin, begun) = oneshot::channel();
            let caller = tokio::spawn(queue.enter().await.run_async(|cancellation| async move {
                begin.send((cancellation, std::thread::current().id())).unwrap();
                std::future::pending::<()>().await;
            }));
            let (cancellation, thread) = begun.await.unwrap();
            assert_eq!(thread == std::thread::current().id(), offload == Offload::Inline);
            assert!(queue.enter().now_or_never().is_none());
            caller.abort();
            queue.enter().await;
            assert_eq!(cancellation.check(), Err(Cancelled));
        }
    }

    #[tokio::test]
    async fn a_panic_is_an_error_and_frees_the_turn() {
        let queue = WorkQueue::new(Offload::Threads, 1);
        assert!(queue.enter().await.run(|_| panic!("on purpose")).await.is_err());
        assert!(queue.enter().now_or_never().is_some());
    }
}
