//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_audit::limits::*;
pub(crate) use orch_auth::limits::*;
pub(crate) use orch_config::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;
pub(crate) use orch_view::limits::*;
pub(crate) use orch_zookeeper::limits::*;

// --- API ---

/// Rows of a list that the command line reads, over all pages.
pub const LIST_ROWS_MAX: usize = 1_000_000;
/// Bytes of one line of a stream that the command line reads.
pub const STREAM_LINE_BYTES_MAX: usize = 4 << 20;

// --- agents ---

/// Connections of one `orch port-forward`.
pub const FORWARDED_CONNECTIONS_MAX: usize = 256;

// --- imports and tools for ZooKeeper ---

/// How long a client port must be unreachable, without refusing connections, to count as closed, in
/// milliseconds. Internal.
pub const ZK_PORT_SILENCE_MS: u64 = 3_000;

// --- Marathon, Chronos and cron ---

/// Bytes of a crontab, or of Chronos' jobs.
pub const CRON_FILE_BYTES_MAX: u64 = 64 << 20;
