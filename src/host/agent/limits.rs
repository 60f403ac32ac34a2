//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_network::limits::*;
pub(crate) use orch_rpc::limits::*;

// --- names and job files ---

/// Bytes of one fetched file, and of all that is fetched and extracted for one task.
pub const FETCH_BYTES_MAX: u64 = 10 << 30;
/// Files and directories that are extracted for one task.
pub const FETCH_FILES_MAX: u64 = 500_000;

// --- expressions and workflows ---

/// Idle warm containers on a node; the one that was idle longest is removed.
pub const WARM_CONTAINERS_MAX: usize = 16;
/// How long a warm container stays idle, in milliseconds.
pub const WARM_IDLE_MS: u64 = 5 * 60 * 1000;
/// Steps that one warm container runs.
pub const WARM_STEPS_MAX: u32 = 1000;
/// Bytes of `$ORCH_USAGE`.
pub const USAGE_FILE_BYTES_MAX: usize = 8 << 20;

// --- measurements ---

/// Bytes of measurements that an agent keeps while it can't send them.
pub const SERIES_WAITING_BYTES_MAX: usize = 32 << 20;
/// Bytes of the metrics page of a task.
pub const SCRAPE_BYTES_MAX: usize = 4 << 20;
/// Redirects that lead to the metrics page of a task.
pub const SCRAPE_REDIRECTS_MAX: usize = 10;
/// Bytes of the help text of a task's metric; the rest is cut off.
pub const SCRAPE_HELP_BYTES_MAX: usize = 256;
/// File systems of a node that are measured.
pub const MEASURED_FILE_SYSTEMS_MAX: usize = 64;
/// Disks of a node that are measured, and network devices.
pub const MEASURED_DEVICES_MAX: usize = 64;
/// CPUs of a node up to which guest time, scheduler and softnet counters are measured.
pub const MEASURED_CPU_DETAILS_MAX: usize = 16;
/// Processes of a task whose open files are counted.
pub const MEASURED_PROCESSES_MAX: usize = 64;
/// Addresses of one replica's connections that are told apart; the rest is counted together.
pub const CONNECTION_PEERS_TRACKED: usize = 20;

// --- agents ---

/// Bytes of text in the reports of one message from which on no more are added. Internal.
pub const REPORTS_BYTES: usize = 2 << 20;
/// Commands in new containers, saves and restores of volumes at a time on one node.
pub const NODE_TEMPORARY_CONTAINERS_MAX: usize = 32;
/// Commands in new containers, saves and restores of one project at a time on one node.
pub const PROJECT_TEMPORARY_CONTAINERS_MAX: usize = 8;
/// Time without progress after which the transfer of a volume fails.
pub const VOLUME_STALL_MS: u64 = 60_000;
/// Disk space that the file of `orch volume restore` must leave free on the node.
pub const VOLUME_RESTORE_FREE_BYTES: u64 = 256 << 20;
/// Disk space that the archives of steps must leave free on a node, unless that is 5 % of its disk.
pub const STEP_FILES_FREE_BYTES: u64 = 256 << 20;
/// Containers that an agent starts or stops at the same time.
pub const AGENT_STARTS_AT_ONCE: usize = 8;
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
/// Files of one rotated log. Internal.
pub const LOG_FILES_MAX: usize = 100;
/// Ended allocations whose containers and directories an agent keeps.
pub const AGENT_ENDED_KEPT: usize = 100;
/// Server addresses that an agent stores. Internal.
pub const AGENT_SERVERS_MAX: usize = 64;
/// Bytes of the file in which `docker login` stores credentials.
pub const DOCKER_CONFIG_BYTES_MAX: usize = 1 << 20;
/// Bytes of one reply of a container engine. Internal.
pub const ENGINE_ANSWER_BYTES_MAX: usize = 64 << 20;
/// Bytes of log lines in one frame of a session. Internal.
pub const SESSION_FRAME_BYTES: usize = 64 << 10;

// --- kept output ---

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
/// Bytes of a log line that are matched as a whole, and of the lines shown before a match.
pub const LOG_MATCH_BYTES_MAX: usize = 1 << 20;

// --- Cluster networks ---

/// Bytes of the members and peers of all cluster networks of one node.
pub const TOPOLOGY_BYTES_MAX: usize = 64 << 20;
/// Free bytes of an agent's disk below which its node gets no new work, unless that is 5 % of it.
pub const DISK_FREE_BYTES_MIN: u64 = 1 << 30;
