//! Limits of servers: the log, the API, names and proxies, the audit log and measurements.

use super::{JOB_FILE_BYTES_MAX, ZK_CHUNK_BYTES_MAX};

// --- servers, the log and snapshots ---

/// Bytes of one change in the log, for example a job with all its steps.
pub const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Bytes of a larger request: only those with data of ZooKeeper's clients or ensembles, which are
/// sent in parts. Internal.
pub const LARGE_REQUEST_BYTES_MAX: usize = ZK_CHUNK_BYTES_MAX + (64 << 10);
/// Bytes of one part of such a request. Internal.
pub const REQUEST_PART_BYTES: usize = 1 << 20;
/// Parts that one server has in flight. Internal.
pub const REQUEST_PARTS_IN_FLIGHT: usize = 4;
/// Bytes of all larger changes, of ZooKeeper or Marathon, whose parts wait for the rest.
pub const REQUEST_PARTS_BYTES_MAX: usize = 512 << 20;
/// How long they wait for the next part, in milliseconds. Internal.
pub const REQUEST_PARTS_TIMEOUT_MS: u64 = 60 * 1000;
/// Bytes of one log entry, which is a batch of requests. Internal.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;
/// Bytes up to which a server fills one: decoded, they can take 20 times as much. Internal.
pub const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX + (64 << 10);
/// Requests in one log entry. Internal.
pub const BATCH_REQUESTS_MAX: usize = 4096;
/// Work of a log entry (`work`) from which on its further requests go into the next one. Internal.
pub const ENTRY_WORK_MAX: u64 = 10_000_000;
/// Work of a request (`work`) from which on the rest of it is left to later entries. Internal.
pub const REQUEST_WORK_MAX: u64 = 20_000_000;
/// Estimated time to check one job against policies and dependencies, or to fill in the templates
/// of one job or the expressions of one step, in milliseconds.
pub const CHECK_WORK_MS: u64 = 20;
/// Estimated time to apply one request to Marathon's API, in milliseconds.
pub const MARATHON_WORK_MS: u64 = 2000;
/// Estimated time to apply one request in a cluster of format 2, in milliseconds.
pub const FORMAT_2_WORK_MS: u64 = 5000;
/// How long the reply to a request waits for the part of it that later entries apply, in
/// milliseconds.
pub const BACKLOG_WAIT_MS: u64 = 10_000;
/// Bytes of one row of a snapshot, which may be a job with all its versions. Internal.
pub const SNAPSHOT_ROW_BYTES_MAX: usize = 1 << 30;
/// Bytes of one block of a snapshot file. Internal.
pub const SNAPSHOT_BLOCK_BYTES: usize = 64 << 10;
/// Bytes of one chunk of a snapshot that is restored through the log. Internal.
pub const RESTORE_CHUNK_BYTES: usize = 512 << 10;
/// Bytes of a snapshot that can be restored. All servers keep it in memory beside their state.
pub const RESTORE_BYTES_MAX: u64 = 16 << 30;
/// Bytes of a program for `orch server upgrade`, and of the archive that has it.
pub const PROGRAM_BYTES_MAX: u64 = 1 << 30;
/// How long an incomplete restore waits for its next chunk, in milliseconds.
pub const RESTORE_TIMEOUT_MS: u64 = 10 * 60 * 1000;
/// Bytes of one gRPC message. Internal.
pub const RPC_MESSAGE_BYTES_MAX: usize = 16 << 20;
/// Bytes in flight on one gRPC stream to a server (flow control). Internal.
pub const RPC_STREAM_WINDOW_BYTES: u32 = 1 << 20;
/// Bytes in flight on all gRPC streams of one connection to a server (flow control). Internal.
pub const RPC_CONNECTION_WINDOW_BYTES: u32 = 64 << 20;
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
/// Servers of a cluster, including those that are joining.
pub const SERVERS_MAX: usize = 32;

// --- API ---

/// Bytes of a request body.
pub const API_BODY_BYTES_MAX: usize = JOB_FILE_BYTES_MAX;
/// Bytes that are still read of a body that is too large, so that its sender receives the reply.
/// Internal.
pub const API_BODY_DRAIN_BYTES: usize = 16 << 20;
/// Timeout for the head of a request, in milliseconds.
pub const API_HEAD_TIMEOUT_MS: u64 = 15_000;
/// Timeout for a request body, in milliseconds.
pub const API_BODY_TIMEOUT_MS: u64 = 60_000;
/// Callers of the API with a metric of their own.
pub const API_CALLERS_COUNTED_MAX: usize = 100;
/// Open connections to one server's API.
pub const API_CONNECTIONS_MAX: usize = 4096;
/// Open connections from one address, at a server with tokens.
pub const API_ADDRESS_CONNECTIONS_MAX: usize = 1024;
/// Callers and addresses whose rates of requests are counted apart; further ones share a count.
/// Internal.
pub const API_RATES_COUNTED_MAX: usize = 65_536;
/// Rows on one page of a list.
pub const API_PAGE_ROWS_MAX: usize = 1000;
/// Rows on one page, by default.
pub const API_PAGE_ROWS: usize = 200;
/// Rows of a list that the command line reads, over all pages.
pub const LIST_ROWS_MAX: usize = 1_000_000;
/// Bytes of one line of a stream that the command line reads.
pub const STREAM_LINE_BYTES_MAX: usize = 4 << 20;
/// Failing replicas that a job's status shows.
pub const API_FAILURES_SHOWN_MAX: usize = 50;
/// Planner passes of one `orch plan`, after which the result is truncated.
pub const PLAN_ROUNDS_MAX: usize = 500;
/// Replicas whose output one request merges.
pub const API_LOG_SOURCES_MAX: usize = 64;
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
/// Plans, policy tests and searches for moves that one server computes at the same time; others
/// wait.
pub const API_DRY_RUNS_MAX: usize = 4;
/// Timeout of a query in PromQL, the map, a usage report, a plan, a policy test, a search for moves
/// and a search of the audit log, including the wait for its turn, in milliseconds.
pub const API_READ_TIMEOUT_MS: u64 = 30_000;
/// Bytes of one message of an exec session.
pub const EXEC_MESSAGE_BYTES_MAX: usize = 256 << 10;
/// Unsent bytes of one WebSocket client; larger than any single message. Internal.
pub const SOCKET_WAITING_BYTES_MAX: usize = 8 << 20;
/// Open streams (events, logs, exec) of one server.
pub const API_STREAMS_MAX: usize = 1024;
/// Open streams of one caller, at a server with tokens.
pub const API_CALLER_STREAMS_MAX: usize = 512;
/// Messages, or answers to deliveries, in one REST request.
pub const API_MESSAGES_MAX: usize = 1000;
/// Bytes of the messages in one REST response.
pub const API_MESSAGES_BYTES_MAX: u64 = 512 << 10;
/// The time that a REST request waits for a message.
pub const API_MESSAGE_WAIT_MS_MAX: u64 = 60_000;
/// Requests in flight on a topic's WebSocket; further ones wait.
pub const API_SOCKET_REQUESTS_MAX: usize = 16;
/// Milliseconds without data after which a stream sends a keep-alive. Internal.
pub const STREAM_KEEP_ALIVE_MS: u64 = 15_000;
/// Milliseconds for which an endpoint stream collects changes before it sends a new list. Internal.
pub const ENDPOINTS_GATHER_MS: u64 = 20;

// --- notifications ---

/// Receivers of one project, and those of the cluster itself.
pub const PROJECT_RECEIVERS_MAX: usize = 16;
/// Receivers of all projects together.
pub const RECEIVERS_MAX: usize = 500;
/// Bytes of the URL or the mail settings of a receiver.
pub const RECEIVER_DESTINATION_BYTES_MAX: usize = 8 << 10;
/// Resolved alerts that wait for one receiver; further ones are dropped and counted.
pub const RECEIVER_RESOLVED_MAX: usize = 10_000;
/// Silences of one project, and those of the cluster itself.
pub const PROJECT_SILENCES_MAX: usize = 100;
/// Silences of all projects together.
pub const SILENCES_MAX: usize = 1000;
/// Alerts in one notification; a larger group gets several.
pub const NOTIFICATION_ALERTS_MAX: usize = 100;
/// Labels that a receiver or a silence matches or groups by.
pub const NOTIFICATION_LABELS_MAX: usize = 16;
/// Bytes of such a label, and of the comment of a silence.
pub const NOTIFICATION_TEXT_BYTES_MAX: usize = 512;
/// Duration of a silence, and of the intervals of a receiver.
pub const NOTIFICATION_DURATION_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// Time for which the alerts of a lost node stay suppressed after its return, so that they can resolve.
pub const INHIBITION_GRACE_MS: u64 = 120_000;
/// Delay between attempts to reach a failing receiver.
pub const NOTIFICATION_RETRY_MS_MAX: u64 = 15_000;

// --- DNS, proxies and streams ---

/// Bytes of the copy of all services that an agent keeps.
pub const SERVICES_FILE_BYTES_MAX: u64 = 256 << 20;
/// Bytes of a question to an agent's DNS server.
pub const DNS_QUESTION_BYTES_MAX: usize = 4096;
/// Questions that an agent's DNS server passes on at the same time; further ones are dropped.
pub const DNS_FORWARDS_MAX: usize = 1024;
/// TCP connections to an agent's DNS server; further ones wait.
pub const DNS_CONNECTIONS_MAX: usize = 256;
/// Seconds for which an answer about a service may be kept. Internal.
pub const DNS_TTL_SECONDS: u32 = 1;
/// Certificates of services.
pub const CERTIFICATES_MAX: usize = 10_000;
/// Bytes of a certificate of services with its chain and key.
pub const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
/// Answers to authorities that ask whose a host name is. Internal.
pub const ACME_ANSWERS_MAX: usize = 64;
/// ACME orders that the leader works on at the same time; further ones wait.
pub const ACME_ORDERS_MAX: usize = 4;
/// Failed attempts after which an ACME order is replaced by a new one.
pub const ACME_ORDER_ATTEMPTS_MAX: u32 = 16;
/// Bytes of a stored ACME order. Internal.
pub const ACME_ORDER_BYTES_MAX: usize = 4096;
/// Proxies that a server remembers.
pub const PROXIES_MAX: usize = 20_000;
/// Bytes of the access log of one proxy; beyond that, the job with the largest log loses its oldest
/// file.
pub const ACCESS_LOG_BYTES_MAX: u64 = 1 << 30;
/// Bytes of a file of the access log from which on a new one is started.
pub const ACCESS_LOG_FILE_BYTES: u64 = 8 << 20;
/// Bytes of the access log that wait for the disk; further lines are dropped and counted.
pub const ACCESS_LOG_QUEUE_BYTES_MAX: usize = 8 << 20;
/// How long `orch logs --proxy` waits for an answer of a proxy, in milliseconds.
pub const ACCESS_LOG_TIMEOUT_MS: u64 = 10_000;
/// How long `orch logs --proxy` reports a proxy as missing after its last contact, in milliseconds.
pub const ACCESS_LOG_PROXY_KEPT_MS: u64 = 10 * 60 * 1000;
/// Bytes of a report of a proxy. Internal.
pub const PROXY_REPORT_BYTES_MAX: usize = 4 << 20;
/// Requests that a proxy holds for one port of a service that is scaled to zero.
pub const PROXY_HELD_REQUESTS_MAX: usize = 1000;
/// Connections of clients to a proxy; further ones wait.
pub const PROXY_CONNECTIONS_MAX: usize = 100_000;
/// Bytes of the head of a request to a proxy.
pub const PROXY_HEAD_BYTES_MAX: usize = 64 << 10;
/// Clients whose `rate_limit` a proxy tracks, over all routes; beyond that, some start over.
pub const PROXY_RATE_CLIENTS_MAX: usize = 200_000;
/// Headers of a request to a proxy.
pub const PROXY_HEADERS_MAX: usize = 100;
/// Requests at a time on one HTTP/2 connection to a proxy.
pub const PROXY_STREAMS_MAX: u32 = 250;
/// Milliseconds between two reports of a proxy to the servers. Internal.
pub const PROXY_REPORT_MS: u64 = 5_000;
/// Approximate bytes of one message with services. Internal.
pub const SERVICES_BYTES: usize = 1 << 20;
/// Messages with changed services that wait for a slow reader; it gets all services anew after that.
/// Internal.
pub const SERVICES_QUEUE_MAX: usize = 256;
/// Milliseconds without a reply from a leader after which an endpoint stream ends.
pub const ENDPOINTS_LEADERLESS_MS: u64 = 10_000;
/// Unsent events of a slow reader from which on its stream is closed.
pub const EVENT_QUEUE_MAX: usize = 4096;

// --- audit log ---

/// Bytes of one file of the audit log, from which on the next row goes into a new one.
pub const AUDIT_FILE_BYTES: u64 = 16 << 20;
/// Files of the audit log on one server; the oldest are removed.
pub const AUDIT_FILES_MAX: u64 = 64;
/// Rows of the audit log that wait to be written. Internal.
pub const AUDIT_QUEUE_MAX: usize = 4096;
/// Characters of each text in a row of the audit log.
pub const AUDIT_TEXT_CHARS_MAX: usize = 500;
/// Bytes of the details in a row of the audit log; the row counts further ones as `omitted`.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 32 << 10;
/// Jobs that a row of the audit log names; the row counts further ones as `omitted`.
pub const AUDIT_JOBS_MAX: usize = 1000;
/// Refused requests of one address for one reason that get a row each in a time window. Further
/// ones are counted in one row.
pub const AUDIT_REFUSALS_EACH: u64 = 5;
/// The time window for refused requests, in milliseconds.
pub const AUDIT_REFUSALS_MS: u64 = 60_000;
/// Addresses and reasons that are told apart in that time; the refusals of others are counted
/// together. Internal.
pub const AUDIT_REFUSERS_MAX: usize = 256;
/// Rows in one answer, by default.
pub const AUDIT_ROWS: usize = 200;
/// Rows in one answer.
pub const AUDIT_ROWS_MAX: usize = 10_000;
/// Bytes of rows in one answer.
pub const AUDIT_ANSWER_BYTES_MAX: usize = 16 << 20;
/// Searches of one server's audit log at the same time; others wait.
pub const AUDIT_SEARCHES_MAX: usize = 2;

// --- measurements ---

/// Bytes of what one agent measures at one moment, unpacked.
pub const SERIES_BATCH_BYTES_MAX: usize = 8 << 20;
/// How far measurements may be ahead of a server's clock, in milliseconds.
pub const SERIES_AHEAD_MS: i64 = 60_000;
/// How old measurements may be that a server takes, in milliseconds: as long agents keep what they
/// can't send, and some minutes to send it.
pub const SERIES_LATE_MS: i64 = 2 * 60 * 60 * 1000 + 10 * 60 * 1000;
/// Bytes of measurements that an agent keeps while it can't send them.
pub const SERIES_WAITING_BYTES_MAX: usize = 32 << 20;
/// Bytes of the metrics page of a task.
pub const SCRAPE_BYTES_MAX: usize = 4 << 20;
/// Series of the metrics page of a task, with the highest `--scrape-series`; by default 5,000.
pub const SCRAPE_SERIES_MAX: usize = 50_000;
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
/// Client addresses of a service's port that a proxy tells apart for the map.
pub const PROXY_CALLERS_TRACKED: usize = 32;
/// Approximate bytes of one message with series between servers. Internal.
pub const SERIES_MESSAGE_BYTES: usize = 1 << 20;
/// Series of one hour that a server keeps.
pub const SERIES_OPEN_MAX: usize = 2_000_000;
/// Allocations that `orch_allocation_info` records at one moment; those of small jobs come first.
pub const SERIES_ALLOCATIONS_MAX: usize = 100_000;
/// Replicas on the console's live map; those of small jobs come first.
pub const MAP_REPLICAS_MAX: usize = 50_000;
/// Detailed series of hosts and tasks that a server keeps of one hour, beside the others.
pub const SERIES_DETAILS_MAX: usize = 2_000_000;
/// Bytes of columns in one chunk of a file. Internal.
pub const SERIES_CHUNK_BYTES: usize = 128 << 10;
/// Bytes of a chunk that is read. Internal.
pub const SERIES_CHUNK_BYTES_MAX: usize = 64 << 20;
/// Numbers that one question can need: as many as Prometheus reads.
pub const SERIES_NUMBERS_MAX: usize = 50_000_000;
/// Bytes of a regular expression for a label.
pub const SERIES_PATTERN_BYTES_MAX: usize = 4096;
/// Bytes of a question in PromQL.
pub const QUERY_BYTES_MAX: usize = 64 << 10;
/// Operators and parentheses of a question in PromQL, each of which may be inside another.
pub const QUERY_DEPTH_MAX: usize = 200;
/// Points in time of one answer: as many as Prometheus gives.
pub const QUERY_STEPS_MAX: i64 = 11_000;
/// Numbers in one answer and in each of its steps.
pub const QUERY_NUMBERS_MAX: usize = 50_000_000;
/// Bytes of memory of one query in PromQL at any moment: its patterns, the series from all servers,
/// intermediate results and the encoded answer. A sample takes 16 bytes.
pub const QUERY_MEMORY_BYTES_MAX: usize = 16 * QUERY_NUMBERS_MAX;
/// Bytes of memory of all queries of one server together.
pub const QUERIES_MEMORY_BYTES_MAX: usize = 1 << 30;
/// Bytes of the part of that memory that is reserved for small queries.
pub const QUERIES_RESERVED_BYTES: usize = 128 << 20;
/// Bytes of memory up to which a query is small.
pub const QUERY_SMALL_BYTES: usize = 16 << 20;
/// Queries in PromQL that one server answers at the same time; others wait.
pub const QUERIES_MAX: usize = 4;
/// Maps, usage reports and searches for ended replicas that one server computes at the same time;
/// others wait.
pub const REPORTS_AT_ONCE_MAX: usize = 4;
/// Selections of series that one server reads for other servers at the same time; others wait.
pub const SERIES_PEER_READS_MAX: usize = 8;
/// Spans that one server keeps for the collector of traces; further ones are dropped.
pub const QUEUED_SPANS_MAX: usize = 16_384;
/// Bytes of the labels of one series that a query makes.
pub const QUERY_LABELS_BYTES_MAX: usize = 1 << 20;
/// Bytes of memory of a compiled regular expression for a label.
pub const SERIES_PATTERN_MEMORY_BYTES_MAX: usize = 10 << 20;
/// Character classes beyond ASCII in the case-insensitive regular expressions of one query.
pub const QUERY_FOLDED_CLASSES_MAX: usize = 64;
/// Steps of one match of a regular expression at worst: its states times the bytes of the label.
pub const SERIES_PATTERN_STEPS_MAX: usize = 1_000_000_000;
