//! Runs the expensive parts of requests off the threads that serve requests. Each kind of work has a
//! queue of its own, so that a flood of one kind delays no other.

use std::io;
use std::time::Duration;

use crate::control::Problem;
use crate::env::Offload;
use crate::env::work::{Cancellation, Cancelled, Permit, WorkQueue};
use crate::limits::{
    API_BACKUP_WORKERS_MAX, API_DOWNLOADS_MAX, API_DRY_RUNS_MAX, API_LARGE_BODY_BYTES,
    API_LISTS_MAX, API_PARSES_MAX, API_QUEUE_TIMEOUT_MS, API_READ_TIMEOUT_MS, API_SMALL_BODY_BYTES,
    API_SMALL_PARSES_MAX, AUDIT_SEARCHES_MAX, QUERIES_MAX, REPORTS_AT_ONCE_MAX, SOURCE_DIFFS_MAX,
};

/// Timeout of an expensive read, including the time in the queue.
pub const READ_TIMEOUT: Duration = Duration::from_millis(API_READ_TIMEOUT_MS);
const QUEUE_TIMEOUT: Duration = Duration::from_millis(API_QUEUE_TIMEOUT_MS);

/// The work queues of one server.
#[derive(Debug)]
pub struct WorkQueues {
    /// For small, medium and large bodies.
    bodies: [WorkQueue; 3],
    lists: WorkQueue,
    downloads: WorkQueue,
    backup_workers: WorkQueue,
    /// Plans, policy tests and searches for moves.
    pub dry_runs: WorkQueue,
    pub audit_searches: WorkQueue,
    /// Reads and checks of commits.
    pub commits: WorkQueue,
    /// Diffs of sources, including their fetches.
    pub source_diffs: WorkQueue,
    /// PromQL queries of clients.
    pub queries: WorkQueue,
    /// orch's own queries of the metrics store.
    pub reports: WorkQueue,
}

impl WorkQueues {
    pub fn new(offload: Offload) -> Self {
        let queue = |max| WorkQueue::new(offload, max);
        Self {
            bodies: [API_SMALL_PARSES_MAX, API_PARSES_MAX, API_PARSES_MAX].map(queue),
            lists: queue(API_LISTS_MAX),
            downloads: queue(API_DOWNLOADS_MAX),
            backup_workers: queue(API_BACKUP_WORKERS_MAX),
            dry_runs: queue(API_DRY_RUNS_MAX),
            audit_searches: queue(AUDIT_SEARCHES_MAX),
            commits: queue(SOURCE_DIFFS_MAX),
            source_diffs: queue(SOURCE_DIFFS_MAX),
            queries: queue(QUERIES_MAX),
            reports: queue(REPORTS_AT_ONCE_MAX),
        }
    }

    /// Parses or checks an input of this many bytes. Waits only for inputs of similar size.
    pub async fn parse<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let size =
            usize::from(bytes > API_SMALL_BODY_BYTES) + usize::from(bytes > API_LARGE_BODY_BYTES);
        let permit = acquire(&self.bodies[size], "request bodies of this size").await?;
        permit.run(|_| work()).await.map_err(panicked)
    }

    /// Builds a list or a view of the state.
    pub async fn list<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        acquire(&self.lists, "reads").await?.run(|_| work()).await.map_err(panicked)
    }

    /// A permit for a response that occupies a thread while it is sent.
    pub async fn download(&self) -> Result<Permit, Problem> {
        acquire(&self.downloads, "downloads").await
    }

    /// A permit for a child process that opens a repository.
    pub async fn backup_worker(&self) -> Result<Permit, Problem> {
        acquire(&self.backup_workers, "requests for backups").await
    }
}

async fn acquire(queue: &WorkQueue, others: &str) -> Result<Permit, Problem> {
    tokio::time::timeout(QUEUE_TIMEOUT, queue.enter()).await.map_err(|_| {
        let seconds = QUEUE_TIMEOUT.as_secs();
        let detail = format!(
            "timed out after {seconds}s waiting for other {others}; retry, or try another server"
        );
        Problem::unavailable("throttled", detail)
    })
}

/// Runs an expensive read, which is cancelled at its timeout and when its client disconnects. `name`
/// and `remedy` are for the message of the timeout.
pub async fn read<T: Send + 'static>(
    queue: &WorkQueue,
    (name, remedy): (&str, &str),
    work: impl FnOnce(&Cancellation) -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let done = tokio::time::timeout(READ_TIMEOUT, async { queue.enter().await.run(work).await });
    done.await.map_err(|_| timed_out(name, remedy))?.map_err(panicked)?
}

/// The error of a read that has reached [`READ_TIMEOUT`].
pub fn timed_out(name: &str, remedy: &str) -> Problem {
    let seconds = READ_TIMEOUT.as_secs();
    Problem::unavailable("timeout", format!("{name} timed out after {seconds}s; {remedy}"))
}

pub fn panicked(_: io::Error) -> Problem {
    Problem::internal("internal error; see the server's log")
}

impl From<Cancelled> for Problem {
    fn from(_: Cancelled) -> Self {
        Self::unavailable("timeout", "the request was cancelled")
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_body_waits_only_for_those_of_its_size_and_not_forever() {
        let work = WorkQueues::new(Offload::Inline);
        let mut held = Vec::new();
        for _ in 0..API_PARSES_MAX {
            held.push(work.bodies[2].enter().await);
        }
        let is_parsed = |bytes| work.parse(bytes, || ()).now_or_never().is_some();
        assert!(is_parsed(API_LARGE_BODY_BYTES) && !is_parsed(API_LARGE_BODY_BYTES + 1));
        for _ in 0..API_PARSES_MAX {
            held.push(work.bodies[1].enter().await);
        }
        assert!(is_parsed(API_SMALL_BODY_BYTES) && !is_parsed(API_SMALL_BODY_BYTES + 1));
        assert_eq!(work.parse(usize::MAX, || ()).await.unwrap_err().code, "throttled");
        held.clear();
        assert!(is_parsed(usize::MAX));
    }

    #[tokio::test(start_paused = true)]
    async fn a_read_is_cancelled_at_its_timeout() {
        let queue = WorkQueue::new(Offload::Threads, 1);
        let mut read = Box::pin(read(&queue, ("the plan", "retry"), |cancellation| {
            loop {
                cancellation.check()?;
                std::thread::yield_now();
            }
        }));
        assert!((&mut read).now_or_never().is_none());
        tokio::time::advance(READ_TIMEOUT).await;
        let outcome: Result<(), Problem> = read.await;
        assert_eq!(outcome.unwrap_err().detail, "the plan timed out after 30s; retry");
        // Free again only once the loop has ended.
        queue.enter().await;
    }
}
