//! Statistics of a connection and of the server, for four-letter commands.

use std::time::Duration;

use tokio::time::Instant;

use crate::jute::op::Op;

/// The latency of requests in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LatencyStats {
    count: u64,
    sum: f64,
    min: Option<u64>,
    max: u64,
    last: u64,
}

impl LatencyStats {
    pub(super) fn add(&mut self, took: Duration) {
        let ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.count += 1;
        self.sum += took.as_secs_f64() * 1000.0;
        self.min = Some(self.min.map_or(ms, |min| min.min(ms)));
        self.max = self.max.max(ms);
        self.last = ms;
    }

    /// Minimum, average and maximum.
    pub(super) fn summary(&self) -> (u64, f64, u64) {
        let mean = if self.count == 0 { 0.0 } else { self.sum / self.count as f64 };
        (self.min.unwrap_or(0), mean, self.max)
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }
}

/// The sizes of responses in bytes: the last, the smallest and the largest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseSizes {
    pub(super) last: usize,
    pub(super) min: usize,
    pub(super) max: usize,
}

impl ResponseSizes {
    /// Together with `other`, whose last response was later.
    pub(super) fn merge(one: Option<Self>, other: Option<Self>) -> Option<Self> {
        match (one, other) {
            (Some(one), Some(other)) => Some(Self {
                last: other.last,
                min: one.min.min(other.min),
                max: one.max.max(other.max),
            }),
            (one, other) => other.or(one),
        }
    }
}

/// Statistics of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConnStats {
    pub(super) since: Instant,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) last_op: Option<Op>,
    /// The last request ID that is not one of those with a special meaning.
    pub(super) last_xid: Option<i32>,
    pub(super) last_zxid: i64,
    /// The time of the last response.
    pub(super) answered: Option<Instant>,
    pub(super) latency: LatencyStats,
    pub(super) sizes: Option<ResponseSizes>,
}

impl ConnStats {
    pub(super) fn new() -> Self {
        Self {
            since: Instant::now(),
            received: 0,
            sent: 0,
            last_op: None,
            last_xid: None,
            last_zxid: 0,
            answered: None,
            latency: LatencyStats::default(),
            sizes: None,
        }
    }

    /// Counts a request.
    pub(super) fn record_request(&mut self, xid: i32, op: Option<Op>) {
        self.received += 1;
        self.last_op = op;
        self.last_xid = if xid >= 0 { Some(xid) } else { self.last_xid };
    }

    /// Counts a response and its latency.
    pub(super) fn record_response(&mut self, took: Duration, zxid: i64, now: Instant) {
        self.latency.add(took);
        (self.last_zxid, self.answered) = (zxid, Some(now));
    }

    /// Counts the bytes of a response or an event.
    pub(super) fn record_sent(&mut self, bytes: usize) {
        self.sent += 1;
        self.sizes = ResponseSizes::merge(
            self.sizes,
            Some(ResponseSizes { last: bytes, min: bytes, max: bytes }),
        );
    }

    /// Starts over, except for the time of the connection.
    pub(super) fn reset(&mut self) {
        *self = Self { since: self.since, ..Self::new() };
    }
}
