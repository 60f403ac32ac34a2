//! Limits of job files, workflows, projects and access.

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
/// Nesting levels of `${NAME:-…}` that are replaced; those below stay as they are.
pub const INTERPOLATION_DEPTH_MAX: usize = 16;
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
/// Entries under `fetch` of one task.
pub const FETCH_ITEMS_MAX: usize = 64;
/// Bytes of a URL under `fetch`.
pub const FETCH_URL_BYTES_MAX: usize = 8192;
/// Tasks of one job.
pub const TASKS_MAX: usize = 32;
/// Replicas of one job.
pub const REPLICAS_MAX: u32 = 100_000;
/// Ports of one job; a range counts with each of its ports.
pub const PORTS_MAX: usize = 2048;
/// Addresses on which one port is published.
pub const PORT_ADDRESSES_MAX: usize = 8;
/// Volumes of one task.
pub const VOLUMES_MAX: usize = 64;
/// Jobs of which a volume remembers the copies; beyond that, it forgets those that are purged.
pub const VOLUME_JOBS_KEPT: usize = 64;
/// Former copies whose history a volume keeps, plus one for each copy that it has.
pub const FORMER_COPIES_KEPT: usize = 16;
/// Volumes without any copy whose former copies are remembered, at least.
pub const FORMER_VOLUMES_KEPT: usize = 1024;
/// Backups of a project.
pub const PROJECT_BACKUPS_MAX: usize = 16;
/// Volumes that a backup names, and its commands.
pub const BACKUP_LIST_MAX: usize = 64;
/// A backup's target, password or command, and each of its errors.
pub const BACKUP_TEXT_BYTES_MAX: usize = 1024;
/// The session token of a backup's access key for S3.
pub const BACKUP_TOKEN_BYTES_MAX: usize = 8 << 10;
/// Runs that are kept of a backup.
pub const BACKUP_RUNS_KEPT: usize = 10;
/// Errors that are kept of a backup's run.
pub const BACKUP_ERRORS_KEPT: usize = 5;
/// Live volumes with changed files that a backup's run names, and the files of each.
pub const BACKUP_CHANGES_KEPT: usize = 10;
/// Retries of a failed backup before the next time of its schedule.
pub const BACKUP_RETRIES_MAX: u32 = 2;
/// Delay before each retry of a backup.
pub const BACKUP_RETRY_MS: u64 = 15 * 60_000;
/// Volumes that move or are recovered together.
pub const MOVE_VOLUMES_MAX: usize = 64;
/// Replicas that move with them.
pub const MOVE_REPLICAS_MAX: usize = 128;
/// Times that a move of volumes stops its jobs; it fails if it is interrupted each time.
pub const MOVE_STOPS_MAX: u32 = 3;
/// Moves of volumes that a project has in progress, or waiting for their turn.
pub const PROJECT_MOVES_MAX: usize = 16;
/// Ended moves of volumes that a project keeps.
pub const PROJECT_MOVES_KEPT: usize = 20;
/// Milliseconds for which a node keeps the outdated copy of a volume that has moved.
pub const OUTDATED_COPY_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// Volumes that a project restores, recovers or removes at once, that one request recovers, and
/// whose ended operations a project keeps.
pub const PROJECT_OPERATION_VOLUMES_MAX: usize = 1000;
/// Milliseconds for which an ended restore, recovery or removal of volumes is kept.
pub const OPERATION_KEPT_MS: u64 = 24 * 60 * 60 * 1000;
/// Milliseconds after which the upload of a volume ends if its server has reported nothing.
pub const UPLOAD_SILENCE_MS: u64 = 60_000;
/// Paths of a volume that a restore lists if it could not read them from a damaged snapshot.
pub const UNREAD_PATHS_KEPT: usize = 50;
/// Bytes of each of those paths.
pub const UNREAD_PATH_BYTES_MAX: usize = 256;
/// Environment variables of a task, or labels.
pub const MAP_ENTRIES_MAX: usize = 512;
/// Bytes of the name of an environment variable or label.
pub const MAP_KEY_BYTES_MAX: usize = 256;
/// Bytes of the value of an environment variable or label.
pub const MAP_VALUE_BYTES_MAX: usize = 32 << 10;
/// Bytes of a file whose contents come with the job.
pub const JOB_CONFIG_BYTES_MAX: usize = 512 << 10;
/// Bytes of the files that come with the services of a Compose application; a file counts once for
/// each service that has it.
pub const APPLICATION_FILES_BYTES_MAX: usize = 1 << 20;
/// Bytes of a request for a release, a plan of one or a push, in which files are encoded as JSON.
pub const RELEASE_BODY_BYTES_MAX: usize = 10 << 20;
/// Devices, groups, name servers, hosts and similar options of a task, of each kind.
pub const TASK_OPTION_ITEMS_MAX: usize = 64;
/// Health checks, and readiness checks, of one task.
pub const CHECKS_MAX: usize = 16;
/// `headers` of one check.
pub const CHECK_HEADERS_MAX: usize = 32;
/// Bytes of a header's value in a check.
pub const CHECK_HEADER_BYTES_MAX: usize = 4 << 10;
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
/// Host names, paths, groups, headers and `users` of one exposed port, of each kind.
pub const EXPOSED_NAMES_MAX: usize = 64;
/// Combinations of a host name and a path under `expose`, of all ports of one job.
pub const EXPOSED_ROUTES_MAX: usize = 4096;
/// Address ranges in `allow` of one exposed port.
pub const EXPOSED_RANGES_MAX: usize = 1024;
/// Bytes of a header's value under `expose`.
pub const EXPOSED_HEADER_BYTES_MAX: usize = 8 << 10;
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
/// Bytes of a question of a running step, and of its answer.
pub const QUESTION_BYTES_MAX: usize = 4096;
/// The default of `cleanup_timeout`, in milliseconds.
pub const CLEANUP_MS_DEFAULT: u64 = 5 * 60 * 1000;
/// Names in a budget, or in `$ORCH_USAGE` of one attempt. Sums keep twice as many.
pub const USAGE_NAMES_MAX: usize = 16;
/// Thresholds in `warn` of a budget.
pub const BUDGET_WARNINGS_MAX: usize = 5;
/// Interval at which the resources of running steps are added to their cost, in milliseconds.
pub const BUDGET_CHECK_MS: u64 = 10_000;
/// Earlier attempts at a step from which its estimate is taken.
pub const ESTIMATE_ATTEMPTS: usize = 5;
/// Days for which the costs of steps are kept.
pub const COST_DAYS_KEPT: u64 = 92;
/// Daily costs of steps that are kept for a project.
pub const COST_ROWS_KEPT: usize = 50_000;
/// Triggers of one workflow.
pub const TRIGGERS_MAX: usize = 32;
/// Jobs in `all_of` of a trigger.
pub const TRIGGER_JOBS_MAX: usize = 64;
/// Files and directories in `paths` of a trigger.
pub const TRIGGER_PATHS_MAX: usize = 64;
/// The shortest period of a trigger's `every`, in milliseconds.
pub const PERIOD_MS_MIN: u64 = 1000;
/// The longest `splay` of a trigger, in milliseconds.
pub const SPLAY_MS_MAX: u64 = 24 * 60 * 60 * 1000;
/// Steps of one concurrency group that may run at the same time.
pub const CONCURRENCY_MAX: u32 = 100_000;
/// Cells of one matrix.
pub const MATRIX_CELLS_MAX: usize = 10_000;
/// Cells of all matrices of one run.
pub const RUN_CELLS_MAX: usize = 100_000;
/// Steps and cells of all runs of one project that have not ended.
pub const PROJECT_CELLS_MAX: usize = 1_000_000;
/// Steps and cells of all large runs that are kept of one project after their end.
pub const PROJECT_CELLS_KEPT: usize = 1_000_000;
/// Steps and cells above which a run counts as large.
pub const LARGE_RUN_CELLS: usize = 1000;
/// Bytes of a run's inputs or matrix values in memory that counts as one cell.
pub const CELL_BYTES: u64 = 400;
/// Cells that one request creates in a cluster of format 2, from which on its runs fail. Internal.
pub const FORMAT_2_CELLS_MAX: usize = 10_000_000;
/// Bytes of the name of a concurrency group.
pub const CONCURRENCY_GROUP_BYTES_MAX: usize = 256;
/// Runs of one workflow that have not ended.
pub const RUNS_ACTIVE_MAX: usize = 100_000;
/// Active runs of a workflow at which a topic trigger with `overlap: allow` waits.
pub const TOPIC_RUNS_ACTIVE_MAX: usize = 100;
/// Ended runs that are kept of each workflow.
pub const RUNS_KEPT_PER_JOB: usize = 100;
/// Older failed runs that are kept of each workflow besides those.
pub const FAILED_RUNS_KEPT_PER_JOB: usize = 100;
/// Cells of a cached step that are looked up in one command. Internal.
pub const CACHE_LOOKUP_CELLS_MAX: usize = 100;
/// Entries that are kept of the ledger of a run.
pub const LEDGER_ENTRIES_MAX: usize = 100_000;
/// Runs that follow from one request in a cluster of format 2. Internal.
pub const RUNS_STARTED_AT_ONCE_MAX: u32 = 1000;
/// Runs that other runs start, through steps and triggers, as a result of one request.
pub const CHAINED_RUNS_MAX: u32 = 100_000;
/// Runs that start each other, one after the other.
pub const RUN_DEPTH_MAX: u8 = 16;
/// Ended attempts at steps whose allocations are kept of each workflow.
pub const STEP_ALLOCATIONS_KEPT: usize = 1000;
/// Attempts at one step that may be lost with their nodes.
pub const LOST_ATTEMPTS_MAX: u32 = 50;
/// Timers in one command. Internal.
pub const TIMERS_PER_COMMAND_MAX: usize = 1000;
/// Runs of one backfill.
pub const BACKFILL_RUNS_MAX: usize = 10_000;
/// Runs of a backfill that may run at the same time.
pub const BACKFILL_PARALLEL_MAX: u32 = 100;
/// Failed times that a backfill lists.
pub const BACKFILL_FAILURES_KEPT: usize = 100;
/// Failures in a row that `pause_after` can allow.
pub const PAUSE_AFTER_MAX: u32 = 1000;
/// Different values that the `resources` of one step can have in the cells of its matrix.
pub const STEP_SIZES_MAX: usize = 100;
/// What can follow from one command before format 3: runs that begin, places that are free. Internal.
pub const FOLLOW_UPS_MAX: usize = 100_000;

// --- placement ---

/// Constraints under one key of `placement`.
pub const PLACEMENT_RULES_MAX: usize = 64;
/// Runs of a job with `gang`.
pub const GANG_RUNS_MAX: u32 = 1000;
/// Ports of all runs of a job with `gang`.
pub const GANG_PORTS_MAX: usize = 8000;
/// Models under `gpu_model`.
pub const GPU_MODELS_MAX: usize = 16;
/// Bytes of a model under `gpu_model`.
pub const GPU_MODEL_BYTES_MAX: usize = 128;
/// Different constraints with a regular expression in one job file.
pub const JOB_FILE_PATTERNS_MAX: usize = 256;
/// Constraints with a regular expression in a project's `nodes`, or of a job that adopts containers.
pub const APPLIED_PATTERNS_MAX: usize = 4;
/// GPUs of one node.
pub const NODE_GPUS_MAX: u32 = 64;
/// Capabilities that an agent or a proxy sends. Internal.
pub const CAPABILITIES_MAX: usize = 128;
/// Bytes of the name of a capability. Internal.
pub const CAPABILITY_NAME_BYTES_MAX: usize = 64;

// --- versions, events and retries ---

/// Versions kept of each job, for `orch history` and `orch rollback`.
pub const JOB_VERSIONS_KEPT: usize = 20;
/// Deployments kept of each job.
pub const DEPLOYMENTS_KEPT_PER_JOB: usize = 10;
/// Releases kept of each project, besides those that are open, the newest of a job, or among the last
/// successful ones.
pub const RELEASES_KEPT: usize = 20;
/// The last successful releases of a project whose versions and images are kept, for `orch release
/// undo --to`.
pub const RELEASES_RETURNABLE: usize = 10;
/// Characters of a commit's subject that a release or a built image keeps.
pub const COMMIT_SUBJECT_CHARS_MAX: usize = 200;
/// Jobs that one release defines or removes.
pub const RELEASE_JOBS_MAX: usize = 1024;
/// Steps under `update.steps`.
pub const UPDATE_STEPS_MAX: usize = 32;
/// Bytes of `update.checks.query`.
pub const CHECK_QUERY_BYTES_MAX: usize = 4096;
/// Anomalies kept of each job.
pub const ANOMALIES_KEPT_PER_JOB: usize = 16;
/// Jobs whose anomalies are kept.
pub const ANOMALY_JOBS_MAX: usize = 1000;
/// Anomalies that start or end at a time; others follow a minute later.
pub const ANOMALY_CHANGES_MAX: usize = 50;
/// Entries of `autoscale.schedule`.
pub const AUTOSCALE_SCHEDULES_MAX: usize = 16;
/// The time for which `orch scale` pins an autoscaled service.
pub const AUTOSCALE_PIN_MS_MAX: u64 = 30 * 86_400_000;
/// Incidents kept of each job.
pub const INCIDENTS_KEPT_PER_JOB: usize = 5;
/// Milliseconds without a failure after which a job's incident is over.
pub const INCIDENT_QUIET_MS: u64 = 15 * 60 * 1000;
/// Exits of a task between two reports of its agent that each get an event; more are only counted.
pub const EXITS_REPORTED_MAX: usize = 4;
/// Bytes of the reason for an exit or a failed scrape.
pub const EXIT_REASON_BYTES_MAX: usize = 320;
/// Events kept, from which a stream can resume.
pub const EVENTS_KEPT: usize = 20_000;
/// Older events that are kept beside those, of the projects that have the fewest.
pub const OLDER_EVENTS_KEPT: usize = 5000;
/// Notes kept with each allocation.
pub const ALLOCATION_NOTES_KEPT: usize = 12;
/// Replies kept for requests with an `Idempotency-Key`.
pub const IDEMPOTENCY_KEPT: usize = 10_000;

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
/// Bytes that the templates of one job make together.
pub const RENDERED_BYTES_MAX: usize = 1 << 20;
/// Writes of variables that wait in a queue because others changed variables while they were checked.
pub const LAYER_RESERVATIONS_MAX: usize = 1024;
/// How long a write in that queue can make later ones wait, in milliseconds.
pub const LAYER_RESERVATION_MS: u64 = 10_000;

// --- projects and policies ---

/// Projects that can be created.
pub const PROJECTS_MAX: usize = 100_000;
/// Deleted projects whose history is hidden from a new one of the same name.
pub const DELETED_PROJECTS_KEPT: usize = 10_000;
/// Bytes of a project's description, of a label's value, and of each text in a policy.
pub const PROJECT_TEXT_BYTES_MAX: usize = 1024;
/// Host names, paths, volumes and networks that one project owns.
pub const PROJECT_NAMES_MAX: usize = 50_000;
/// Projects with which one name is shared, unless it is shared with all.
pub const NAME_SHARES_MAX: usize = 512;
/// The weight of a project.
pub const PROJECT_WEIGHT_MAX: u32 = 10_000;
/// Policies of one project, and those of all.
pub const POLICIES_MAX: usize = 32;
/// Rules of a policy, and items of each list in a rule.
pub const POLICY_ITEMS_MAX: usize = 256;
/// The longest timeout of a scanner, in milliseconds.
pub const SCAN_MS_MAX: u64 = 20_000;
/// Images that wait for a scanner.
pub const SCANS_MAX: usize = 1024;
/// Milliseconds for which a scanner's verdict counts.
pub const VERDICT_MS: u64 = 5 * 60 * 1000;

// --- access, secrets and certificates of members ---

/// API tokens of a cluster.
pub const API_TOKENS_MAX: usize = 10_000;
/// How long a session of the console lasts, in milliseconds.
pub const BROWSER_SESSION_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Logouts from the console that are kept for one token. With more, its sessions that are older than
/// these end too.
pub const ENDED_SESSIONS_KEPT: usize = 64;
/// Join tokens of a cluster.
pub const JOIN_TOKENS_MAX: usize = 1000;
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
/// Bindings of roles in a cluster; a quarter more is kept for shares.
pub const BINDINGS_MAX: usize = 20_000;
/// Issuers of a cluster.
pub const ISSUERS_MAX: usize = 32;
/// Logins of a user; a further one ends the oldest.
pub const USER_LOGINS_MAX: usize = 16;
/// Bytes of the name of a user or group, of a pattern, and of a setting of an issuer.
pub const CLAIM_BYTES_MAX: usize = 512;
/// Milliseconds that the token of a job's identity is valid.
pub const JOB_TOKEN_MS: u64 = 15 * 60_000;
/// How long the certificate of a member is valid, in milliseconds: an agent that is cut off from
/// running servers until it expires needs a new join token.
pub const CERTIFICATE_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// How long servers run, in milliseconds, until they no longer renew a certificate that has expired
/// while all of them were down.
pub const READMISSION_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Admissions by a shared secret, above which the oldest without a node expire early. Internal.
pub const SECRET_ADMISSIONS_KEPT: usize = 50_000;
/// Earlier tokens of `--admin-token-file` that can't become valid again.
pub const DECLARED_TOKENS_KEPT: usize = 1000;
/// Certificate authorities that are trusted at the same time.
pub const AUTHORITIES_MAX: usize = 8;
/// How far a server's clock may differ from cluster time without a warning, in milliseconds.
pub const CLOCK_DIFFERENCE_MS: u64 = 60_000;
/// Interval of the log entries of an idle leader, in milliseconds. Internal.
pub const TIME_MARK_MS: u64 = 10 * 60_000;
/// Milliseconds without a log entry above which cluster time has jumped.
pub const TIME_GAP_MS: u64 = 30 * 60_000;
/// How long timers wait after a jump of cluster time, in milliseconds.
pub const EXPIRY_HOLD_MS: u64 = 15 * 60_000;
/// How long after a start of all servers cluster time jumps forward with their clocks, in
/// milliseconds.
pub const STALE_START_MS: u64 = 60 * 60_000;

// --- allocations and nodes ---

/// How long the ended allocations of a removed replica are kept, in milliseconds.
pub const ENDED_ALLOCATION_KEPT_MS: u64 = 60 * 60 * 1000;
/// Bytes of last output kept with a failed task.
pub const OUTPUT_TAIL_BYTES_MAX: usize = 2048;
/// Bytes of one message about an allocation.
pub const MESSAGE_BYTES_MAX: usize = 2048;
/// Losses of a node that are recorded. Internal.
pub const NODE_LOSSES_KEPT: usize = 16;
/// The probation of a node on which a start has failed for a reason of the node, in milliseconds.
pub const START_PROBATION_MS: u64 = 300_000;
/// Recent losses that put a returning node on probation.
pub const PROBATION_LOSSES: usize = 3;
/// Time window in which losses of a node are counted, in milliseconds.
pub const PROBATION_WITHIN_MS: u64 = 10 * 60 * 1000;
/// The first probation, in milliseconds; it doubles with each further loss.
pub const PROBATION_MS: u64 = 60 * 1000;
/// The longest probation, in milliseconds.
pub const PROBATION_MS_MAX: u64 = 30 * 60 * 1000;
