//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_marathon::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_zookeeper::limits::*;

// --- imports and tools for ZooKeeper ---

/// Watches of a ZooKeeper server up to which `orch zk migrate check` lists them, to find clients
/// that follow `/zookeeper/config`.
pub const ZK_LISTED_WATCHES_MAX: u64 = 10_000;
/// Znodes that a copy through the client port reads at the same time. Internal.
pub const ZK_WALK_NODES_AT_ONCE: usize = 128;

// --- Marathon, Chronos and cron ---

/// Bytes of one value of Marathon's storage, uncompressed.
pub const MARATHON_VALUE_BYTES_MAX: usize = 64 << 20;
/// Bytes of a backup, of a saved reply, or of the reply of a running Marathon.
pub const MARATHON_SOURCE_BYTES_MAX: u64 = 512 << 20;
/// Values of Marathon's storage that are read from one source.
pub const MARATHON_VALUES_MAX: usize = 1_000_000;
