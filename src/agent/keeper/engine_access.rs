//! What sessions need of the agent to create containers of their own.

use std::any::Any;
use std::time::Duration;

use super::Keeper;
use crate::agent::docker::Docker;
use crate::agent::order::Owner;
use crate::agent::secrets::Secrets;
use crate::agent::view::View;
use crate::model::agent::Config;
use crate::network::dns::Dns;

/// Timeout for the cleanup of open sessions when the agent stops.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The engine, with the agent's settings and tasks at one moment.
#[derive(Debug)]
pub(crate) struct EngineAccess {
    pub(crate) docker: Docker,
    pub(crate) owner: Owner,
    pub(crate) config: Config,
    pub(crate) dns: Option<Dns>,
    pub(crate) secrets: Secrets,
    pub(crate) tasks: Vec<View>,
}

impl Keeper {
    /// None if the engine does not answer.
    pub(super) fn engine_access(&self) -> Option<EngineAccess> {
        let runtime: &dyn Any = &**self.runtimes.get("docker")?;
        Some(EngineAccess {
            docker: runtime.downcast_ref::<Docker>()?.clone(),
            owner: self.owner.borrow().clone()?,
            config: self.config.clone(),
            dns: self.dns.clone(),
            secrets: self.secrets.clone()?,
            tasks: self.converge.allocs().keys().flat_map(|id| self.views(*id, None)).collect(),
        })
    }

    pub(super) async fn abort_sessions(&mut self) {
        if let Some(EngineAccess { docker, owner, .. }) = self.engine_access() {
            let _ = tokio::time::timeout(ABORT_TIMEOUT, docker.abort_sessions(&owner)).await;
        }
    }
}
