//! Gives sessions access to the engine, and ends their pauses and containers when the agent stops.

use std::any::Any;
use std::time::Duration;

use super::EventLoop;
use crate::agent::docker::Docker;
use crate::agent::sessions::engine_access::{EngineAccess, VolumeAccess};
use crate::agent::tasks::launch_spec::TaskKey;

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
            blobs: self.blobs.clone(),
            tasks: self.converge.allocs().keys().flat_map(|id| self.views(*id, None)).collect(),
        })
    }

    pub(super) fn volume_access(&self) -> Option<VolumeAccess> {
        let mut processes = Vec::new();
        let mut with_host_data = Vec::new();
        for (id, alloc) in self.converge.allocs() {
            for spec in &alloc.assignment.spec.tasks {
                let runs = alloc.tasks.get(&spec.name).is_some_and(|task| task.running());
                let volumes = spec.volumes.iter().filter_map(|mount| spec.volume_of(mount, None));
                let key = TaskKey { alloc: *id, task: spec.name.clone() };
                if runs && spec.has_host_data() {
                    with_host_data.push((key.clone(), spec.clone()));
                }
                processes.extend(
                    volumes.filter(|one| runs && one.is_process).map(|one| (key.clone(), one.name)),
                );
            }
        }
        Some(VolumeAccess {
            owner: self.owner.borrow().clone()?,
            data_dir: self.config.data_dir.clone(),
            volume_roots: self.config.volume_roots.clone(),
            runtimes: self.runtimes.clone(),
            processes,
            with_host_data,
        })
    }

    pub(super) async fn abort_sessions(&mut self) {
        let processes = self.volume_access().and_then(|access| access.process_runtime().ok());
        if let Some(Err(error)) = processes.map(|runtime| runtime.end_pauses()) {
            tracing::warn!(%error, "can't resume paused tasks");
        }
        if let Some(EngineAccess { docker, owner, .. }) = self.engine_access() {
            let _ = tokio::time::timeout(ABORT_TIMEOUT, docker.abort_sessions(&owner)).await;
        }
    }
}
