//! Commands that move to orch.

pub(crate) mod migrate;
pub(crate) mod zk;
