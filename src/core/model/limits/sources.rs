//! Limits of sources.

// --- Sources ---

/// Sources of one cluster; a quarter more is kept for shares.
pub const SOURCES_MAX: usize = 1000;
/// Sources of one project.
pub const PROJECT_SOURCES_MAX: usize = 32;
/// Jobs, variables, policies and rule files that one source owns.
pub const SOURCE_OWNED_MAX: usize = 5000;
/// Syncs in the history of a source, commits that it can roll back to, and undelivered results.
pub const SOURCE_HISTORY_KEPT: usize = 20;
/// Writes of a sync in one command. Internal.
pub const SYNC_WRITES_MAX: usize = 128;
/// Branches that match `--previews`; further ones get no preview.
pub const PREVIEW_BRANCHES_MAX: usize = 1000;
/// Variables of a project that is a template.
pub const COPIED_VARIABLES_MAX: usize = 2000;
/// Bytes of the variables and policies of a template together.
pub const COPIED_BYTES_MAX: usize = 2 << 20;
