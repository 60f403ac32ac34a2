//! Limits of servers: the log, the API, names and proxies, the audit log and measurements.

use super::ZK_CHUNK_BYTES_MAX;

// --- servers, the log and snapshots ---

/// Bytes of one change in the log, for example a job with all its steps.
pub const REQUEST_BYTES_MAX: usize = 2 << 20;
/// Bytes of a larger request: only those with data of ZooKeeper's clients or ensembles, which are
/// sent in parts. Internal.
pub const LARGE_REQUEST_BYTES_MAX: usize = ZK_CHUNK_BYTES_MAX + (64 << 10);
/// Bytes of one part of such a request. Internal.
pub const REQUEST_PART_BYTES: usize = 1 << 20;
/// Bytes of all larger changes, of ZooKeeper or Marathon, whose parts wait for the rest.
pub const REQUEST_PARTS_BYTES_MAX: usize = 512 << 20;
/// Bytes of one log entry, which is a batch of requests. Internal.
pub const ENTRY_BYTES_MAX: usize = 4 << 20;
/// Bytes up to which a server fills one: decoded, they can take 20 times as much. Internal.
pub const BATCH_BYTES_MAX: usize = REQUEST_BYTES_MAX + (64 << 10);
/// Placements in one command. Internal.
pub const PLACEMENTS_PER_COMMAND_MAX: usize = 2048;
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
/// Estimated time to apply one release, in milliseconds.
pub const RELEASE_WORK_MS: u64 = 200;
/// Estimated time to undo one release, in milliseconds.
pub const UNDO_WORK_MS: u64 = 1000;
/// Bytes of one row of a snapshot, which may be a job with all its versions. Internal.
pub const SNAPSHOT_ROW_BYTES_MAX: usize = 1 << 30;
/// Bytes of one chunk of a snapshot that is restored through the log. Internal.
pub const RESTORE_CHUNK_BYTES: usize = 512 << 10;
/// Bytes of a snapshot that can be restored. All servers keep it in memory beside their state.
pub const RESTORE_BYTES_MAX: u64 = 16 << 30;
/// Servers of a cluster, including those that are joining.
pub const SERVERS_MAX: usize = 32;

// --- notifications ---

/// Receivers of one project, and those of the cluster itself.
pub const PROJECT_RECEIVERS_MAX: usize = 16;
/// Receivers of all projects together; a quarter more is kept for shares.
pub const RECEIVERS_MAX: usize = 500;
/// Resolved alerts that wait for one receiver; a quarter more is kept for shares. Further ones
/// are dropped and counted.
pub const RECEIVER_RESOLVED_MAX: usize = 10_000;
/// Silences of one project, and those of the cluster itself.
pub const PROJECT_SILENCES_MAX: usize = 100;
/// Silences of all projects together; a quarter more is kept for shares.
pub const SILENCES_MAX: usize = 1000;
/// Alerts in one notification; a larger group gets several.
pub const NOTIFICATION_ALERTS_MAX: usize = 100;
/// Time for which the alerts of a lost node stay suppressed after its return, so that they can resolve.
pub const INHIBITION_GRACE_MS: u64 = 120_000;
/// Delay between attempts to reach a failing receiver.
pub const NOTIFICATION_RETRY_MS_MAX: u64 = 15_000;

// --- DNS, proxies and streams ---

/// Certificates of services.
pub const CERTIFICATES_MAX: usize = 10_000;
/// Bytes of a certificate of services with its chain and key.
pub const CERTIFICATE_BYTES_MAX: usize = 64 << 10;
/// Answers to authorities that ask whose a host name is. Internal.
pub const ACME_ANSWERS_MAX: usize = 64;
/// Bytes of a stored ACME order. Internal.
pub const ACME_ORDER_BYTES_MAX: usize = 4096;
