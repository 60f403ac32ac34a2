//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- expressions and workflows ---

/// Files that a cached step gets from one other step or cell; with more, it always runs.
pub const CACHE_FILES_MAX: usize = 500_000;

// --- API ---

/// Callers of the API with a metric of their own.
pub const API_CALLERS_COUNTED_MAX: usize = 100;

// --- agents ---

/// Resolved host names that a process caches, in case the name server fails. Internal.
pub const HOSTS_CACHED_MAX: usize = 1024;
/// Bytes of a file with certificates, a key, a passphrase or a login that a setting names.
pub const SETTING_FILE_BYTES_MAX: usize = 4 << 20;
