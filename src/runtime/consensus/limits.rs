//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;

// --- servers, the log and snapshots ---

/// Parts of large requests that one server has in flight. Internal.
pub const REQUEST_PARTS_IN_FLIGHT: usize = 4;
/// How long the parts of a large request wait for the next one, in milliseconds. Internal.
pub const REQUEST_PARTS_TIMEOUT_MS: u64 = 60 * 1000;
/// How long the reply to a request waits for the part of it that later entries apply, in
/// milliseconds.
pub const BACKLOG_WAIT_MS: u64 = 10_000;
/// Bytes of one block of a snapshot file. Internal.
pub const SNAPSHOT_BLOCK_BYTES: usize = 64 << 10;
/// Changes that wait for the thread that writes the log. Internal.
pub const LOG_JOBS_MAX: usize = 4096;
/// Entries in one group commit. Internal.
pub const LOG_GROUP_ENTRIES_MAX: usize = 8192;
/// Bytes in one group commit. While one group is written, the one before it is applied; with larger
/// groups, each would wait for the other. Internal.
pub const LOG_GROUP_BYTES_MAX: usize = 2 << 20;
/// Bytes of one frame of the log, unless a single entry is larger. Internal.
pub const LOG_FRAME_BYTES: usize = 128 << 10;
/// Bytes of each of the two files of the log's journal, which are written in turn. Internal.
pub const LOG_JOURNAL_BYTES: u64 = 16 << 20;
/// Bytes by which a journal file grows up to that size. Internal.
pub const LOG_JOURNAL_STEP_BYTES: u64 = 1 << 20;
/// Bytes from which on the log stores an entry in a file beside sled. Internal.
pub const LOG_LARGE_ENTRY_BYTES: usize = 256 << 10;
/// Bytes of such a file from which on the next entry goes into a new one. Internal.
pub const LOG_LARGE_FILE_BYTES: u64 = 32 << 20;
/// Bytes written to sled between two syncs of its file: half of one of its segments. Internal.
pub const LOG_UNSYNCED_BYTES: usize = 4 << 20;
/// Log records that are deleted in one step. Internal.
pub const LOG_PURGE_RECORDS: usize = 256;
/// Bytes of entries in one message to a follower, unless a single entry is larger. Internal.
pub const LOG_READ_BYTES_MAX: usize = 2 << 20;
/// Bytes of one chunk of a snapshot that is sent to a follower. Internal.
pub const SNAPSHOT_CHUNK_BYTES: usize = 256 << 10;
/// Requests that wait to be proposed on one server.
pub const PROPOSALS_MAX: usize = 16_384;
/// Bytes of requests that wait to be proposed or answered on one server.
pub const PROPOSALS_BYTES_MAX: usize = 64 << 20;
/// Linearizable reads that wait on one server.
pub const READS_MAX: usize = 16_384;
