//! Reads the beginning of a volume through the engine, if the agent can't reach its directory.

use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::VolumeOperation;
use super::list::{has_driver, items};
use super::mount_table::read_layout;
use crate::agent::docker::engine::Docker;
use crate::agent::docker::files;
use crate::agent::docker::temporary::{CleanupActions, TemporaryContainer};
use crate::agent::launch_spec::TaskOwner;
use crate::agent::locks::{self, LockKey};
use crate::agent::runtime::RuntimeError;
use crate::agent::sessions::detached;
use crate::agent::volume_check::{
    DirectoryRecords, DiskEvidence, FileTimes, PathTimes, ProbeMoment, RECOVERED_FILES,
    VolumeProbe, is_reachable, lacks_change,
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
/// The part of an archive from which the times of files are taken.
const TIMES_ARCHIVE_BYTES: usize = 8 << 20;

/// The times of the entries in the beginning of an archive.
fn times_in(archive: &[u8]) -> io::Result<PathTimes> {
    let mut archive = tar::Archive::new(archive);
    let mut times = PathTimes::new();
    // It may end within an entry.
    for entry in archive.entries()?.map_while(Result::ok) {
        let path: PathBuf = entry.path()?.components().skip(1).collect();
        // Requests and records have only UTF-8.
        if path.to_str().is_some() && !path.starts_with(RECOVERED_FILES) {
            times.insert(path, entry.header().mtime()?);
        }
    }
    Ok(times)
}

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
        let known = history.file_times(&identity);
        let layout = read_layout(self.engine(), directory).await;
        if let Err(why @ RuntimeError::Unavailable(_)) = layout {
            return Err(why);
        }
        records.set_unread_mounts(&id, layout.is_err()).await;
        let layout = match layout {
            Ok(layout) => Some(layout),
            Err(why) if history.has_known_disks(&identity) => {
                let text = format!(
                    "can't read the mounts of volume {name} on {}: {why}; its disk may not be \
                     mounted: run the agent as root with the engine's directory, or let the \
                     engine run the container orch-mount-table",
                    self.owner.node
                );
                return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
            }
            Err(why) => {
                tracing::warn!(volume = name, error = %why, "can't read the mounts of a volume");
                None
            }
        };
        let needs_times = layout.is_none() && moment != ProbeMoment::AfterStart;
        match self.probe(&known, needs_times).await {
            Ok((probe, found, lacks_change)) => {
                // A new container may set back the times of an empty volume.
                let times = if layout.is_some() || !probe.has_files() {
                    Some(FileTimes::default())
                } else {
                    needs_times.then(|| known.with(found, probe.at / 1000, listed.mounted))
                };
                let evidence = DiskEvidence { layout, lacks_change, times };
                records.record_probe(&id, identity, probe, evidence, moment).await;
            }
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

    /// Also returns the times of the first files if it `needs_times`, and whether the volume lacks a
    /// `known` change.
    async fn probe(
        &self,
        known: &FileTimes,
        needs_times: bool,
    ) -> Result<(VolumeProbe, PathTimes, bool), RuntimeError> {
        let container = self.probe_container().await?;
        let read = async {
            let (probe, times) = self.read_probe(&container.name, needs_times).await?;
            Ok::<_, RuntimeError>((probe, times, self.is_outdated(&container.name, known).await?))
        };
        let found = read.await;
        // Otherwise the next listing removes it.
        let _ = container.remove(self.engine()).await;
        found
    }

    /// It is never started, so any image does for an engine that imports none.
    async fn probe_container(&self) -> Result<TemporaryContainer, RuntimeError> {
        let source = Some(self.name.as_str());
        let refusal =
            match self.mount_as(PROBE_PREFIX, source, None, CleanupActions::default()).await {
                Err(why) if !matches!(why, RuntimeError::Unavailable(_)) => why,
                mounted => return mounted,
            };
        let mut image = self.containers(true).await?.into_iter().find_map(|one| one.image);
        if image.is_none() {
            let images: Value = self.engine().get("/images/json").await?;
            image = items(&images).find_map(|one| one["Id"].as_str()).map(str::to_owned);
        }
        let image = image.ok_or(refusal)?;
        self.mount_as(PROBE_PREFIX, source, Some(image.as_str()), CleanupActions::default()).await
    }

    /// Whether the volume lacks a change that it once had.
    async fn is_outdated(&self, container: &str, known: &FileTimes) -> Result<bool, RuntimeError> {
        for (path, at) in &known.durable {
            let mut found = PathTimes::new();
            let mut rest = Some(path.as_path());
            // A running task changes a directory after the file in it, so the file is read first.
            while let Some(one) = rest {
                let inside = format!("/{DIRECTORY}/{}", one.display());
                match files::stat(self.engine(), container, inside.trim_end_matches('/')).await {
                    Ok(facts) => {
                        found.insert(one.to_owned(), facts.modified / 1000);
                    }
                    Err(why @ RuntimeError::Unavailable(_)) => return Err(why),
                    // Engines have various errors for a path whose directory is now a file.
                    Err(_) if one.parent().is_some() => {}
                    Err(why) => return Err(why),
                }
                rest = one.parent();
            }
            if lacks_change(path, *at, &found) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn read_probe(
        &self,
        container: &str,
        needs_times: bool,
    ) -> Result<(VolumeProbe, PathTimes), RuntimeError> {
        let found: Value = self.engine().get(&format!("/containers/{container}/json")).await?;
        let created = found["Created"].as_str().and_then(|at| at.parse::<jiff::Timestamp>().ok());
        let at = created.map_or(0, |at| at.as_millisecond().unsigned_abs());
        let top = Path::new("/").join(DIRECTORY);
        let length = if needs_times { TIMES_ARCHIVE_BYTES } else { ARCHIVE_BYTES_MAX };
        let archive =
            files::read_beginning(self.engine(), container, &top.to_string_lossy(), length).await?;
        let failed = |why: io::Error| RuntimeError::Failed(why.to_string());
        let directories = directories_if_empty(&archive).map_err(failed)?;
        let times =
            if needs_times { times_in(&archive).map_err(failed)? } else { PathTimes::new() };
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
        Ok((VolumeProbe { at, empty_since }, times))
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
