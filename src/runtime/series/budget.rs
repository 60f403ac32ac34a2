//! The memory and the cancellation of one query, from its text to its encoded answer.
//!
//! Memory is reserved before it is allocated, at the query and at its server. Loops whose rounds are
//! not bounded by that memory call [`QueryBudget::check`] in each round.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::limits::{
    QUERIES_MEMORY_BYTES_MAX, QUERIES_RESERVED_BYTES, QUERY_MEMORY_BYTES_MAX, QUERY_NUMBERS_MAX,
    QUERY_SMALL_BYTES,
};
use crate::work::Cancellation;

/// Why a query does not continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    /// It needs too much memory.
    #[error(
        "the query needs more than {QUERY_NUMBERS_MAX} numbers, or {} MB of memory; ask for fewer \
         series, a shorter time or a larger step",
        QUERY_MEMORY_BYTES_MAX / 1_000_000
    )]
    Memory,
    /// Other queries use the memory that it needs.
    #[error("the memory for queries is in use by others; retry, or try another server")]
    Busy,
    /// One match of a regular expression could take minutes.
    #[error("a regular expression is too large for the length of its label; use a simpler one")]
    Pattern,
    /// It has timed out, or its client has disconnected.
    #[error("the query was cancelled")]
    Cancelled,
}

/// The memory of all queries of a server. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct QueryMemory(Arc<AtomicUsize>);

/// What one query may still use. Clones share it; the last one returns its memory to the server.
#[derive(Debug, Clone)]
pub struct QueryBudget(Arc<BudgetAccount>);

#[derive(Debug)]
struct BudgetAccount {
    server: QueryMemory,
    cancellation: Cancellation,
    max: usize,
    used: AtomicUsize,
    /// None: unlimited.
    checks_left: Option<AtomicUsize>,
}

impl Drop for BudgetAccount {
    fn drop(&mut self) {
        self.server.0.fetch_sub(*self.used.get_mut(), Relaxed);
    }
}

impl Default for QueryBudget {
    /// For a query that is alone in its process.
    fn default() -> Self {
        Self::new(&QueryMemory::default(), Cancellation::default())
    }
}

impl QueryBudget {
    /// For a query of a server.
    pub fn new(server: &QueryMemory, cancellation: Cancellation) -> Self {
        let server = server.clone();
        let max = QUERY_MEMORY_BYTES_MAX;
        let used = AtomicUsize::new(0);
        Self(Arc::new(BudgetAccount { server, cancellation, max, used, checks_left: None }))
    }

    /// With this much memory, and cancelled after this many checks instead of by a clock: for runs
    /// that have to be repeatable.
    pub fn fixed(bytes: usize, checks: usize) -> Self {
        Self(Arc::new(BudgetAccount {
            server: QueryMemory::default(),
            cancellation: Cancellation::default(),
            max: bytes,
            used: AtomicUsize::new(0),
            checks_left: Some(AtomicUsize::new(checks)),
        }))
    }

    /// Whether the query should continue.
    ///
    /// # Errors
    /// It was cancelled.
    pub fn check(&self) -> Result<(), BudgetError> {
        if self.0.checks_left.as_ref().is_some_and(|left| left.fetch_sub(1, Relaxed) == 0) {
            self.0.cancellation.cancel();
        }
        self.0.cancellation.check().map_err(|_| BudgetError::Cancelled)
    }

    /// Bytes that are reserved.
    pub fn used(&self) -> usize {
        self.0.used.load(Relaxed)
    }

    /// Reserves more memory.
    ///
    /// # Errors
    /// There is not enough, or the query was cancelled.
    pub fn reserve(&self, bytes: usize) -> Result<(), BudgetError> {
        self.check()?;
        let used = self.used().saturating_add(bytes);
        if used > self.0.max {
            return Err(BudgetError::Memory);
        }
        let reserved = if used > QUERY_SMALL_BYTES { QUERIES_RESERVED_BYTES } else { 0 };
        let server = &self.0.server.0;
        if server.fetch_add(bytes, Relaxed) + bytes > QUERIES_MEMORY_BYTES_MAX - reserved {
            server.fetch_sub(bytes, Relaxed);
            return Err(BudgetError::Busy);
        }
        self.0.used.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Returns memory that was freed.
    pub fn release(&self, bytes: usize) {
        let bytes = bytes.min(self.used());
        self.0.used.fetch_sub(bytes, Relaxed);
        self.0.server.0.fetch_sub(bytes, Relaxed);
    }

    /// Sets the reserved memory after a step: what was reserved before it, plus its result.
    ///
    /// # Errors
    /// Like [`reserve`](Self::reserve).
    pub fn settle(&self, bytes: usize) -> Result<(), BudgetError> {
        let used = self.used();
        self.release(used.saturating_sub(bytes));
        if bytes > used { self.reserve(bytes - used) } else { self.check() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_share_the_memory_of_their_server_and_leave_some_to_small_ones() {
        let server = QueryMemory::default();
        let budget = || QueryBudget::new(&server, Cancellation::default());
        let first = budget();
        let second = budget();
        let small = budget();
        first.reserve(QUERY_MEMORY_BYTES_MAX).unwrap();
        assert_eq!(first.reserve(1), Err(BudgetError::Memory));
        let left = QUERIES_MEMORY_BYTES_MAX - QUERIES_RESERVED_BYTES - QUERY_MEMORY_BYTES_MAX;
        second.reserve(left).unwrap();
        assert_eq!(second.reserve(1), Err(BudgetError::Busy));
        small.reserve(QUERY_SMALL_BYTES).unwrap();
        assert_eq!(small.reserve(1), Err(BudgetError::Busy));
        drop((first, small));
        second.settle(QUERY_MEMORY_BYTES_MAX).unwrap();
        second.settle(7).unwrap();
        assert_eq!(server.0.load(Relaxed), 7);
    }
}
