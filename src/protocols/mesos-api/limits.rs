//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_planner::limits::*;

// --- Mesos frameworks ---

/// Frameworks that are connected at a time; a quarter more is kept for shares.
pub const MESOS_STREAMS_MAX: usize = 256;
/// Bytes of a call.
pub const MESOS_CALL_BYTES_MAX: usize = 4 << 20;
/// Status updates that are sent and not acknowledged; more wait, and so do offers.
pub const MESOS_UPDATES_IN_FLIGHT_MAX: usize = 10_000;
/// Bytes of events that a framework has not read; beyond, its stream is closed.
pub const MESOS_UNREAD_BYTES_MAX: usize = 16 << 20;
/// The least time to subscribe again after orch has closed a stream, or the leader has changed.
pub const MESOS_RESUBSCRIBE_MS: u64 = 60_000;
