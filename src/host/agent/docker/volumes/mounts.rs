//! Keeps the engine from removing a volume in which a file system is mounted: it would delete the
//! files there, and only then fail.

use std::path::Path;

use serde_json::Value;

use super::list::{has_driver, items};
use crate::agent::docker::anonymous::is_generated;
use crate::agent::docker::client::Client as Engine;
use crate::agent::runtime::RuntimeError;
use crate::agent::volume_check::mounts_in;
use crate::agent::volume_store::blocking;

/// An agent in a container sees none of the host's mounts, and so refuses nothing.
pub(in crate::docker) async fn check_unmounted(
    engine: &Engine,
    name: &str,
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
    // Without root, the path can't be resolved, but the mounts can be read.
    let mounts = blocking(move || mounts_in(&top.canonicalize().unwrap_or(top))).await?;
    match mounts.first() {
        Some(mount) => Err(RuntimeError::Refused(format!(
            "can't remove or replace volume {name}: a file system is mounted at {}; unmount it first",
            mount.point.display()
        ))),
        None => Ok(()),
    }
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
        check_unmounted(engine, &name).await?;
    }
    Ok(())
}
