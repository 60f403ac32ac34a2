//! Limits of ZooKeeper's protocols and files, and of Marathon, Chronos and cron.

// --- ZooKeeper ---

/// Changes of znodes that are kept for watches; a reader that is further behind has to start again.
/// Those of one transaction can be more, and then stay until as many others have followed.
pub const ZK_CHANGES_KEPT: usize = 65_536;
/// Bytes of the paths of the changes that are kept for watches.
pub const ZK_CHANGES_BYTES_KEPT: usize = 64 << 20;
/// Entries of an ACL; `auth` counts once for each identity of its client.
pub const ZK_ACL_ENTRIES_MAX: usize = 1024;
/// Bytes of a znode's data up to which a read can go through the log with the writes around it.
/// Internal.
pub const ZK_PASSING_READ_BYTES: usize = 16 << 10;
/// Bytes of the replies to reads in one batch of the log to one client. If znodes have grown since
/// and it needs more, it has to retry. Internal.
pub const ZK_PASSING_READS_PER_CALLER_MAX: usize = 1 << 20;
/// Bytes of the replies to such reads in one batch to all clients: two batches fit into one
/// message. Internal.
pub const ZK_PASSING_READS_BYTES_MAX: usize = 6 << 20;
/// Znodes that may be visited to count the usage below new quotas. While more have been, and the
/// rate limit has not caught up, no new counter is created.
pub const ZK_RECOUNTED_NODES_MAX: u64 = 1_000_000;
/// Znodes that may be visited in a second to count the usage below new quotas.
pub const ZK_RECOUNTED_NODES_PER_SECOND: u64 = 20_000;

// --- imports and tools for ZooKeeper ---

/// Imports of ZooKeeper trees that are kept.
pub const ZK_IMPORTS_MAX: usize = 16;
/// Bytes of the name of an import.
pub const ZK_IMPORT_NAME_BYTES_MAX: usize = 64;
/// Bytes of znodes in one row of a snapshot, unless a single znode is larger. Internal.
pub const ZK_ROWS_BYTES: usize = 256 << 10;
/// Bytes of rows in one step of an import, unless a single row is larger. Internal.
pub const ZK_CHUNK_BYTES: usize = 512 << 10;
/// Bytes of one step of an import with a single large row or transaction. Internal.
pub const ZK_CHUNK_BYTES_MAX: usize = ZK_TRANSACTION_BYTES_MAX + 1024;
/// Extra time that imported sessions have to reconnect, by default, in milliseconds. Internal.
pub const ZK_SESSION_GRACE_MS: u64 = 60_000;
/// Extra time that sessions have to reconnect after a cutover, the maximum of `--session-grace`, in
/// milliseconds.
pub const ZK_SESSION_GRACE_MS_MAX: u64 = 3_600_000;
/// Bytes of the settings from a `zoo.cfg` that are kept with a migration.
pub const ZK_SOURCE_SETTINGS_BYTES_MAX: usize = 16 << 10;
/// Znodes that are listed as examples of a problem.
pub const ZK_EXAMPLES_MAX: usize = 10;
/// Client ports of an ensemble that an import has recorded as open, each with the machine that
/// reached it. Internal.
pub const ZK_PORTS_SEEN_MAX: usize = 256;
/// Bytes of the name of such a port, and of that machine. Internal.
pub const ZK_PORT_NAME_BYTES_MAX: usize = 300;

// --- ZooKeeper's files and streams ---

/// Bytes of one transaction in a log file or on the stream to observers.
pub const ZK_TRANSACTION_BYTES_MAX: usize = 128 << 20;

// --- Marathon, Chronos and cron ---

/// Apps and pods that are read from one source.
pub const MARATHON_DEFINITIONS_MAX: usize = 50_000;
/// Changes through Marathon's API that are kept, as earlier versions of their groups.
pub const MARATHON_CHANGES_KEPT: usize = 5000;
/// Addresses of callers without a token that are kept.
pub const MARATHON_CALLERS_KEPT: usize = 20;
/// Tasks that one request adopts.
pub const ADOPT_TASKS_MAX: usize = 4096;
