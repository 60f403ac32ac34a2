//! The error of a request that a server sends to an agent in a session.

use super::sessions::SessionError;
use crate::rpc::Malformed;

/// Why a request to an agent has no result.
#[derive(Debug, thiserror::Error)]
pub enum AgentCallError {
    /// The session can't be opened.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// The request can't be encoded, or the reply can't be decoded.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The agent has sent an error with this message.
    #[error("{0}")]
    Reported(String),
    /// The expected reply did not arrive.
    #[error("no response from its agent")]
    NoResponse,
    /// The session ended before the work did.
    #[error("the connection to {node} was lost")]
    Disconnected { node: String },
}
