//! Recognizes the texts of rustls and hyper in the cause of a failed request. Their types don't
//! reach the caller, so this is the only code that reads those texts.

fn has_any(cause: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| cause.contains(part))
}

/// Whether the server has answered a TLS handshake in another protocol.
pub fn is_not_tls(cause: &str) -> bool {
    cause.contains("InvalidContentType")
}

/// Whether the server has sent data before it got a request.
pub fn is_unrequested_data(cause: &str) -> bool {
    cause.starts_with("received unexpected message")
}

/// Whether the server may speak only gRPC. Such a server answers HTTP/1.1 with frames of HTTP/2, or
/// closes the connection.
pub fn may_be_grpc(cause: &str) -> bool {
    has_any(cause, &["HTTP", "closed", "reset", "pipe", "unexpected message"])
}
