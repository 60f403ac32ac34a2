//! Pauses the containers that use some volumes.

use std::collections::BTreeMap;

use tokio::sync::OwnedRwLockWriteGuard;

use super::VolumeOperation;
use crate::agent::docker::engine::{LABEL_ALLOC, LABEL_CLUSTER, LABEL_NODE, error};
use crate::agent::docker::messages::is_freeze_failure;
use crate::agent::docker::temporary::{CleanupActions, TemporaryContainer, is_paused, name_of};
use crate::agent::locks::{self, LockKey};
use crate::agent::probe::Suspension;
use crate::agent::runtime::RuntimeError;
use crate::model::name::AllocId;

/// On a busy host with cgroup v1, runc sometimes gives up, and resumes the container.
const FREEZE_ATTEMPTS: u32 = 5;

/// Has to be ended. The caller has the locks of the volumes.
pub(crate) struct ContainerPause<'p> {
    first: &'p VolumeOperation,
    volumes: &'p [VolumeOperation],
    /// Mounts the first volume, and has the next agent resume the others if this one is killed.
    pub(super) container: TemporaryContainer,
    paused: Vec<String>,
    _held: (Vec<Suspension>, Vec<OwnedRwLockWriteGuard<()>>),
}

impl<'p> ContainerPause<'p> {
    pub(crate) async fn prepare(
        volumes: &'p [VolumeOperation],
        pauses: bool,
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
        // The engine would create an empty one.
        if first.inspect().await?.is_none() {
            return Err(RuntimeError::NotFound(format!("volume {} not found", first.name)));
        }
        let cleanup = CleanupActions { paused, ..CleanupActions::default() };
        let container = first.mount(Some(&first.name), cleanup).await?;
        Ok(Self { first, volumes, container, paused: Vec::new(), _held: (suspensions, guards) })
    }

    pub(crate) async fn begin(&mut self) -> Result<(), RuntimeError> {
        for id in &self.container.cleanup.paused {
            let mut paused = Ok(());
            for _ in 0..FREEZE_ATTEMPTS {
                paused = self.first.engine().pause_container(id).await;
                if !paused.as_ref().is_err_and(|why| is_freeze_failure(&why.to_string())) {
                    break;
                }
            }
            match paused {
                Ok(()) => self.paused.push(id.clone()),
                // It has exited meanwhile.
                Err(_) if !running(self.volumes).await?.contains_key(id) => {}
                Err(failed) => {
                    return Err(RuntimeError::Failed(format!(
                        "can't pause a container: {}; stop its job, or save without a pause: --live",
                        error(failed)
                    )));
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn verify(&self) -> Result<(), RuntimeError> {
        for id in &self.paused {
            if !is_paused(self.first.engine(), id).await? {
                let why = "a container was stopped or unpaused during the save; try again";
                return Err(RuntimeError::Failed(why.to_owned()));
            }
        }
        Ok(())
    }

    pub(crate) async fn end(self) -> Result<(), RuntimeError> {
        self.container.remove(self.first.engine()).await
    }
}

/// The running containers that mount them, with their allocations.
async fn running(
    volumes: &[VolumeOperation],
) -> Result<BTreeMap<String, Option<AllocId>>, RuntimeError> {
    let mut running = BTreeMap::new();
    for volume in volumes {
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
