//! Recovers the state of a previous run of the agent: its identity and recorded allocations.

use std::collections::BTreeMap;

use crate::converge::Alloc;
use crate::error::AgentError;
use crate::model::name::{AllocId, NodeName};
use crate::model::nodes::agent::Config;
use crate::process;
use crate::store::{self, AgentIdentity, AgentStore};

/// The node name and servers of an agent, available before it starts.
#[derive(Debug, Clone)]
pub struct StartupInfo {
    /// The name of its node.
    pub node: NodeName,
    /// gRPC addresses of servers.
    pub servers: Vec<String>,
}

/// Reads the identity in an agent's data directory, also while the agent runs.
pub fn startup_info(config: &Config) -> StartupInfo {
    let identity = AgentStore::peek(&config.data_dir).unwrap_or_default();
    let former = if config.name_chosen { None } else { identity.node };
    let mut servers = config.servers.clone();
    servers.extend(identity.servers);
    servers.sort();
    servers.dedup();
    StartupInfo { node: former.unwrap_or_else(|| config.name.clone()), servers }
}

/// The allocations that a previous run of the agent recorded.
pub(super) fn load_allocs(store: &AgentStore) -> Result<BTreeMap<AllocId, Alloc>, AgentError> {
    let mut known = store.allocs()?;
    let boot = process::boot_id();
    let noted = store.saved_boot_id();
    if noted.as_ref() == Some(&boot) {
        return Ok(known);
    }
    if noted.is_some() {
        known.values_mut().for_each(Alloc::on_reboot);
        // Saved before the new boot ID is recorded: if the agent is killed in between, the next one
        // has to know as well.
        let changes = known.iter().filter_map(|(id, alloc)| store.change(*id, Some(alloc)));
        if let Some(unsaved) = store::save_allocs(changes.collect()).first() {
            tracing::error!(error = %unsaved.error, "the agent's data directory can't be written");
            return Ok(known);
        }
    }
    if let Err(error) = store.save_boot_id(&boot) {
        tracing::error!(%error, "can't record the host's boot ID; continuing without it");
    }
    Ok(known)
}

/// Continues as the node that the data directory belongs to, whose tasks and data are on this host,
/// if the host has another name by now.
pub(super) fn restore_node_name(config: &mut Config, identity: &AgentIdentity) {
    let former = identity.node.as_ref().filter(|node| **node != config.name && !config.name_chosen);
    let Some(node) = former else { return };
    tracing::info!(
        "this host is now called {}, but the data directory belongs to node {node}: going on as \
         {node}",
        config.name
    );
    config.name = node.clone();
}
