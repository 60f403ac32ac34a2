//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_auth::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;

// --- servers, the log and snapshots ---

/// Bytes in flight on one gRPC stream to a server (flow control). Internal.
pub const RPC_STREAM_WINDOW_BYTES: u32 = 1 << 20;

// --- NATS ---

/// Bytes of one core NATS message, with its headers.
pub const NATS_PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// Bytes of one line of the protocol, such as CONNECT with its token.
pub const NATS_LINE_BYTES_MAX: usize = 16 << 10;
/// Bytes of a queue group's name, a subscription's ID, or a subject of JetStream's API.
pub const NATS_NAME_BYTES_MAX: usize = 1 << 10;
/// NATS connections to one server.
pub const NATS_CONNECTIONS_MAX: usize = 4096;
/// NATS connections of one project to one server.
pub const NATS_PROJECT_CONNECTIONS_MAX: usize = 1024;
/// Core subscriptions of one project on one server.
pub const NATS_PROJECT_SUBSCRIPTIONS_MAX: usize = 10_000;
/// Bytes waiting for one client, and of one project for another server.
pub const NATS_PENDING_BYTES_MAX: usize = 8 << 20;
/// Bytes waiting for all clients of one project on one server.
pub const NATS_PROJECT_PENDING_BYTES_MAX: usize = 128 << 20;
/// Bytes of all projects waiting for another server. Internal.
pub const NATS_LINK_BYTES_MAX: usize = 128 << 20;
/// Time for which a client may read nothing while messages wait for it.
pub const NATS_WRITE_TIMEOUT_MS: u64 = 10_000;
/// Time for replying to a request from another project.
pub const NATS_REPLY_TIMEOUT_MS: u64 = 120_000;
/// Latest requests from other projects to which one connection can reply.
pub const NATS_REPLIES_MAX: usize = 4096;

// --- JetStream ---

/// Bytes of a request to JetStream's API.
pub const JETSTREAM_REQUEST_BYTES_MAX: usize = 32 << 10;
/// Waiting pull requests of one connection.
pub const JETSTREAM_PULLS_MAX: usize = 512;
