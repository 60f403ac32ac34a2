//! Limits of agents, and of the output that they keep.

// --- agents ---

/// Bytes of a regular expression that filters log lines.
pub const PATTERN_BYTES_MAX: usize = 1024;
/// Bytes of memory of a compiled regular expression.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 1 << 20;

// --- images ---

/// `VOLUME`s of an image that `orch status` names.
pub const IMAGE_VOLUMES_SHOWN_MAX: usize = 8;
/// Bytes of the path of each. Internal.
pub const IMAGE_VOLUME_BYTES_MAX: usize = 128;
/// Purged Compose services that the cluster remembers, so that a node that was disconnected still
/// removes their anonymous volumes.
pub const PURGES_KEPT: usize = 10_000;

// --- kept output ---

/// Bytes of a task's output, compressed, that can be kept at least.
pub const OUTPUT_KEPT_BYTES_MIN: u64 = 1 << 20;
/// How long a task's output can be kept, in milliseconds.
pub const OUTPUT_KEPT_MS: std::ops::RangeInclusive<u64> = 60 * 1000..=366 * 24 * 60 * 60 * 1000;
/// Conditions for fields of log lines in one request.
pub const LOG_CONDITIONS_MAX: usize = 16;

// --- Pools of nodes ---

/// Pools in a cluster.
pub const POOLS_MAX: usize = 32;
/// Nodes that one pool can grow to.
pub const POOL_NODES_MAX: usize = 1000;

// --- Cluster networks ---

/// Addresses of replicas on one node, including those that other nodes still route.
pub const NODE_ADDRESSES_MAX: usize = 253;
/// Containers of `orch exec --new` on the cluster networks of one node.
pub const NODE_COMMAND_ADDRESSES_MAX: usize = 64;
/// Changed addresses, blocks and keys in one command. Internal.
pub const NETWORK_CHANGES_MAX: usize = 256;
