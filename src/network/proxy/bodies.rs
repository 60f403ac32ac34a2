//! Request and response bodies in the proxy. Nothing is buffered: each frame is forwarded as it
//! arrives.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Sleep;

use super::backend::ReplicaGuard;
use super::replica::Http1Conn;

/// How long a client may send nothing in the middle of a request.
const BODY_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a body waits for `100 Continue`, which not every replica sends.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// The body of a request.
#[derive(Debug, Default)]
pub(super) struct RequestBody {
    body: Option<Incoming>,
    /// Incremented for each frame, to detect progress.
    progress: Arc<AtomicUsize>,
    /// Whether the idle timeout is disabled.
    may_idle: bool,
    idle_timer: Option<Pin<Box<Sleep>>>,
    /// Until the replica has sent `100 Continue`.
    continued: Option<Pin<Box<OwnedNotified>>>,
}

impl RequestBody {
    pub(super) fn new(body: Incoming, progress: Arc<AtomicUsize>, may_idle: bool) -> Self {
        Self { body: Some(body), progress, may_idle, idle_timer: None, continued: None }
    }

    /// Delays a request's body until the replica asks for it. The client gets its `100 Continue`
    /// when the body is first read.
    pub(super) fn wait_for_continue(request: &mut Request<Self>) {
        let notify = Arc::new(Notify::new());
        request.body_mut().continued = Some(Box::pin(notify.clone().notified_owned()));
        hyper::ext::on_informational(request, move |response| {
            if response.status() == StatusCode::CONTINUE {
                notify.notify_one();
            }
        });
    }

    fn poll_continue(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(continued) = &mut self.continued {
            if continued.as_mut().poll(cx).is_pending() {
                let timer = self
                    .idle_timer
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(CONTINUE_TIMEOUT)));
                ready!(timer.as_mut().poll(cx));
            }
            (self.continued, self.idle_timer) = (None, None);
        }
        Poll::Ready(())
    }
}

/// Why a request body is incomplete.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestBodyError {
    #[error(transparent)]
    Broken(#[from] hyper::Error),
    #[error("the client has sent nothing for {} s", BODY_IDLE_TIMEOUT.as_secs())]
    IdleTimeout,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = RequestBodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, RequestBodyError>>> {
        ready!(self.poll_continue(cx));
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        match Pin::new(body).poll_frame(cx) {
            Poll::Ready(frame) => {
                self.idle_timer = None;
                self.progress.fetch_add(1, Relaxed);
                Poll::Ready(frame.map(|frame| frame.map_err(RequestBodyError::from)))
            }
            Poll::Pending if self.may_idle => Poll::Pending,
            Poll::Pending => {
                let silent = self
                    .idle_timer
                    .get_or_insert_with(|| Box::pin(tokio::time::sleep(BODY_IDLE_TIMEOUT)));
                ready!(silent.as_mut().poll(cx));
                Poll::Ready(Some(Err(RequestBodyError::IdleTimeout)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

/// The connection from which a response comes.
#[derive(Debug)]
pub(super) enum UpstreamConn {
    /// HTTP/1.1, with the thread that may reuse it.
    Http1(Http1Conn, Option<usize>),
    /// HTTP/2, shared with other requests.
    Http2 { _count: StreamGuard },
}

/// Counts a request on an HTTP/2 connection until dropped.
#[derive(Debug)]
pub(super) struct StreamGuard(Arc<AtomicUsize>);

impl StreamGuard {
    pub(super) fn new(all: &Arc<AtomicUsize>) -> Self {
        all.fetch_add(1, Relaxed);
        Self(all.clone())
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// The resources that a response holds until it ends.
#[derive(Debug)]
pub(super) struct ResponseGuard {
    replica_guard: ReplicaGuard,
    source: UpstreamConn,
}

impl ResponseGuard {
    /// The response is complete: its connection can be reused.
    fn end(self) {
        if let UpstreamConn::Http1(line, Some(thread)) = self.source {
            self.replica_guard.replica.release(thread, line);
        }
    }
}

/// The body of a response.
#[derive(Debug)]
pub(super) enum ResponseBody {
    /// Generated by the proxy.
    Text(Option<Bytes>),
    /// Streamed from a replica.
    Proxied(Incoming, Option<Box<ResponseGuard>>),
}

impl ResponseBody {
    pub(super) fn text(text: impl Into<Bytes>) -> Self {
        Self::Text(Some(text.into()).filter(|text: &Bytes| !text.is_empty()))
    }

    pub(super) fn proxied(
        body: Incoming,
        replica_guard: ReplicaGuard,
        source: UpstreamConn,
    ) -> Self {
        let held = ResponseGuard { replica_guard, source };
        if body.is_end_stream() {
            held.end();
            return Self::Proxied(body, None);
        }
        Self::Proxied(body, Some(Box::new(held)))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut *self {
            Self::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Self::Proxied(body, held) => {
                let frame = ready!(Pin::new(&mut *body).poll_frame(cx));
                let is_over = frame.is_none() || body.is_end_stream();
                if matches!(frame, Some(Err(_))) {
                    // The connection is of no use any more.
                    *held = None;
                } else if is_over && let Some(held) = held.take() {
                    held.end();
                }
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Text(text) => text.is_none(),
            Self::Proxied(body, _) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Text(text) => {
                SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64))
            }
            Self::Proxied(body, _) => body.size_hint(),
        }
    }
}
