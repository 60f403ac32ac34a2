//! A call to an agent: opens a session, and reads its frames up to its exit or its error.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::sessions::{SessionChannels, SessionError};
use crate::ServerHandle;
use crate::model::name::NodeName;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{SessionFrame, SessionRequest};
use crate::rpc::{AgentErrorCode, Malformed};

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

/// Why a call to an agent has no result.
#[derive(Debug, thiserror::Error)]
pub enum AgentCallError {
    /// The session can't be opened.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The request can't be encoded, or the reply can't be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The agent has sent this error, or a server has lost the session.
    #[error("{message}")]
    Reported { code: AgentErrorCode, message: String },
    /// The expected reply did not arrive.
    #[error("no response from its agent")]
    NoResponse,
    /// The session ended before the work did.
    #[error("the connection to {node} was lost")]
    Disconnected { node: String },
}

impl AgentCallError {
    /// Whether another call may succeed. Only what the agent itself has answered is final.
    pub(crate) fn is_passing(&self) -> bool {
        match self {
            Self::Reported { code, .. } => *code == AgentErrorCode::Unreachable,
            Self::Session(_) | Self::NoResponse | Self::Disconnected { .. } => true,
            Self::Malformed(_) => false,
        }
    }
}

/// An open session. Dropping it ends the agent's work.
#[derive(Debug)]
pub struct AgentCall {
    node: String,
    session: SessionChannels,
    /// A frame of the server's own, which precedes the agent's.
    first: Option<Box<Frame>>,
}

/// Sends frames to the agent of a call.
#[derive(Debug)]
pub struct AgentInput(mpsc::Sender<SessionFrame>);

impl AgentInput {
    /// Ignores an agent that has ended the session, since its last frame says why.
    pub async fn send(&self, frame: Frame) {
        let _ = self.0.send(SessionFrame { frame: Some(frame) }).await;
    }
}

impl AgentCall {
    pub async fn open(
        agents: &dyn SessionOpener,
        request: SessionRequest,
    ) -> Result<Self, AgentCallError> {
        let node = request.node.clone();
        Ok(Self { node, session: agents.open(request).await?, first: None })
    }

    /// Opens a call that concerns no allocation.
    pub async fn on_node(
        agents: &dyn SessionOpener,
        node: &NodeName,
        kind: Kind,
    ) -> Result<Self, AgentCallError> {
        let node = node.to_string();
        Self::open(agents, SessionRequest { node, kind: Some(kind), ..Default::default() }).await
    }

    /// Makes this the first frame that is read.
    pub fn begin_with(&mut self, frame: Frame) {
        self.first = Some(Box::new(frame));
    }

    pub fn input(&self) -> AgentInput {
        AgentInput(self.session.to.clone())
    }

    /// The next frame, which is never an error. It waits as long as the agent sends heartbeats,
    /// since work may take hours without a frame. Dropping the future loses no frame.
    pub async fn next_frame(&mut self) -> Result<Frame, AgentCallError> {
        if let Some(first) = self.first.take() {
            return Ok(*first);
        }
        match self.session.from.recv().await.and_then(|frame| frame.frame) {
            Some(Frame::Error(error)) => {
                Err(AgentCallError::Reported { code: error.code(), message: error.message })
            }
            Some(frame) => Ok(frame),
            None => Err(AgentCallError::Disconnected { node: self.node.clone() }),
        }
    }

    /// The next frame of work for which agents send one within this time.
    pub async fn next_within(&mut self, limit: Duration) -> Result<Frame, AgentCallError> {
        timeout(limit, self.next_frame()).await.map_err(|_| AgentCallError::NoResponse)?
    }
}
