//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_view::limits::*;

// --- variables ---

/// Values of a JSON Schema, with what its references stand for.
pub const SCHEMA_VALUES_MAX: usize = 100_000;
/// Nesting levels of a JSON Schema, with what its references stand for.
pub const SCHEMA_DEPTH_MAX: usize = 128;

// --- access, secrets and certificates of members ---

/// Logins with `--device` that one address begins in a minute.
pub const DEVICE_LOGINS_MAX: u32 = 30;
/// Requests in a minute with which one address polls for logins with `--device`.
pub const DEVICE_POLLS_MAX: u32 = 600;

// --- API ---

/// Open connections from one address, at a server with tokens.
pub const API_ADDRESS_CONNECTIONS_MAX: usize = 1024;
/// Callers and addresses whose rates of requests are counted apart; further ones share a count.
/// Internal.
pub const API_RATES_COUNTED_MAX: usize = 65_536;
/// Bytes of a small request body, which never waits for larger ones to be parsed.
pub const API_SMALL_BODY_BYTES: usize = 16 << 10;
/// Bytes of a medium request body, which never waits for large ones to be parsed.
pub const API_LARGE_BODY_BYTES: usize = 128 << 10;
/// Small request bodies that one server parses and checks at the same time; others wait.
pub const API_SMALL_PARSES_MAX: usize = 16;
/// Medium request bodies, and large ones, that one server parses and checks at the same time, of
/// each kind; others wait.
pub const API_PARSES_MAX: usize = 2;
/// Timeout for a request to get its turn to be parsed, listed or downloaded, in milliseconds.
pub const API_QUEUE_TIMEOUT_MS: u64 = 30_000;
/// Lists and views of the state that one server builds at the same time; others wait.
pub const API_LISTS_MAX: usize = 32;
/// Snapshots and dumps of znodes that one server sends at the same time; others wait.
pub const API_DOWNLOADS_MAX: usize = 32;
/// Repositories of backups that one server opens for requests at the same time; others wait.
pub const API_BACKUP_WORKERS_MAX: usize = 4;
/// Plans, policy tests and searches for moves that one server computes at the same time; others
/// wait.
pub const API_DRY_RUNS_MAX: usize = 4;
/// Open streams (events, logs, exec) of one server.
pub const API_STREAMS_MAX: usize = 1024;
/// Open streams of one caller, at a server with tokens.
pub const API_CALLER_STREAMS_MAX: usize = 512;

// --- audit log ---

/// Searches of one server's audit log at the same time; others wait.
pub const AUDIT_SEARCHES_MAX: usize = 2;

// --- measurements ---

/// Queries in PromQL that one server answers at the same time; others wait.
pub const QUERIES_MAX: usize = 4;
/// Maps, usage reports and searches for ended replicas that one server computes at the same time;
/// others wait.
pub const REPORTS_AT_ONCE_MAX: usize = 4;

// --- NATS ---

/// Refusals of one NATS connection that are recorded in the audit log.
pub const NATS_AUDITED_REFUSALS_MAX: usize = 16;

// --- Sources ---

/// Diffs of sources that one server computes at once.
pub const SOURCE_DIFFS_MAX: usize = 4;

// --- imports and tools for ZooKeeper ---

/// Chunks of one import that are in flight into the log. Internal.
pub const ZK_CHUNKS_IN_FLIGHT: usize = 32;
