//! The API's JSON for deployments and releases.
//!
//! May use `encoding`, `images`, `sources` and `jobs`.

pub mod checks;
pub mod deployment;
pub mod progress;
pub mod release;
