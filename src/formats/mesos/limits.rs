//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_view::limits::*;

// --- Mesos frameworks ---

/// Tasks in one `ACCEPT`.
pub const MESOS_ACCEPT_TASKS_MAX: usize = 1000;
/// Roles of one framework.
pub const MESOS_ROLES_MAX: usize = 64;
