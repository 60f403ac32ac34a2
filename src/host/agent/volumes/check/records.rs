//! The files in `volume-directories` in the data directory: the records of 0.5.0 (`import`), and the
//! subpaths that tasks have had.

#![expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use xxhash_rust::xxh3::xxh3_128;

use super::import::{OldRecord, OldVersion};
use crate::env::Offload;
use crate::env::disk::{replace, sync_directory};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::rpc::v1::{EngineVolume, VolumeMarks};

/// Each with the label that the volume had then.
type Subpaths = BTreeMap<String, String>;

/// The records of a node.
#[derive(Debug, Clone)]
pub(crate) struct DirectoryRecords {
    data_dir: PathBuf,
    offload: Offload,
}

impl DirectoryRecords {
    pub(crate) fn new(data_dir: &Path, offload: Offload) -> Self {
        Self { data_dir: data_dir.to_owned(), offload }
    }

    fn directory(&self) -> PathBuf {
        self.data_dir.join("volume-directories")
    }

    /// The file's name is a hash, since that of a volume may leave no space for a suffix.
    fn path(&self, volume: &VolumeId) -> PathBuf {
        let runtime = if volume.is_process { "process" } else { "docker" };
        self.directory().join(format!("{runtime}-{:032x}", xxh3_128(volume.name.as_bytes())))
    }

    async fn old_record(&self, volume: &VolumeId) -> io::Result<OldRecord> {
        let path = self.path(volume);
        Ok(self.offload.run(move || read(&path)).await??.unwrap_or_default())
    }

    /// Gives a listed volume the identity and the marks under which the servers know it from 0.5.0.
    ///
    /// # Errors
    /// Its record can't be read.
    pub(crate) async fn identify(&self, volume: &mut EngineVolume) -> io::Result<()> {
        let id = VolumeId { name: volume.name.clone(), is_process: volume.process };
        let record = self.old_record(&id).await?;
        let version = record.version_of(&VolumeIdentity(volume.identity.clone()));
        if let Some(identity) = version.and_then(OldVersion::identity) {
            volume.identity.clone_from(&identity.0);
        }
        volume.marks = Some(VolumeMarks { times: record.marks.times });
        Ok(())
    }

    /// The directories that 0.5.0 has recorded for the volume that is listed with this identity.
    ///
    /// # Errors
    /// Its record can't be read.
    pub(crate) async fn old_version(
        &self,
        volume: &VolumeId,
        listed: &VolumeIdentity,
    ) -> io::Result<Option<OldVersion>> {
        Ok(self.old_record(volume).await?.version_of(listed).cloned())
    }

    async fn subpaths(&self, volume: &VolumeId) -> io::Result<Subpaths> {
        let path = self.path(volume).with_extension("subpaths");
        match self.offload.run(move || read(&path)).await?? {
            Some(subpaths) => Ok(subpaths),
            None => Ok(self.old_record(volume).await?.subpaths),
        }
    }

    /// An error is only logged: a full disk must not keep a volume from being used or replaced.
    async fn edit_subpaths(&self, volume: &VolumeId, edit: impl FnOnce(&mut Subpaths)) {
        let this = self.clone();
        let path = self.path(volume).with_extension("subpaths");
        let work = async {
            let before = self.subpaths(volume).await?;
            let mut subpaths = before.clone();
            edit(&mut subpaths);
            if subpaths == before {
                return Ok(());
            }
            let write = move || {
                fs::create_dir_all(this.directory())?;
                sync_directory(&this.data_dir)?;
                replace(&path, &serde_json::to_vec(&subpaths)?)
            };
            self.offload.run(write).await?
        };
        if let Err(error) = work.await {
            tracing::warn!(volume = volume.name, %error, "can't record the subpaths of a volume");
        }
    }

    /// Whether a task has had a subpath of the volume with this label.
    ///
    /// # Errors
    /// Its record can't be read.
    pub(crate) async fn had_subpath(
        &self,
        volume: &VolumeId,
        label: &str,
        subpath: &str,
    ) -> io::Result<bool> {
        Ok(self.subpaths(volume).await?.get(subpath).is_some_and(|known| known == label))
    }

    /// Records that a task gets a subpath of the volume with this label.
    pub(crate) async fn record_subpath(&self, volume: &VolumeId, label: &str, subpath: &str) {
        self.edit_subpaths(volume, |all| drop(all.insert(subpath.into(), label.into()))).await;
    }

    /// Records that the agent itself has put other files in place.
    pub(crate) async fn accept_replacement(&self, volume: &VolumeId) {
        self.edit_subpaths(volume, Subpaths::clear).await;
    }

    /// Removes the records of a volume that was removed.
    pub(crate) async fn remove(&self, volume: &VolumeId) {
        let path = self.path(volume);
        // What stays only applies to the label that the volume had.
        let remove = move || [path.with_extension("subpaths"), path].map(fs::remove_file);
        let _ = self.offload.run(remove).await;
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let record = match fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error),
    };
    record.map(Some).map_err(|error| {
        io::Error::other(format!(
            "can't read {}: {error}; check that the disks of volumes are mounted, then remove that \
             file",
            path.display()
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_subpath_is_expected_until_its_volume_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let records = DirectoryRecords::new(dir.path(), Offload::Inline);
        let volume = VolumeId { name: "db".into(), is_process: false };
        fs::create_dir(records.directory()).unwrap();
        fs::write(records.path(&volume), r#"{ "subpaths": { "old": "id:a" } }"#).unwrap();
        records.record_subpath(&volume, "id:a", "pg").await;
        assert!(!records.had_subpath(&volume, "id:b", "pg").await.unwrap());
        for is_expected in [true, false] {
            for subpath in ["old", "pg"] {
                assert_eq!(
                    records.had_subpath(&volume, "id:a", subpath).await.unwrap(),
                    is_expected
                );
            }
            records.accept_replacement(&volume).await;
        }
    }
}
