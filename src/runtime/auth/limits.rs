//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- access, secrets and certificates of members ---

/// Bytes of a JWT.
pub const JWT_BYTES_MAX: usize = 64 << 10;
/// Bytes of an issuer's answer with an ID token or with UserInfo.
pub const ISSUER_CLAIMS_BYTES_MAX: usize = 1 << 20;
/// Seconds that a login with `--device` waits for its confirmation.
pub const DEVICE_WAIT_SECS_MAX: u64 = 1800;
/// How long a certificate authority is valid, in milliseconds.
pub const AUTHORITY_MS: u64 = 20 * 365 * 24 * 60 * 60 * 1000;
/// Interval at which members renew their certificates, in milliseconds. Internal.
pub const CERTIFICATE_RENEW_MS: u64 = 60 * 60 * 1000;
/// Minimum characters of a shared secret, and of the token in `--admin-token-file`.
pub const SHARED_SECRET_CHARS_MIN: usize = 16;
/// Bytes of a file with shared secrets.
pub const SHARED_SECRET_FILE_BYTES_MAX: usize = 4096;
/// TLS handshakes that one server answers at the same time.
pub const HANDSHAKES_MAX: usize = 256;
/// How long a TLS handshake may take, in milliseconds.
pub const HANDSHAKE_TIMEOUT_MS: u64 = 10 * 1000;
