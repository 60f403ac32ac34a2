//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- ZooKeeper's files and streams ---

/// Bytes of a znode's path.
pub const ZK_PATH_BYTES_MAX: usize = 1 << 20;
/// Bytes of a znode's data in files and on the stream to observers (`jute.maxbuffer` is 1 MiB by
/// default).
pub const ZK_DATA_BYTES_MAX: usize = 64 << 20;
/// Bytes of one ACL.
pub const ZK_ACL_BYTES_MAX: usize = 4 << 20;
/// Bytes of the identities in a message between servers of an ensemble. Internal.
pub const ZK_AUTH_BYTES_MAX: usize = 64 << 10;
