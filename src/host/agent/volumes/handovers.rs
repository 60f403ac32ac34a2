//! Remembers which copies a move has sent to another node, until a task starts on them or they are
//! restored or removed. A cluster that has lost the record of the move learns it from the listing.
//!
//! Each has a file in `handovers` in the data directory. A move back keeps the file, since that move
//! may fail and leave an incomplete copy. The file's first line is for people.

#![expect(clippy::disallowed_methods, reason = "each simulated host has its own directory")]

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message as _;
use xxhash_rust::xxh3::xxh3_128;

use crate::env::Offload;
use crate::env::disk::{replace, sync_directory};
use crate::model::jobs::allocation::ReportKind;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::rpc::v1::{EngineVolume, VolumeHandover};
use crate::tasks::launch_spec::LaunchSpec;
use crate::tasks::runtime::RuntimeError;

/// The handovers of a node.
pub(crate) struct HandoverStore {
    data_dir: PathBuf,
    offload: Offload,
}

impl HandoverStore {
    pub(crate) fn new(data_dir: &Path, offload: Offload) -> Self {
        Self { data_dir: data_dir.to_owned(), offload }
    }

    fn directory(&self) -> PathBuf {
        self.data_dir.join("handovers")
    }

    /// The file's name is a hash, since that of a volume may leave no space for a suffix.
    fn path(&self, name: &str, is_process: bool) -> PathBuf {
        let runtime = if is_process { "process" } else { "docker" };
        self.directory().join(format!("{runtime}-{:032x}", xxh3_128(name.as_bytes())))
    }

    /// An error is only logged: a full disk is a reason to move a volume, and must not prevent that.
    pub(crate) async fn record(&self, volume: &VolumeId, handover: &VolumeHandover) {
        let data_dir = self.data_dir.clone();
        let directory = self.directory();
        let path = self.path(&volume.name, volume.is_process);
        let user = if volume.is_process { "process" } else { "container" };
        let target = &handover.target_node;
        let line = format!("volume {} of a {user}, sent to node {target}\n", volume.name);
        let bytes = [line.into_bytes(), handover.encode_to_vec()].concat();
        let write = move || -> io::Result<()> {
            fs::create_dir_all(directory)?;
            sync_directory(&data_dir)?;
            replace(&path, &bytes)
        };
        if let Err(error) = self.offload.run(write).await.and_then(|written| written) {
            tracing::warn!(volume = volume.name, %error, "can't record the move of a volume");
        }
    }

    /// An error is only logged: a file that stays makes a recovered cluster ask its operator.
    pub(crate) async fn remove(&self, volume: &VolumeId) {
        let directory = self.directory();
        let path = self.path(&volume.name, volume.is_process);
        let remove = move || match fs::remove_file(path) {
            Ok(()) => sync_directory(&directory),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = self.offload.run(remove).await.and_then(|removed| removed) {
            tracing::warn!(volume = volume.name, %error, "can't remove the record of a move");
        }
    }

    /// Refuses a start on a copy that a move has sent elsewhere, if the servers don't know that move.
    pub(crate) async fn check_known(&self, order: &LaunchSpec) -> Result<(), RuntimeError> {
        for (volume, grant) in &order.grants {
            let Some((known, identity)) = grant.last_move.zip(grant.expected.as_ref()) else {
                continue;
            };
            let path = self.path(&volume.name, volume.is_process);
            let found = self.offload.run(move || read(&path)).await.and_then(|found| found);
            let found = found.map_err(|error| RuntimeError::Failed(error.to_string()))?;
            if let Some(handover) = found
                && handover.number > known
                && !identity.differs_from(&VolumeIdentity(handover.source_identity))
            {
                let text = format!(
                    "volume {} was sent to {} by a move that the servers don't know of; see: orch \
                     volume status {0}",
                    volume.name, handover.target_node
                );
                return Err(RuntimeError::VolumeNotReady(ReportKind::VolumeMissing, text));
            }
        }
        Ok(())
    }

    /// Adds their handovers to the volumes of a listing.
    ///
    /// # Errors
    /// One can't be read, so that the listing would show an outdated copy as a current one.
    pub(crate) async fn add_to(&self, volumes: &mut [EngineVolume]) -> io::Result<()> {
        let directory = self.directory();
        let stored = self.offload.run(move || files_in(&directory)).await??;
        for volume in volumes {
            let path = self.path(&volume.name, volume.process);
            if !stored.contains(&path) {
                continue;
            }
            let Some(handover) = self.offload.run(move || read(&path)).await?? else { continue };
            let source = VolumeIdentity(handover.source_identity.clone());
            if !source.differs_from(&VolumeIdentity(volume.identity.clone())) {
                volume.handover = Some(handover);
            }
        }
        Ok(())
    }
}

fn files_in(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    match fs::read_dir(directory) {
        Ok(entries) => entries.map(|entry| entry.map(|entry| entry.path())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

fn read(path: &Path) -> io::Result<Option<VolumeHandover>> {
    let handover = match fs::read(path) {
        Ok(bytes) => match bytes.splitn(2, |byte| *byte == b'\n').nth(1) {
            Some(record) => VolumeHandover::decode(record).map_err(io::Error::other),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error),
    };
    handover.map(Some).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each call opens the directory again, as a restarted agent does.
    async fn listed(dir: &Path, identity: &str, process: bool) -> io::Result<bool> {
        let identity = identity.to_owned();
        let mut volumes =
            [EngineVolume { name: "db".into(), identity, process, ..EngineVolume::default() }];
        HandoverStore::new(dir, Offload::Inline).add_to(&mut volumes).await?;
        Ok(volumes[0].handover.is_some())
    }

    #[tokio::test]
    async fn a_handover_is_listed_with_its_own_copy_until_it_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = HandoverStore::new(dir.path(), Offload::Inline);
        let volume = VolumeId { name: "db".into(), is_process: false };
        assert!(!listed(dir.path(), "id:a", false).await.unwrap());

        let source_identity = "id:a".to_owned();
        let target_node = "n2".to_owned();
        let handover = VolumeHandover { source_identity, target_node, ..Default::default() };
        store.record(&volume, &handover).await;
        let bytes = fs::read(store.path("db", false)).unwrap();
        assert!(bytes.starts_with(b"volume db of a container, sent to node n2\n"));
        assert!(listed(dir.path(), "id:a", false).await.unwrap());
        assert!(!listed(dir.path(), "id:b", false).await.unwrap());
        assert!(!listed(dir.path(), "id:a", true).await.unwrap());

        fs::write(store.path("db", false), [0xff]).unwrap();
        assert!(listed(dir.path(), "id:a", false).await.is_err());
        store.remove(&volume).await;
        assert!(!listed(dir.path(), "id:a", false).await.unwrap());
    }
}
