//! The limits of this package; `model/limits` has the rules for them.

pub(crate) use orch_model::limits::*;

// --- Git repositories ---

/// Bytes of one commit with all its files, compressed, as the Git server sends it.
pub const GIT_PACK_BYTES_MAX: usize = 64 << 20;
/// Bytes of one commit with all its files, uncompressed.
pub const GIT_CHECKOUT_BYTES_MAX: usize = 256 << 20;
/// Bytes of memory for all downloads and unpacked commits of one server.
pub const GIT_MEMORY_BYTES_MAX: usize = 768 << 20;
/// Files and directories of one commit.
pub const GIT_OBJECTS_MAX: usize = 100_000;
/// Levels of directories in a repository.
pub const GIT_TREE_DEPTH_MAX: usize = 64;
/// Deltas that build on each other; Git writes no longer chain. Internal.
pub const GIT_DELTA_DEPTH_MAX: usize = 4095;
/// Parts of a path, with those of all links in it. Internal.
pub const GIT_PATH_PARTS_MAX: usize = 256;
/// Bytes of the list of branches and tags.
pub const GIT_REFS_BYTES_MAX: usize = 16 << 20;
/// Characters that are kept of an author, a subject or a server's message. Internal.
pub const GIT_TEXT_CHARS_MAX: usize = 200;
/// Redirects of a Git server that are followed.
pub const GIT_REDIRECTS_MAX: usize = 5;
/// Milliseconds for listing branches and tags.
pub const GIT_LIST_TIMEOUT_MS: u64 = 30_000;
/// Milliseconds for downloading a commit.
pub const GIT_FETCH_TIMEOUT_MS: u64 = 120_000;
