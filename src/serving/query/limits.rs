//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_planner::limits::*;
pub(crate) use orch_view::limits::*;

// --- expressions and workflows ---

/// Runs in a report of costs.
pub const COST_RUNS_SHOWN: usize = 1000;

// --- API ---

/// Failing replicas that a job's status shows.
pub const API_FAILURES_SHOWN_MAX: usize = 50;

// --- kept output ---

/// Bytes of log lines that a server sorts for one request.
pub const LOG_PAGE_BYTES_MAX: usize = 16 << 20;
