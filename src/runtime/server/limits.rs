//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_auth::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;
pub(crate) use orch_series::limits::*;
pub(crate) use orch_view::limits::*;

// --- projects and policies ---

/// Bytes of a scanner's answer.
pub const SCAN_ANSWER_BYTES_MAX: usize = 64 << 10;

// --- access, secrets and certificates of members ---

/// Bytes of an answer of an issuer, and of its certificates.
pub const ISSUER_ANSWER_BYTES_MAX: usize = 256 << 10;
/// Redirects that a request to an issuer follows.
pub const ISSUER_REDIRECTS_MAX: usize = 5;
/// Requests for logins that a server has in flight to one issuer.
pub const ISSUER_REQUESTS_MAX: usize = 32;
/// Bytes of a member's public key. Internal.
pub const PUBLIC_KEY_BYTES_MAX: usize = 1024;

// --- allocations and nodes ---

/// Replicas that each automatic rebalancing moves.
pub const REBALANCE_MOVES_EACH_TIME: u32 = 3;

// --- API ---

/// Milliseconds for which an endpoint stream collects changes before it sends a new list. Internal.
pub const ENDPOINTS_GATHER_MS: u64 = 20;

// --- DNS, proxies and streams ---

/// ACME orders that the leader works on at the same time; further ones wait.
pub const ACME_ORDERS_MAX: usize = 4;
/// Failed attempts after which an ACME order is replaced by a new one.
pub const ACME_ORDER_ATTEMPTS_MAX: u32 = 16;
/// Proxies that a server remembers.
pub const PROXIES_MAX: usize = 20_000;
/// How long `orch logs --proxy` waits for an answer of a proxy, in milliseconds.
pub const ACCESS_LOG_TIMEOUT_MS: u64 = 10_000;
/// How long `orch logs --proxy` reports a proxy as missing after its last contact, in milliseconds.
pub const ACCESS_LOG_PROXY_KEPT_MS: u64 = 10 * 60 * 1000;
/// Bytes of a report of a proxy. Internal.
pub const PROXY_REPORT_BYTES_MAX: usize = 4 << 20;
/// Messages with changed services that wait for a slow reader; it gets all services anew after that.
/// Internal.
pub const SERVICES_QUEUE_MAX: usize = 256;
/// Milliseconds without a reply from a leader after which an endpoint stream ends.
pub const ENDPOINTS_LEADERLESS_MS: u64 = 10_000;

// --- measurements ---

/// Approximate bytes of one message with series between servers. Internal.
pub const SERIES_MESSAGE_BYTES: usize = 1 << 20;
/// Allocations that `orch_allocation_info` records at one moment; those of small jobs come first.
pub const SERIES_ALLOCATIONS_MAX: usize = 100_000;
/// Selections of series that one server reads for other servers at the same time; others wait.
pub const SERIES_PEER_READS_MAX: usize = 8;
/// Spans that one server keeps for the collector of traces; further ones are dropped.
pub const QUEUED_SPANS_MAX: usize = 16_384;

// --- agents ---

/// Timeout for the first message of an agent stream, in milliseconds. Internal.
pub const AGENT_HELLO_TIMEOUT_MS: u64 = 10_000;
/// Bytes of an agent's description of its host.
pub const NODE_SPEC_BYTES_MAX: usize = 256 << 10;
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
/// Bytes of one reply with the usage of all nodes. Internal.
pub const USAGE_BYTES_MAX: usize = 64 << 20;
/// Bytes of assignments in one message to an agent; a larger one is sent alone. Internal.
pub const ORDERS_BYTES: usize = 1 << 20;
/// Queued messages for the task that owns the agent streams. Internal.
pub const HUB_QUEUE_MAX: usize = 1024;
/// Open sessions through one server.
pub const SERVER_SESSIONS_MAX: usize = 1024;
/// Backups that run at a time; up to twice as many for projects with fewer than a quarter of them.
pub const BACKUP_RUNS_IN_FLIGHT: usize = 8;
/// Milliseconds without progress after which the last pass of a move ends, and its jobs run again.
pub const MOVE_STALL_MS: u64 = 120_000;
/// Files that are listed of the artifacts of one step or cell; a download has all.
pub const ARTIFACTS_LISTED_MAX: usize = 10_000;
/// Bytes of their paths. Internal.
pub const ARTIFACT_LIST_BYTES_MAX: usize = 2 << 20;

// --- images ---

/// Nodes of a job that a submission asks whether an image has changed.
pub const IMAGE_QUERY_NODES_MAX: usize = 32;
/// How long it waits for all their answers, in milliseconds.
pub const IMAGE_QUERY_TIMEOUT_MS: u64 = 12_000;
/// Layers that one server receives from one project at the same time; others wait.
pub const IMAGE_UPLOADS_MAX: usize = 8;
/// Layers that one server sends to nodes at the same time; others wait.
pub const IMAGE_DOWNLOADS_MAX: usize = 8;
/// Free bytes of a server's disk that images, artifacts and checkpoints leave to the log.
pub const DISK_RESERVE_BYTES: u64 = 2 << 30;

// --- Cluster networks ---

/// Time after a node's return until the addresses of its lost replicas are free again.
pub const LOST_ADDRESS_HOLD_MS: u64 = 600_000;

/// Addresses in use or held on one node from which lost nodes leave the cluster networks.
pub const SCARCE_ADDRESSES_LEASED: usize = 200;
/// Differences kept of each network; a node that is further behind gets all of it. Internal.
pub const NETWORK_DELTAS_KEPT: usize = 128;

// --- Alert rules ---

/// Pending and firing alerts of one built-in rule in one project.
pub const BUILTIN_ALERTS_MAX: usize = 500;
/// Series that the rules of one project record within an hour.
pub const RECORDED_SERIES_MAX: usize = 200_000;
/// Time for one evaluation of a group of rules.
pub const RULE_GROUP_TIMEOUT_MS: u64 = 45_000;
/// Queries of the templates of one rule in one evaluation.
pub const TEMPLATE_QUERIES_MAX: usize = 200;
/// Levels of blocks and parentheses in the template of a label or annotation.
pub const ALERT_TEMPLATE_DEPTH_MAX: usize = 24;
/// Steps of one expansion of such a template.
pub const ALERT_TEMPLATE_STEPS_MAX: usize = 10_000;
/// Alerts that `orch alert test` lists; further ones are counted.
pub const TESTED_ALERTS_MAX: usize = 1000;
/// Changed alerts, or rules, in one command. Internal.
pub const ALERT_UPDATES_MAX: usize = 64;

// --- Topics ---

/// Bytes of one project's messages that wait for the log on a server; publishers wait beyond that.
pub const TOPIC_QUEUE_BYTES_MAX: usize = 4 << 20;
/// Bytes after which a command of topics takes no further operation. Internal.
pub const TOPIC_BATCH_BYTES_MAX: usize = 512 << 10;
/// Commands with messages that one server has in flight. Internal.
pub const TOPIC_BATCHES_IN_FLIGHT: usize = 4;

// --- Marathon, Chronos and cron ---

/// Characters of the ID of a Mesos task.
pub const MESOS_TASK_ID_CHARS_MAX: usize = 512;

// --- DNS, proxies and streams ---

/// Milliseconds without a report after which a proxy is lost.
pub const PROXY_LOST_MS: u64 = 20_000;
/// Milliseconds in which a proxy has to confirm a change of a job, before warnings name it.
pub const PROXY_CONFIRM_MS: u64 = 7_000;

// --- webhooks of receivers ---

/// The longest `Retry-After` of a webhook that is honoured, in milliseconds.
pub const RETRY_AFTER_MS_MAX: u64 = 300_000;
/// Bytes that the template of a webhook's body may produce.
pub const NOTIFICATION_BODY_BYTES_MAX: usize = 1 << 20;
