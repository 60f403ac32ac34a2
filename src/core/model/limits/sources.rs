//! Limits of sources.

// --- Sources ---

/// Sources of one cluster.
pub const SOURCES_MAX: usize = 1000;
/// Sources of one project.
pub const PROJECT_SOURCES_MAX: usize = 32;
/// Jobs, variables, policies and rule files that one source owns.
pub const SOURCE_OWNED_MAX: usize = 5000;
/// Syncs in the history of a source, commits that it can roll back to, and undelivered results.
pub const SOURCE_HISTORY_KEPT: usize = 20;
/// Changes, problems and warnings that one sync lists.
pub const SYNC_DETAILS_KEPT: usize = 20;
/// Bytes of a source's URL, ref or path; a commit's author and subject are cut there.
pub const SOURCE_TEXT_BYTES_MAX: usize = 512;
/// Bytes of a source's allowed signers, and of its CA certificates.
pub const SOURCE_KEYS_BYTES_MAX: usize = 64 << 10;
/// `--every`, `--soak` and `--for` of a source.
pub const SOURCE_DURATION_MS_MAX: u64 = 30 * 24 * 3600 * 1000;
/// Diffs of sources that one server computes at once.
pub const SOURCE_DIFFS_MAX: usize = 4;
/// Writes of a sync in one command. Internal.
pub const SYNC_WRITES_MAX: usize = 128;
/// `--preview-limit` of a source. Each preview counts as a source of the cluster.
pub const PREVIEWS_MAX: u32 = 100;
/// Branches that match `--previews`; further ones get no preview.
pub const PREVIEW_BRANCHES_MAX: usize = 1000;
/// Bytes of the name of a branch with a preview.
pub const PREVIEW_BRANCH_BYTES_MAX: usize = 200;
/// Variables of a project that is a template.
pub const COPIED_VARIABLES_MAX: usize = 2000;
/// Bytes of the variables and policies of a template together.
pub const COPIED_BYTES_MAX: usize = 2 << 20;
