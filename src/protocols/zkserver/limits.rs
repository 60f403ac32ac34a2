//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_zookeeper::limits::*;

// --- ZooKeeper ---

/// Bytes from which on a client's request is a large one: it may not fit into one log entry.
/// Internal.
pub const ZK_LARGE_REQUEST_BYTES: usize = REQUEST_BYTES_MAX - (64 << 10);
/// Bytes of a client's first frame.
pub const ZK_CONNECT_BYTES_MAX: usize = 1024;
/// Timeout for the first frame of a client, in milliseconds.
pub const ZK_FIRST_FRAME_TIMEOUT_MS: u64 = 10_000;
/// Timeout for sending the last data to a client before its connection is closed, in milliseconds.
/// Internal.
pub const ZK_LAST_WRITE_MS: u64 = 30_000;
/// Unsent bytes of one client from which on its further requests have to wait. Internal.
pub const ZK_OUT_BYTES_HIGH: usize = 2 << 20;
/// Unsent bytes of one client, without long replies, from which on it is disconnected, since watch
/// events can't wait. Twice the maximum size of a request is added, for the events of a single one.
pub const ZK_OUT_BYTES_MAX: usize = 32 << 20;
/// Bytes of unanswered requests of one client, unless a single request is larger. Internal.
pub const ZK_IN_BYTES_PER_CONNECTION: usize = 4 << 20;
/// Bytes of unanswered requests of all clients of a server. Internal.
pub const ZK_IN_BYTES_MAX: usize = 256 << 20;
/// Bytes of unanswered large requests of all clients of a server, counted from their first byte on.
/// Internal.
pub const ZK_LARGE_IN_BYTES_MAX: usize = 256 << 20;
/// Identities of one connection.
pub const ZK_IDS_MAX: usize = 64;
/// Bytes of all identities of one connection, which go through the log with its requests.
pub const ZK_IDS_BYTES_MAX: usize = 32 << 10;
/// Bytes of the reply to one request with several reads.
pub const ZK_MULTI_READ_BYTES_MAX: usize = 64 << 20;
/// Bytes of the paths that one connection watches.
pub const ZK_WATCHED_BYTES_PER_CONNECTION_MAX: usize = 64 << 20;
/// Unsent buffers of one client. Internal.
pub const ZK_OUT_CHUNKS_MAX: usize = 16_384;
/// Events of all connections that wait for the hub. Internal.
pub const ZK_EVENTS_MAX: usize = 4096;
/// ZooKeeper clients of one server.
pub const ZK_CONNECTIONS_MAX: usize = 20_000;
/// Watches of one ZooKeeper client.
pub const ZK_WATCHES_PER_CONNECTION_MAX: usize = 250_000;
/// Batches of one server's client requests that are in flight through the log. Internal.
pub const ZK_BATCHES_IN_FLIGHT: usize = 3;
/// Requests up to which one batch is not split into two. Internal.
pub const ZK_BATCH_REQUESTS_MIN: usize = 32;
/// Client requests in one command. Internal.
pub const ZK_BATCH_REQUESTS_MAX: usize = 2048;
/// Bytes of client requests in one command, unless a single request is larger. Internal.
pub const ZK_BATCH_BYTES: usize = 768 << 10;
/// Expected bytes of the replies to reads in one batch of the log. Internal.
pub const ZK_PASSING_READS_BYTES: usize = 2 << 20;
/// Active sessions that one server reports to the leader at once. Internal.
pub const ZK_TOUCHED_MAX: usize = 50_000;
/// Sessions that one command closes. Internal.
pub const ZK_EXPIRED_PER_COMMAND_MAX: usize = 256;
/// Expired znodes and empty containers that one command deletes. Internal.
pub const ZK_REAPED_PER_COMMAND_MAX: usize = 1024;

// --- imports and tools for ZooKeeper ---

/// How long the digests of a copy may differ before it is compared completely, in milliseconds.
/// Internal.
pub const ZK_UNVERIFIED_MS: u64 = 20_000;
/// Bytes of transactions that a second copy buffers until the first one has caught up. Internal.
pub const ZK_HELD_BYTES_MAX: usize = 32 << 20;
