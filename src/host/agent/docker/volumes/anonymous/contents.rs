//! Finds out which anonymous volumes have files, so that no move or drain leaves those behind.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::{inspect, is_unnamed, mounts};
use crate::agent::docker::client::Client as Engine;
use crate::agent::docker::engine::Docker;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::data::{AnonymousDirectory, is_written, mark_filled};
use crate::agent::volumes::store::{VolumeStore as _, blocking};
use crate::model::jobs::job::TaskSpec;
use crate::rpc::v1::{AnonymousContents, CheckedVolume, EngineVolume};

impl Docker {
    /// Checks the anonymous volumes among `listed`, and those that the engine has made for these
    /// containers, each of which comes with the number of its allocation.
    pub(crate) async fn anonymous_contents(
        &self,
        listed: &[EngineVolume],
        containers: Vec<(u64, String)>,
    ) -> Result<AnonymousContents, RuntimeError> {
        let mut volumes = Vec::new();
        for volume in listed {
            if volume.of_cluster && !volume.job.is_empty() {
                let name = volume.name.clone();
                let filters = [("volume".to_owned(), vec![name.clone()])];
                let users = self.engine.list_whole_rows(true, false, &filters).await?;
                let ignored = users.iter().flat_map(|user| mount_points(user, &volume.target));
                let ignored = Vec::from_iter(ignored);
                let has_files = self.has_files(&name, ignored).await;
                volumes.push(CheckedVolume { name, has_files, ..CheckedVolume::default() });
            }
        }
        for (allocation, container) in containers {
            let found = inspect(&self.engine, &container).await?;
            for (name, target) in unnamed_volumes(&found) {
                if listed.iter().any(|it| it.name == name && !it.job.is_empty()) {
                    continue;
                }
                let has_files = self.has_files(&name, mount_points(&found, &target)).await;
                let container = container.clone();
                volumes.push(CheckedVolume { name, has_files, allocation, container, target });
            }
        }
        Ok(AnonymousContents { volumes })
    }

    /// The directories of a container's volumes.
    pub(in crate::docker) async fn volume_directories(
        &self,
        container: &str,
        spec: &TaskSpec,
    ) -> Result<Vec<AnonymousDirectory>, RuntimeError> {
        let found = inspect(&self.engine, container).await?;
        self.anonymous.adopt_declared(&found, spec).await;
        let each = mounts(&found).filter(|mount| mount["Type"] == "volume").filter_map(|mount| {
            let target = mount["Destination"].as_str()?.to_owned();
            let path = mount["Source"].as_str()?.into();
            Some(AnonymousDirectory { mount_points: mount_points(&found, &target), target, path })
        });
        Ok(each.collect())
    }

    /// None if the agent can't read the volume's directory.
    async fn has_files(&self, name: &str, ignored: Vec<PathBuf>) -> Option<bool> {
        let root = self.directory(Some(name)).await.ok()?.path;
        blocking(move || is_written(&root, &ignored)).await.ok()
    }
}

/// Whether a task has written to a volume, or the agent can't read it. `ignored` are mount points.
pub(super) async fn has_data(
    engine: &Engine,
    name: &str,
    ignored: Vec<PathBuf>,
) -> Result<bool, RuntimeError> {
    let volume: Value = match engine.get(&format!("/volumes/{name}")).await {
        Err(RuntimeError::NotFound(_)) => return Ok(false),
        found => found?,
    };
    let Some(root) = volume["Mountpoint"].as_str().map(PathBuf::from) else { return Ok(true) };
    Ok(blocking(move || is_written(&root, &ignored)).await.unwrap_or(true))
}

/// Marks the volumes of a container that were made with it, just before its first start. `created`
/// are those that the agent has made. If that fails, the files of the image count as data.
pub(in crate::docker) async fn mark_new_volumes(
    engine: &Engine,
    container: &str,
    created: &[String],
) {
    let Ok(found) = inspect(engine, container).await else { return };
    let is_new = |name: &str| is_unnamed(&found, name) || created.iter().any(|own| own == name);
    let new = mounts(&found).filter(|mount| mount["Name"].as_str().is_some_and(is_new));
    let paths = Vec::from_iter(new.filter_map(|mount| mount["Source"].as_str()).map(PathBuf::from));
    let _ = blocking(move || paths.iter().try_for_each(|path| mark_filled(path))).await;
}

/// The name and path of each volume that the engine has made for a container.
fn unnamed_volumes(container: &Value) -> Vec<(String, String)> {
    let each = mounts(container).filter_map(|mount| {
        let name = mount["Name"].as_str().filter(|name| is_unnamed(container, name))?;
        Some((name.to_owned(), mount["Destination"].as_str()?.to_owned()))
    });
    each.collect()
}

/// The paths in the volume at `target` at which the container has other mounts. The engine creates
/// an empty file or directory for each.
pub(super) fn mount_points(container: &Value, target: &str) -> Vec<PathBuf> {
    let all = mounts(container).filter_map(|mount| mount["Destination"].as_str());
    all.filter_map(|path| Some(Path::new(path).strip_prefix(target).ok()?.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn directories_and_mount_points_are_no_files() {
        let generated = "a".repeat(64);
        let container = json!({ "Mounts": [
            { "Name": generated, "Destination": "/d" },
            { "Name": "data", "Destination": "/d/data" },
            { "Destination": "/d/app.conf" },
        ] });
        assert_eq!(unnamed_volumes(&container), [(generated, "/d".to_owned())]);
        let ignored = mount_points(&container, "/d");
        let volume = tempfile::tempdir().unwrap();
        let root = volume.path();
        std::fs::create_dir_all(root.join("18/docker")).unwrap();
        std::fs::write(root.join("app.conf"), "").unwrap();
        assert!(!is_written(root, &ignored).unwrap());
        std::fs::write(root.join("18/docker/PG_VERSION"), "").unwrap();
        assert!(is_written(root, &ignored).unwrap());
        assert!(is_written(&root.join("unreachable"), &[]).is_err());
    }
}
