//! The engine's volumes as directories of this host, for moves.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, MountType, VolumeCreateRequest};
use http::Method;
use serde_json::Value;
use tokio::time::Instant;

use super::list::has_driver;
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::engine::{Docker, LABEL_CLUSTER, LABEL_NODE, error};
use crate::agent::docker::owners::{LABEL_CREATOR, LABEL_IDENTITY};
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::{RuntimeError, RuntimeFuture};
use crate::agent::volumes::staging::{staged_copies, wait_for_exchange};
use crate::agent::volumes::stamps::StampRequest;
use crate::agent::volumes::store::{
    VolumeDirectory, VolumeStore, blocking, check_removable, no_access,
};
use crate::model::backups::MountName;
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::VolumeIdentity;
use crate::rpc::v1::{EngineVolume, StagedCopy, TransferRequest};

/// The link beside the directory of a volume that has its creation time as its target; none if a
/// label identifies the volume. Docker reports the last change of that directory's parent as the
/// creation time, so that a staged copy would give the volume another identity. A link appears
/// together with its target.
fn creation_link(volume: &Value) -> Option<PathBuf> {
    if volume["Driver"] != "local" || volume["Labels"][LABEL_IDENTITY].is_string() {
        return None;
    }
    Some(Path::new(volume["Mountpoint"].as_str()?).with_file_name("...created"))
}

/// The creation time that a described volume had before its first staged copy, if it has had one.
pub(super) async fn kept_creation_time(volume: &Value) -> Option<String> {
    let link = creation_link(volume)?;
    let target = blocking(move || link.read_link()).await.ok()?;
    target.to_str().map(str::to_owned)
}

async fn keep_creation_time(volume: &Value) -> Result<(), RuntimeError> {
    let Some(link) = creation_link(volume) else { return Ok(()) };
    let Some(created) = volume["CreatedAt"].as_str().map(str::to_owned) else { return Ok(()) };
    blocking(move || match symlink(created, link) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    })
    .await
}

/// The staged copies of a volume that the engine has described.
pub(super) async fn staged_of(volume: &Value) -> Result<Vec<StagedCopy>, RuntimeError> {
    match volume["Mountpoint"].as_str() {
        // The directory of a plugin may be on a file system that does not answer.
        Some(path) if volume["Driver"] == "local" => {
            let path = PathBuf::from(path);
            blocking(move || staged_copies(&path)).await
        }
        _ => Ok(Vec::new()),
    }
}

/// Waits until no move may still have to replace the contents of a new container's volumes. This
/// covers the anonymous ones, whose names are only known now.
pub(in crate::docker) async fn wait_for_exchanges(
    engine: &Engine,
    body: &ContainerCreateBody,
) -> Result<(), RuntimeError> {
    let since = Instant::now();
    let mounts = body.host_config.as_ref().and_then(|host| host.mounts.as_deref());
    for mount in mounts.unwrap_or_default() {
        if mount.typ == Some(MountType::VOLUME)
            && let Some(name) = &mount.source
        {
            let found: Value = match engine.get(&format!("/volumes/{name}")).await {
                Err(RuntimeError::NotFound(_)) => continue,
                found => found?,
            };
            while staged_of(&found).await?.iter().any(|staged| staged.sealed) {
                wait_for_exchange(name, since).await?;
            }
        }
    }
    Ok(())
}

impl Docker {
    /// The engine's directory. An agent in a container, or with the socket of another host, may have
    /// other data under that path.
    async fn local_root(&self) -> Result<PathBuf, RuntimeError> {
        let info = self.engine.info().await?;
        let root = info["DockerRootDir"].as_str().unwrap_or_default();
        let inode =
            |path: &str| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        let is_local = match std::fs::read_to_string(Path::new(root).join("engine-id")) {
            Ok(id) if info["ID"] == id.trim() => true,
            // Podman, and Docker before release 23, have no such file.
            _ => {
                let seen = self.engine.process().await.map(|id| format!("/proc/{id}/root{root}"));
                let host = rustix::system::uname();
                info["Name"].as_str() == host.nodename().to_str().ok()
                    && seen.and_then(|path| inode(&path)).is_some_and(|it| Some(it) == inode(root))
            }
        };
        is_local.then(|| root.into()).ok_or_else(|| {
            no_access(&format!("its agent can't reach the engine's directory {root}"))
        })
    }
}

impl VolumeStore for Docker {
    fn anonymous<'a>(
        &'a self,
        owner: &'a TaskOwner,
        name: &'a MountName<'a>,
    ) -> RuntimeFuture<'a, Option<EngineVolume>> {
        Box::pin(self.find_anonymous(owner, name))
    }

    fn directory<'a>(&'a self, name: Option<&'a str>) -> RuntimeFuture<'a, VolumeDirectory> {
        Box::pin(async move {
            let root = self.local_root().await?;
            let Some(name) = name else {
                let path = Some(root.join("volumes")).filter(|path| path.is_dir()).unwrap_or(root);
                return Ok(VolumeDirectory { path, labels: String::new() });
            };
            let found = self.engine.get(&format!("/volumes/{name}")).await?;
            let found = self.anonymous.with_labels(found).await;
            let path = PathBuf::from(found["Mountpoint"].as_str().unwrap_or_default());
            let parent = path.with_file_name("");
            if !has_driver(&found) && !blocking(move || Ok(parent.is_dir())).await? {
                return Err(no_access(&format!("its agent can't reach {}", path.display())));
            }
            Ok(VolumeDirectory { path, labels: found["Labels"].to_string() })
        })
    }

    fn create_volume<'a>(
        &'a self,
        owner: &'a TaskOwner,
        request: &'a TransferRequest,
    ) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let labels = serde_json::from_str::<Option<BTreeMap<String, String>>>(&request.labels);
            let invalid = |error| RuntimeError::Failed(format!("invalid labels: {error}"));
            let mut labels = labels.map_err(invalid)?.unwrap_or_default();
            labels.entry(LABEL_CREATOR.to_owned()).or_insert_with(|| request.project.clone());
            let identity = VolumeIdentity(request.identity.clone());
            let own = [
                (LABEL_CLUSTER, owner.cluster_label()),
                (LABEL_NODE, owner.node.to_string()),
                (LABEL_IDENTITY, identity.id().unwrap_or_default().to_owned()),
            ];
            labels.extend(own.map(|(key, value)| (key.to_owned(), value)));
            let request = VolumeCreateRequest {
                name: Some(request.name.clone()),
                labels: Some(labels.into_iter().collect()),
                ..VolumeCreateRequest::default()
            };
            self.engine.create_volume(request).await.map(drop).map_err(error)
        })
    }

    fn stamp(&self, request: StampRequest) -> RuntimeFuture<'_, Option<FoundStamp>> {
        Box::pin(self.stamp_volume(request))
    }

    fn keep_identity<'a>(&'a self, name: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let found: Value = self.engine.get(&format!("/volumes/{name}")).await?;
            keep_creation_time(&found).await
        })
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let path = self.directory(Some(name)).await?.path;
            blocking(move || if path.try_exists()? { check_removable(&path) } else { Ok(()) })
                .await?;
            super::check_unmounted(&self.engine, name, super::RemovedVolume::Named).await?;
            self.engine.call(Method::DELETE, &format!("/volumes/{name}"), String::new()).await?;
            self.anonymous.forget(name).await;
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_volume_without_an_id_keeps_its_first_creation_time() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("_data");
        let mut volume = json!({ "Driver": "local", "Labels": null, "Mountpoint": data });
        assert_eq!(kept_creation_time(&volume).await, None);
        for created in ["2025-01-01T00:00:00Z", "2025-02-02T00:00:00Z"] {
            volume["CreatedAt"] = Value::from(created);
            keep_creation_time(&volume).await.unwrap();
        }
        assert_eq!(kept_creation_time(&volume).await.unwrap(), "2025-01-01T00:00:00Z");
    }
}
