//! Recognizes the texts of rustls and hyper in the cause of a failed request. Their types don't
//! reach the caller, so this is the only code that reads those texts.

fn has_any(cause: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| cause.contains(part))
}

/// Why the server's certificate was refused, if it was.
pub fn certificate_refusal(cause: &str) -> Option<&str> {
    cause.split_once("invalid peer certificate: ").map(|(_, why)| why)
}

/// Whether the certificate is not for the host that was called.
pub fn is_for_other_host(cause: &str) -> bool {
    has_any(cause, &["NotValidForName", "not valid for name"])
}

/// Whether the certificate has expired.
pub fn is_expired(cause: &str) -> bool {
    has_any(cause, &["Expired", "expired"])
}

/// Whether the certificate's validity begins in the future.
pub fn is_not_valid_yet(cause: &str) -> bool {
    has_any(cause, &["NotValidYet", "not valid yet"])
}

/// Whether no trusted authority has signed the certificate.
pub fn is_untrusted(cause: &str) -> bool {
    has_any(cause, &["UnknownIssuer", "CaUsedAsEndEntity", "BadSignature"])
}

/// Whether the certificate has X.509 version 1.
pub fn is_version_1(cause: &str) -> bool {
    cause.contains("UnsupportedCertVersion")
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
