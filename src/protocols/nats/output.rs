//! What waits to be written to one client. Queueing never blocks: a client that falls too far
//! behind is disconnected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{
    NATS_PENDING_BYTES_MAX, NATS_PROJECT_PENDING_BYTES_MAX, NATS_REPLIES_MAX,
    NATS_REPLY_TIMEOUT_MS, NATS_WRITE_TIMEOUT_MS,
};
use crate::model::name::ProjectName;

/// The size of one write.
const WRITE_BYTES: usize = 64 << 10;
/// Up to this much, JetStream queues more.
const WRITABLE_BYTES: usize = 1 << 20;

/// What the connections of one project use on this server.
#[derive(Debug, Default)]
pub(crate) struct ProjectUsage {
    pending_bytes: AtomicUsize,
    pub(crate) subscriptions: AtomicUsize,
}

#[derive(Debug, Default)]
struct Queue {
    /// The subscribers of a message share its payload.
    chunks: VecDeque<Bytes>,
    bytes: usize,
    is_closed: bool,
}

/// The sending side of a client's connection.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// Unique among the connections and links of this server.
    pub(crate) id: u64,
    pub(crate) project: ProjectName,
    pub(crate) usage: Arc<ProjectUsage>,
    /// Cancelled if the client does not keep up.
    pub(crate) too_slow: CancellationToken,
    accepts_headers: bool,
    queue: Mutex<Queue>,
    filled: Notify,
    drained: Notify,
    /// The reply subjects in other projects that the client was sent, oldest first.
    replies: Mutex<VecDeque<(String, Instant)>>,
}

impl Output {
    pub(crate) fn new(
        id: u64,
        project: ProjectName,
        usage: Arc<ProjectUsage>,
        accepts_headers: bool,
    ) -> Self {
        Self { id, project, usage, accepts_headers, ..Self::default() }
    }

    /// Queues a line, which has its line end.
    pub(crate) fn line(&self, line: impl Into<Bytes>) {
        self.push(&[&line.into()]);
    }

    /// Queues MSG or HMSG; false if the connection is closed. `reply` may be empty.
    pub(crate) fn message(
        &self,
        sid: &str,
        subject: &str,
        reply: &str,
        headers: &Bytes,
        body: &Bytes,
    ) -> bool {
        let gap = if reply.is_empty() { "" } else { " " };
        let end = Bytes::from_static(b"\r\n");
        if self.accepts_headers && !headers.is_empty() {
            let size = headers.len();
            let total = headers.len() + body.len();
            let line = format!("HMSG {subject} {sid} {reply}{gap}{size} {total}\r\n");
            self.push(&[&Bytes::from(line), headers, body, &end])
        } else {
            let line = format!("MSG {subject} {sid} {reply}{gap}{}\r\n", body.len());
            self.push(&[&Bytes::from(line), body, &end])
        }
    }

    fn push(&self, chunks: &[&Bytes]) -> bool {
        let bytes: usize = chunks.iter().map(|chunk| chunk.len() + size_of::<Bytes>()).sum();
        let mut queue = self.queue.lock();
        if queue.is_closed {
            return false;
        }
        let of_project = self.usage.pending_bytes.load(Ordering::Relaxed);
        if queue.bytes + bytes > NATS_PENDING_BYTES_MAX
            || (of_project > NATS_PROJECT_PENDING_BYTES_MAX && queue.bytes > WRITE_BYTES)
        {
            drop(queue);
            self.too_slow.cancel();
            self.discard();
            return false;
        }
        queue.chunks.extend(chunks.iter().copied().cloned());
        queue.bytes += bytes;
        self.usage.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.filled.notify_one();
        true
    }

    /// Whether publishers should slow down.
    pub(crate) fn is_congested(&self) -> bool {
        self.queue.lock().bytes > NATS_PENDING_BYTES_MAX / 2
    }

    /// Waits until little is queued.
    pub(crate) async fn writable(&self) {
        loop {
            let drained = self.drained.notified();
            if self.queue.lock().bytes <= WRITABLE_BYTES {
                return;
            }
            drained.await;
        }
    }

    /// Accepts no more; what is queued is still written.
    pub(crate) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.filled.notify_one();
    }

    /// Closes, and drops what is queued.
    pub(crate) fn discard(&self) {
        let closed = Queue { is_closed: true, ..Queue::default() };
        let queue = std::mem::replace(&mut *self.queue.lock(), closed);
        self.usage.pending_bytes.fetch_sub(queue.bytes, Ordering::Relaxed);
        self.filled.notify_one();
        self.drained.notify_waiters();
    }

    /// The bytes for the next write; none after the last.
    pub(crate) fn take(&self) -> Option<Vec<u8>> {
        let mut queue = self.queue.lock();
        let mut bytes = Vec::with_capacity(queue.bytes.min(WRITE_BYTES));
        let mut overhead = 0;
        while bytes.len() < WRITE_BYTES
            && let Some(mut chunk) = queue.chunks.pop_front()
        {
            let free = WRITE_BYTES - bytes.len();
            if chunk.len() > free {
                queue.chunks.push_front(chunk.split_off(free));
            } else {
                overhead += size_of::<Bytes>();
            }
            bytes.extend_from_slice(&chunk);
        }
        if bytes.is_empty() {
            queue.chunks.shrink_to(64);
        }
        queue.bytes -= bytes.len() + overhead;
        self.usage.pending_bytes.fetch_sub(bytes.len() + overhead, Ordering::Relaxed);
        self.drained.notify_waiters();
        if queue.is_closed && bytes.is_empty() { None } else { Some(bytes) }
    }

    /// Writes until the output is closed and empty, or the stream fails.
    pub(crate) async fn write_to(&self, mut stream: impl AsyncWrite + Unpin) {
        let limit = Duration::from_millis(NATS_WRITE_TIMEOUT_MS);
        while let Some(bytes) = self.take() {
            if bytes.is_empty() {
                self.filled.notified().await;
                continue;
            }
            let write = async {
                stream.write_all(&bytes).await?;
                stream.flush().await
            };
            match timeout(limit, write).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => self.discard(),
                Err(_) => {
                    self.too_slow.cancel();
                    self.discard();
                }
            }
        }
        let _ = stream.shutdown().await;
    }

    /// Lets the client publish to a reply subject in another project for a while.
    pub(crate) fn allow_reply(&self, subject: String) {
        let mut replies = self.replies.lock();
        let now = Instant::now();
        while replies.len() >= NATS_REPLIES_MAX || replies.front().is_some_and(|one| one.1 <= now) {
            replies.pop_front();
        }
        replies.push_back((subject, now + Duration::from_millis(NATS_REPLY_TIMEOUT_MS)));
    }

    pub(crate) fn may_reply(&self, subject: &str) -> bool {
        subject.starts_with('@')
            && self
                .replies
                .lock()
                .iter()
                .rev()
                .any(|one| one.0 == subject && Instant::now() < one.1)
    }
}
