//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- Marathon, Chronos and cron ---

/// Nesting levels of Marathon's groups.
pub const MARATHON_GROUP_DEPTH_MAX: usize = 32;
/// Bytes of one app or pod at Marathon's API.
pub const MARATHON_APP_BYTES_MAX: usize = 512 << 10;
/// Bytes of the id of an app, a pod or a group at Marathon's API.
pub const MARATHON_ID_BYTES_MAX: usize = 256;
/// Bytes of a label selector at Marathon's API.
pub const MARATHON_SELECTOR_BYTES_MAX: usize = 4096;
/// Fields of an app that are listed as not honoured; further ones are counted.
pub const MARATHON_UNMET_MAX: usize = 24;
/// Values to which the pattern of a Marathon constraint is expanded.
pub const MARATHON_PATTERN_VALUES_MAX: usize = 64;
