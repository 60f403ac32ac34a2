//! Gives sessions access to the engine, and ends their containers when the agent stops.

use std::any::Any;
use std::time::Duration;

use super::EventLoop;
use crate::agent::docker::Docker;
use crate::agent::engine_access::EngineAccess;

/// Timeout for the cleanup of open sessions when the agent stops.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

impl EventLoop {
    /// None if the engine does not answer.
    pub(super) fn engine_access(&self) -> Option<EngineAccess> {
        let runtime: &dyn Any = &**self.runtimes.get("docker")?;
        Some(EngineAccess {
            docker: runtime.downcast_ref::<Docker>()?.clone(),
            owner: self.owner.borrow().clone()?,
            config: self.config.clone(),
            dns: self.dns.clone(),
            secrets: self.secrets.clone(),
            tasks: self.converge.allocs().keys().flat_map(|id| self.views(*id, None)).collect(),
        })
    }

    pub(super) async fn abort_sessions(&mut self) {
        if let Some(EngineAccess { docker, owner, .. }) = self.engine_access() {
            let _ = tokio::time::timeout(ABORT_TIMEOUT, docker.abort_sessions(&owner)).await;
        }
    }
}
