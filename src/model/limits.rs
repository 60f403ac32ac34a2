//! Every limit of the program, named with its unit.
//!
//! A number that limits what outside input can make the program store, send or wait for belongs
//! here and nowhere else.
//!
//! The manual's `limits.md` has a table for each section and a row for each constant, in the words
//! of its doc comment. That of a limit which users don't meet ends with the sentence "Internal."
//! A value is a whole number or a range of them; `BYTES` or `MS` in its name is the unit.

// --- names and job files ---

/// Characters in the name of a project, job, task, node, server or port.
pub const NAME_CHARS_MAX: usize = 63;
/// Bytes of one job file with all its documents.
pub const JOB_FILE_BYTES_MAX: usize = 1 << 20;
/// Jobs in one job file.
pub const JOB_FILE_DOCUMENTS_MAX: usize = 256;
/// Compose files of one application, with those that they include or extend; each counts once.
pub const COMPOSE_FILES_MAX: usize = 100;
/// Services in a chain of `extends`, without the first.
pub const COMPOSE_EXTENDS_MAX: usize = 100;
/// Nesting levels in a job file.
pub const JOB_FILE_DEPTH_MAX: usize = 32;
/// Values in a job file; each use of a YAML alias counts.
pub const JOB_FILE_VALUES_MAX: usize = 200_000;
/// Bytes of all that one job file or Compose application repeats: variables, YAML aliases,
/// `env_file`, `include`, `extends`, configs.
pub const JOB_FILE_REPEATED_BYTES_MAX: usize = 16 << 20;
/// Bytes of one key in a job file: every message about a value below it contains the key.
pub const JOB_FILE_KEY_BYTES_MAX: usize = 4096;
/// Problems that are reported for one job file.
pub const JOB_FILE_PROBLEMS_MAX: usize = 100;
/// Tasks of one job.
pub const TASKS_MAX: usize = 32;
/// Replicas of one job.
pub const REPLICAS_MAX: u32 = 100_000;
/// Ports of one task.
pub const PORTS_MAX: usize = 64;
/// Volumes of one task.
pub const VOLUMES_MAX: usize = 64;
/// Environment variables of a task, or labels.
pub const MAP_ENTRIES_MAX: usize = 512;
/// Bytes of the name of an environment variable or label.
pub const MAP_KEY_BYTES_MAX: usize = 256;
/// Bytes of the value of an environment variable or label.
pub const MAP_VALUE_BYTES_MAX: usize = 32 << 10;
/// Bytes of a file whose contents come with the job.
pub const JOB_CONFIG_BYTES_MAX: usize = 512 << 10;
/// Devices, groups, name servers, hosts and similar options of a task, of each kind.
pub const TASK_OPTION_ITEMS_MAX: usize = 64;
/// Health checks, and readiness checks, of one task.
pub const CHECKS_MAX: usize = 16;
/// Files of environment variables of one task.
pub const ENV_FILES_MAX: usize = 16;
/// Arguments of a command.
pub const COMMAND_WORDS_MAX: usize = 1024;
/// Jobs that one job depends on.
pub const DEPENDENCIES_MAX: usize = 256;
/// Bytes of a path in a job file.
pub const JOB_PATH_BYTES_MAX: usize = 4096;
/// Bytes of the name of an image.
pub const IMAGE_BYTES_MAX: usize = 512;
/// The priority of a job.
pub const PRIORITY_MAX: u8 = 100;
/// Attempts of `restart`, `reschedule` and `retry`, and `retries`.
pub const ATTEMPTS_MAX: u32 = 10_000;
/// The `factor` by which the delay of `reschedule` grows.
pub const DELAY_FACTOR_MAX: u32 = 100;
/// The longest timeout, period or time window in a job file, in milliseconds.
pub const JOB_TIME_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
/// The longest delay in a job file, `stop_grace_period`, each time of a check, and `timeout` under
/// `expose`, in milliseconds.
pub const JOB_DELAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Consecutive failures or successes that a check can require.
pub const CHECK_RETRIES_MAX: u32 = 1000;
/// Cores of one task.
pub const TASK_CORES_MAX: u32 = 1024;
/// Bytes of memory that a task has at least.
pub const TASK_MEMORY_BYTES_MIN: u64 = 6 << 20;
/// CPUs that `cpuset` can name.
pub const CPUSET_CPUS_MAX: u32 = 8192;
/// The values of `cpu_shares`.
pub const CPU_SHARES: std::ops::RangeInclusive<u64> = 2..=262_144;
/// The `pids_limit` of a task.
pub const TASK_PIDS_MAX: u64 = 1 << 22;
/// `priority` and `max_requests` under `expose`.
pub const EXPOSED_NUMBER_MAX: u32 = 1_000_000;
/// Host names, paths and groups of one exposed port, of each kind.
pub const EXPOSED_NAMES_MAX: usize = 64;
/// Bytes of a path under `expose`.
pub const EXPOSED_PATH_BYTES_MAX: usize = 1024;
/// Bytes of a host name.
pub const HOST_NAME_BYTES_MAX: usize = 253;
/// Service ports that are chosen.
pub const SERVICE_PORTS: std::ops::RangeInclusive<u16> = 10_000..=19_999;

// --- expressions and workflows ---

/// Bytes of one expression.
pub const EXPRESSION_BYTES_MAX: usize = 4096;
/// Nesting levels of an expression, and operators in a row.
pub const EXPRESSION_DEPTH_MAX: usize = 32;
/// Bytes of the value of an expression.
pub const EXPRESSION_VALUE_BYTES_MAX: usize = 256 << 10;
/// Steps of one workflow.
pub const STEPS_MAX: usize = 500;
/// Inputs of a workflow, outputs of a step, and answers of a gate, of each kind.
pub const RUN_VALUES_MAX: usize = 100;
/// Bytes of all inputs of a run, or of all outputs of a step.
pub const RUN_VALUES_BYTES_MAX: usize = 64 << 10;
/// Triggers of one workflow.
pub const TRIGGERS_MAX: usize = 32;
/// Bytes of the body of a call to a workflow's webhook.
pub const WEBHOOK_BODY_BYTES_MAX: usize = API_BODY_BYTES_MAX;
/// The shortest period of a trigger's `every`, in milliseconds.
pub const PERIOD_MS_MIN: u64 = 1000;
/// The longest `splay` of a trigger, in milliseconds.
pub const SPLAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Steps of one concurrency group that may run at the same time.
pub const CONCURRENCY_MAX: u32 = 100_000;
/// Cells of one matrix.
pub const MATRIX_CELLS_MAX: usize = 10_000;
/// Runs of one workflow that have not ended.
pub const RUNS_ACTIVE_MAX: usize = 100_000;
/// Ended runs that are kept of each workflow.
pub const RUNS_KEPT_PER_JOB: usize = 100;
/// Entries that are kept of the ledger of a run.
pub const LEDGER_ENTRIES_MAX: usize = 100_000;
/// Runs that follow from one command.
pub const RUNS_STARTED_AT_ONCE_MAX: u32 = 1000;
/// Runs that start each other, one after the other.
pub const RUN_DEPTH_MAX: u8 = 16;
/// Ended attempts at steps whose allocations are kept of each workflow.
pub const STEP_ALLOCATIONS_KEPT: usize = 1000;
/// Attempts at one step that may be lost with their nodes.
pub const LOST_ATTEMPTS_MAX: u32 = 50;
/// Bytes of the files that one step keeps.
pub const KEPT_FILE_BYTES_MAX: u64 = 16 << 30;
/// Bytes in one message with a part of such files. Internal.
pub const FILE_PIECE_BYTES: usize = 256 << 10;
/// Timers in one command. Internal.
pub const TIMERS_PER_COMMAND_MAX: usize = 1000;
/// Runs that one schedule starts at once for times that were missed.
pub const MISSED_RUNS_MAX: usize = 100;
/// What can follow from one command: runs that begin, places that are free. Internal.
pub const FOLLOW_UPS_MAX: usize = 100_000;

// --- placement ---

/// Constraints under one key of `placement`.
pub const PLACEMENT_RULES_MAX: usize = 64;
/// Attributes of one node.
pub const NODE_ATTRIBUTES_MAX: usize = 256;
/// GPUs of one node.
pub const NODE_GPUS_MAX: u32 = 64;

// --- settings ---

/// Bytes of a settings file.
pub const CONFIG_FILE_BYTES_MAX: usize = 256 << 10;

// --- versions, events and retries ---

/// Versions kept of each job, for `orch history` and `orch rollback`.
pub const JOB_VERSIONS_KEPT: usize = 20;
/// Deployments kept of each job.
pub const DEPLOYMENTS_KEPT_PER_JOB: usize = 10;
/// Events kept, from which a stream can resume.
pub const EVENTS_KEPT: usize = 20_000;
/// Notes kept with each allocation.
pub const ALLOCATION_NOTES_KEPT: usize = 12;
/// Replies kept for requests with an `Idempotency-Key`.
pub const IDEMPOTENCY_KEPT: usize = 10_000;
/// How long the reply to an `Idempotency-Key` is kept, in milliseconds.
pub const IDEMPOTENCY_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// Characters of an `Idempotency-Key`.
pub const IDEMPOTENCY_KEY_CHARS_MAX: usize = 128;

// --- variables ---

/// Bytes of a variable's path.
pub const VARIABLE_PATH_BYTES_MAX: usize = 512;
/// Bytes of a variable's value.
pub const VARIABLE_VALUE_BYTES_MAX: usize = 64 << 10;
/// Nesting levels of a variable's JSON value.
pub const VARIABLE_DEPTH_MAX: usize = 32;
/// Earlier revisions that are kept of a variable.
pub const VARIABLE_REVISIONS_KEPT: usize = 10;
/// Deleted variables whose revisions are kept.
pub const DELETED_VARIABLES_KEPT: usize = 1000;
/// Values of a JSON Schema, with what its references stand for.
pub const SCHEMA_VALUES_MAX: usize = 100_000;
/// Bytes that the templates of one job make together.
pub const RENDERED_BYTES_MAX: usize = 1 << 20;

// --- projects and policies ---

/// Projects that can be created.
pub const PROJECTS_MAX: usize = 100_000;
/// Bytes of a project's description, of a label's value, and of each text in a policy.
pub const PROJECT_TEXT_BYTES_MAX: usize = 1024;
/// The weight of a project.
pub const PROJECT_WEIGHT_MAX: u32 = 10_000;
/// Milliseconds without a placement after which a waiting job gets ahead of others.
pub const OVERDUE_MS: u64 = 10 * 60 * 1000;
/// Policies of one project, and those of all.
pub const POLICIES_MAX: usize = 32;
/// Rules of a policy, and items of each list in a rule.
pub const POLICY_ITEMS_MAX: usize = 256;
/// The longest timeout of a scanner, in milliseconds.
pub const SCAN_MS_MAX: u64 = 20_000;
/// Images that wait for a scanner.
pub const SCANS_MAX: usize = 1024;
/// Bytes of a scanner's answer.
pub const SCAN_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Milliseconds for which a scanner's verdict counts.
pub const VERDICT_MS: u64 = 5 * 60 * 1000;

// --- access, secrets and certificates of members ---

/// API tokens of a cluster.
pub const API_TOKENS_MAX: usize = 10_000;
/// Join tokens of a cluster.
pub const JOIN_TOKENS_MAX: usize = 1000;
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
/// How long an expired join token is kept, so that a host that uses it is told why it is refused, in
/// milliseconds. Internal.
pub const JOIN_TOKEN_KEPT_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// Keys of a keyring.
pub const KEYRING_KEYS_MAX: usize = 512;
/// Bytes of a secret.
pub const SECRET_BYTES_MAX: usize = 512 << 10;
/// Characters of the name of a secret.
pub const SECRET_NAME_CHARS_MAX: usize = 128;
/// Versions of a secret that are kept.
pub const SECRET_VERSIONS_KEPT: usize = 10;
/// Secrets of a project.
pub const PROJECT_SECRETS_MAX: usize = 5000;
/// Secrets that a task takes.
pub const TASK_SECRETS_MAX: usize = 100;
/// Custom roles of a cluster.
pub const ROLES_MAX: usize = 1000;
/// Rules of a custom role.
pub const ROLE_RULES_MAX: usize = 100;
/// Bindings of roles in a cluster.
pub const BINDINGS_MAX: usize = 20_000;
/// Issuers of a cluster.
pub const ISSUERS_MAX: usize = 32;
/// Logins of a user; a further one ends the oldest.
pub const USER_LOGINS_MAX: usize = 16;
/// Groups of a user.
pub const USER_GROUPS_MAX: usize = 500;
/// Bytes of the name of a user or group, of a pattern, and of a setting of an issuer.
pub const CLAIM_BYTES_MAX: usize = 512;
/// Bytes of a JWT.
pub const JWT_BYTES_MAX: usize = 64 << 10;
/// Bytes of an answer of an issuer, and of its certificates.
pub const ISSUER_ANSWER_BYTES_MAX: usize = 256 << 10;
/// Milliseconds that a login may last.
pub const LOGIN_MS_MAX: u64 = 30 * 24 * 3_600_000;
/// Milliseconds that the token of a job's identity is valid.
pub const JOB_TOKEN_MS: u64 = 15 * 60_000;
/// How long a certificate authority is valid, in milliseconds.
pub const AUTHORITY_MS: u64 = 20 * 365 * 24 * 60 * 60 * 1000;
/// How long the certificate of a member is valid, in milliseconds: as long can an agent be cut off
/// without a new join token.
pub const CERTIFICATE_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Interval at which members renew their certificates, in milliseconds. Internal.
pub const CERTIFICATE_RENEW_MS: u64 = 60 * 60 * 1000;
/// Bytes of a member's public key. Internal.
pub const PUBLIC_KEY_BYTES_MAX: usize = 1024;
/// TLS handshakes that one server answers at the same time.
pub const HANDSHAKES_MAX: usize = 256;
/// How long a TLS handshake may take, in milliseconds.
pub const HANDSHAKE_WAIT_MS: u64 = 10 * 1000;
/// Certificate authorities that are trusted at the same time.
pub const AUTHORITIES_MAX: usize = 8;

// --- allocations and nodes ---

/// Ended allocations kept of each replica.
pub const ENDED_ALLOCATIONS_KEPT_PER_REPLICA: usize = 3;
/// How long the ended allocations of a removed replica are kept, in milliseconds.
pub const ENDED_ALLOCATION_KEPT_MS: u64 = 60 * 60 * 1000;
/// Ended allocations that are kept longer for a job that no longer runs, since they show why.
pub const ENDED_ALLOCATIONS_KEPT_PER_JOB: usize = 20;
/// How long ended batch jobs, and lost nodes for which no replica waits, are kept, in milliseconds:
/// what happened on Friday can be seen on Monday.
pub const GONE_KEPT_MS: u64 = 4 * 24 * 60 * 60 * 1000;
/// Bytes of last output kept with a failed task.
pub const OUTPUT_TAIL_BYTES_MAX: usize = 2048;
/// Bytes of one message about an allocation.
pub const MESSAGE_BYTES_MAX: usize = 2048;
/// Allocations that one command stops or expires. Internal.
pub const STOPS_PER_COMMAND_MAX: usize = 16_384;
/// Placements in one command. Internal.
pub const PLACEMENTS_PER_COMMAND_MAX: usize = 4096;
/// Replicas for which one planner pass preempts others. Internal.
pub const PREEMPTIONS_PER_PASS_MAX: usize = 256;
/// Combinations of victims that are tried on one node before the first good one is taken. Internal.
pub const PREEMPTION_STEPS_MAX: usize = 20_000;
/// Replicas that one `orch rebalance` moves.
pub const REBALANCE_MOVES_MAX: u32 = 100;
/// Replicas that each automatic rebalancing moves.
pub const REBALANCE_MOVES_EACH_TIME: u32 = 3;
/// Losses of a node that are recorded. Internal.
pub const NODE_LOSSES_KEPT: usize = 16;
/// Recent losses that put a returning node on probation.
pub const PROBATION_LOSSES: usize = 3;
/// Time window in which losses of a node are counted, in milliseconds.
pub const PROBATION_WITHIN_MS: u64 = 10 * 60 * 1000;
/// The first probation, in milliseconds; it doubles with each further loss.
pub const PROBATION_MS: u64 = 60 * 1000;
/// The longest probation, in milliseconds.
pub const PROBATION_MS_MAX: u64 = 30 * 60 * 1000;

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
pub const REQUEST_PARTS_WAIT_MS: u64 = 60 * 1000;
/// Bytes of one log entry, which is a batch of requests. Internal.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;
/// Requests in one log entry. Internal.
pub const BATCH_REQUESTS_MAX: usize = 4096;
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
pub const RESTORE_WAIT_MS: u64 = 10 * 60 * 1000;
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
pub const SNAPSHOT_PIECE_BYTES: usize = 256 << 10;
/// Requests that wait to be proposed on one server.
pub const PROPOSALS_MAX: usize = 16_384;
/// Bytes of requests that wait to be proposed or answered on one server.
pub const PROPOSALS_BYTES_MAX: usize = 64 << 20;
/// Linearizable reads that wait on one server.
pub const READS_MAX: usize = 16_384;
/// Servers of a cluster, including those that are joining.
pub const SERVERS_MAX: usize = 32;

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
pub const ZK_FIRST_FRAME_WAIT_MS: u64 = 10_000;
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
pub const ZK_LOTS_IN_FLIGHT: usize = 2;
/// Requests up to which one batch is not split into two. Internal.
pub const ZK_LOT_REQUESTS_MIN: usize = 32;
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

// --- API ---

/// Bytes of a request body.
pub const API_BODY_BYTES_MAX: usize = JOB_FILE_BYTES_MAX;
/// Bytes that are still read of a body that is too large, so that its sender receives the reply.
/// Internal.
pub const API_BODY_DRAIN_BYTES: usize = 16 << 20;
/// Timeout for the head of a request, in milliseconds.
pub const API_HEAD_WAIT_MS: u64 = 15_000;
/// Timeout for a request body, in milliseconds.
pub const API_BODY_WAIT_MS: u64 = 60_000;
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
/// Bytes up to which a request body is small: it never waits for larger ones to be parsed.
pub const API_SMALL_BODY_BYTES: usize = 16 << 10;
/// Bytes above which a request body is large: smaller ones never wait for it to be parsed.
pub const API_LARGE_BODY_BYTES: usize = 128 << 10;
/// Small request bodies that one server parses and checks at the same time; others wait.
pub const API_SMALL_PARSES_MAX: usize = 16;
/// Medium request bodies, and large ones, that one server parses and checks at the same time, of
/// each kind; others wait.
pub const API_PARSES_MAX: usize = 2;
/// Timeout for a request to get its turn to be parsed, listed or downloaded, in milliseconds.
pub const API_QUEUE_WAIT_MS: u64 = 30_000;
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
/// Milliseconds without data after which a stream sends a keep-alive. Internal.
pub const STREAM_KEEP_ALIVE_MS: u64 = 15_000;
/// Milliseconds for which an endpoint stream collects changes before it sends a new list. Internal.
pub const ENDPOINTS_GATHER_MS: u64 = 20;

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
/// Proxies that a server remembers.
pub const PROXIES_MAX: usize = 20_000;
/// Bytes of a report of a proxy. Internal.
pub const PROXY_REPORT_BYTES_MAX: usize = 4 << 20;
/// Connections of clients to a proxy; further ones wait.
pub const PROXY_CONNECTIONS_MAX: usize = 100_000;
/// Bytes of the head of a request to a proxy.
pub const PROXY_HEAD_BYTES_MAX: usize = 64 << 10;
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
/// Series of the metrics page of a task.
pub const SCRAPE_SERIES_MAX: usize = 5000;
/// File systems of a node that are measured.
pub const MEASURED_FILE_SYSTEMS_MAX: usize = 16;
/// Disks of a node that are measured, and network devices.
pub const MEASURED_DEVICES_MAX: usize = 32;
/// Processes of a task whose open files are counted.
pub const MEASURED_PROCESSES_MAX: usize = 64;
/// Addresses of one replica's connections that are told apart; the rest is counted together.
pub const CONNECTIONS_TOLD_APART: usize = 20;
/// Approximate bytes of one message with series between servers. Internal.
pub const SERIES_MESSAGE_BYTES: usize = 1 << 20;
/// Series of one hour that a server keeps.
pub const SERIES_OPEN_MAX: usize = 2_000_000;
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
/// intermediate results and the encoded answer. A sample takes 16.
pub const QUERY_MEMORY_BYTES_MAX: usize = 16 * QUERY_NUMBERS_MAX;
/// Bytes of memory of all queries of one server together.
pub const QUERIES_MEMORY_BYTES_MAX: usize = 1 << 30;
/// Bytes of that memory that are reserved for small queries.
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
/// Bytes of the labels of one series that a query makes.
pub const QUERY_LABELS_BYTES_MAX: usize = 1 << 20;
/// Bytes of memory of a compiled regular expression for a label.
pub const SERIES_PATTERN_MEMORY_BYTES_MAX: usize = 10 << 20;
/// Character classes beyond ASCII in the case-insensitive regular expressions of one query.
pub const QUERY_FOLDED_CLASSES_MAX: usize = 64;
/// Steps of one match of a regular expression at worst: its states times the bytes of the label.
pub const SERIES_PATTERN_STEPS_MAX: usize = 1_000_000_000;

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

// --- agents ---

/// Queued messages of an agent stream, in each direction. Internal.
pub const AGENT_QUEUE_MAX: usize = 256;
/// Timeout for the first message of an agent stream, in milliseconds. Internal.
pub const AGENT_HELLO_WAIT_MS: u64 = 10_000;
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
pub const REPORT_BURST: u32 = 5;
/// Interval of its reports after that, in milliseconds. Internal.
pub const REPORT_PACE_MS: u64 = 1000;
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
pub const SESSION_PIECE_BYTES: usize = 64 << 10;
/// Ended allocations whose output an agent keeps.
pub const AGENT_ENDED_KEPT: usize = 100;
/// Server addresses that an agent stores. Internal.
pub const AGENT_SERVERS_MAX: usize = 64;
/// Bytes of the file in which `docker login` stores credentials.
pub const DOCKER_CONFIG_BYTES_MAX: usize = 1 << 20;
/// Bytes of one reply of a container engine. Internal.
pub const ENGINE_ANSWER_BYTES_MAX: usize = 64 << 20;
/// Resolved host names that a process caches, in case the name server fails. Internal.
pub const HOSTS_REMEMBERED_MAX: usize = 1024;
/// Bytes of log lines in one frame of a session. Internal.
pub const SESSION_FRAME_BYTES: usize = 64 << 10;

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
pub const ZK_JOIN_WAIT_MS: u64 = 20_000;
/// Timeout without a message of an ensemble's leader, in milliseconds; it sends a ping twice a
/// tick.
pub const ZK_LEADER_SILENCE_MS: u64 = 60_000;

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
