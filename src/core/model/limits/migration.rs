//! Limits of ZooKeeper's protocols and files, and of Marathon, Chronos and cron.

use super::REQUEST_BYTES_MAX;

// --- ZooKeeper ---

/// Changes of znodes that are kept for watches; a reader that is further behind has to start again.
/// Those of one transaction can be more, and then stay until as many others have followed.
pub const ZK_CHANGES_KEPT: usize = 65_536;
/// Bytes of the paths of the changes that are kept for watches.
pub const ZK_CHANGES_BYTES_KEPT: usize = 64 << 20;
/// Bytes of one request of a ZooKeeper client, the maximum of `--zk-max-request`.
pub const ZK_SERVED_REQUEST_BYTES_MAX: usize = 50 << 20;
/// Bytes from which on a client's request is a large one: it may not fit into one log entry.
/// Internal.
pub const ZK_LARGE_REQUEST_BYTES: usize = REQUEST_BYTES_MAX - (64 << 10);
/// The minimum of `--zk-tick`, in milliseconds.
pub const ZK_TICK_MS_MIN: u64 = 10;
/// Bytes of a client's first frame.
pub const ZK_CONNECT_BYTES_MAX: usize = 1024;
/// Timeout for the first frame of a client, in milliseconds.
pub const ZK_FIRST_FRAME_TIMEOUT_MS: u64 = 10_000;
/// Timeout for sending the last data to a client before its connection is closed, in milliseconds.
/// Internal.
pub const ZK_LAST_WRITE_MS: u64 = 30_000;
/// Unsent bytes of one client from which on its further requests have to wait. Internal.
pub const ZK_OUT_BYTES_HIGH: usize = 2 << 20;
/// Unsent bytes of one client, without long replies, from which on it is disconnected, since watch
/// events can't wait. Twice the maximum size of a request is added, for the events of a single one.
pub const ZK_OUT_BYTES_MAX: usize = 32 << 20;
/// Bytes of unanswered requests of one client, unless a single request is larger. Internal.
pub const ZK_IN_BYTES_PER_CONNECTION: usize = 4 << 20;
/// Bytes of unanswered requests of all clients of a server. Internal.
pub const ZK_IN_BYTES_MAX: usize = 256 << 20;
/// Bytes of unanswered large requests of all clients of a server, counted from their first byte on.
/// Internal.
pub const ZK_LARGE_IN_BYTES_MAX: usize = 256 << 20;
/// Entries of an ACL; `auth` counts once for each identity of its client.
pub const ZK_ACL_ENTRIES_MAX: usize = 1024;
/// Identities of one connection.
pub const ZK_IDS_MAX: usize = 64;
/// Bytes of one identity's credentials.
pub const ZK_ID_BYTES_MAX: usize = 4096;
/// Bytes of all identities of one connection, which go through the log with its requests.
pub const ZK_IDS_BYTES_MAX: usize = 32 << 10;
/// Bytes of the reply to one request with several reads.
pub const ZK_MULTI_READ_BYTES_MAX: usize = 64 << 20;
/// Bytes of the paths that one connection watches.
pub const ZK_WATCHED_BYTES_PER_CONNECTION_MAX: usize = 64 << 20;
/// Unsent buffers of one client. Internal.
pub const ZK_OUT_CHUNKS_MAX: usize = 16_384;
/// Events of all connections that wait for the hub. Internal.
pub const ZK_EVENTS_MAX: usize = 4096;
/// ZooKeeper clients of one server.
pub const ZK_CONNECTIONS_MAX: usize = 20_000;
/// Watches of one ZooKeeper client.
pub const ZK_WATCHES_PER_CONNECTION_MAX: usize = 250_000;
/// Unanswered requests of one ZooKeeper client, the maximum of `--zk-max-outstanding`.
pub const ZK_OUTSTANDING_MAX: u32 = 100_000;
/// Batches of one server's client requests that are in flight through the log. Internal.
pub const ZK_BATCHES_IN_FLIGHT: usize = 2;
/// Requests up to which one batch is not split into two. Internal.
pub const ZK_BATCH_REQUESTS_MIN: usize = 32;
/// Client requests in one command. Internal.
pub const ZK_BATCH_REQUESTS_MAX: usize = 2048;
/// Bytes of client requests in one command, unless a single request is larger. Internal.
pub const ZK_BATCH_BYTES: usize = 768 << 10;
/// Bytes of a znode's data up to which a read can go through the log with the writes around it.
/// Internal.
pub const ZK_PASSING_READ_BYTES: usize = 16 << 10;
/// Expected bytes of the replies to such reads in one batch. Internal.
pub const ZK_PASSING_READS_BYTES: usize = 2 << 20;
/// Bytes of the replies to such reads in one batch to one client. If znodes have grown since and it
/// needs more, it has to retry. Internal.
pub const ZK_PASSING_READS_PER_CALLER_MAX: usize = 1 << 20;
/// Bytes of the replies to such reads in one batch to all clients: two batches fit into one
/// message. Internal.
pub const ZK_PASSING_READS_BYTES_MAX: usize = 6 << 20;
/// Active sessions that one server reports to the leader at once. Internal.
pub const ZK_TOUCHED_MAX: usize = 50_000;
/// Sessions that one command closes. Internal.
pub const ZK_EXPIRED_PER_COMMAND_MAX: usize = 256;
/// Expired znodes and empty containers that one command deletes. Internal.
pub const ZK_REAPED_PER_COMMAND_MAX: usize = 1024;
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

/// Znodes that one command deletes when an operator deletes a subtree. Internal.
pub const ZK_REMOVED_TOGETHER_MAX: usize = 500;
/// Rows of the upper part of a tree, by default. Internal.
pub const ZK_TREE_ROWS: usize = 1000;
/// Rows of `orch zk tree`.
pub const ZK_TREE_ROWS_MAX: usize = 100_000;
/// Bytes of rows in one step of an import, unless a single row is larger. Internal.
pub const ZK_CHUNK_BYTES: usize = 512 << 10;
/// Bytes of one step of an import with a single large row or transaction. Internal.
pub const ZK_CHUNK_BYTES_MAX: usize = ZK_TRANSACTION_BYTES_MAX + 1024;
/// How long the digests of a copy may differ before it is compared completely, in milliseconds.
/// Internal.
pub const ZK_UNVERIFIED_MS: u64 = 20_000;
/// Transactions by which a migration may be behind its ensemble when a cutover starts.
pub const ZK_CUTOVER_LAG_MAX: u64 = 10_000;
/// Extra time that imported sessions have to reconnect, by default, in milliseconds. Internal.
pub const ZK_SESSION_GRACE_MS: u64 = 60_000;
/// Extra time that sessions have to reconnect after a cutover, the maximum of `--session-grace`, in
/// milliseconds.
pub const ZK_SESSION_GRACE_MS_MAX: u64 = 3_600_000;
/// Bytes of the settings from a `zoo.cfg` that are kept with a migration.
pub const ZK_SOURCE_SETTINGS_BYTES_MAX: usize = 16 << 10;
/// Watches of a ZooKeeper server up to which `orch zk migrate check` lists them, to find clients
/// that follow `/zookeeper/config`.
pub const ZK_LISTED_WATCHES_MAX: u64 = 10_000;
/// Schemes, and SASL users, in the ACLs of a copy that `orch zk migrate check` compares.
pub const ZK_LISTED_IDENTITIES_MAX: usize = 1000;
/// Znodes that a copy through the client port reads at the same time. Internal.
pub const ZK_WALK_NODES_AT_ONCE: usize = 128;
/// Znodes that are listed as examples of a problem.
pub const ZK_EXAMPLES_MAX: usize = 10;
/// Chunks of one import that are in flight into the log. Internal.
pub const ZK_CHUNKS_IN_FLIGHT: usize = 32;
/// Bytes of transactions that a second copy buffers until the first one has caught up. Internal.
pub const ZK_HELD_BYTES_MAX: usize = 32 << 20;
/// Client ports of an ensemble that an import has recorded as open, each with the machine that
/// reached it. Internal.
pub const ZK_PORTS_SEEN_MAX: usize = 256;
/// Bytes of the name of such a port, and of that machine. Internal.
pub const ZK_PORT_NAME_BYTES_MAX: usize = 300;
/// How long a client port must be unreachable, without refusing connections, to count as closed, in
/// milliseconds. Internal.
pub const ZK_PORT_SILENCE_MS: u64 = 3_000;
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

/// Bytes of a znode's path.
pub const ZK_PATH_BYTES_MAX: usize = 1 << 20;
/// Bytes of a znode's data in files and on the stream to observers (`jute.maxbuffer` is 1 MiB by
/// default).
pub const ZK_DATA_BYTES_MAX: usize = 64 << 20;
/// Bytes of one ACL.
pub const ZK_ACL_BYTES_MAX: usize = 4 << 20;
/// Bytes of one transaction in a log file or on the stream to observers.
pub const ZK_TRANSACTION_BYTES_MAX: usize = 128 << 20;
/// Bytes of one block of a snappy-compressed file, compressed or not.
pub const ZK_SNAPPY_BLOCK_BYTES_MAX: usize = 4 << 20;
/// Bytes of one read from such files and streams. Internal.
pub const ZK_READ_BYTES: usize = 256 << 10;
/// Bytes of the identities in a message between servers of an ensemble. Internal.
pub const ZK_AUTH_BYTES_MAX: usize = 64 << 10;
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

// --- Marathon, Chronos and cron ---

/// Bytes of a crontab, or of Chronos' jobs.
pub const CRON_FILE_BYTES_MAX: u64 = 64 << 20;
/// Jobs that are made of a crontab, or of Chronos' jobs.
pub const CRON_JOBS_MAX: usize = 10_000;
/// Bytes of the variables of all jobs of a crontab together: each job gets those above its line.
pub const CRON_VARIABLES_BYTES_MAX: usize = 64 << 20;
/// Apps and pods that are read from one source.
pub const MARATHON_DEFINITIONS_MAX: usize = 50_000;
/// Nesting levels of Marathon's groups.
pub const MARATHON_GROUP_DEPTH_MAX: usize = 32;
/// Bytes of one value of Marathon's storage, uncompressed.
pub const MARATHON_VALUE_BYTES_MAX: usize = 64 << 20;
/// Bytes of a backup, of a saved reply, or of the reply of a running Marathon.
pub const MARATHON_SOURCE_BYTES_MAX: u64 = 512 << 20;
/// Values of Marathon's storage that are read from one source.
pub const MARATHON_VALUES_MAX: usize = 1_000_000;
/// Bytes of a request body at Marathon's API, which may have a whole tree of groups.
pub const MARATHON_BODY_BYTES_MAX: usize = 8 << 20;
/// Apps, pods and groups that one request to Marathon's API changes.
pub const MARATHON_EDITS_MAX: usize = 10_000;
/// Bytes of one app or pod at Marathon's API.
pub const MARATHON_APP_BYTES_MAX: usize = 512 << 10;
/// Bytes of the id of an app, a pod or a group at Marathon's API.
pub const MARATHON_ID_BYTES_MAX: usize = 256;
/// Bytes of a label selector at Marathon's API.
pub const MARATHON_SELECTOR_BYTES_MAX: usize = 4096;
/// Fields of an app that are listed as not honoured; further ones are counted.
pub const MARATHON_UNMET_MAX: usize = 24;
/// Values to which the pattern of a Marathon constraint is expanded.
pub const MARATHON_PATTERN_VALUES_MAX: usize = 64;
/// Changes through Marathon's API that are kept, as earlier versions of their groups.
pub const MARATHON_CHANGES_KEPT: usize = 5000;
/// Addresses of callers without a token that are kept.
pub const MARATHON_CALLERS_KEPT: usize = 20;
/// Tasks that one request adopts.
pub const ADOPT_TASKS_MAX: usize = 4096;
/// Characters of the ID of a Mesos task.
pub const MESOS_TASK_ID_CHARS_MAX: usize = 512;
