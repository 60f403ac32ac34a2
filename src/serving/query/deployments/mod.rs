//! Answers about deployments and releases.
//!
//! May use `access`.

pub mod deployment;
pub mod members;
pub mod release;
