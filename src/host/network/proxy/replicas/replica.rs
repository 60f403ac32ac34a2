//! A replica behind a proxy: its load, its temporary ejection after failures, and the
//! connections to it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};

use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connector::Connector;
use super::liveness::{ACK_TIMEOUT, STREAM_SILENCE};
use super::pool::{ConnPool, ConnReuse};
use super::pooled_conn::PooledConn;
use super::sockets::ReplicaSockets;
use crate::net::Connection;
use crate::proxy::counting::checks::CheckRecorder;
use crate::proxy::counting::counters::StatusCounters;
use crate::proxy::messages::bodies::RequestBody;

/// Consecutive failures after which a replica is ejected.
const EJECTION_THRESHOLD: u32 = 3;
/// Duration of the first ejection; doubles up to the cap.
const EJECTION_BASE_MS: u64 = 2_000;
/// Internal.
const EJECTION_CAP_MS: u64 = 60_000;
/// How long a replica stays ejected while one trial request tests it.
const TRIAL_MS: u64 = 2_000;
/// How long unanswered datagrams count, since a proxy that is taken out sends no further ones.
const UNANSWERED_MS: u64 = 10_000;
/// Requests at a time on one HTTP/2 connection to a replica. Internal.
const STREAMS_MAX: usize = 100;
/// The HTTP/2 window of a response. It is fixed, since adapting it takes pings.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;

/// An HTTP/1.1 connection outside the pool: one request at a time.
pub(crate) type Http1Conn = http1::SendRequest<RequestBody>;

/// An HTTP/2 connection: many requests at a time.
#[derive(Debug, Clone)]
pub(crate) struct Http2Conn {
    pub(crate) sender: http2::SendRequest<RequestBody>,
    pub(crate) streams: Arc<AtomicUsize>,
}

/// A replica that receives traffic.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) alloc: u64,
    pub(crate) index: u32,
    pub(crate) address: SocketAddr,
    /// Requests and connections in flight.
    pub(crate) active: AtomicU32,
    pub(crate) statuses: StatusCounters,
    pub(crate) check: CheckRecorder,
    /// TCP connections that it has accepted.
    pub(crate) accepted: AtomicU64,
    /// Failures since the last success.
    failures: AtomicU32,
    /// Start and end of its ejection, in milliseconds since the proxy's start.
    ejected_at: AtomicU64,
    ejected_until: AtomicU64,
    /// Whether the last attempt could not connect.
    pub(crate) is_unreachable: AtomicBool,
    /// Whether `route_checks` has connected to it.
    pub(crate) was_reached: AtomicBool,
    /// The datagrams since its last reply, and the time of the last one.
    unanswered: AtomicU32,
    asked_at: AtomicU64,
    pub(crate) sockets: Arc<ReplicaSockets>,
    pub(crate) pool: Arc<ConnPool>,
    /// By thread.
    http2_conns: Vec<Mutex<Vec<Http2Conn>>>,
}

impl Replica {
    pub(crate) fn new(alloc: u64, index: u32, address: SocketAddr, threads: usize) -> Self {
        Self {
            alloc,
            index,
            address,
            active: AtomicU32::new(0),
            statuses: StatusCounters::default(),
            check: CheckRecorder::default(),
            accepted: AtomicU64::new(0),
            failures: AtomicU32::new(0),
            ejected_at: AtomicU64::new(0),
            is_unreachable: false.into(),
            was_reached: false.into(),
            ejected_until: AtomicU64::new(0),
            unanswered: AtomicU32::new(0),
            asked_at: AtomicU64::new(0),
            sockets: Arc::default(),
            pool: ConnPool::new(alloc, threads),
            http2_conns: (0..threads).map(|_| Mutex::default()).collect(),
        }
    }

    /// Whether it is not ejected at this time.
    pub(crate) fn is_available(&self, now: u64) -> bool {
        self.ejected_until.load(Relaxed) <= now
    }

    pub(crate) fn record_success(&self) {
        if self.failures.load(Relaxed) > 0 {
            self.failures.store(0, Relaxed);
            self.is_unreachable.store(false, Relaxed);
            self.ejected_until.store(0, Relaxed);
        }
    }

    /// Records the failure of an attempt that started at `began`. After several consecutive
    /// failures, or at once if the replica is unreachable, it is ejected, each time for longer.
    pub(crate) fn record_failure(&self, began: u64, now: u64, is_gone: bool) {
        let before = self.failures.load(Relaxed);
        if before >= EJECTION_THRESHOLD && began <= self.ejected_at.load(Relaxed) {
            // One failure of the replica ends everything that it was doing.
            return;
        }
        let failures = if is_gone { (before + 1).max(EJECTION_THRESHOLD) } else { before + 1 };
        self.failures.store(failures, Relaxed);
        self.is_unreachable.store(is_gone, Relaxed);
        if failures >= EJECTION_THRESHOLD {
            let longer = (failures - EJECTION_THRESHOLD).min(10);
            let out = EJECTION_BASE_MS.saturating_mul(1 << longer).min(EJECTION_CAP_MS);
            self.ejected_at.store(now, Relaxed);
            self.ejected_until.store(now + out, Relaxed);
        }
    }

    /// Records that it was picked. If it was ejected, this request is the trial, and others avoid
    /// it meanwhile.
    pub(super) fn record_pick(&self, now: u64) {
        if self.failures.load(Relaxed) >= EJECTION_THRESHOLD {
            self.ejected_until.store(now + TRIAL_MS, Relaxed);
        }
    }

    pub(crate) fn record_datagram(&self, now: u64) {
        self.unanswered.fetch_add(1, Relaxed);
        self.asked_at.store(now, Relaxed);
    }

    pub(crate) fn record_reply(&self) {
        self.unanswered.store(0, Relaxed);
        self.sockets.record_answer();
    }

    /// Whether it has replied to datagrams before, but not to the recent ones.
    pub(crate) fn has_stopped_replying(&self, now: u64) -> bool {
        self.sockets.silence().is_some()
            && self.unanswered.load(Relaxed) >= EJECTION_THRESHOLD
            && now < self.asked_at.load(Relaxed) + UNANSWERED_MS
    }

    /// A connection that is ready for a request: an idle one of this thread, or a new one.
    /// An idle one comes with the time of its last response.
    pub(crate) async fn pooled_conn(
        &self,
        thread: usize,
        client: u64,
        reuse: ConnReuse,
        connector: &Connector<'_>,
    ) -> io::Result<(Box<PooledConn>, Option<Instant>)> {
        if let Some((conn, since)) = self.pool.take(thread, client, reuse) {
            return Ok((conn, Some(since)));
        }
        // Boxed, since most requests reuse a connection and need not carry its state.
        let stream = Box::pin(connector.connect(self, None, false)).await?;
        Ok((PooledConn::new(stream), None))
    }

    /// A connection that never enters the pool.
    pub(crate) async fn dedicated_conn(&self, connector: &Connector<'_>) -> io::Result<Http1Conn> {
        let stream = connector.connect(self, Some(STREAM_SILENCE), false).await?;
        open_http1(stream, connector.backend.exposed.rules.keep_header_case).await
    }

    /// Sends no further request over it.
    pub(crate) fn discard_http2_conn(&self, thread: usize, conn: &Http2Conn) {
        if let Some(bundles) = self.http2_conns.get(thread) {
            bundles.lock().retain(|other| !Arc::ptr_eq(&other.streams, &conn.streams));
        }
    }

    /// An HTTP/2 connection with capacity for one more request; unless `is_shared`, a new one for
    /// this request alone.
    pub(crate) async fn http2_conn(
        &self,
        thread: usize,
        is_shared: bool,
        connector: &Connector<'_>,
    ) -> io::Result<Http2Conn> {
        let Some(bundles) = self.http2_conns.get(thread) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let free = || {
            let mut bundles = bundles.lock();
            bundles.retain(|bundle| !bundle.sender.is_closed());
            bundles.iter().find(|bundle| bundle.streams.load(Relaxed) < STREAMS_MAX).cloned()
        };
        if is_shared
            && let Some(mut bundle) = free()
            && bundle.sender.ready().await.is_ok()
        {
            return Ok(bundle);
        }
        let stream = connector.connect(self, Some(ACK_TIMEOUT), true).await?;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            // So that clients that don't read hold up no others.
            .initial_connection_window_size(STREAM_WINDOW_BYTES * STREAMS_MAX as u32)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let bundle = Http2Conn { sender, streams: Arc::default() };
        if is_shared {
            bundles.lock().push(bundle.clone());
        }
        Ok(bundle)
    }
}

pub(crate) async fn open_http1(stream: Connection, keeps_case: bool) -> io::Result<Http1Conn> {
    let handshake = http1::Builder::new()
        .preserve_header_case(keeps_case)
        // This applies to the names that the client has not spelled over HTTP/1.
        .title_case_headers(keeps_case)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .handshake(TokioIo::new(stream));
    let (conn, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    Ok(conn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_has_replied_before_can_stop_replying() {
        let replica = Replica::new(1, 0, "127.0.0.1:1".parse().unwrap(), 1);
        for has_replied in [false, true] {
            (0..EJECTION_THRESHOLD).for_each(|_| replica.record_datagram(0));
            assert_eq!(replica.has_stopped_replying(0), has_replied);
            assert!(!replica.has_stopped_replying(UNANSWERED_MS));
            replica.record_reply();
            assert!(!replica.has_stopped_replying(0));
        }
    }

    #[test]
    fn a_replica_that_fails_is_left_out_for_longer_each_time() {
        let replica = Replica::new(1, 0, "127.0.0.1:1".parse().unwrap(), 1);
        let fails = |began, now| replica.record_failure(began, now, false);
        (1..EJECTION_THRESHOLD).for_each(|_| fails(0, 0));
        assert!(replica.is_available(0));
        fails(0, 0);
        assert!(
            !replica.is_available(EJECTION_BASE_MS - 1) && replica.is_available(EJECTION_BASE_MS)
        );
        // What it was doing when it failed says nothing new.
        (0..100).for_each(|_| fails(0, 1));
        assert!(replica.is_available(EJECTION_BASE_MS));
        // One request tries whether it is back.
        replica.record_pick(EJECTION_BASE_MS);
        assert!(!replica.is_available(EJECTION_BASE_MS + 1));
        fails(EJECTION_BASE_MS, EJECTION_BASE_MS);
        assert!(
            !replica.is_available(3 * EJECTION_BASE_MS - 1)
                && replica.is_available(3 * EJECTION_BASE_MS)
        );
        replica.record_pick(3 * EJECTION_BASE_MS);
        replica.record_success();
        assert!(replica.is_available(3 * EJECTION_BASE_MS));
        let late = 100 * EJECTION_BASE_MS;
        fails(late, late);
        assert!(replica.is_available(late));
        replica.record_failure(late, late, true);
        assert!(!replica.is_available(late + EJECTION_BASE_MS - 1));
        (1..100).for_each(|times| fails(late + times, late + times));
        assert!(replica.is_available(late + 99 + EJECTION_CAP_MS));
    }
}
