//! Why a call to a server has failed.

use futures::channel::mpsc::SendError;
use tonic::Status;

use crate::net::DialError;

/// Why a call or a stream to a server has failed.
#[derive(Debug, thiserror::Error)]
pub enum ServerLinkError {
    #[error(transparent)]
    Dial(#[from] DialError),
    /// A call or a stream has ended with this status.
    #[error("{}", .0.message())]
    Call(#[from] Status),
    /// A report was not accepted. The text includes the status code.
    #[error(transparent)]
    Report(Status),
    /// The server has the state from before a recovery.
    #[error("the server is from before the last recovery of the cluster")]
    OldServer,
    /// The stream to the server takes no more messages.
    #[error(transparent)]
    Closed(#[from] SendError),
}
