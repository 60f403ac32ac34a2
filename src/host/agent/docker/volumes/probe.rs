//! Reads the beginning of a volume through the engine, if the agent can't reach its directory.

use std::io;
use std::path::{Path, PathBuf};

use bollard::query_parameters::DownloadFromContainerOptionsBuilder;
use futures::StreamExt as _;
use serde_json::Value;

use super::VolumeOperation;
use super::list::has_driver;
use super::mount_table::read_layout;
use crate::agent::docker::engine::{Docker, error};
use crate::agent::docker::files;
use crate::agent::docker::temporary::CleanupActions;
use crate::agent::launch_spec::TaskOwner;
use crate::agent::locks::{self, LockKey};
use crate::agent::runtime::RuntimeError;
use crate::agent::sessions::detached;
use crate::agent::volume_check::{
    DirectoryRecords, ProbeMoment, RECOVERED_FILES, VolumeProbe, is_reachable,
};
use crate::agent::volume_store::blocking;
use crate::archive::volume::DIRECTORY;
use crate::clock::SystemClock;
use crate::env::Offload;
use crate::model::allocation::ReportKind;
use crate::model::volume::{VolumeId, VolumeIdentity};

/// The start of the names of the containers that probes create.
pub(super) const PROBE_PREFIX: &str = "orch-volume-probe";
/// A volume with a longer archive counts as one with files. Internal.
const ARCHIVE_BYTES_MAX: usize = 128 << 10;

/// The relative paths of the directories in the beginning of an archive; none if it has files.
fn directories_if_empty(archive: &[u8]) -> io::Result<Option<Vec<PathBuf>>> {
    if archive.len() >= ARCHIVE_BYTES_MAX {
        return Ok(None);
    }
    let mut archive = tar::Archive::new(archive);
    let mut directories = Vec::new();
    for entry in archive.entries()? {
        let entry = entry?;
        let path: PathBuf = entry.path()?.components().skip(1).collect();
        let kind = entry.header().entry_type();
        if path.starts_with(RECOVERED_FILES) {
            continue;
        }
        if kind.is_dir() {
            directories.push(path);
        } else if kind.is_file() || kind.is_symlink() {
            return Ok(None);
        }
    }
    if directories.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(directories))
}

impl Docker {
    /// Probes a volume and records the result, unless its listings scan it.
    pub(super) async fn probe_unreachable(
        &self,
        owner: &TaskOwner,
        name: &str,
        moment: ProbeMoment,
    ) -> Result<(), RuntimeError> {
        let operation = VolumeOperation {
            docker: self.clone(),
            owner: owner.clone(),
            name: name.to_owned(),
            project: String::new(),
            tasks: Vec::new(),
            output: None,
            clock: SystemClock::shared(),
        };
        let Some(volume) = operation.inspect().await? else { return Ok(()) };
        let directory = volume["Mountpoint"].as_str().unwrap_or_default().to_owned();
        let path = PathBuf::from(&directory);
        if has_driver(&volume) || blocking(move || Ok(is_reachable(&path))).await? {
            return Ok(());
        }
        detached(async move { operation.record_probe(&directory, moment).await }).await
    }
}

impl VolumeOperation {
    async fn record_probe(&self, directory: &str, moment: ProbeMoment) -> Result<(), RuntimeError> {
        let name = &self.name;
        let _lock = locks::exclusive(LockKey::Probe(name.clone())).await;
        // The engine would create a volume that was removed meanwhile.
        let listed = self.docker.list_volumes(&self.owner, name, false).await?.pop();
        let Some(listed) = listed.filter(|volume| volume.job.is_empty()) else { return Ok(()) };
        let identity = VolumeIdentity(listed.identity);
        let id = VolumeId { name: name.clone(), is_process: false };
        let records = DirectoryRecords::new(&self.docker.settings.data_dir, Offload::Threads);
        let history = records.history(&id).await;
        let history = history.map_err(|why| RuntimeError::Failed(why.to_string()))?;
        let last = history.last_probe(&identity);
        if moment == ProbeMoment::AfterStart && last.is_some_and(VolumeProbe::has_files) {
            return Ok(());
        }
        let (probe, layout) = tokio::join!(self.probe(), read_layout(self.engine(), directory));
        let layout = match layout {
            Ok(layout) => Some(layout),
            Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
            Err(why) if history.has_layout(&identity) => {
                let text = format!(
                    "can't read the mounts of volume {name} on {}: {why}; its disk may not be \
                     mounted: mount it, or run the agent as root with the engine's directory",
                    self.owner.node
                );
                return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
            }
            Err(why) => {
                tracing::warn!(volume = name, error = %why, "can't read the mounts of a volume");
                None
            }
        };
        records.set_unread_mounts(&id, layout.is_none()).await;
        match probe {
            Ok(probe) => records.record_probe(&id, identity, probe, layout, moment).await,
            Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
            Err(why) if last.is_some() => {
                let text = format!(
                    "can't read volume {name} on {}: {why}; its disk may not be mounted: mount it",
                    self.owner.node
                );
                return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
            }
            // The result could not refuse a start, and the engine may allow no probes at all.
            Err(why) => tracing::warn!(volume = name, error = %why, "can't read a volume"),
        }
        Ok(())
    }

    async fn probe(&self) -> Result<VolumeProbe, RuntimeError> {
        let cleanup = CleanupActions::default();
        let container = self.mount_as(PROBE_PREFIX, Some(&self.name), cleanup).await?;
        let probe = self.read_probe(&container.name).await;
        // Otherwise the next listing removes it.
        let _ = container.remove(self.engine()).await;
        probe
    }

    async fn read_probe(&self, container: &str) -> Result<VolumeProbe, RuntimeError> {
        let found: Value = self.engine().get(&format!("/containers/{container}/json")).await?;
        let created = found["Created"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
        let at = created.map_or(0, |at| at.as_millisecond().unsigned_abs());
        let top = Path::new("/").join(DIRECTORY);
        let archive = self.read_beginning(container, &top.to_string_lossy()).await?;
        let directories =
            directories_if_empty(&archive).map_err(|why| RuntimeError::Failed(why.to_string()))?;
        let mut empty_since = None;
        // The archive has only whole seconds.
        for directory in directories.unwrap_or_default() {
            let path = top.join(directory);
            let changed = match files::stat(self.engine(), container, &path.to_string_lossy()).await
            {
                // A running task has just removed it.
                Err(RuntimeError::NotFound(_)) => at,
                facts => facts?.modified,
            };
            empty_since = empty_since.max(Some(changed));
        }
        Ok(VolumeProbe { at, empty_since })
    }

    async fn read_beginning(&self, container: &str, path: &str) -> Result<Vec<u8>, RuntimeError> {
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        let mut stream =
            std::pin::pin!(self.engine().download_from_container(container, Some(options)));
        let mut archive = Vec::new();
        while archive.len() < ARCHIVE_BYTES_MAX
            && let Some(chunk) = stream.next().await
        {
            archive.extend_from_slice(&chunk.map_err(error)?);
        }
        Ok(archive)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An archive of these paths, of which those with a slash at the end are directories.
    fn archive(paths: &[&str]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for path in paths {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            if path.ends_with('/') {
                header.set_entry_type(tar::EntryType::Directory);
            }
            builder.append_data(&mut header, path, io::empty()).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn only_an_archive_of_directories_and_recovered_files_is_empty() {
        let empty = archive(&["volume/", "volume/lost+found/#12", "volume/pg/"]);
        assert_eq!(directories_if_empty(&empty).unwrap().unwrap(), ["", "pg"].map(PathBuf::from));
        assert_eq!(directories_if_empty(&archive(&["volume/", "volume/pg/rows"])).unwrap(), None);
        assert!(directories_if_empty(&[]).is_err());
    }
}
