//! Keeps the engine from removing a volume in which a file system is mounted: it would delete the
//! files there, and only then fail.

use std::io;
use std::path::Path;

use serde_json::Value;

use super::helper::first_mount_in;
use super::list::{has_driver, items};
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::volumes::anonymous::{LABEL_TARGET, is_generated};
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::check::mounts_in;
use crate::agent::volumes::store::blocking;

/// Whose data a volume has, which decides whether it stays if its mounts can't be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::docker) enum RemovedVolume {
    /// A user has named it, and may have given it a disk.
    Named,
    /// It is anonymous, or a restore has made it. Nobody else would remove it.
    Internal,
}

/// Also refuses a named volume whose mounts neither the agent nor a container can read.
pub(in crate::docker) async fn check_unmounted(
    engine: &Engine,
    name: &str,
    kind: RemovedVolume,
) -> Result<(), RuntimeError> {
    let volume: Value = match engine.get(&format!("/volumes/{name}")).await {
        Err(RuntimeError::NotFound(_)) => return Ok(()),
        found => found?,
    };
    let data = Path::new(volume["Mountpoint"].as_str().unwrap_or_default());
    // The engine removes the parent of the data too. What a driver has mounted, it unmounts first.
    let top = match data.parent() {
        Some(top) if data.ends_with("_data") && !has_driver(&volume) => top.to_owned(),
        _ => return Ok(()),
    };
    let path = top.clone();
    let point = match blocking(move || own_first_mount_in(&path.canonicalize()?)).await {
        Ok(point) => point,
        Err(_) => match first_mount_in(engine, &top).await {
            Ok(point) => point,
            Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
            Err(why) if kind == RemovedVolume::Named && !is_anonymous(name, &volume) => {
                return Err(RuntimeError::Refused(format!(
                    "can't remove or replace volume {name}, since a file system may be mounted in \
                     it: {why}; check the mounts on the engine's host, and try again after running \
                     there: docker ps -aq -f volume={name} | xargs -r docker rm && docker volume \
                     rm {name}"
                )));
            }
            // Without root, the path can't be resolved, but the agent's own mounts can be read.
            Err(_) => blocking(move || own_first_mount_in(&top)).await?,
        },
    };
    match point {
        Some(point) => Err(RuntimeError::Refused(format!(
            "can't remove or replace volume {name}: a file system is mounted at {point}; unmount it first"
        ))),
        None => Ok(()),
    }
}

fn own_first_mount_in(path: &Path) -> io::Result<Option<String>> {
    Ok(mounts_in(path)?.first().map(|mount| mount.point.display().to_string()))
}

fn is_anonymous(name: &str, volume: &Value) -> bool {
    is_generated(name) || volume["Labels"][LABEL_TARGET].is_string()
}

/// Checks the volumes that the engine has made for a container, and can remove with it.
pub(in crate::docker) async fn check_own_unmounted(
    engine: &Engine,
    container: &str,
) -> Result<(), RuntimeError> {
    let found: Value = engine.get(&format!("/containers/{container}/json")).await?;
    let names: Vec<String> = items(&found["Mounts"])
        .filter_map(|mount| mount["Name"].as_str())
        .filter(|name| is_generated(name))
        .map(str::to_owned)
        .collect();
    for name in names {
        let checked = check_unmounted(engine, &name, RemovedVolume::Internal).await;
        checked.inspect_err(|error| tracing::warn!(%error, "an anonymous volume stays"))?;
    }
    Ok(())
}
