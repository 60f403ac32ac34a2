//! [`Client`], a session on an ensemble. Cheap to clone. When the last clone is dropped, the
//! connection closes, and the session expires after its timeout.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use super::ensemble::Ensemble;
use super::error::ClientError;
use super::event::Events;
use super::session::{Request, SessionEffect, SessionTask};
use crate::jute::{Field, Op};
use crate::limits::{ZK_REQUEST_BYTES_MAX, ZK_REQUESTS_WAITING_MAX};
use crate::net::{OsNet, SharedNet};

/// Options of a client.
#[derive(Debug, Clone)]
pub struct Options {
    /// The requested session timeout; servers limit it.
    pub timeout: Duration,
    /// The client ends after this time without a connection to any server.
    pub connect_timeout: Duration,
    /// Like `connect_timeout`, but while every server refuses connections, which means that none is
    /// running.
    pub refused_timeout: Duration,
    /// Delay before the next attempt, after all servers were tried.
    pub retry_delay: Duration,
    /// The session to resume; none: a new one.
    pub session: Option<Session>,
    /// Whether read-only servers are acceptable.
    pub read_only: bool,
    /// Maximum number of unread events, before replies are delayed as well.
    pub events: usize,
    /// Opens the connections.
    pub net: SharedNet,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(30),
            refused_timeout: Duration::from_secs(30),
            retry_delay: Duration::from_millis(200),
            session: None,
            read_only: false,
            events: 1024,
            net: OsNet::shared(),
        }
    }
}

/// The credentials of a session, with which a client can resume it on any server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session {
    /// Its id.
    pub id: i64,
    /// Its password.
    pub password: [u8; 16],
    /// The newest zxid that the client has seen: a server that lags behind it refuses the client.
    pub last_zxid: i64,
}

/// State shared between the task and the clones of a client.
#[derive(Debug, Default)]
pub(super) struct Shared {
    /// ID and password, after the first connection.
    pub(super) session: OnceLock<(i64, [u8; 16])>,
    pub(super) last_zxid: AtomicI64,
    /// Why the client has ended.
    pub(super) end: OnceLock<ClientError>,
}

/// A session on an ensemble.
#[derive(Debug, Clone)]
pub struct Client {
    requests: mpsc::Sender<Request>,
    shared: Arc<Shared>,
    pub(super) chroot: Arc<str>,
}

impl Client {
    /// Connects to the first server that responds, and creates a session or resumes the one in
    /// `options`. Needs a tokio runtime.
    ///
    /// # Errors
    /// If no server responds in time, or the session to resume has expired.
    pub async fn connect(
        ensemble: &Ensemble,
        options: Options,
    ) -> Result<(Self, Events), ClientError> {
        let (requests, waiting) = mpsc::channel(ZK_REQUESTS_WAITING_MAX);
        let (events, incoming) = mpsc::channel(options.events.max(1));
        let (attached, first) = oneshot::channel();
        let shared = Arc::new(Shared::default());
        let chroot = Arc::from(ensemble.chroot.as_str());
        let task =
            SessionTask::new(ensemble.clone(), options, waiting, events, shared.clone(), attached);
        tokio::spawn(task.run());
        let client = Self { requests, shared, chroot };
        match first.await {
            Ok(()) => Ok((client, Events(incoming))),
            Err(_) => Err(client.end()),
        }
    }

    /// The session, to resume it in another client.
    pub fn session(&self) -> Session {
        let (id, password) = self.shared.session.get().copied().unwrap_or_default();
        Session { id, password, last_zxid: self.last_zxid() }
    }

    /// The newest zxid in any reply.
    pub fn last_zxid(&self) -> i64 {
        self.shared.last_zxid.load(Ordering::Relaxed)
    }

    /// Sends an operation unchanged, without the chroot. When this returns, the request is queued
    /// after all earlier ones; the reply comes from the returned value.
    ///
    /// # Errors
    /// If the request is too long, or the client has ended.
    pub async fn request<'a>(
        &self,
        op: i32,
        record: &impl Field<'a>,
    ) -> Result<PendingReply, ClientError> {
        self.send(op, record.to_bytes(), SessionEffect::None).await
    }

    /// Sends an operation, with its effect on the session.
    pub(super) async fn send(
        &self,
        op: i32,
        body: Vec<u8>,
        effect: SessionEffect,
    ) -> Result<PendingReply, ClientError> {
        let bytes = body.len();
        let max = ZK_REQUEST_BYTES_MAX;
        if bytes > max {
            return Err(ClientError::TooLong { bytes, max });
        }
        let (answer, reply) = oneshot::channel();
        let request = Request { op, body, effect, answer };
        self.requests.send(request).await.map_err(|_| self.end())?;
        Ok(PendingReply { reply, shared: self.shared.clone() })
    }

    /// Closes the session, which deletes its ephemeral znodes. Requests in flight are completed
    /// first.
    ///
    /// # Errors
    /// If the server does not confirm it; then the session expires later.
    pub async fn close(self) -> Result<(), ClientError> {
        let pending =
            self.send(Op::CloseSession.number(), Vec::new(), SessionEffect::Close).await?;
        pending.await.map(|_| ())
    }

    fn end(&self) -> ClientError {
        end(&self.shared)
    }
}

fn end(shared: &Shared) -> ClientError {
    shared.end.get().cloned().unwrap_or(ClientError::Closed)
}

#[derive(Debug)]
pub struct PendingReply {
    reply: oneshot::Receiver<Result<Reply, ClientError>>,
    shared: Arc<Shared>,
}

impl Future for PendingReply {
    type Output = Result<Reply, ClientError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply)
            .poll(context)
            .map(|reply| reply.unwrap_or_else(|_| Err(end(&self.shared))))
    }
}

/// A reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The newest zxid that the server had applied.
    pub zxid: i64,
    /// 0, or the error code; see [`crate::jute::ErrorCode`].
    pub err: i32,
    /// Its position among all frames that the client has received, including events.
    pub position: u64,
    /// The record after the header; empty after an error.
    pub body: Bytes,
}

impl Reply {
    /// Decodes the record.
    ///
    /// # Errors
    /// The server's error, or that of decoding.
    pub fn read<'a, T: Field<'a>>(&'a self) -> Result<T, ClientError> {
        match self.err {
            0 => Ok(T::from_bytes(&self.body)?),
            err => Err(ClientError::of_number(err)),
        }
    }

    /// Ignores the record.
    ///
    /// # Errors
    /// The server's error.
    pub fn done(&self) -> Result<(), ClientError> {
        match self.err {
            0 => Ok(()),
            err => Err(ClientError::of_number(err)),
        }
    }
}
