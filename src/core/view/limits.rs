//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- expressions and workflows ---

/// Bytes of the body of a call to a workflow's webhook.
pub const WEBHOOK_BODY_BYTES_MAX: usize = API_BODY_BYTES_MAX;

// --- servers, the log and snapshots ---

/// Bytes of a program for `orch server upgrade`, and of the archive that has it.
pub const PROGRAM_BYTES_MAX: u64 = 1 << 30;

// --- API ---

/// Bytes of a request body.
pub const API_BODY_BYTES_MAX: usize = JOB_FILE_BYTES_MAX;
/// Rows on one page of a list.
pub const API_PAGE_ROWS_MAX: usize = 1000;
/// Timeout of a query in PromQL, the map, a usage report, a plan, a policy test, a search for moves
/// and a search of the audit log, including the wait for its turn, in milliseconds.
pub const API_READ_TIMEOUT_MS: u64 = 30_000;

// --- notifications ---

/// Bytes of the URL or the mail settings of a receiver.
pub const RECEIVER_DESTINATION_BYTES_MAX: usize = 8 << 10;

// --- kept output ---

/// Lines of `first` and `last` in `/v1/logs`, and of `orch logs --tail` with several jobs.
pub const LOG_PAGE_LINES_MAX: u32 = 5000;

// --- Sources ---

/// Bytes of a source's allowed signers, and of its CA certificates.
pub const SOURCE_KEYS_BYTES_MAX: usize = 64 << 10;

// --- Mesos frameworks ---

/// Bytes of an ID or a name in a call.
pub const MESOS_ID_BYTES_MAX: usize = 255;
/// Bytes of one task's description.
pub const MESOS_TASK_BYTES_MAX: usize = 64 << 10;

// --- imports and tools for ZooKeeper ---

/// Transactions by which a migration may be behind its ensemble when a cutover starts.
pub const ZK_CUTOVER_LAG_MAX: u64 = 10_000;
