//! Limits of JetStream.

// --- JetStream ---

/// Bytes of a request to JetStream's API.
pub const JETSTREAM_REQUEST_BYTES_MAX: usize = 32 << 10;
/// Waiting pull requests of one connection.
pub const JETSTREAM_PULLS_MAX: usize = 512;
