//! The API's interface to agents; in production the `server` module implements it.

use std::fmt;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::StatusCode;

use crate::control::Problem;
use crate::model::name::NodeName;
use crate::rpc::AgentErrorCode;
use crate::rpc::v1::SessionRequest;
use crate::server::{AgentCallError, AgentUsage, ServerHandle, SessionChannels, SessionError};

/// Reaches agents from any server.
pub trait Agents: Send + Sync + fmt::Debug {
    /// Opens a session (logs, exec) with the agent of the node that the request names.
    fn open_session(
        &self,
        request: SessionRequest,
    ) -> BoxFuture<'_, Result<SessionChannels, SessionError>>;

    /// The last measurements and heartbeats of one node or of all; none if the leader does not
    /// respond in time.
    fn usage<'a>(&'a self, node: Option<&'a NodeName>) -> BoxFuture<'a, Option<AgentUsage>>;
}

impl crate::server::SessionOpener for crate::Context {
    fn open(
        &self,
        request: SessionRequest,
    ) -> BoxFuture<'_, Result<SessionChannels, SessionError>> {
        self.agents.open_session(request)
    }
}

impl Agents for ServerHandle {
    fn open_session(
        &self,
        request: SessionRequest,
    ) -> BoxFuture<'_, Result<SessionChannels, SessionError>> {
        ServerHandle::open_session(self, request).boxed()
    }

    fn usage<'a>(&'a self, node: Option<&'a NodeName>) -> BoxFuture<'a, Option<AgentUsage>> {
        ServerHandle::usage(self, node).boxed()
    }
}

impl From<AgentCallError> for Problem {
    fn from(error: AgentCallError) -> Self {
        let (code, message) = match error {
            AgentCallError::Session(error) => return error.into(),
            AgentCallError::Reported { code, message } => (code, message),
            AgentCallError::Malformed(_) => (AgentErrorCode::Failed, error.to_string()),
            AgentCallError::NoResponse => (AgentErrorCode::Unreachable, error.to_string()),
            AgentCallError::Disconnected { .. } => {
                let why = "the agent closed the session without giving a reason";
                (AgentErrorCode::Unreachable, why.to_owned())
            }
        };
        Self::from_agent(code, message)
    }
}

impl From<SessionError> for Problem {
    fn from(error: SessionError) -> Self {
        let detail = error.to_string();
        match error {
            SessionError::Invalid(_) => Self::invalid(detail),
            SessionError::NotFound(_) => Self::new(StatusCode::NOT_FOUND, "not_found", detail),
            SessionError::NotConnected { .. } | SessionError::TooSlow { .. } => {
                Self::unavailable("agent_unreachable", detail)
            }
            SessionError::TooMany { .. } | SessionError::Busy => {
                Self::unavailable("too_many_streams", detail)
            }
            SessionError::Unavailable(_) => Self::unavailable("no_leader", detail),
        }
    }
}
