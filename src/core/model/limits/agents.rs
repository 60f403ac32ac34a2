//! Limits of agents, and of the output that they keep.

// --- agents ---

/// Queued messages of an agent stream, in each direction. Internal.
pub const AGENT_QUEUE_MAX: usize = 256;
/// Timeout for the first message of an agent stream, in milliseconds. Internal.
pub const AGENT_HELLO_TIMEOUT_MS: u64 = 10_000;
/// Bytes of an agent's description of its host.
pub const NODE_SPEC_BYTES_MAX: usize = 256 << 10;
/// Characters of a node's address, class, version and each volume root.
pub const NODE_TEXT_CHARS_MAX: usize = 1024;
/// Runtimes of one node.
pub const NODE_RUNTIMES_MAX: usize = 16;
/// Volume roots of one node.
pub const NODE_VOLUME_ROOTS_MAX: usize = 64;
/// Bytes of one allocation's report. Internal.
pub const REPORT_BYTES_MAX: usize = 512 << 10;
/// Bytes of reports in one proposal. Internal.
pub const REPORTS_PER_PROPOSAL_BYTES: usize = 1 << 20;
/// Reports in one proposal. Internal.
pub const REPORTS_PER_PROPOSAL_MAX: usize = 1024;
/// Bytes of an agent's reports that wait to be proposed, from which on no more are read from it.
/// Internal.
pub const REPORTS_WAITING_BYTES_MAX: usize = 4 << 20;
/// Start times in one heartbeat; more are dropped. Internal.
pub const HEARTBEAT_STARTS_MAX: usize = 1024;
/// Allocations whose usage is in one heartbeat; more are dropped.
pub const HEARTBEAT_ALLOCS_MAX: usize = 4096;
/// Bytes of one reply with the usage of all nodes. Internal.
pub const USAGE_BYTES_MAX: usize = 64 << 20;
/// Replicas that `orch top` receives: those that use the most.
pub const USAGE_ROWS_MAX: usize = 1000;
/// Bytes of assignments in one message to an agent; a larger one is sent alone. Internal.
pub const ORDERS_BYTES: usize = 1 << 20;
/// Queued messages for the task that owns the agent streams. Internal.
pub const HUB_QUEUE_MAX: usize = 1024;
/// Allocation reports in one message of an agent. Internal.
pub const REPORTS_PER_MESSAGE_MAX: usize = 512;
/// Bytes of text in the reports of one message from which on no more are added. Internal.
pub const REPORTS_BYTES: usize = 2 << 20;
/// Open sessions (logs, exec) of one agent.
pub const AGENT_SESSIONS_MAX: usize = 256;
/// Open sessions through one server.
pub const SERVER_SESSIONS_MAX: usize = 1024;
/// Commands in new containers, saves and restores of volumes at a time on one node.
pub const NODE_TEMPORARY_CONTAINERS_MAX: usize = 32;
/// Commands in new containers, saves and restores of one project at a time on one node.
pub const PROJECT_TEMPORARY_CONTAINERS_MAX: usize = 8;
/// Volumes that one node lists.
pub const NODE_VOLUMES_MAX: usize = 10_000;
/// Time without progress after which the transfer of a volume fails.
pub const VOLUME_STALL_MS: u64 = 60_000;
/// Disk space that the file of `orch volume restore` must leave free on the node.
pub const VOLUME_RESTORE_FREE_BYTES: u64 = 256 << 20;
/// Queued frames of a session, in each direction. Internal.
pub const SESSION_QUEUE_MAX: usize = 64;
/// Containers that an agent starts or stops at the same time.
pub const AGENT_STARTS_AT_ONCE: usize = 8;
/// Lines of `orch logs --tail`.
pub const LOG_TAIL_LINES_MAX: u32 = 100_000;
/// Bytes of one log line; a longer one is sent in parts, which are marked.
pub const LOG_LINE_BYTES_MAX: usize = 64 << 10;
/// Bytes of a health check's message.
pub const CHECK_MESSAGE_BYTES_MAX: usize = 512;
/// Bytes kept of the output of a health check's command.
pub const CHECK_OUTPUT_BYTES_MAX: usize = 256;
/// Bytes of the reply to a gRPC health check.
pub const CHECK_ANSWER_BYTES_MAX: usize = 16 << 10;
/// Reports that an allocation sends without delay after a quiet period. Internal.
pub const REPORT_BURST: u32 = 8;
/// Interval of its reports after that, in milliseconds. Internal.
pub const REPORT_INTERVAL_MS: u64 = 1000;
/// Bytes of a regular expression that filters log lines.
pub const PATTERN_BYTES_MAX: usize = 1024;
/// Bytes of memory of a compiled regular expression.
pub const PATTERN_MEMORY_BYTES_MAX: usize = 1 << 20;
/// Bytes of one line of a log file, including its metadata. Internal.
pub const LOG_FILE_LINE_BYTES_MAX: usize = 1 << 20;
/// Files of one rotated log. Internal.
pub const LOG_FILES_MAX: usize = 100;
/// Bytes of a path of `orch cp`.
pub const FILE_PATH_BYTES_MAX: usize = 4096;
/// Connections of one `orch port-forward`.
pub const FORWARDED_CONNECTIONS_MAX: usize = 256;
/// Bytes of a file or connection in one frame of a session. Internal.
pub const SESSION_CHUNK_BYTES: usize = 64 << 10;
/// Ended allocations whose output an agent keeps.
pub const AGENT_ENDED_KEPT: usize = 100;
/// Server addresses that an agent stores. Internal.
pub const AGENT_SERVERS_MAX: usize = 64;
/// Assignments that a reconnecting agent need not receive again. Internal.
pub const KNOWN_ASSIGNMENTS_MAX: usize = 4096;
/// Nodes of one `orch agent --simulate`.
pub const SIMULATED_NODES_MAX: u32 = 20_000;
/// Bytes of the file in which `docker login` stores credentials.
pub const DOCKER_CONFIG_BYTES_MAX: usize = 1 << 20;
/// Bytes of one reply of a container engine. Internal.
pub const ENGINE_ANSWER_BYTES_MAX: usize = 64 << 20;
/// Resolved host names that a process caches, in case the name server fails. Internal.
pub const HOSTS_CACHED_MAX: usize = 1024;
/// Bytes of log lines in one frame of a session. Internal.
pub const SESSION_FRAME_BYTES: usize = 64 << 10;
/// Files that are listed of the artifacts of one step or cell; a download has all.
pub const ARTIFACTS_LISTED_MAX: usize = 10_000;
/// Bytes of their paths. Internal.
pub const ARTIFACT_LIST_BYTES_MAX: usize = 2 << 20;

// --- images ---

/// `VOLUME`s of an image that `orch status` names.
pub const IMAGE_VOLUMES_SHOWN_MAX: usize = 8;
/// Bytes of the path of each. Internal.
pub const IMAGE_VOLUME_BYTES_MAX: usize = 128;
/// Nodes of a job that a submission asks whether an image has changed.
pub const IMAGE_QUERY_NODES_MAX: usize = 32;
/// How long it waits for all their answers, in milliseconds.
pub const IMAGE_QUERY_TIMEOUT_MS: u64 = 12_000;
/// Purged Compose services that the cluster remembers, so that a node that was disconnected still
/// removes their anonymous volumes.
pub const PURGES_KEPT: usize = 10_000;

// --- kept output ---

/// Bytes of a task's output, compressed, that can be kept at least.
pub const OUTPUT_KEPT_BYTES_MIN: u64 = 1 << 20;
/// How long a task's output can be kept, in milliseconds.
pub const OUTPUT_KEPT_MS: std::ops::RangeInclusive<u64> = 60 * 1000..=366 * 24 * 60 * 60 * 1000;
/// Bytes of output in one compressed block, unless a single line is larger. Internal.
pub const OUTPUT_BLOCK_BYTES: usize = 256 << 10;
/// Bytes of a block that is read. Internal.
pub const OUTPUT_BLOCK_BYTES_MAX: usize = 4 << 20;
/// Bytes of one task's output that are taken before those of others have their turn. Internal.
pub const OUTPUT_TURN_BYTES: usize = 8 << 20;
/// Reads of output with `--grep`, `--where` or `--tail` that use a CPU of one node at the same time;
/// they take turns.
pub const LOG_SEARCHES_MAX: usize = 2;
/// How long such a read may use a CPU without finding a line to send, in milliseconds.
pub const LOG_SEARCH_TIMEOUT_MS: u64 = 30_000;
/// Conditions for fields of log lines in one request.
pub const LOG_CONDITIONS_MAX: usize = 16;
/// Lines before, and lines after, a match of `orch logs`.
pub const LOG_CONTEXT_LINES_MAX: u32 = 1000;
/// Bytes of a log line that are matched as a whole, and of the lines shown before a match.
pub const LOG_MATCH_BYTES_MAX: usize = 1 << 20;
/// Allocations that one search in the logs of several jobs reads.
pub const LOG_SEARCH_ALLOCATIONS_MAX: usize = 2000;
/// Lines of `first` and `last` in `/v1/logs`, and of `orch logs --tail` with several jobs.
pub const LOG_PAGE_LINES_MAX: u32 = 5000;
/// Bytes of log lines that a server sorts for one request.
pub const LOG_PAGE_BYTES_MAX: usize = 16 << 20;

// --- Pools of nodes ---

/// Pools in a cluster.
pub const POOLS_MAX: usize = 32;
/// Nodes that one pool can grow to.
pub const POOL_NODES_MAX: usize = 1000;
/// Characters of a pool's name, with which the names of its nodes begin.
pub const POOL_NAME_CHARS_MAX: usize = 40;

// --- Cluster networks ---

/// Nodes on cluster networks, with the largest `--network-range`.
pub const NETWORK_NODES_MAX: usize = 16_384;
/// Addresses of replicas on one node, including those that other nodes still route.
pub const NODE_ADDRESSES_MAX: usize = 253;
/// Time after a node's return until the addresses of its lost replicas are free again.
pub const LOST_ADDRESS_HOLD_MS: u64 = 600_000;
/// Bytes of the members and peers of all cluster networks of one node.
pub const TOPOLOGY_BYTES_MAX: usize = 64 << 20;
/// Time for one node to test the paths to all its peers.
pub const NETWORK_CHECK_MS: u64 = 60_000;
/// Changed addresses, blocks and keys in one command. Internal.
pub const NETWORK_CHANGES_MAX: usize = 256;
/// Differences kept of each network; a node that is further behind gets all of it. Internal.
pub const NETWORK_DELTAS_KEPT: usize = 128;
