//! Reads frames from one client's socket, passes them to the hub, and writes the responses.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::hub::HubEvent;
use super::watches::ConnId;
use crate::jute::Id;
use crate::limits::{
    ZK_CONNECT_BYTES_MAX, ZK_FIRST_FRAME_TIMEOUT_MS, ZK_IN_BYTES_PER_CONNECTION,
    ZK_LARGE_REQUEST_BYTES, ZK_LAST_WRITE_MS, ZK_OUT_BYTES_HIGH, ZK_OUT_BYTES_MAX,
    ZK_OUT_CHUNKS_MAX,
};
use crate::zookeeper::config::Config;
use crate::zookeeper::four_letter;

/// Timeout for writing the last responses.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_millis(ZK_LAST_WRITE_MS);
/// Smaller requests don't count towards the shared limit.
const SMALL_REQUEST_BYTES: u32 = 1024;
/// If fewer frames than this arrive together, small ones are copied, so that they don't keep the
/// whole buffer in memory.
const COPY_THRESHOLD_FRAMES: usize = 8;
const BUFFER_BYTES: usize = 64 << 10;

/// Queued data for a client. Dropping it ends the connection.
#[derive(Debug)]
pub(super) struct SendQueue {
    chunks: mpsc::Sender<SendChunk>,
    shared: Arc<SendQueueState>,
    /// The maximum of unsent bytes without long replies.
    max_bytes: usize,
}

#[derive(Debug)]
struct SendChunk {
    bytes: Bytes,
    /// The bytes of long replies among them.
    long: usize,
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        self.shared.closed.cancel();
    }
}

#[derive(Debug, Default)]
struct SendQueueState {
    bytes: AtomicUsize,
    /// The bytes of long replies among them.
    long: AtomicUsize,
    /// The hub is waiting until the queue is no longer full.
    is_hub_waiting: AtomicBool,
    /// The hub has sent everything.
    closed: CancellationToken,
}

/// A permit for queued requests, counted against the limits of the connection and of the server;
/// released when dropped.
#[derive(Debug)]
pub(super) struct QueuePermit {
    _own: OwnedSemaphorePermit,
    /// The server's share. Tiny requests need none, so that other connections can still send
    /// heartbeats when the limit is reached.
    _all: Option<OwnedSemaphorePermit>,
}

/// The client reads too slowly, or has disconnected.
#[derive(Debug)]
pub(super) struct TooSlow;

impl SendQueue {
    /// Queues bytes for the socket, `long` of which are long replies: those don't count as slow
    /// reading, since no more replies follow until they are sent.
    pub(super) fn send(&self, bytes: Bytes, long: usize) -> Result<(), TooSlow> {
        let long_before = self.shared.long.fetch_add(long, Ordering::AcqRel);
        let before = self.shared.bytes.fetch_add(bytes.len(), Ordering::AcqRel);
        if before.saturating_sub(long_before) > self.max_bytes {
            return Err(TooSlow);
        }
        self.chunks.try_send(SendChunk { bytes, long }).map_err(|_| TooSlow)
    }

    /// The maximum of unsent bytes without long replies.
    pub(super) fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// Whether the queue is so full that no more requests should be answered. The hub is notified
    /// when that is over.
    pub(super) fn is_full(&self) -> bool {
        if self.shared.bytes.load(Ordering::Acquire) < ZK_OUT_BYTES_HIGH {
            return false;
        }
        self.shared.is_hub_waiting.store(true, Ordering::Release);
        // Checked again: the queue may have been written in between.
        self.shared.bytes.load(Ordering::Acquire) >= ZK_OUT_BYTES_HIGH
    }
}

/// Facts about a client's socket.
#[derive(Debug)]
pub(super) struct ClientSocket {
    pub(super) id: ConnId,
    pub(super) peer: SocketAddr,
    /// Identities that follow from the connection itself, for example from a certificate.
    pub(super) ids: Vec<Id>,
    pub(super) is_tls: bool,
    pub(super) config: Arc<Config>,
    pub(super) hub: mpsc::Sender<HubEvent>,
    /// The server's limit on queued requests, in bytes.
    pub(super) request_budget: Arc<Semaphore>,
    /// A separate limit for large requests, so that others don't wait for them.
    pub(super) large_request_budget: Arc<Semaphore>,
    /// Stops the listener and all connections.
    pub(super) stop: CancellationToken,
}

impl ClientSocket {
    /// Serves a client until it disconnects.
    pub(super) async fn serve<S: AsyncRead + AsyncWrite + Send + 'static>(self, stream: S) {
        let (mut read, mut write) = tokio::io::split(stream);
        let wait = Duration::from_millis(ZK_FIRST_FRAME_TIMEOUT_MS);
        let Ok(Ok(first)) = tokio::time::timeout(wait, read.read_u32()).await else { return };
        if let Ok(word) = std::str::from_utf8(&first.to_be_bytes())
            && four_letter::is_known(word)
        {
            self.four_letter(word, &mut write).await;
            return;
        }
        if !(1..=ZK_CONNECT_BYTES_MAX).contains(&(first as usize)) {
            tracing::debug!(peer = %self.peer, "closed: invalid first frame of {first} bytes");
            return;
        }
        let mut connect = vec![0; first as usize];
        let got = tokio::time::timeout(wait, read.read_exact(&mut connect)).await;
        if !matches!(got, Ok(Ok(_))) {
            return;
        }
        self.serve_session(read, write, connect.into()).await;
    }

    async fn four_letter<W: AsyncWrite + Unpin>(&self, word: &str, write: &mut W) {
        // Clients that accept read-only servers use this command to find a better one.
        let is_open =
            self.config.four_letter.has(word) || (word == "isro" && self.config.read_only);
        let text = if is_open {
            let (answer, text) = oneshot::channel();
            let asked = HubEvent::FourLetter { word: word.to_owned(), answer };
            if self.hub.send(asked).await.is_err() {
                return;
            }
            text.await.unwrap_or_default()
        } else {
            format!("{word} is not executed because it is not in the whitelist.\n")
        };
        tokio::select! {
            () = write_last(write, text.as_bytes(), LAST_WRITE_TIMEOUT) => {}
            () = self.stop.cancelled() => {}
        }
    }

    async fn serve_session<S: AsyncRead + AsyncWrite + Send + 'static>(
        self,
        read: ReadHalf<S>,
        write: WriteHalf<S>,
        connect: Bytes,
    ) {
        let (chunks, queue) = mpsc::channel(ZK_OUT_CHUNKS_MAX);
        let max = ZK_OUT_BYTES_MAX + 2 * self.config.max_request;
        let out = SendQueue { chunks, shared: Arc::default(), max_bytes: max };
        let shared = out.shared.clone();
        let permits = Arc::new(Semaphore::new(self.config.max_outstanding));
        let over = self.stop.child_token();
        let hello = HubEvent::Connect {
            id: self.id,
            peer: self.peer,
            ids: self.ids.clone(),
            is_tls: self.is_tls,
            request: connect,
            out,
            permits: permits.clone(),
        };
        if self.hub.send(hello).await.is_err() {
            return;
        }
        let id = self.id;
        let hub = self.hub.clone();
        let writer = SocketWriter { write, queue, shared, id, hub, last_write: LAST_WRITE_TIMEOUT };
        let writer = tokio::spawn(writer.run(over.clone()));
        tokio::select! {
            () = self.read_frames(read, &permits) => {}
            () = over.cancelled() => {}
        }
        let _ = self.hub.send(HubEvent::Disconnected { id: self.id }).await;
        // The hub drops its end: queued data is still written, and nothing more.
        let _ = writer.await;
    }

    /// Waits until requests of this size fit into the limits of the connection and of the server;
    /// none when the server stops.
    async fn acquire_permit(&self, bytes: usize, own: &Arc<Semaphore>) -> Option<QueuePermit> {
        let all = if bytes >= ZK_LARGE_REQUEST_BYTES {
            &self.large_request_budget
        } else {
            &self.request_budget
        };
        let bytes = bytes as u32;
        let own = own.clone().acquire_many_owned(bytes).await.ok()?;
        let all = if bytes < SMALL_REQUEST_BYTES {
            None
        } else {
            Some(all.clone().acquire_many_owned(bytes).await.ok()?)
        };
        Some(QueuePermit { _own: own, _all: all })
    }

    /// Reads frames until the client disconnects or sends something invalid.
    async fn read_frames<S: AsyncRead>(&self, mut read: ReadHalf<S>, permits: &Semaphore) {
        let mut buffer = BytesMut::with_capacity(BUFFER_BYTES);
        let max = ZK_IN_BYTES_PER_CONNECTION.max(self.config.max_request);
        let own_budget = Arc::new(Semaphore::new(max));
        // The share of a large frame that has not arrived completely.
        let mut reserved = None;
        loop {
            let mut frames = Vec::new();
            let mut missing = None;
            while let Some(length) = buffer.first_chunk::<4>() {
                let length = i32::from_be_bytes(*length);
                let length = usize::try_from(length).unwrap_or(usize::MAX);
                if length > self.config.max_request {
                    tracing::warn!(
                        peer = %self.peer,
                        "closed: a request of {length} bytes exceeds --zk-max-request ({})",
                        self.config.max_request
                    );
                    return;
                }
                if buffer.len() < 4 + length {
                    missing = Some(length);
                    break;
                }
                buffer.advance(4);
                frames.push(buffer.split_to(length).freeze());
            }
            if frames.len() < COPY_THRESHOLD_FRAMES {
                // Each slice would keep the whole buffer in memory.
                for frame in frames.iter_mut().filter(|frame| frame.len() < BUFFER_BYTES) {
                    *frame = Bytes::copy_from_slice(frame);
                }
            }
            for frames in split_into_batches(frames, self.config.max_outstanding.max(1), max) {
                let Ok(permit) = permits.acquire_many(frames.len() as u32).await else { return };
                // The hub releases them with the responses.
                permit.forget();
                let queue_permit = match reserved.take() {
                    Some(queue_permit) => queue_permit,
                    None => {
                        let bytes = frames.iter().map(Bytes::len).sum();
                        let Some(queue_permit) = self.acquire_permit(bytes, &own_budget).await
                        else {
                            return;
                        };
                        queue_permit
                    }
                };
                let batch = HubEvent::Frames { id: self.id, frames, queue_permit };
                if self.hub.send(batch).await.is_err() {
                    return;
                }
            }
            if let Some(length) = missing {
                if length >= ZK_LARGE_REQUEST_BYTES && reserved.is_none() {
                    // Before memory is allocated for it.
                    reserved = self.acquire_permit(length, &own_budget).await;
                    if reserved.is_none() {
                        return;
                    }
                }
                buffer.reserve(4 + length - buffer.len());
            }
            match read.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
        }
    }
}

/// Splits frames into batches with a maximum count and size; a large frame is alone in one.
fn split_into_batches(frames: Vec<Bytes>, count: usize, bytes: usize) -> Vec<Vec<Bytes>> {
    let mut batches: Vec<Vec<Bytes>> = Vec::new();
    let mut size = 0;
    let mut alone = false;
    for frame in frames {
        let is_large = frame.len() >= ZK_LARGE_REQUEST_BYTES;
        alone |= is_large;
        size += frame.len();
        match batches.last_mut() {
            Some(batch) if batch.len() < count && size <= bytes && !alone => batch.push(frame),
            _ => {
                (size, alone) = (frame.len(), is_large);
                batches.push(vec![frame]);
            }
        }
    }
    batches
}

/// Writes the last response, with a timeout.
async fn write_last<W: AsyncWrite + Unpin>(write: &mut W, bytes: &[u8], max: Duration) {
    let said = async {
        write.write_all(bytes).await?;
        write.shutdown().await
    };
    if !matches!(tokio::time::timeout(max, said).await, Ok(Ok(()))) {
        tracing::debug!("the client did not read the response to its four-letter command");
    }
}

struct SocketWriter<W> {
    write: W,
    queue: mpsc::Receiver<SendChunk>,
    shared: Arc<SendQueueState>,
    id: ConnId,
    hub: mpsc::Sender<HubEvent>,
    /// Timeout for the queued data after the hub has dropped its end.
    last_write: Duration,
}

impl<W: AsyncWrite + Unpin> SocketWriter<W> {
    /// Writes until the hub has dropped its end and everything is sent, the client has
    /// disconnected, or the timeout for the last responses has passed.
    async fn run(mut self, over: CancellationToken) {
        let let_go = self.shared.closed.clone();
        let last_write = self.last_write;
        let too_late = async {
            let_go.cancelled().await;
            tokio::time::sleep(last_write).await;
        };
        tokio::select! {
            () = self.write_all() => {}
            () = too_late => tracing::debug!("the client did not read the last response in time"),
            () = over.cancelled() => {}
        }
        over.cancel();
    }

    async fn write_all(&mut self) {
        while let Some(SendChunk { bytes, long }) = self.queue.recv().await {
            if self.write.write_all(&bytes).await.is_err() {
                return;
            }
            let before = self.shared.bytes.fetch_sub(bytes.len(), Ordering::AcqRel);
            self.shared.long.fetch_sub(long, Ordering::AcqRel);
            if before - bytes.len() < ZK_OUT_BYTES_HIGH
                && self.shared.is_hub_waiting.swap(false, Ordering::AcqRel)
                && self.hub.send(HubEvent::Writable { id: self.id }).await.is_err()
            {
                break;
            }
        }
        let _ = self.write.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(1);

    #[tokio::test]
    async fn who_does_not_take_the_answer_to_a_word_is_not_waited_for() {
        let (mut here, _there) = tokio::io::duplex(16);
        write_last(&mut here, &[0; 64], SOON).await;
    }

    #[tokio::test]
    async fn who_does_not_take_what_is_said_last_is_not_waited_for() {
        let (write, mut there) = tokio::io::duplex(16);
        let (chunks, queue) = mpsc::channel(4);
        let (hub, _events) = mpsc::channel(1);
        let out = SendQueue { chunks, shared: Arc::default(), max_bytes: ZK_OUT_BYTES_MAX };
        let shared = out.shared.clone();
        let writer = SocketWriter { write, queue, shared, id: 1, hub, last_write: SOON };
        let over = CancellationToken::new();
        let writer = tokio::spawn(writer.run(over.clone()));
        out.send(Bytes::from_static(&[7; 32]), 0).unwrap();
        // As long as the hub wants to say something, the client may take its time.
        let mut taken = [0; 32];
        there.read_exact(&mut taken).await.unwrap();
        assert!(taken == [7; 32] && !over.is_cancelled());
        out.send(Bytes::from_static(&[8; 32]), 0).unwrap();
        drop(out);
        writer.await.unwrap();
        assert!(over.is_cancelled());
    }

    #[tokio::test]
    async fn what_is_said_last_is_written_to_its_end() {
        let (write, mut there) = tokio::io::duplex(16);
        let (chunks, queue) = mpsc::channel(4);
        let (hub, _events) = mpsc::channel(1);
        let out = SendQueue { chunks, shared: Arc::default(), max_bytes: ZK_OUT_BYTES_MAX };
        let shared = out.shared.clone();
        let last_write = Duration::from_secs(60);
        let writer = SocketWriter { write, queue, shared, id: 1, hub, last_write };
        out.send(Bytes::from_static(&[9; 100]), 0).unwrap();
        drop(out);
        let writer = tokio::spawn(writer.run(CancellationToken::new()));
        let mut taken = Vec::new();
        there.read_to_end(&mut taken).await.unwrap();
        assert_eq!(taken, [9; 100]);
        writer.await.unwrap();
    }

    #[test]
    fn batches_hold_no_more_than_they_may() {
        let frame = |size| Bytes::from(vec![0; size]);
        let sizes = |batches: Vec<Vec<Bytes>>| -> Vec<Vec<usize>> {
            batches.iter().map(|batch| batch.iter().map(Bytes::len).collect()).collect()
        };
        let frames = [4, 4, 4, 9, 1, 1, 1, 1].map(frame).to_vec();
        assert_eq!(
            sizes(split_into_batches(frames, 3, 10)),
            [vec![4, 4], vec![4], vec![9, 1], vec![1, 1, 1]]
        );
    }
}
