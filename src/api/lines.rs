//! Ends connections whose API token is revoked, expires, or loses a role: an event
//! stream or a command in a task can last for days.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::guard::{Caller, still_vouches};
use crate::auth::people::Chain;
use crate::consensus::Consensus;
use crate::model::access::{ApiToken, Digest};
use crate::model::time::Timestamp;
use crate::state::State;
use crate::state::projects::Memberships;
use crate::state::roles::Granted;

/// Interval at which the tokens of open connections are checked.
const CHECK: Duration = Duration::from_secs(1);

/// The open connections of a server with tokens.
#[derive(Debug, Clone, Default)]
pub(super) struct Lines(Arc<Mutex<Vec<Weak<Line>>>>);

/// An open connection.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// With what its requests were allowed; proxies may send several tokens.
    passes: Mutex<Vec<Pass>>,
    /// The client's certificates.
    chain: OnceLock<Chain>,
    /// Whether it has to end, for those who look at each byte.
    ends: AtomicBool,
    /// Wakes those who wait for bytes.
    over: CancellationToken,
}

/// A token with the roles that it had.
#[derive(Debug)]
struct Pass {
    token: Arc<ApiToken>,
    roles: Option<Memberships>,
    granted: Vec<Granted>,
}

/// Whether a token is not in the state.
fn is_vouched(token: &ApiToken) -> bool {
    token.holder.is_some() && token.digest == Digest::default()
}

impl Lines {
    /// Adds a connection, until it is dropped.
    pub(super) fn open(&self) -> Arc<Line> {
        let line = Arc::new(Line::default());
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&line));
        line
    }

    /// Ends connections all the time, until cancelled.
    pub(super) async fn watch(self, consensus: Consensus) {
        let mut back = consensus.views().borrow().state.time_set().back;
        loop {
            tokio::time::sleep(CHECK).await;
            let state = consensus.views().borrow().state.clone();
            // Connections know the ends of their tokens as they were before.
            let was_set_back = std::mem::replace(&mut back, state.time_set().back) != back;
            let now = if was_set_back { Timestamp(u64::MAX) } else { consensus.state_time() };
            self.check(&state, now);
        }
    }

    fn check(&self, state: &State, now: Timestamp) {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.retain(|line| {
            let Some(line) = line.upgrade() else { return false };
            if !line.is_valid(state, now) {
                line.ends.store(true, Ordering::Relaxed);
                line.over.cancel();
            }
            true
        });
    }
}

impl Line {
    /// Notes the certificates that the client has shown.
    pub(super) fn shows(&self, chain: Chain) {
        let _ = self.chain.set(chain);
    }

    pub(super) fn chain(&self) -> Option<Chain> {
        self.chain.get().cloned()
    }

    /// Notes the token of a request.
    pub(super) fn uses(&self, token: &Arc<ApiToken>, caller: &Caller) {
        let mut passes = self.passes.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same = |known: &Arc<ApiToken>| {
            Arc::ptr_eq(known, token)
                || known == token
                || (is_vouched(known) && is_vouched(token) && known.holder == token.holder)
        };
        let has_same = |pass: &Pass| pass.roles == caller.roles && pass.granted == caller.granted;
        match passes.iter_mut().find(|pass| is_same(&pass.token) && has_same(pass)) {
            // A renewed one stands for its predecessor.
            Some(pass) if pass.token.expires_at < token.expires_at => pass.token = token.clone(),
            Some(_) => {}
            None => {
                let (roles, granted) = (caller.roles.clone(), caller.granted.clone());
                passes.push(Pass { token: token.clone(), roles, granted });
            }
        }
    }

    fn is_valid(&self, state: &State, now: Timestamp) -> bool {
        let passes = self.passes.lock().unwrap_or_else(PoisonError::into_inner);
        passes.iter().all(|Pass { token, roles, granted }| {
            let has = state.projects().memberships(&token.name);
            let is_kept = |(project, role)| has.and_then(|has| has.get(project)) == Some(role);
            let exists = match token.holder.as_ref().filter(|_| is_vouched(token)) {
                Some(holder) => still_vouches(state, holder, token),
                None => state.access().token(&token.name).is_some_and(|now| now == token),
            };
            let bound = if granted.is_empty() { Vec::new() } else { state.roles().of(token) };
            !token.has_expired(now)
                && exists
                && roles.iter().flatten().all(is_kept)
                && granted.iter().all(|had| bound.contains(had))
        })
    }

    /// The same stream, which fails once the connection has to end.
    pub(super) fn carry<S>(self: &Arc<Self>, stream: S) -> Ending<S> {
        let over = Box::pin(self.over.clone().cancelled_owned());
        Ending { stream, over, woken: None, line: self.clone() }
    }
}

/// The stream of a connection.
#[derive(Debug)]
pub(super) struct Ending<S> {
    stream: S,
    over: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Who is woken when it ends.
    woken: Option<Waker>,
    /// A WebSocket outlives what else has it.
    line: Arc<Line>,
}

impl<S> Ending<S> {
    fn check(&self) -> io::Result<()> {
        match self.line.ends.load(Ordering::Relaxed) {
            true => Err(io::ErrorKind::ConnectionAborted.into()),
            false => Ok(()),
        }
    }

    /// Has a caller that waits woken when the connection ends. That takes a lock, so it is done once.
    fn wait<T>(&mut self, cx: &mut Context<'_>, answer: Poll<T>) -> Poll<T> {
        let is_known = || self.woken.as_ref().is_some_and(|known| known.will_wake(cx.waker()));
        if answer.is_pending() && !is_known() {
            self.woken = Some(cx.waker().clone());
            if self.over.as_mut().poll(cx).is_ready() {
                // It ended just now: the next look at it says so.
                cx.waker().wake_by_ref();
            }
        }
        answer
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Ending<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check()?;
        let answer = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.wait(cx, answer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Ending<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let answer = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.wait(cx, answer)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let answer = Pin::new(&mut self.stream).poll_write_vectored(cx, pieces);
        self.wait(cx, answer)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
