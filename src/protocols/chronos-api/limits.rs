//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::RUN_DEPTH_MAX;

// --- Marathon, Chronos and cron ---

/// Bytes of a job that is sent to Chronos' API.
pub const CHRONOS_BODY_BYTES_MAX: usize = 1 << 20;
/// Findings that a response of Chronos' API names.
pub const CHRONOS_FINDINGS_MAX: usize = 20;
