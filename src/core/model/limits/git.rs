//! Limits of Git repositories, and of the files that a source reads in one.

// --- Git repositories ---

/// Bytes of a path in a repository, or of the target of a link.
pub const GIT_PATH_BYTES_MAX: usize = 1024;
/// Patterns in `.orchignore`.
pub const GIT_IGNORE_PATTERNS_MAX: usize = 100;
