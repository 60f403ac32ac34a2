//! The limits of this package; `model/limits` has the rules for them.

// --- expressions and workflows ---

/// Bytes of the files that one step keeps.
pub const KEPT_FILE_BYTES_MAX: u64 = 16 << 30;
/// Bytes in one message with a part of such files. Internal.
pub const FILE_CHUNK_BYTES: usize = 256 << 10;

// --- placement ---

/// Attributes of one node.
pub const NODE_ATTRIBUTES_MAX: usize = 256;

// --- servers, the log and snapshots ---

/// Bytes of one gRPC message. Internal.
pub const RPC_MESSAGE_BYTES_MAX: usize = 16 << 20;

// --- DNS, proxies and streams ---

/// Milliseconds between two reports of a proxy to the servers. Internal.
pub const PROXY_REPORT_MS: u64 = 5_000;
/// Approximate bytes of one message with services. Internal.
pub const SERVICES_BYTES: usize = 1 << 20;

// --- agents ---

/// Queued messages of an agent stream, in each direction. Internal.
pub const AGENT_QUEUE_MAX: usize = 256;
/// Characters of a node's address, class, version and each volume root.
pub const NODE_TEXT_CHARS_MAX: usize = 1024;
/// Allocations whose usage is in one heartbeat; more are dropped.
pub const HEARTBEAT_ALLOCS_MAX: usize = 4096;
/// Allocation reports in one message of an agent. Internal.
pub const REPORTS_PER_MESSAGE_MAX: usize = 512;
/// Open sessions (logs, exec) of one agent.
pub const AGENT_SESSIONS_MAX: usize = 256;
/// Volumes that one node lists.
pub const NODE_VOLUMES_MAX: usize = 10_000;
/// Queued frames of a session, in each direction. Internal.
pub const SESSION_QUEUE_MAX: usize = 64;
/// Lines of `orch logs --tail`.
pub const LOG_TAIL_LINES_MAX: u32 = 100_000;
/// Bytes of a path of `orch cp`.
pub const FILE_PATH_BYTES_MAX: usize = 4096;
/// Bytes of a file or connection in one frame of a session. Internal.
pub const SESSION_CHUNK_BYTES: usize = 64 << 10;
/// Assignments that a reconnecting agent need not receive again. Internal.
pub const KNOWN_ASSIGNMENTS_MAX: usize = 4096;

// --- kept output ---

/// Lines before, and lines after, a match of `orch logs`.
pub const LOG_CONTEXT_LINES_MAX: u32 = 1000;

// --- Cluster networks ---

/// Time for one node to test the paths to all its peers.
pub const NETWORK_CHECK_MS: u64 = 60_000;

// --- Marathon, Chronos and cron ---

/// Apps, pods and groups that one request to Marathon's API changes.
pub const MARATHON_EDITS_MAX: usize = 10_000;
