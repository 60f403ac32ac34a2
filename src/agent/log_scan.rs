//! Bounds the reads of a task's output: each ends with its receiver, and searches take turns at a few
//! CPUs and have a timeout.
//!
//! A search has its turn only while it computes, never while it waits for its receiver: a server merges
//! many sessions, and needs a line of each before it takes the next of any. Blocks its thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::runtime::{Line, LogQuery};
use crate::limits::{LOG_SEARCH_TIMEOUT_MS, LOG_SEARCHES_MAX};

/// How long a search keeps its turn.
const TURN: Duration = Duration::from_millis(20);
/// Bytes that are searched between two looks at the clock.
const CLOCK_BYTES: usize = 16 << 10;

/// Of the process, whose CPUs they stand for.
static TURNS: Semaphore = Semaphore::const_new(LOG_SEARCHES_MAX);

/// Marks a client's read that may look at many lines for each that it sends. Clones share it.
#[derive(Debug, Clone)]
pub struct Search {
    turns: &'static Semaphore,
    timeout: Duration,
    timed_out: Arc<AtomicBool>,
}

impl Search {
    pub(super) fn new() -> Self {
        let timeout = Duration::from_millis(LOG_SEARCH_TIMEOUT_MS);
        Self { turns: &TURNS, timeout, timed_out: Arc::default() }
    }

    /// Whether it has ended before the end of the output.
    pub(super) fn has_timed_out(&self) -> bool {
        self.timed_out.load(Ordering::Acquire)
    }
}

/// One pass over output, and the receiver of its lines.
pub(super) struct Scan<'q> {
    sink: &'q mpsc::Sender<Line>,
    search: Option<&'q Search>,
    turn: Option<(SemaphorePermit<'static>, Instant)>,
    /// Bytes since the last look at the clock.
    bytes: usize,
    /// The time of its turns since it last sent a line.
    spent: Duration,
}

impl<'q> Scan<'q> {
    pub(super) fn new(query: &'q LogQuery, sink: &'q mpsc::Sender<Line>) -> Self {
        Self { sink, search: query.search.as_ref(), turn: None, bytes: 0, spent: Duration::ZERO }
    }

    /// Whether the receiver is gone, or the search has timed out.
    pub(super) fn is_over(&self) -> bool {
        self.sink.is_closed() || self.search.is_some_and(Search::has_timed_out)
    }

    /// To be called before a line of this length is looked at; false if the scan is over.
    pub(super) fn proceed(&mut self, bytes: usize) -> bool {
        let Some(search) = self.search else { return !self.is_over() };
        self.bytes += bytes + 1;
        if self.bytes >= CLOCK_BYTES {
            self.bytes = 0;
            let lasted = self.turn.as_ref().map_or(Duration::ZERO, |(_, since)| since.elapsed());
            if self.spent + lasted > search.timeout {
                search.timed_out.store(true, Ordering::Release);
            }
            if lasted >= TURN {
                (self.turn, self.spent) = (None, self.spent + lasted);
            }
        }
        if self.turn.is_none() && !self.is_over() {
            let permit = futures::executor::block_on(search.turns.acquire());
            self.turn = permit.ok().map(|permit| (permit, Instant::now()));
        }
        !self.is_over()
    }

    /// Sends a line; false if the receiver is gone.
    pub(super) fn send(&mut self, line: Line) -> bool {
        self.spent = Duration::ZERO;
        match self.sink.try_send(line) {
            Ok(()) => true,
            Err(TrySendError::Full(line)) => {
                self.pause();
                self.sink.blocking_send(line).is_ok()
            }
            Err(TrySendError::Closed(_)) => false,
        }
    }

    /// To be called before the thread waits for something else.
    pub(super) fn pause(&mut self) {
        (self.turn, self.spent) = (None, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(turns: &'static Semaphore, timeout: Duration) -> LogQuery {
        LogQuery { search: Some(Search { turns, timeout, ..Search::new() }), ..LogQuery::default() }
    }

    #[test]
    fn a_search_that_finds_nothing_ends_with_its_receiver_or_at_its_timeout() {
        static ONE: Semaphore = Semaphore::const_new(1);
        for query in [LogQuery::default(), search(&ONE, Duration::MAX)] {
            let (sink, lines) = mpsc::channel(1);
            let mut scan = Scan::new(&query, &sink);
            assert!(scan.proceed(CLOCK_BYTES));
            drop(lines);
            assert!(!scan.proceed(1));
        }
        let (query, (sink, _lines)) = (search(&ONE, Duration::ZERO), mpsc::channel(1));
        let mut scan = Scan::new(&query, &sink);
        while scan.proceed(CLOCK_BYTES) {}
        assert!(query.search.as_ref().unwrap().has_timed_out());
    }

    #[test]
    fn neither_a_long_search_nor_a_slow_receiver_keeps_others_from_their_turn() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let query = search(&ONE, Duration::MAX);
        let line = Line { at: 1, stderr: false, text: "a".into(), more: false, gap: false };
        for finds in [false, true] {
            let ((sink, lines), (other, _others)) = (mpsc::channel(1), mpsc::channel(1));
            let mut first = Scan::new(&query, &sink);
            assert!(first.proceed(1));
            assert_eq!(ONE.available_permits(), 0);
            let line = line.clone();
            std::thread::scope(|scope| {
                scope.spawn(move || {
                    while first.proceed(CLOCK_BYTES) && (!finds || first.send(line.clone())) {}
                });
                assert!(Scan::new(&query, &other).proceed(1));
                drop(lines);
            });
        }
    }
}
