//! Pauses the containers that use some volumes.

use std::collections::BTreeMap;

use tokio::sync::OwnedRwLockWriteGuard;

use super::VolumeOperation;
use crate::agent::docker::containers::guard::{self, ContainerGuard};
use crate::agent::docker::containers::temporary::{
    CleanupActions, TemporaryContainer, is_paused, name_of,
};
use crate::agent::docker::engine::{LABEL_ALLOC, LABEL_CLUSTER, LABEL_NODE};
use crate::agent::probe::Suspension;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::locks::{self, LockKey};
use crate::model::backups::is_mount_name;
use crate::model::name::AllocId;
use crate::model::time::Millis;

/// Has to be ended. The caller has the locks of the volumes.
pub(crate) struct ContainerPause<'p> {
    first: &'p VolumeOperation,
    /// Mounts the first volume, and is the record of the pause.
    pub(super) container: TemporaryContainer,
    /// None if there is nothing to pause.
    guard: Option<ContainerGuard>,
    _held: (Vec<Suspension>, Vec<OwnedRwLockWriteGuard<()>>),
}

impl<'p> ContainerPause<'p> {
    pub(crate) async fn prepare(
        volumes: &'p [VolumeOperation],
        pauses: bool,
        max: Option<Millis>,
    ) -> Result<Self, RuntimeError> {
        let first = volumes.first().ok_or(RuntimeError::Cancelled)?;
        let mut guards = Vec::new();
        let mut suspensions = Vec::new();
        let mut paused = Vec::new();
        for (id, alloc) in running(if pauses { volumes } else { &[] }).await? {
            // Another of its volumes may be being saved.
            guards.push(locks::exclusive(LockKey::Container(id.clone())).await);
            if !is_paused(first.engine(), &id).await? {
                suspensions.extend(alloc.map(Suspension::begin));
                paused.push(id);
            }
        }
        let volume = Some(first.name.as_str()).filter(|name| !is_mount_name(name));
        // The engine would create an empty one.
        if volume.is_some() && first.inspect().await?.is_none() {
            return Err(RuntimeError::NotFound(format!("volume {} not found", first.name)));
        }
        let cleanup = CleanupActions { paused, ..CleanupActions::default() };
        let container = first.mount(volume, cleanup).await?;
        let ids = &container.cleanup.paused;
        let mut guard = None;
        if !ids.is_empty() {
            match guard::start(first.engine(), &first.owner, &container.name, ids, max).await {
                Ok(started) => guard = Some(started),
                Err(error) => {
                    let _ = container.remove(first.engine()).await;
                    return Err(error);
                }
            }
        }
        Ok(Self { first, container, guard, _held: (suspensions, guards) })
    }

    pub(crate) async fn begin(&mut self) -> Result<(), RuntimeError> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        guard.process.pause().await
    }

    /// Fails unless the containers were paused until now.
    pub(crate) async fn end(mut self) -> Result<(), RuntimeError> {
        let mut resumed = Ok(());
        if let Some(guard) = &mut self.guard {
            resumed = guard.process.resume().await;
            if guard.process.has_resumed {
                // An operator may have paused them since.
                self.container.cleanup.paused.clear();
            }
            if let Some(container) = guard.container.take() {
                // Otherwise the next listing removes it.
                let _ = container.remove(self.first.engine()).await;
            }
        }
        resumed.and(self.container.remove(self.first.engine()).await)
    }
}

/// The running containers that mount them, with their allocations. For a host path, those are the
/// `tasks` of its operation.
async fn running(
    volumes: &[VolumeOperation],
) -> Result<BTreeMap<String, Option<AllocId>>, RuntimeError> {
    let mut running = BTreeMap::new();
    for volume in volumes {
        if is_mount_name(&volume.name) {
            let tasks = volume.tasks.iter();
            running.extend(tasks.filter_map(|it| Some((it.handle.clone()?, Some(it.key.alloc)))));
            continue;
        }
        for container in volume.containers(false).await? {
            let label = |key: &str| Some(container.labels.as_ref()?.get(key)?.as_str());
            let is_own = label(LABEL_CLUSTER) == Some(&volume.owner.cluster_label())
                && label(LABEL_NODE) == Some(volume.owner.node.as_str());
            let alloc = match volume.task_of(&container) {
                Some(task) => Some(task.key.alloc),
                None if is_own => label(LABEL_ALLOC).and_then(|id| id.parse().ok()),
                None => {
                    return Err(RuntimeError::Refused(format!(
                        "volume {} is in use by container {}, which the agent of {} does not manage; \
                         stop that, or save without a pause: --live",
                        volume.name,
                        name_of(&container),
                        volume.owner.node
                    )));
                }
            };
            running.extend(container.id.map(|id| (id, alloc)));
        }
    }
    Ok(running)
}
