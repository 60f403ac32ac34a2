//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;
pub(crate) use orch_planner::limits::*;
pub(crate) use orch_view::limits::*;

// --- Git repositories ---

/// YAML, JSON and TOML files below the path of a source.
pub const GIT_DEFINITION_FILES_MAX: usize = 5000;
/// Bytes of memory for reading the files of a source, with all that they include.
pub const GIT_DEFINITION_BYTES_MAX: usize = 64 << 20;

// --- Sources ---

/// Changes, problems and warnings that one sync lists.
pub const SYNC_DETAILS_KEPT: usize = 20;
/// Bytes of a source's URL, ref or path; a commit's author and subject are cut there.
pub const SOURCE_TEXT_BYTES_MAX: usize = 512;
/// `--every`, `--soak` and `--for` of a source.
pub const SOURCE_DURATION_MS_MAX: u64 = 30 * 24 * 3600 * 1000;
/// `--preview-limit` of a source. Each preview counts as a source of the cluster.
pub const PREVIEWS_MAX: u32 = 100;
