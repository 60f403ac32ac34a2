//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_control::limits::*;
pub(crate) use orch_marathon::limits::*;
pub(crate) use orch_model::limits::*;
pub(crate) use orch_rpc::limits::*;
pub(crate) use orch_view::limits::*;

// --- Marathon, Chronos and cron ---

/// Bytes of a request body at Marathon's API, which may have a whole tree of groups.
pub const MARATHON_BODY_BYTES_MAX: usize = 8 << 20;
