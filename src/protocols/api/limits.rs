//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_audit::limits::*;
pub(crate) use orch_auth::limits::*;
pub(crate) use orch_control::limits::*;
pub(crate) use orch_http::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_planner::limits::*;
pub(crate) use orch_rpc::limits::*;
pub(crate) use orch_server::limits::*;
pub(crate) use orch_view::limits::*;
pub(crate) use orch_zookeeper::limits::*;

// --- releases ---

/// Bytes of the jobs of all files of one `POST /v1/releases`, as they are stored.
pub const RELEASE_FILES_BYTES_MAX: usize = 16 << 20;

// --- variables ---

/// How long a write of a variable is checked again while others change variables, in milliseconds.
pub const VARIABLE_RETRY_MS: u64 = 20_000;

// --- access, secrets and certificates of members ---

/// How long an API token can be valid that has an end, in milliseconds.
pub const API_TOKEN_MS_MAX: u64 = 100 * 365 * 24 * 60 * 60 * 1000;
/// How long a join token is valid by default, in milliseconds.
pub const JOIN_TOKEN_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a join token can be valid, in milliseconds.
pub const JOIN_TOKEN_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// How long a certificate authority is trusted beside its successor by default, in milliseconds.
pub const AUTHORITY_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// How long a certificate authority is trusted beside its successor at least, in milliseconds.
pub const AUTHORITY_KEPT_MS_MIN: u64 = 60 * 1000;
/// How long a certificate authority can be trusted beside its successor, in milliseconds.
pub const AUTHORITY_KEPT_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// Rules of a custom role.
pub const ROLE_RULES_MAX: usize = 100;
/// Groups that a login keeps. Of more, it keeps those that are bound.
pub const USER_GROUPS_MAX: usize = 500;
/// Milliseconds that a login may last.
pub const LOGIN_MS_MAX: u64 = 30 * 24 * 3_600_000;

// --- API ---

/// Rows on one page, by default.
pub const API_PAGE_ROWS: usize = 200;
/// Planner passes of one `orch plan`, after which the result is truncated.
pub const PLAN_ROUNDS_MAX: usize = 500;
/// Replicas whose output one request merges.
pub const API_LOG_SOURCES_MAX: usize = 64;
/// Bytes of one message of an exec session.
pub const EXEC_MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Unsent bytes of one WebSocket client; larger than any single message. Internal.
pub const SOCKET_WAITING_BYTES_MAX: usize = 8 << 20;
/// Messages, or answers to deliveries, in one REST request.
pub const API_MESSAGES_MAX: usize = 1000;
/// Bytes of the messages in one REST response.
pub const API_MESSAGES_BYTES_MAX: u64 = 512 << 10;
/// The time that a REST request waits for a message.
pub const API_MESSAGE_WAIT_MS_MAX: u64 = 60_000;
/// Requests in flight on a topic's WebSocket; further ones wait.
pub const API_SOCKET_REQUESTS_MAX: usize = 16;

// --- notifications ---

/// Labels that a receiver or a silence matches or groups by.
pub const NOTIFICATION_LABELS_MAX: usize = 16;
/// Bytes of such a label, and of the comment of a silence.
pub const NOTIFICATION_TEXT_BYTES_MAX: usize = 512;
/// Duration of a silence, and of the intervals of a receiver.
pub const NOTIFICATION_DURATION_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;

// --- DNS, proxies and streams ---

/// Unsent events of a slow reader from which on its stream is closed.
pub const EVENT_QUEUE_MAX: usize = 4096;

// --- measurements ---

/// Replicas on the console's live map; those of small jobs come first.
pub const MAP_REPLICAS_MAX: usize = 50_000;

// --- agents ---

/// Replicas that `orch top` receives: those that use the most.
pub const USAGE_ROWS_MAX: usize = 1000;

// --- kept output ---

/// Allocations that one search in the logs of several jobs reads.
pub const LOG_SEARCH_ALLOCATIONS_MAX: usize = 2000;

// --- Pools of nodes ---

/// Characters of a pool's name, with which the names of its nodes begin.
pub const POOL_NAME_CHARS_MAX: usize = 40;

// --- Cluster networks ---

/// Nodes on cluster networks, with the largest `--network-range`.
pub const NETWORK_NODES_MAX: usize = 16_384;

// --- imports and tools for ZooKeeper ---

/// `wait` of `POST /v1/progress`.
pub const PROGRESS_WAIT_MAX_MS: u64 = 30_000;

/// Znodes that one command deletes when an operator deletes a subtree. Internal.
pub const ZK_REMOVED_TOGETHER_MAX: usize = 500;
/// Rows of the upper part of a tree, by default. Internal.
pub const ZK_TREE_ROWS: usize = 1000;
/// Rows of `orch zk tree`.
pub const ZK_TREE_ROWS_MAX: usize = 100_000;
/// Schemes, and SASL users, in the ACLs of a copy that `orch zk migrate check` compares.
pub const ZK_LISTED_IDENTITIES_MAX: usize = 1000;
