//! Prepares the volumes that `--send-files` makes of directories: creates their subpaths, and gives
//! directories of root to a writer that runs as another user, as an operator would on a host.
//!
//! That goes through a container that is never started, since the agent may not reach the volume's
//! directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, HostConfig, Mount, MountType, MountVolumeOptions};
use serde_json::Value;

use crate::agent::tasks::launch_spec::LaunchSpec;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::check::DirectoryRecords;
use crate::agent::volumes::locks::{self, LockKey};
use crate::archive::owner;
use crate::docker::client::Client as Engine;
use crate::docker::containers::files;
use crate::docker::containers::temporary::{CleanupActions, TemporaryContainer};
use crate::docker::engine::error;
use crate::docker::images;
use crate::docker::owners::LABEL_IDENTITY;
use crate::env::Offload;
use crate::model::volumes::volume::VolumeId;

/// Where that container has the whole volume.
const WHOLE_VOLUME: &str = "orch-volume";
/// The part of an archive that has its first header.
const HEADER_BYTES: usize = 16 << 10;

/// Prepares the directories of a task that runs `image`.
pub(crate) async fn prepare(
    engine: &Engine,
    order: &LaunchSpec,
    image: &str,
    data_dir: &Path,
) -> Result<(), RuntimeError> {
    let records = DirectoryRecords::new(data_dir, Offload::Threads);
    for mount in &order.spec.volumes {
        let Some((volume, subpath)) = order.spec.directory_volume(mount) else { continue };
        let writer = if mount.read_only { None } else { user_of(engine, order, image).await? };
        if subpath.is_none() && writer.is_none() {
            continue;
        }
        // Another task may create it, and change its owner, between a check and its upload.
        let _lock = locks::exclusive(LockKey::Directories(volume.to_owned())).await;
        let name = format!("orch-directory-{:016x}", crate::clock::random());
        let container = TemporaryContainer::new(name, CleanupActions::default());
        container.create(engine, &order.owner, whole_volume(volume, image)).await?;
        let work = async {
            if let Some(subpath) = subpath {
                create_subpath(engine, &container.name, volume, subpath, &records).await?;
            }
            let Some(user) = &writer else { return Ok(()) };
            match give_to_user(engine, &container.name, volume, subpath, user).await {
                Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
                // The task may not need to write there.
                Err(why) => tracing::warn!(volume, error = %why, "can't change a volume's owner"),
                Ok(()) => {}
            }
            Ok::<_, RuntimeError>(())
        };
        let prepared = work.await;
        // Otherwise the next listing removes it.
        let _ = container.remove(engine).await;
        prepared?;
    }
    Ok(())
}

/// The user that the task or its image names.
async fn user_of(
    engine: &Engine,
    order: &LaunchSpec,
    image: &str,
) -> Result<Option<String>, RuntimeError> {
    if order.spec.user.is_some() {
        return Ok(order.spec.user.clone());
    }
    let found = images::inspect_all(engine, image).await?.unwrap_or_default();
    Ok(found["Config"]["User"].as_str().filter(|user| !user.is_empty()).map(str::to_owned))
}

fn whole_volume(volume: &str, image: &str) -> ContainerCreateBody {
    let options = MountVolumeOptions { no_copy: Some(true), ..MountVolumeOptions::default() };
    let mount = Mount {
        target: Some(format!("/{WHOLE_VOLUME}")),
        source: Some(volume.to_owned()),
        typ: Some(MountType::VOLUME),
        volume_options: Some(options),
        ..Mount::default()
    };
    ContainerCreateBody {
        image: Some(image.to_owned()),
        cmd: Some(vec!["none".to_owned()]),
        host_config: Some(HostConfig {
            mounts: Some(vec![mount]),
            network_mode: Some("none".to_owned()),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// Creates a missing subpath, unless a task of this node has had it: then its files are gone.
async fn create_subpath(
    engine: &Engine,
    container: &str,
    volume: &str,
    subpath: &str,
    records: &DirectoryRecords,
) -> Result<(), RuntimeError> {
    let failed =
        |why: String| RuntimeError::Failed(format!("subpath {subpath} of volume {volume} {why}"));
    let id = VolumeId { name: volume.to_owned(), is_process: false };
    let found: Value = engine.get(&format!("/volumes/{volume}")).await?;
    let label = found["Labels"][LABEL_IDENTITY].as_str().unwrap_or_default();
    match files::stat(engine, container, &format!("/{WHOLE_VOLUME}/{subpath}")).await {
        Ok(_) => {}
        Err(RuntimeError::NotFound(_)) => {
            let had_it = records.had_subpath(&id, label, subpath).await;
            if had_it.map_err(|why| failed(format!("is missing: {why}")))? {
                return Err(failed(
                    "was in use, and is gone; restore the volume, or to start empty, create that \
                     directory in it again"
                        .to_owned(),
                ));
            }
            // The engine adds the missing parents, and leaves the others as they are.
            let entry = owner::directory(&entry_name(engine, subpath), (0, 0))
                .map_err(|why| failed(format!("can't be created: {why}")))?;
            upload(engine, container, entry).await.map_err(|why| match why {
                RuntimeError::Unavailable(_) => why,
                _ => failed(format!("can't be created: {why}")),
            })?;
        }
        Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
        // The start of the task shows whether it exists.
        Err(_) => return Ok(()),
    }
    records.record_subpath(&id, label, subpath).await;
    Ok(())
}

/// Changes only the directory itself, and only while it is root's.
async fn give_to_user(
    engine: &Engine,
    container: &str,
    volume: &str,
    subpath: Option<&str>,
    user: &str,
) -> Result<(), RuntimeError> {
    let ids = files::user_ids(engine, container, user).await;
    let Some(ids) = ids.filter(|(uid, _)| *uid != 0) else { return Ok(()) };
    let subpath = subpath.unwrap_or(".");
    // Podman's archives name root as the owner of everything.
    if engine.podman.is_some() && owner_on_host(engine, volume, subpath).await? != 0 {
        return Ok(());
    }
    let path = Path::new("/").join(WHOLE_VOLUME).join(subpath).components().collect::<PathBuf>();
    let archive =
        files::read_beginning(engine, container, &path.to_string_lossy(), HEADER_BYTES).await?;
    match owner::give_directory(&archive, &entry_name(engine, subpath), ids) {
        Ok(Some(entry)) => upload(engine, container, entry).await,
        Ok(None) => Ok(()),
        Err(why) => Err(RuntimeError::Failed(why.to_string())),
    }
}

async fn owner_on_host(engine: &Engine, volume: &str, subpath: &str) -> Result<u32, RuntimeError> {
    let found: Value = engine.get(&format!("/volumes/{volume}")).await?;
    let root = found["Mountpoint"].as_str();
    let root = root.ok_or_else(|| RuntimeError::Failed("it has no directory".to_owned()))?;
    let facts = tokio::fs::symlink_metadata(Path::new(root).join(subpath)).await;
    facts.map(|facts| facts.uid()).map_err(|why| RuntimeError::Failed(why.to_string()))
}

/// The name of a directory of the volume in an [`upload`].
fn entry_name(engine: &Engine, subpath: &str) -> PathBuf {
    match engine.podman {
        Some(_) => subpath.into(),
        None => Path::new(WHOLE_VOLUME).join(subpath).components().collect(),
    }
}

/// Unpacks into the root, since Docker ignores an entry for the directory that it unpacks into. From
/// there, Podman writes into no volume.
async fn upload(engine: &Engine, container: &str, entry: Vec<u8>) -> Result<(), RuntimeError> {
    let into = match engine.podman {
        Some(_) => format!("/{WHOLE_VOLUME}"),
        None => "/".to_owned(),
    };
    let options = files::keeping_owners(&into).no_overwrite_dir_non_dir("true").build();
    let body = bollard::body_full(entry.into());
    engine.upload_to_container(container, Some(options), body).await.map_err(error)
}
