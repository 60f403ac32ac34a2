//! The events that a framework has not read yet, up to a limit.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::limits::MESOS_UNREAD_BYTES_MAX;

/// With more unread bytes, offers and updates wait.
const BACKPRESSURE_BYTES: usize = 1 << 20;

/// Why a stream has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StreamEnd {
    Disconnected,
    ClosedByServer,
    TooMuchUnread,
}

#[derive(Default)]
struct Buffer {
    records: VecDeque<Vec<u8>>,
    bytes: usize,
    is_flushed: bool,
    end: Option<StreamEnd>,
    reader: Option<Waker>,
}

/// The writing side of a stream.
#[derive(Clone, Default)]
pub(super) struct EventSender(Arc<Mutex<Buffer>>);

impl EventSender {
    fn lock(&self) -> MutexGuard<'_, Buffer> {
        self.0.lock()
    }

    /// The reading side, which notifies when it has caught up, or is dropped.
    pub(super) fn receiver(&self, wake: Arc<Notify>) -> EventReceiver {
        EventReceiver { sender: self.clone(), wake }
    }

    pub(super) fn send(&self, record: Vec<u8>) {
        let mut buffer = self.lock();
        if buffer.end.is_some() {
            return;
        }
        buffer.bytes += record.len();
        buffer.is_flushed = false;
        buffer.records.push_back(record);
        if buffer.bytes > MESOS_UNREAD_BYTES_MAX {
            (buffer.records, buffer.end) = (VecDeque::new(), Some(StreamEnd::TooMuchUnread));
        }
    }

    /// Delivers the new events, followed by a heartbeat: clients that read by lines see a record
    /// only when the next one begins. With `force`, also sends one without new events.
    pub(super) fn flush(&self, force: bool) {
        if force || !self.lock().is_flushed {
            self.send(orch_mesos::event::heartbeat());
            let mut buffer = self.lock();
            buffer.is_flushed = true;
            buffer.reader.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Ends the stream after its events.
    pub(super) fn close(&self) {
        self.flush(false);
        let mut buffer = self.lock();
        buffer.end.get_or_insert(StreamEnd::ClosedByServer);
        buffer.reader.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn end(&self) -> Option<StreamEnd> {
        self.lock().end
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.lock().bytes < BACKPRESSURE_BYTES
    }
}

/// The body of the response to `SUBSCRIBE`. Some clients need each record in a chunk of its own.
pub(super) struct EventReceiver {
    sender: EventSender,
    wake: Arc<Notify>,
}

impl futures::Stream for EventReceiver {
    type Item = Result<Vec<u8>, Infallible>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut buffer = self.sender.lock();
        let Some(record) = buffer.records.pop_front() else {
            buffer.reader = Some(context.waker().clone());
            return if buffer.end.is_some() { Poll::Ready(None) } else { Poll::Pending };
        };
        if buffer.bytes >= BACKPRESSURE_BYTES {
            self.wake.notify_one();
        }
        buffer.bytes -= record.len();
        Poll::Ready(Some(Ok(record)))
    }
}

impl Drop for EventReceiver {
    fn drop(&mut self) {
        self.sender.lock().end.get_or_insert(StreamEnd::Disconnected);
        self.wake.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, StreamExt as _};

    use super::*;

    #[test]
    fn a_stream_that_is_not_read_pauses_and_then_ends_without_its_events() {
        let sender = EventSender::default();
        let mut receiver = sender.receiver(Arc::default());
        sender.send(vec![0; BACKPRESSURE_BYTES]);
        assert!(!sender.has_capacity());
        assert!(receiver.next().now_or_never().flatten().is_some());
        assert!(sender.has_capacity());
        sender.send(vec![0; MESOS_UNREAD_BYTES_MAX]);
        assert_eq!(sender.end(), None);
        sender.send(vec![0]);
        assert_eq!(receiver.next().now_or_never(), Some(None));
        drop(receiver);
        assert_eq!(sender.end(), Some(StreamEnd::TooMuchUnread));
    }
}
