//! Variables in files: `.env` and `env_file`, references to them, and the values that are missing.
//!
//! May use `syntax` and `values`.

pub(crate) mod budget;
pub(crate) mod env_file;
pub(crate) mod loader;
pub(crate) mod missing;
pub(crate) mod references;
mod template;
