//! What all operations on a volume need: its lock, its containers, and a container that mounts it.

use bollard::models::{
    ContainerCreateBody, ContainerSummary, HostConfig, Mount, MountType, MountVolumeOptions,
};
use http::Method;
use serde_json::Value;
use tokio::sync::OwnedRwLockWriteGuard;

use super::list::has_driver;
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::containers::temporary::{CleanupActions, TemporaryContainer, name_of};
use crate::agent::docker::engine::{Docker, LABEL_JOB};
use crate::agent::logs::store::TaskLogStore;
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::{Runtime as _, RuntimeError};
use crate::agent::tasks::view::TaskView;
use crate::agent::volumes::fence::SessionFence;
use crate::agent::volumes::locks::{self, LockKey};
use crate::agent::volumes::store::VolumeStore as _;
use crate::archive::volume::DIRECTORY;
use crate::clock::SharedClock;

/// The size of a tar archive without entries, which is all zeros.
const EMPTY_TAR_BYTES: usize = 1024;

/// An operation on a volume. Its futures clean up at their end, so they must not be dropped.
#[derive(Debug)]
pub(crate) struct VolumeOperation {
    pub(crate) docker: Docker,
    pub(crate) owner: TaskOwner,
    pub(crate) name: String,
    pub(crate) project: String,
    /// The agent's tasks when it began.
    pub(crate) tasks: Vec<TaskView>,
    pub(crate) output: Option<TaskLogStore>,
    pub(crate) clock: SharedClock,
}

impl VolumeOperation {
    pub(super) fn engine(&self) -> &Engine {
        &self.docker.engine
    }

    pub(crate) async fn inspect(&self) -> Result<Option<Value>, RuntimeError> {
        match self.engine().get(&format!("/volumes/{}", self.name)).await {
            Err(RuntimeError::NotFound(_)) => Ok(None),
            found => Ok(Some(self.docker.anonymous.with_labels(found?).await)),
        }
    }

    /// Refuses a volume of Podman whose directory the agent can't use. Podman's archives name no
    /// owners, and can't replace the top directory of a volume.
    pub(crate) async fn check_engine(&self) -> Result<(), RuntimeError> {
        if self.engine().podman.is_none() {
            return Ok(());
        }
        let why = if self.inspect().await?.is_some_and(|volume| has_driver(&volume)) {
            "the volume has a driver or options"
        } else {
            match self.docker.directory(None).await {
                Ok(_) => return Ok(()),
                Err(error @ RuntimeError::Unavailable(_)) => return Err(error),
                Err(_) => "its agent does not run as root on the engine's host",
            }
        };
        Err(RuntimeError::Refused(format!(
            "node {} runs Podman, and can't use the directory of volume {}: {why}; use podman volume \
             export and import there",
            self.owner.node, self.name
        )))
    }

    /// Waits for other operations and for starts of containers, and delays further ones.
    pub(super) async fn lock(&self) -> Result<Vec<OwnedRwLockWriteGuard<()>>, RuntimeError> {
        let mut guards = vec![locks::exclusive(LockKey::Volume(self.name.clone())).await];
        let volume = self.inspect().await?.unwrap_or_default();
        if let Some(job) = volume["Labels"][LABEL_JOB].as_str() {
            guards.push(locks::exclusive(LockKey::Job(job.to_owned())).await);
        }
        guards.push(locks::exclusive(LockKey::Directories(self.name.clone())).await);
        Ok(guards)
    }

    /// The containers that mount it; with `all`, also stopped ones.
    pub(super) async fn containers(
        &self,
        all: bool,
    ) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let filters = [("volume".to_owned(), vec![self.name.clone()])];
        self.engine().list(all, false, &filters).await
    }

    /// Whether a running container mounts it.
    pub(crate) async fn is_in_use(&self) -> Result<bool, RuntimeError> {
        Ok(!self.containers(false).await?.is_empty())
    }

    pub(super) fn task_of(&self, container: &ContainerSummary) -> Option<&TaskView> {
        self.tasks.iter().find(|task| task.handle == container.id)
    }

    /// Refuses a volume with any containers but those of ended allocations, which it returns.
    pub(crate) async fn check_unused(&self) -> Result<Vec<&TaskView>, RuntimeError> {
        let ended = |container: &ContainerSummary| {
            self.task_of(container).filter(|task| task.has_ended && !task.running).ok_or_else(
                || {
                    RuntimeError::Refused(format!(
                        "volume {} is in use by container {} on {}; stop and remove that first",
                        self.name,
                        name_of(container),
                        self.owner.node
                    ))
                },
            )
        };
        self.containers(true).await?.iter().map(ended).collect()
    }

    /// Refuses a volume whose removal would delete the files of another file system.
    pub(crate) async fn check_unmounted(&self) -> Result<(), RuntimeError> {
        super::check_unmounted(self.engine(), &self.name, super::RemovedVolume::Named).await
    }

    /// Removes the volume, unless it is in use.
    pub(crate) async fn remove(&self, fence: &SessionFence) -> Result<(), RuntimeError> {
        let _lock = self.lock().await?;
        self.check_unmounted().await?;
        self.remove_containers().await?;
        fence.begin_change().await?;
        self.delete().await
    }

    /// Removes a volume that a restore has made, or has already checked. The caller has the lock.
    pub(super) async fn remove_locked(&self) -> Result<(), RuntimeError> {
        super::check_unmounted(self.engine(), &self.name, super::RemovedVolume::Internal).await?;
        self.remove_containers().await?;
        self.delete().await
    }

    async fn delete(&self) -> Result<(), RuntimeError> {
        self.engine().call(Method::DELETE, &format!("/volumes/{}", self.name), String::new()).await
    }

    /// The engine keeps a volume as long as a container has it, even one that has ended.
    pub(crate) async fn remove_containers(&self) -> Result<(), RuntimeError> {
        for task in self.check_unused().await? {
            if let Some(output) = &self.output {
                output.flush(task).await;
            }
            match self.docker.remove(&task.key, task.handle.as_deref().unwrap_or_default()).await {
                Ok(()) | Err(RuntimeError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Creates a container of an empty image that mounts `source`, or else a temporary volume.
    pub(super) async fn mount(
        &self,
        source: Option<&str>,
        cleanup: CleanupActions,
    ) -> Result<TemporaryContainer, RuntimeError> {
        let mount = Mount {
            source: source.map(str::to_owned),
            typ: Some(MountType::VOLUME),
            volume_options: Some(MountVolumeOptions {
                no_copy: Some(true),
                ..MountVolumeOptions::default()
            }),
            ..Mount::default()
        };
        self.container_with(mount, cleanup).await
    }

    /// Creates a container of an empty image that has `mount` in the place of a volume.
    pub(super) async fn container_with(
        &self,
        mount: Mount,
        cleanup: CleanupActions,
    ) -> Result<TemporaryContainer, RuntimeError> {
        let name = format!("orch-volume-{:016x}", self.clock.random());
        let mount = Mount { target: Some(format!("/{DIRECTORY}")), ..mount };
        let body = ContainerCreateBody {
            image: Some(name.clone()),
            cmd: Some(vec!["none".to_owned()]),
            host_config: Some(HostConfig {
                mounts: Some(vec![mount]),
                network_mode: Some("none".to_owned()),
                ..HostConfig::default()
            }),
            ..ContainerCreateBody::default()
        };
        let import = format!("/images/create?fromSrc=-&repo={name}");
        let image = Some(name.clone());
        let container = TemporaryContainer::new(name, CleanupActions { image, ..cleanup });
        let create = async {
            self.engine().call(Method::POST, &import, "\0".repeat(EMPTY_TAR_BYTES)).await?;
            container.create(self.engine(), &self.owner, body).await
        };
        if let Err(error) = create.await {
            let _ = container.remove(self.engine()).await;
            return Err(error);
        }
        Ok(container)
    }
}
