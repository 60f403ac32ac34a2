//! The types of deployments and releases.
//!
//! May use `values` and `images`.

pub mod checks;
pub mod deployment;
pub mod release;
