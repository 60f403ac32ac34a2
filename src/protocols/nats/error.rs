//! The errors that a client gets in a line `-ERR`. Clients recognize them by their first words.

/// Why a client can't connect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NatsConnectError {
    #[error("Secure Connection - TLS Required")]
    TlsRequired,
    /// Has the parser's text.
    #[error("{0}")]
    Protocol(&'static str),
    #[error("Authorization Violation: CONNECT missing; send it first")]
    ConnectMissing,
    #[error(
        "Authorization Violation: NKeys and credentials files are not supported; use an API token"
    )]
    UnsupportedCredentials,
    #[error(
        "Authorization Violation: user not valid; use a project's name, and the token as password"
    )]
    InvalidUser,
    /// Has the text with which `control` refused the login.
    #[error("Authorization Violation: {0}")]
    Login(String),
    /// The login could not be checked. Clients give up after an `Authorization Violation`, but try
    /// another server after this.
    #[error("Server Unavailable: {0}")]
    Unavailable(String),
    #[error("Maximum Account Active Connections Exceeded")]
    TooManyConnections,
}

/// Why a publication or a subscription is refused; the connection stays open. `why` is the text of
/// the refusal in the audit log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NatsOperationError {
    /// The refusal could not be confirmed. It is never sent: the connection is closed instead, so
    /// that the client tries another server.
    #[error("No Leader")]
    NoLeader,
    #[error("Invalid Subject")]
    InvalidSubject,
    #[error("Invalid Publish Subject")]
    InvalidPublishSubject,
    #[error("Maximum Subscriptions Exceeded")]
    TooManySubscriptions,
    #[error("Permissions Violation for Publish to \"{subject}\": {why}")]
    PublishDenied { subject: String, why: String },
    #[error(
        "Permissions Violation for Publish to \"{subject}\": reply subject not valid; use one \
         without wildcards that begins with neither @ nor $"
    )]
    InvalidReply { subject: String },
    #[error(
        "Permissions Violation for Subscription to \"{subject}\"{}: {why}",
        using_queue(queue.as_deref())
    )]
    SubscribeDenied { subject: String, queue: Option<String>, why: String },
    #[error(
        "Permissions Violation for Subscription to \"{subject}\"{}: system events and advisories \
         are not supported",
        using_queue(queue.as_deref())
    )]
    SystemSubject { subject: String, queue: Option<String> },
}

fn using_queue(queue: Option<&str>) -> String {
    queue.map(|queue| format!(" using queue \"{queue}\"")).unwrap_or_default()
}
