//! Limits of Mesos' API.

// --- Mesos frameworks ---

/// Frameworks of one cluster, with removed ones whose job is still kept.
pub const FRAMEWORKS_MAX: usize = 10_000;
/// Frameworks of one project that are not removed.
pub const PROJECT_FRAMEWORKS_MAX: usize = 100;
/// Removed frameworks of one project whose job is kept.
pub const PROJECT_REMOVED_FRAMEWORKS_KEPT: usize = 200;
/// Frameworks that are connected at a time.
pub const MESOS_STREAMS_MAX: usize = 256;
/// Tasks of a framework that run, or whose end it has not acknowledged.
pub const FRAMEWORK_TASKS_MAX: usize = 200_000;
/// Acknowledged tasks of a framework that are kept for `orch ps` and `orch logs`, at least.
pub const FRAMEWORK_ENDED_TASKS_KEPT: usize = 1000;
/// Bytes of a call.
pub const MESOS_CALL_BYTES_MAX: usize = 4 << 20;
/// Bytes of an ID or a name in a call.
pub const MESOS_ID_BYTES_MAX: usize = 255;
/// Bytes of one task's description.
pub const MESOS_TASK_BYTES_MAX: usize = 64 << 10;
/// Tasks in one `ACCEPT`.
pub const MESOS_ACCEPT_TASKS_MAX: usize = 1000;
/// Tasks in one command of the log. Internal.
pub const LAUNCH_TASKS_MAX: usize = 64;
/// Status updates that are sent and not acknowledged; more wait, and so do offers.
pub const MESOS_UPDATES_IN_FLIGHT_MAX: usize = 10_000;
/// Bytes of events that a framework has not read; beyond, its stream is closed.
pub const MESOS_UNREAD_BYTES_MAX: usize = 16 << 20;
/// How long a framework can hold an offer that another one could get.
pub const MESOS_OFFER_TIMEOUT_MS: u64 = 5000;
/// The least time to subscribe again after orch has closed a stream, or the leader has changed.
pub const MESOS_RESUBSCRIBE_MS: u64 = 60_000;
/// Bytes of `--mesos-zk-path`.
pub const MESOS_ZK_PATH_BYTES_MAX: usize = 255;
