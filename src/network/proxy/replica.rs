//! A replica behind a proxy: what it is doing, whether it is left out for a while, and the idle
//! connections to it.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::bodies::Upload;
use super::counts::Statuses;
use super::lock;
use super::watched::{Watched, expect_confirmations};

/// Time for a connection to a replica.
const CONNECT: Duration = Duration::from_secs(2);
/// Failures in a row after which a replica is left out.
const FAILURES: u32 = 3;
/// How long it is left out at first; doubles up to the longest.
const OUT_MS: u64 = 2_000;
/// Internal.
const OUT_MOST_MS: u64 = 60_000;
/// How long others wait for the one that tries whether it is back.
const TRIAL_MS: u64 = 2_000;
/// After this time without a request, a connection may just be ending on the other side.
const FRESH: Duration = Duration::from_secs(1);
/// An idle connection is closed after this time.
const OLD: Duration = Duration::from_secs(60);
/// Time for a connection to become ready for its next request.
const NOTICE: Duration = Duration::from_millis(20);
/// Idle connections of a thread to a replica. Internal.
const IDLE_MAX: usize = 256;
/// Requests at a time on one HTTP/2 connection to a replica. Internal.
const STREAMS_MAX: usize = 100;
/// Interval of checks whether an HTTP/2 connection is still alive.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// A connection for one request after the other.
pub(super) type Line = http1::SendRequest<Upload>;

/// What a request needs of its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wants {
    /// It can be sent again if the replica is just closing this one.
    Any,
    /// It can't: one that was used a moment ago.
    Fresh,
    /// One for itself, on which the replica may be slow to take what comes: long uploads, other protocols.
    Own,
}

/// A connection for many requests at a time.
#[derive(Debug, Clone)]
pub(super) struct Bundle {
    pub(super) sender: http2::SendRequest<Upload>,
    pub(super) streams: Arc<AtomicUsize>,
}

/// A replica that receives traffic.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) alloc: u64,
    pub(super) index: u32,
    pub(super) address: SocketAddr,
    /// Requests and connections that it has at the moment.
    pub(super) active: AtomicU32,
    pub(super) statuses: Statuses,
    /// TCP connections that it has taken.
    pub(super) taken: AtomicU64,
    /// Failures since the last success.
    failures: AtomicU32,
    /// From when to when it is left out, in milliseconds since the proxy's start.
    out_since: AtomicU64,
    out_until: AtomicU64,
    /// By thread, with the time of the last response.
    idle: Vec<Mutex<VecDeque<(Line, Instant)>>>,
    bundles: Vec<Mutex<Vec<Bundle>>>,
}

impl Replica {
    pub(super) fn new(alloc: u64, index: u32, address: SocketAddr, threads: usize) -> Self {
        Self {
            alloc,
            index,
            address,
            active: AtomicU32::new(0),
            statuses: Statuses::default(),
            taken: AtomicU64::new(0),
            failures: AtomicU32::new(0),
            out_since: AtomicU64::new(0),
            out_until: AtomicU64::new(0),
            idle: (0..threads).map(|_| Mutex::default()).collect(),
            bundles: (0..threads).map(|_| Mutex::default()).collect(),
        }
    }

    /// Whether it takes part at this time.
    pub(super) fn is_in(&self, now: u64) -> bool {
        self.out_until.load(Relaxed) <= now
    }

    pub(super) fn has_answered(&self) {
        if self.failures.load(Relaxed) > 0 {
            self.failures.store(0, Relaxed);
            self.out_until.store(0, Relaxed);
        }
    }

    /// Notes that an attempt which began at this time has failed. After some failures in a row, or at once if
    /// the replica is gone, it is left out, each time for longer.
    pub(super) fn has_failed(&self, began: u64, now: u64, is_gone: bool) {
        let before = self.failures.load(Relaxed);
        if before >= FAILURES && began <= self.out_since.load(Relaxed) {
            // One failure of the replica ends everything that it was doing.
            return;
        }
        let failures = if is_gone { (before + 1).max(FAILURES) } else { before + 1 };
        self.failures.store(failures, Relaxed);
        if failures >= FAILURES {
            let longer = (failures - FAILURES).min(10);
            let out = OUT_MS.saturating_mul(1 << longer).min(OUT_MOST_MS);
            self.out_since.store(now, Relaxed);
            self.out_until.store(now + out, Relaxed);
        }
    }

    /// Notes that a request goes there. If the replica was left out, the others wait for how it ends.
    pub(super) fn is_asked(&self, now: u64) {
        if self.failures.load(Relaxed) >= FAILURES {
            self.out_until.store(now + TRIAL_MS, Relaxed);
        }
    }

    pub(super) async fn connect(&self) -> io::Result<TcpStream> {
        match timeout(CONNECT, TcpStream::connect(self.address)).await {
            Ok(stream) => {
                let stream = stream?;
                stream.set_nodelay(true)?;
                Ok(stream)
            }
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// A connection that is ready for a request: an idle one of this thread, or a new one.
    pub(super) async fn line(&self, thread: usize, wants: Wants) -> io::Result<Line> {
        if let Some(idle) = self.idle.get(thread).filter(|_| wants != Wants::Own) {
            loop {
                let Some((mut line, since)) = lock(idle).pop_back() else { break };
                if wants == Wants::Fresh && since.elapsed() > FRESH {
                    // All others are older.
                    lock(idle).push_back((line, since));
                    break;
                }
                if line.is_ready() {
                    return Ok(line);
                }
                // Its last response has ended, which its own task may not have noticed yet. It is of no use
                // if the replica answered before it had the whole request.
                let ready = async { !line.is_closed() && line.ready().await.is_ok() };
                if timeout(NOTICE, ready).await.unwrap_or_default() {
                    return Ok(line);
                }
            }
        }
        let stream = self.connect().await?;
        match wants {
            Wants::Own => open_line(stream).await,
            Wants::Any | Wants::Fresh => open_line(Watched::new(stream)?).await,
        }
    }

    /// Takes back a connection whose last response has ended.
    pub(super) fn keep(&self, thread: usize, line: Line) {
        if let Some(idle) = self.idle.get(thread) {
            let mut idle = lock(idle);
            let now = Instant::now();
            while idle.front().is_some_and(|(_, since)| now.duration_since(*since) > OLD) {
                idle.pop_front();
            }
            if idle.len() < IDLE_MAX && !line.is_closed() {
                idle.push_back((line, now));
            }
        }
    }

    /// An HTTP/2 connection with room for one more request.
    pub(super) async fn bundle(&self, thread: usize) -> io::Result<Bundle> {
        let Some(bundles) = self.bundles.get(thread) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        let free = || {
            let mut bundles = lock(bundles);
            bundles.retain(|bundle| !bundle.sender.is_closed());
            bundles.iter().find(|bundle| bundle.streams.load(Relaxed) < STREAMS_MAX).cloned()
        };
        if let Some(mut bundle) = free()
            && bundle.sender.ready().await.is_ok()
        {
            return Ok(bundle);
        }
        let stream = self.connect().await?;
        expect_confirmations(&stream)?;
        let handshake = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .adaptive_window(true)
            .handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        let bundle = Bundle { sender, streams: Arc::default() };
        lock(bundles).push(bundle.clone());
        Ok(bundle)
    }
}

async fn open_line(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<Line> {
    let handshake = http1::Builder::new().handshake(TokioIo::new(stream));
    let (line, connection) = handshake.await.map_err(io::Error::other)?;
    tokio::spawn(connection.with_upgrades());
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_fails_is_left_out_for_longer_each_time() {
        let replica = Replica::new(1, 0, "127.0.0.1:1".parse().unwrap(), 1);
        let fails = |began, now| replica.has_failed(began, now, false);
        (1..FAILURES).for_each(|_| fails(0, 0));
        assert!(replica.is_in(0));
        fails(0, 0);
        assert!(!replica.is_in(OUT_MS - 1) && replica.is_in(OUT_MS));
        // What it was doing when it failed says nothing new.
        (0..100).for_each(|_| fails(0, 1));
        assert!(replica.is_in(OUT_MS));
        // One request tries whether it is back.
        replica.is_asked(OUT_MS);
        assert!(!replica.is_in(OUT_MS + 1));
        fails(OUT_MS, OUT_MS);
        assert!(!replica.is_in(3 * OUT_MS - 1) && replica.is_in(3 * OUT_MS));
        replica.is_asked(3 * OUT_MS);
        replica.has_answered();
        assert!(replica.is_in(3 * OUT_MS));
        let late = 100 * OUT_MS;
        fails(late, late);
        assert!(replica.is_in(late));
        replica.has_failed(late, late, true);
        assert!(!replica.is_in(late + OUT_MS - 1));
        (1..100).for_each(|times| fails(late + times, late + times));
        assert!(replica.is_in(late + 99 + OUT_MOST_MS));
    }
}
