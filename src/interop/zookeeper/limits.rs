//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- ZooKeeper ---

/// Bytes of one request of a ZooKeeper client, the maximum of `--zk-max-request`.
pub const ZK_SERVED_REQUEST_BYTES_MAX: usize = 50 << 20;
/// Bytes of one identity's credentials.
pub const ZK_ID_BYTES_MAX: usize = 4096;

// --- imports and tools for ZooKeeper ---

/// Bytes of a client's response in a SASL login.
pub const ZK_SASL_TOKEN_BYTES_MAX: usize = 4096;

// --- the client of ZooKeeper's protocol ---

/// Servers in one connect string.
pub const ZK_SERVERS_MAX: usize = 64;
/// Bytes of one frame that the client accepts: the data of a znode, or the names of its children.
pub const ZK_REPLY_BYTES_MAX: usize = 128 << 20;
/// Bytes of one frame that the client sends; servers accept 1 MiB by default.
pub const ZK_REQUEST_BYTES_MAX: usize = ZK_SERVED_REQUEST_BYTES_MAX;
/// Unsent requests from which on callers have to wait. Internal.
pub const ZK_REQUESTS_WAITING_MAX: usize = 1024;
/// Requests in one write to the socket. Internal.
pub const ZK_REQUESTS_TOGETHER_MAX: usize = 256;
/// Bytes of paths in one request that restores watches. Internal.
pub const ZK_WATCHES_BYTES_MAX: usize = 128 << 10;
/// Bytes of the reply to a four-letter word; `dump` and `wchp` are long.
pub const ZK_FOUR_LETTER_BYTES_MAX: usize = 64 << 20;

// --- ZooKeeper's files and streams ---

/// Bytes of one block of a snappy-compressed file, compressed or not.
pub const ZK_SNAPPY_BLOCK_BYTES_MAX: usize = 4 << 20;
/// Bytes of one read from such files and streams. Internal.
pub const ZK_READ_BYTES: usize = 256 << 10;
/// Bytes that an observer of an ensemble reads ahead of its consumer. Internal.
pub const ZK_OBSERVED_BYTES_MAX: usize = 64 << 20;
/// Messages that an observer of an ensemble reads ahead of its consumer. Internal.
pub const ZK_OBSERVED_EVENTS_MAX: usize = 4096;
/// Bytes of proposals that are not committed yet.
pub const ZK_PROPOSED_BYTES_MAX: usize = 256 << 20;
/// Timeout for the reply of an ensemble's leader to a joining observer, in milliseconds.
pub const ZK_JOIN_TIMEOUT_MS: u64 = 20_000;
/// Timeout without a message of an ensemble's leader, in milliseconds; it sends a ping twice a
/// tick.
pub const ZK_LEADER_TIMEOUT_MS: u64 = 60_000;
