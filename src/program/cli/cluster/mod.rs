//! Commands that run a cluster.

pub(crate) mod backup;
pub(crate) mod certificate;
pub(crate) mod dev;
pub(crate) mod drain;
mod log_targets;
pub(crate) mod logging;
pub(crate) mod network;
pub(crate) mod network_warnings;
pub(crate) mod node;
pub(crate) mod pool;
pub(crate) mod proxy;
pub(crate) mod rebalance;
pub(crate) mod recover;
pub(crate) mod restore_pause;
mod salvage;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod setup;
pub(crate) mod snapshot;
pub(crate) mod start;
pub(crate) mod upgrade;
pub(crate) mod welcome;
