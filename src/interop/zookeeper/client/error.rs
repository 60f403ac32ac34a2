//! Errors of a connection ([`WireError`]) and of a request or session ([`ClientError`]).

use std::io;

use crate::jute::ErrorCode;
use crate::jute::codec::Error as CodecError;
use crate::jute::path::PathError;

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// An I/O error, or no connection.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// Nothing was received for this number of milliseconds.
    #[error("no response for {0} ms")]
    Timeout(u128),
    /// The server closed it.
    #[error("the server closed the connection")]
    Closed,
    /// A frame has an invalid length.
    #[error("a frame of {length} bytes exceeds the maximum of {max}")]
    Length {
        /// Its length.
        length: i32,
        /// The maximum.
        max: usize,
    },
    /// A frame can't be decoded.
    #[error("can't read what the server sent: {0}")]
    Record(#[from] CodecError),
    /// A reply does not belong to the next request.
    #[error("got the reply to request {got} instead of {expected}")]
    OutOfOrder {
        /// The request that it belongs to.
        got: i32,
        /// The next request; 0: none is open.
        expected: i32,
    },
}

impl WireError {
    /// Whether the server refused the connection.
    pub(super) fn refused(&self) -> bool {
        use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
        let refused = |error: &io::Error| {
            matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
        };
        matches!(self, Self::Io(error) if refused(error))
    }
}

/// Why a request or a session failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The server refused the request; nothing has changed.
    #[error("{}", refusal(*.0))]
    Refused(ErrorCode),
    /// The server refused the request with an unknown error code.
    #[error("the server refused the request with the unknown code {0}")]
    UnknownCode(i32),
    /// The connection was lost before the reply: the request may or may not have been applied.
    #[error("connection lost before the reply")]
    Lost,
    /// The session has expired, and its ephemeral znodes are deleted.
    #[error("the session has expired")]
    Expired,
    /// The server refused the authentication and closed the connection.
    #[error("authentication failed")]
    AuthFailed,
    /// This client was closed.
    #[error("the client was closed")]
    Closed,
    /// No server could be reached in time.
    #[error("no response from {servers} within {waited_ms} ms; last error: {last}")]
    Unreachable {
        /// The servers' addresses.
        servers: String,
        /// The time spent trying, in milliseconds.
        waited_ms: u128,
        /// The last error.
        last: String,
    },
    /// The request exceeds the maximum length.
    #[error("a request of {bytes} bytes exceeds the maximum of {max}")]
    TooLong {
        /// Its length.
        bytes: usize,
        /// The maximum.
        max: usize,
    },
    /// The path is not valid.
    #[error("{path:?} is not a valid path: {why}")]
    Path { path: String, why: PathError },
    /// The reply can't be decoded.
    #[error("can't read the reply: {0}")]
    Reply(#[from] CodecError),
}

impl ClientError {
    /// The server's error code, if there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(code) => Some(*code),
            _ => None,
        }
    }

    /// The error for a non-zero code on the wire.
    pub fn of_number(number: i32) -> Self {
        match ErrorCode::of(number) {
            Some(code) => Self::Refused(code),
            None => Self::UnknownCode(number),
        }
    }
}

fn refusal(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::Ok => "no error",
        ErrorCode::SystemError => "system error in the server",
        ErrorCode::RuntimeInconsistency => "not tried because another operation failed",
        ErrorCode::DataInconsistency => "the server's data is inconsistent",
        ErrorCode::ConnectionLoss => "connection lost",
        ErrorCode::MarshallingError => "the server could not read the request",
        ErrorCode::Unimplemented => "the server does not support this operation",
        ErrorCode::OperationTimeout | ErrorCode::RequestTimeout => "timeout in the server",
        ErrorCode::BadArguments => "invalid arguments",
        ErrorCode::UnknownSession => "unknown session",
        ErrorCode::NewConfigNoQuorum => "the new configuration has no quorum",
        ErrorCode::ReconfigInProgress => "another reconfiguration is in progress",
        ErrorCode::ApiError | ErrorCode::InvalidCallback => "API error",
        ErrorCode::NoNode => "the znode does not exist",
        ErrorCode::NoAuth => "not permitted by the znode's ACL",
        ErrorCode::BadVersion => "version mismatch",
        ErrorCode::NoChildrenForEphemerals => "ephemeral znodes can't have children",
        ErrorCode::NodeExists => "the znode already exists",
        ErrorCode::NotEmpty => "the znode has children",
        ErrorCode::SessionExpired => "the session has expired",
        ErrorCode::InvalidAcl => "invalid ACL",
        ErrorCode::AuthFailed => "authentication failed",
        ErrorCode::SessionMoved => "the session has moved to another connection",
        ErrorCode::NotReadOnly => "the server is read-only",
        ErrorCode::EphemeralOnLocalSession => "a local session can't have ephemeral znodes",
        ErrorCode::NoWatcher => "no such watch",
        ErrorCode::ReconfigDisabled => "reconfiguration is disabled",
        ErrorCode::SessionClosedRequireSaslAuth => "the server requires SASL",
        ErrorCode::QuotaExceeded => "quota exceeded",
        ErrorCode::ThrottledOp => "the server is overloaded",
    }
}
