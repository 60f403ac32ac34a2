//! The named volumes of processes: `volumes/NAME` in the agent's data directory. The file
//! `volumes/.NAME` beside each has its identity and its project. What is not async blocks.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::agent::host::directories::create_dir;
use crate::agent::tasks::launch_spec::TaskOwner;
use crate::agent::tasks::runtime::RuntimeFuture;
use crate::agent::volumes::check::{DirectoryRecords, directory_key};
use crate::agent::volumes::staging;
use crate::agent::volumes::stamps::StampRequest;
use crate::agent::volumes::store::{
    VolumeDirectory, VolumeStore, blocking, check_removable, stamp_directory,
};
use crate::archive::volume_directory;
use crate::env::Offload;
use crate::env::disk::{replace, sync_directory};
use crate::host::directories::{remove_tree, size_of};
use crate::model::name::ProjectName;
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::stamp::FoundStamp;
use crate::model::volumes::volume::VolumeIdentity;
use crate::rpc::v1::{EngineVolume, TransferRequest};

/// Held while an identity is read or written, so that a directory gets only one.
static IDENTITIES: Mutex<()> = Mutex::new(());

#[derive(Debug, Clone)]
pub(crate) struct ProcessVolumes(PathBuf);

impl ProcessVolumes {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self(data_dir.join("volumes"))
    }

    fn data_dir(&self) -> &Path {
        self.0.parent().unwrap_or(&self.0)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn identity_file(&self, name: &str) -> PathBuf {
        self.0.join(format!(".{name}"))
    }

    /// Where a restore unpacks a volume, and where a removed one is deleted.
    fn spare(&self, name: &str) -> io::Result<PathBuf> {
        let spare = self.0.join(format!("..{name}"));
        if spare.try_exists()? {
            remove_tree(&spare)?;
        }
        Ok(spare)
    }

    /// Removes what the restores and removals of an earlier agent have left.
    pub(super) fn remove_spares(&self) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let volume = name.to_str().and_then(|name| name.strip_prefix(".."));
            if volume.is_some_and(is_volume_name)
                && let Err(error) = remove_tree(&entry.path())
            {
                tracing::warn!(%error, "can't remove {}", entry.path().display());
            }
        }
    }

    /// The ID and the project of a directory, with [`IDENTITIES`] held. Its file has a line for each
    /// directory that has had the name, so that one which returns, as with its disk, is recognized.
    fn identity(&self, name: &str, project: &str) -> io::Result<(String, String)> {
        let mut text = match fs::read_to_string(self.identity_file(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let directory = directory_key(&self.path(name))?;
        let lines = text.lines().filter_map(|line| {
            let (directory, rest) = line.split_once(' ')?;
            Some((directory, rest.split_once(' ')?))
        });
        if let Some((_, (id, project))) = lines.clone().find(|(known, _)| *known == directory) {
            return Ok((id.to_owned(), project.to_owned()));
        }
        let last = lines.map(|(_, rest)| rest).next_back();
        let id = match last {
            // It was restored, or copied from another disk.
            Some((id, _)) if fs::read_dir(self.path(name))?.next().is_some() => id.to_owned(),
            _ => format!("{:016x}", crate::clock::random()),
        };
        let project = match last {
            Some((_, own)) if project.is_empty() => own.to_owned(),
            _ => project.to_owned(),
        };
        text += &format!("{directory} {id} {project}\n");
        self.write_identities(name, &text).map(|()| (id, project))
    }

    fn write_identities(&self, name: &str, text: &str) -> io::Result<()> {
        // The temporary name of `replace` could be the file of another volume.
        let new = self.0.join("...identity");
        replace(&new, text.as_bytes())?;
        fs::rename(new, self.identity_file(name))?;
        sync_directory(&self.0)
    }

    /// Creates a volume unless it exists.
    pub(crate) fn create(&self, name: &str, project: &ProjectName) -> io::Result<()> {
        let _guard = IDENTITIES.lock();
        if !self.path(name).try_exists()? {
            create_dir(&self.0, 0o711)?;
            create_dir(&self.path(name), 0o700)?;
            self.identity(name, project.as_str())?;
        }
        Ok(())
    }

    /// The volume with this name; all if it is empty.
    pub(super) async fn list(&self, name: &str, sizes: bool) -> io::Result<Vec<EngineVolume>> {
        let volumes = self.clone();
        let name = name.to_owned();
        let mut listed = tokio::task::spawn_blocking(move || volumes.read(&name, sizes)).await??;
        let records = DirectoryRecords::new(self.data_dir(), Offload::Threads);
        for volume in &mut listed {
            records.identify(volume).await?;
        }
        Ok(listed)
    }

    fn read(&self, name: &str, sizes: bool) -> io::Result<Vec<EngineVolume>> {
        let mut names = vec![name.to_owned()];
        if name.is_empty() && self.0.try_exists()? {
            let entries = fs::read_dir(&self.0)?
                .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
            names = entries.collect::<io::Result<_>>()?;
        }
        names.retain(|name| is_volume_name(name));
        let mut volumes = Vec::new();
        for name in names {
            let guard = IDENTITIES.lock();
            if !self.path(&name).try_exists()? || !self.path(&name).is_dir() {
                continue;
            }
            let (id, creator) = self.identity(&name, "")?;
            drop(guard);
            volumes.push(EngineVolume {
                identity: VolumeIdentity::assigned(&id).0,
                creator,
                size: sizes.then(|| size_of(&self.path(&name))),
                of_cluster: true,
                process: true,
                staged: staging::staged_copies(&self.path(&name))?,
                name,
                ..EngineVolume::default()
            });
        }
        Ok(volumes)
    }

    /// An empty directory for the new contents of a volume, which the caller removes.
    pub(crate) fn begin_restore(&self, name: &str) -> io::Result<PathBuf> {
        if self.path(name).try_exists()? {
            check_removable(&self.path(name))?;
        }
        let spare = self.spare(name)?;
        create_dir(&self.0, 0o711)?;
        create_dir(&spare, 0o700).map(|()| spare)
    }

    /// Makes a directory in that the volume, in one step.
    pub(crate) fn replace(&self, name: &str, project: &str, new: &Path) -> io::Result<()> {
        let _guard = IDENTITIES.lock();
        if self.path(name).try_exists()? {
            // A disk may have been mounted since the restore began.
            check_removable(&self.path(name))?;
            renameat_with(CWD, new, CWD, self.path(name), RenameFlags::EXCHANGE)?;
        } else {
            fs::rename(new, self.path(name))?;
        }
        self.identity(name, project)?;
        sync_directory(&self.0)
    }

    /// Creates or replaces a volume from a verified file, if `begin` allows that once it is unpacked.
    pub(crate) fn restore(
        &self,
        name: &str,
        project: &str,
        file: File,
        begin: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let spare = self.begin_restore(name)?;
        let restored = volume_directory::unpack(file, &spare)
            .and_then(|new| begin().and_then(|()| self.replace(name, project, &new)));
        if let Err(error) = remove_tree(&spare) {
            tracing::warn!(%error, path = %spare.display(), "can't remove what a restore has left");
        }
        restored
    }

    /// Removes a volume, so that no part of it is ever left under its name.
    pub(crate) fn remove(&self, name: &str) -> io::Result<()> {
        check_removable(&self.path(name))?;
        let spare = self.spare(name)?;
        fs::rename(self.path(name), &spare)?;
        fs::remove_file(self.identity_file(name))?;
        staging::remove_all(&self.path(name))?;
        remove_tree(&spare)
    }
}

impl VolumeStore for ProcessVolumes {
    fn directory<'a>(&'a self, name: Option<&'a str>) -> RuntimeFuture<'a, VolumeDirectory> {
        let this = self.clone();
        let name = name.map(str::to_owned);
        Box::pin(blocking(move || {
            create_dir(&this.0, 0o711)?;
            let _guard = IDENTITIES.lock();
            let known = name.as_ref().map(|name| this.identity(name, "")).transpose()?;
            let (_, labels) = known.unwrap_or_default();
            Ok(VolumeDirectory { path: this.path(&name.unwrap_or_default()), labels })
        }))
    }

    fn create_volume<'a>(
        &'a self,
        _: &'a TaskOwner,
        request: &'a TransferRequest,
    ) -> RuntimeFuture<'a, ()> {
        let this = self.clone();
        let TransferRequest { name, identity, labels: project, .. } = request.clone();
        Box::pin(blocking(move || {
            let new = this.spare(&name)?;
            create_dir(&new, 0o700)?;
            let identity = VolumeIdentity(identity);
            let id = identity.id().unwrap_or_default();
            let _guard = IDENTITIES.lock();
            this.write_identities(&name, &format!("{} {id} {project}\n", directory_key(&new)?))?;
            fs::rename(new, this.path(&name))
        }))
    }

    fn stamp(&self, request: StampRequest) -> RuntimeFuture<'_, Option<FoundStamp>> {
        let directory = request.host_path().unwrap_or_else(|| self.path(&request.copy.name));
        Box::pin(stamp_directory(request, directory, self.data_dir()))
    }

    fn accept_directory<'a>(&'a self, name: &'a str, new: PathBuf) -> RuntimeFuture<'a, ()> {
        let this = self.clone();
        let name = name.to_owned();
        Box::pin(blocking(move || {
            let _guard = IDENTITIES.lock();
            let (id, project) = this.identity(&name, "")?;
            let known = fs::read_to_string(this.identity_file(&name))?;
            let line = format!("{} {id} {project}\n", directory_key(&new)?);
            if known.ends_with(&line) {
                return Ok(());
            }
            this.write_identities(&name, &format!("{known}{line}"))
        }))
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> RuntimeFuture<'a, ()> {
        let this = self.clone();
        let name = name.to_owned();
        Box::pin(blocking(move || this.remove(&name)))
    }
}
