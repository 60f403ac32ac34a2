//! Secrets: seals and opens them, shares the keys, and serves them to agents.

pub mod service;
pub mod vault;
