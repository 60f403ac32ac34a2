//! Limits of Mesos' API.

// --- Mesos frameworks ---

/// Frameworks of one cluster, with removed ones whose job is still kept; a quarter more is kept for
/// shares.
pub const FRAMEWORKS_MAX: usize = 10_000;
/// Frameworks of one project that are not removed.
pub const PROJECT_FRAMEWORKS_MAX: usize = 100;
/// Removed frameworks of one project whose job is kept.
pub const PROJECT_REMOVED_FRAMEWORKS_KEPT: usize = 200;
/// Tasks of a framework that run, or whose end it has not acknowledged.
pub const FRAMEWORK_TASKS_MAX: usize = 200_000;
/// Tasks in one command of the log. Internal.
pub const LAUNCH_TASKS_MAX: usize = 64;
/// Bytes of `--mesos-zk-path`.
pub const MESOS_ZK_PATH_BYTES_MAX: usize = 255;
