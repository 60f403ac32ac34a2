//! Mounts a part of a named volume, and creates it if it is missing.
//!
//! Engines before Docker 26 ignore the option and would mount the whole volume. There, the part is
//! mounted as a host path. A container can replace that with a link at any time, so this is done only
//! where every user may have the whole host anyway.

use std::path::Path;

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType, MountVolumeOptions};
use bollard::query_parameters::UploadToContainerOptionsBuilder;
use serde_json::Value;

use super::client::Client as Engine;
use super::engine::error;
use super::files;
use super::options::HostAccess;
use super::temporary::{CleanupActions, TemporaryContainer};
use crate::agent::launch_spec::LaunchSpec;
use crate::agent::locks::{self, LockKey};
use crate::agent::runtime::RuntimeError;
use crate::archive::owner;
use crate::model::job::VolumeSource;

/// The first version of the engine's API with subpaths.
const FIRST_API: (usize, usize) = (1, 45);

/// Where the container through which a subpath is created has the whole volume.
const WHOLE_VOLUME: &str = "/orch-volume";

/// Whether the engine knows subpaths.
pub(super) fn is_native(engine: &Engine) -> bool {
    let api = engine.client_version();
    (api.major_version, api.minor_version) >= FIRST_API
}

/// Creates the missing subpaths of a task, as the engine does for a host path: directories of root
/// with the mode 0755. That goes through a container of `image` that is never started, since the
/// agent may not reach the volume's directory.
pub(super) async fn create_missing(
    engine: &Engine,
    order: &LaunchSpec,
    image: Option<&str>,
) -> Result<(), RuntimeError> {
    for mount in &order.spec.volumes {
        let VolumeSource::Named(volume) = &mount.source else { continue };
        let Some(how) = order.spec.options.mounts.get(&mount.target) else { continue };
        let Some(subpath) = &how.subpath else { continue };
        if how.external {
            continue;
        }
        // Another task may create it, and change its owner, between the check and the upload.
        let _lock = locks::exclusive(LockKey::Probe(volume.clone())).await;
        let name = format!("orch-subpath-{:016x}", crate::clock::random());
        let container = TemporaryContainer::new(name, CleanupActions::default());
        container.create(engine, &order.owner, whole_volume(volume, image)).await?;
        let created = create_directory(engine, &container.name, subpath).await;
        // Otherwise the next listing removes it.
        let _ = container.remove(engine).await;
        created.map_err(|why| match why {
            RuntimeError::Unavailable(_) => why,
            _ => RuntimeError::Failed(format!(
                "subpath {subpath} of volume {volume} can't be created: {why}"
            )),
        })?;
    }
    Ok(())
}

fn whole_volume(volume: &str, image: Option<&str>) -> ContainerCreateBody {
    let options = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
    let mount = Mount {
        target: Some(WHOLE_VOLUME.to_owned()),
        source: Some(volume.to_owned()),
        typ: Some(MountType::VOLUME),
        volume_options: Some(options),
        ..Mount::default()
    };
    ContainerCreateBody {
        image: image.map(str::to_owned),
        cmd: Some(vec!["none".to_owned()]),
        host_config: Some(HostConfig {
            mounts: Some(vec![mount]),
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

async fn create_directory(
    engine: &Engine,
    container: &str,
    subpath: &str,
) -> Result<(), RuntimeError> {
    match files::stat(engine, container, &format!("{WHOLE_VOLUME}/{subpath}")).await {
        Err(RuntimeError::NotFound(_)) => {}
        Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
        // If it could not be read, the start of the task shows whether it exists.
        _ => return Ok(()),
    }
    // The engine adds the missing parents, and leaves the others as they are.
    let entry = owner::directory(Path::new(subpath), (0, 0))
        .map_err(|why| RuntimeError::Failed(why.to_string()))?;
    let options = UploadToContainerOptionsBuilder::new()
        .path(WHOLE_VOLUME)
        .no_overwrite_dir_non_dir("true")
        .build();
    let body = bollard::body_full(entry.into());
    engine.upload_to_container(container, Some(options), body).await.map_err(error)
}

/// Narrows the mounts that have a subpath.
pub(super) async fn apply(
    engine: &Engine,
    order: &LaunchSpec,
    allowed: &HostAccess,
    host: &mut Option<HostConfig>,
) -> Result<(), RuntimeError> {
    let Some(HostConfig { mounts: Some(mounts), .. }) = host else { return Ok(()) };
    for mount in mounts {
        let how = mount.target.as_ref().and_then(|target| order.spec.options.mounts.get(target));
        let Some(subpath) = how.and_then(|how| how.subpath.as_ref()) else { continue };
        if is_native(engine) {
            mount.volume_options.get_or_insert_default().subpath = Some(subpath.clone());
            continue;
        }
        let volume = mount.source.take().unwrap_or_default();
        mount.source = Some(host_path(engine, allowed, &volume, subpath).await?);
        mount.typ = Some(MountType::BIND);
        mount.volume_options = None;
    }
    Ok(())
}

async fn host_path(
    engine: &Engine,
    allowed: &HostAccess,
    volume: &str,
    subpath: &str,
) -> Result<String, RuntimeError> {
    const TOO_OLD: &str =
        "needs Docker 26 or newer; upgrade the node's engine, or mount the whole volume";
    const MISSING: &str = "does not exist; create it in a task that mounts the whole volume first";
    let failed =
        |why: &str| RuntimeError::Failed(format!("subpath {subpath} of volume {volume} {why}"));
    if !allowed.is_unrestricted {
        return Err(failed(TOO_OLD));
    }
    let found: Value = match engine.get(&format!("/volumes/{volume}")).await {
        Err(RuntimeError::NotFound(_)) => return Err(failed(MISSING)),
        found => found?,
    };
    // Other volumes are at their mount point only while a container has the whole of them.
    let is_directory =
        found["Driver"] == "local" && found["Options"].as_object().is_none_or(|all| all.is_empty());
    if !is_directory {
        return Err(failed(TOO_OLD));
    }
    let root = found["Mountpoint"].as_str().ok_or_else(|| failed(TOO_OLD))?;
    let root = tokio::fs::canonicalize(root).await.map_err(|_| failed(TOO_OLD))?;
    let path = tokio::fs::canonicalize(root.join(subpath)).await.map_err(|_| failed(MISSING))?;
    if path.starts_with(&root) {
        Ok(path.display().to_string())
    } else {
        Err(failed("is a link that leads out of the volume; use another path"))
    }
}
