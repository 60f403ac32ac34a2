//! The sessions of a move with its two agents, and the relay between them.
//!
//! They share the connection of each agent stream. A move sends one volume at a time and a node has
//! two moves, so that their flow control windows leave part of that of the connection free.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use crate::model::name::NodeName;
use crate::model::volume::{VolumeId, VolumeIdentity};
use crate::rpc::AgentErrorCode;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{SessionFrame, SessionRequest, TransferAction, TransferRequest, VolumeFacts};
use crate::{ServerHandle, SessionChannels, SessionError};

/// An agent at work sends its status every second.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// Unused bandwidth is saved for this time.
const BURST: Duration = Duration::from_millis(100);

/// Opens sessions with agents, for the leader or for a request.
pub trait SessionOpener: Sync {
    fn open(&self, request: SessionRequest)
    -> BoxFuture<'_, Result<SessionChannels, SessionError>>;
}

impl SessionOpener for ServerHandle {
    fn open(
        &self,
        request: SessionRequest,
    ) -> BoxFuture<'_, Result<SessionChannels, SessionError>> {
        Box::pin(self.open_session(request))
    }
}

/// Why an attempt has ended.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// Another may succeed.
    #[error("{0}")]
    Interrupted(String),
    #[error("{0}")]
    Failed(String),
}

/// Bytes that one side has compared and sent.
#[derive(Debug, Default)]
pub(super) struct TransferCounts {
    pub(super) compared: AtomicU64,
    pub(super) sent: AtomicU64,
}

pub(super) struct TransferSession {
    /// The volume and its node, in words.
    subject: String,
    to: mpsc::Sender<SessionFrame>,
    from: mpsc::Receiver<SessionFrame>,
}

pub(super) fn request(
    action: TransferAction,
    id: &VolumeId,
    identity: &VolumeIdentity,
) -> TransferRequest {
    TransferRequest {
        action: action.into(),
        name: id.name.clone(),
        process: id.is_process,
        identity: identity.0.clone(),
        ..TransferRequest::default()
    }
}

impl TransferSession {
    /// Returns when the agent has described the volume, or has done what needs no passes.
    pub(super) async fn open(
        agents: &dyn SessionOpener,
        node: &NodeName,
        request: TransferRequest,
    ) -> Result<(Self, VolumeFacts), MoveError> {
        let subject = format!("volume {} on {node}", request.name);
        let ends_by_itself = matches!(
            request.action(),
            TransferAction::Discard | TransferAction::Exchange | TransferAction::Unstage
        );
        let kind = Some(Kind::Transfer(request));
        let request = SessionRequest { node: node.to_string(), kind, ..SessionRequest::default() };
        let opened = agents.open(request).await;
        let channels = opened.map_err(|error| MoveError::Interrupted(error.to_string()))?;
        let mut session = Self { subject, to: channels.to, from: channels.from };
        loop {
            match session.next().await? {
                Frame::Facts(facts) => return Ok((session, facts)),
                Frame::Exit(_) if ends_by_itself => return Ok((session, VolumeFacts::default())),
                _ => {}
            }
        }
    }

    async fn next(&mut self) -> Result<Frame, MoveError> {
        let frame = timeout(SILENCE_TIMEOUT, self.from.recv()).await.ok().flatten();
        let about = |why: &str| format!("{}: {why}", self.subject);
        match frame.and_then(|frame| frame.frame) {
            None => Err(MoveError::Interrupted(about("no response from its agent"))),
            Some(Frame::Error(error)) if error.code() == AgentErrorCode::Unreachable => {
                Err(MoveError::Interrupted(about(&error.message)))
            }
            Some(Frame::Error(error)) => Err(MoveError::Failed(about(&error.message))),
            Some(frame) => Ok(frame),
        }
    }

    /// Forwards this side's batches, and returns its digest.
    async fn forward(
        &mut self,
        other: &mpsc::Sender<SessionFrame>,
        bandwidth: Option<u64>,
        counts: &TransferCounts,
    ) -> Result<Bytes, MoveError> {
        let before = counts.compared.load(Relaxed);
        let mut due = Instant::now();
        loop {
            match self.next().await? {
                Frame::Stdout(batch) => {
                    if let Some(limit) = bandwidth {
                        due += due.elapsed().saturating_sub(BURST);
                        due += Duration::from_secs_f64(batch.len() as f64 / limit.max(1) as f64);
                        sleep_until(due).await;
                    }
                    counts.sent.fetch_add(batch.len() as u64, Relaxed);
                    // If the other side has ended, its own frames say why.
                    let _ = other.send(SessionFrame { frame: Some(Frame::Stdin(batch)) }).await;
                }
                Frame::PassStatus(status) => {
                    counts.compared.store(before.saturating_add(status.compared), Relaxed);
                    if let Some(digest) = status.digest {
                        return Ok(digest);
                    }
                }
                _ => {}
            }
        }
    }
}

/// Runs a pass from the first session to the second, and compares their digests.
pub(super) async fn run_pass(
    [source, target]: &mut [TransferSession; 2],
    is_last: bool,
    bandwidth: Option<u64>,
    counts: &[TransferCounts; 2],
) -> Result<(), MoveError> {
    let to_source = source.to.clone();
    let to_target = target.to.clone();
    for side in [&to_source, &to_target] {
        let _ = side.send(SessionFrame { frame: Some(Frame::LastPass(is_last)) }).await;
    }
    let (sent, stored) = futures::future::try_join(
        source.forward(&to_target, bandwidth, &counts[0]),
        target.forward(&to_source, bandwidth, &counts[1]),
    )
    .await?;
    if sent == stored {
        return Ok(());
    }
    Err(MoveError::Failed(format!(
        "{}: checksum mismatch after the copy; check that nothing else writes there, and that its \
         file system keeps owners, extended attributes and exact times",
        target.subject
    )))
}
