//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::RUN_DEPTH_MAX;

// --- Marathon, Chronos and cron ---

/// Jobs that are made of a crontab, or of Chronos' jobs.
pub const CRON_JOBS_MAX: usize = 10_000;
/// Bytes of the variables of all jobs of a crontab together: each job gets those above its line.
pub const CRON_VARIABLES_BYTES_MAX: usize = 64 << 20;
