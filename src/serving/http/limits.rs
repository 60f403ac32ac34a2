//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_auth::limits::*;
pub(crate) use orch_control::limits::*;
pub(crate) use orch_view::limits::*;

// --- versions, events and retries ---

/// Characters of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_CHARS_MAX: usize = 128;

// --- API ---

/// Bytes that are still read of a body that is too large, so that its sender receives the reply.
/// Internal.
pub const API_BODY_DRAIN_BYTES: usize = 16 << 20;
/// Timeout for the head of a request, in milliseconds.
pub const API_HEAD_TIMEOUT_MS: u64 = 15_000;
/// Timeout for a request body, in milliseconds.
pub const API_BODY_TIMEOUT_MS: u64 = 60_000;
/// Open connections to one server's API.
pub const API_CONNECTIONS_MAX: usize = 4096;
/// Milliseconds without data after which a stream sends a keep-alive. Internal.
pub const STREAM_KEEP_ALIVE_MS: u64 = 15_000;
