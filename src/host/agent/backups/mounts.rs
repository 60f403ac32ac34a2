//! Finds a host path or an anonymous volume by its `MountName`, and replaces a host path's contents.

#![expect(clippy::disallowed_methods, reason = "the simulation has no such mounts")]

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, chown};
use std::path::{Path, PathBuf};

use super::failed;
use crate::agent::sessions::engine_access::{EngineAccess, VolumeAccess};
use crate::agent::sessions::session::{AgentSession, SessionFailure};
use crate::agent::tasks::host_paths::checked_path;
use crate::agent::volumes::check::mounts_in;
use crate::agent::volumes::data::is_local;
use crate::agent::volumes::store::blocking;
use crate::env::disk::sync_directory;
use crate::model::backups::MountName;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{EngineVolume, EngineVolumes, VolumeRequest};

/// Where a restore writes in a host path. That may be a mount point, and so can't be exchanged.
const STAGING: &str = ".orch-restore";

/// The real directory of a host path, and its listing; none if it does not exist.
pub(super) async fn host_directory(
    access: &VolumeAccess,
    path: &str,
) -> Result<Option<(PathBuf, EngineVolume)>, SessionFailure> {
    let name = path.to_owned();
    let roots = access.volume_roots.clone();
    let data_dir = access.data_dir.clone();
    let find = move || {
        if !Path::new(&name).try_exists()? {
            return Ok(None);
        }
        let real = checked_path(&name, &roots, None).map_err(io::Error::other)?;
        let found = fs::metadata(&real)?;
        // As with a driver, the data of a share or a socket is elsewhere.
        let has_driver = !is_local(&real);
        if !has_driver {
            if found.is_file() {
                return Err(io::Error::other("it is a single file, and backups have directories"));
            }
            if data_dir.canonicalize()?.starts_with(&real) {
                return Err(io::Error::other("it has the data directory of its agent"));
            }
            fs::read_dir(&real)?;
        }
        let identity = format!("inode:{}:{}", found.dev(), found.ino());
        Ok(Some((real, EngineVolume { name, identity, has_driver, ..EngineVolume::default() })))
    };
    Ok(blocking(find).await?)
}

/// Creates the host path if need be, and an empty staging directory in it. Blocks.
fn begin_restore(path: &str, roots: &[PathBuf]) -> io::Result<PathBuf> {
    let top = checked_path(path, roots, Some("/")).map_err(io::Error::other)?;
    if let Some(mount) = mounts_in(&top)?.iter().find(|mount| mount.point != top) {
        let point = mount.point.display();
        return Err(io::Error::other(format!("{point} is a mount point; unmount it first")));
    }
    let staging = top.join(STAGING);
    if staging.symlink_metadata().is_ok() {
        fs::remove_dir_all(&staging)?;
    }
    fs::DirBuilder::new().mode(0o700).create(&staging)?;
    Ok(staging)
}

/// Gives the parent of `staging` the entries, owner and mode of `new`. Blocks.
fn replace_entries(staging: &Path, new: &Path) -> io::Result<()> {
    let top = staging.parent().unwrap_or(staging);
    let old = staging.join("old");
    let wanted = fs::symlink_metadata(new)?;
    fs::create_dir(&old)?;
    for (from, to) in [(top, old.as_path()), (new, top)] {
        for entry in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
            if entry.file_name() != STAGING {
                fs::rename(entry.path(), to.join(entry.file_name()))?;
            }
        }
    }
    chown(top, Some(wanted.uid()), Some(wanted.gid()))?;
    fs::set_permissions(top, wanted.permissions())?;
    sync_directory(top)?;
    fs::remove_dir_all(staging)
}

impl AgentSession {
    /// The anonymous volume that a replica has on this node, with its name in the engine.
    pub(super) async fn anonymous_volume(
        &self,
        name: &MountName<'_>,
    ) -> Result<Option<EngineVolume>, SessionFailure> {
        let EngineAccess { docker, owner, .. } = self.engine().await?;
        Ok(docker.find_anonymous(&owner, name).await?)
    }

    /// Lists a mount as a volume with the name and the kind of the request.
    pub(crate) async fn list_mount(
        &self,
        name: &MountName<'_>,
        request: &VolumeRequest,
    ) -> Result<(), SessionFailure> {
        let found = match name {
            MountName::HostPath(path) => {
                host_directory(&self.volume_access().await?, path).await?.map(|(_, found)| found)
            }
            MountName::Anonymous { .. } => self.anonymous_volume(name).await?,
        };
        let named =
            |it| EngineVolume { name: request.name.clone(), process: request.process, ..it };
        let volumes = Vec::from_iter(found.map(named));
        let effect = self.fence.effect().into();
        self.send(Frame::Volumes(EngineVolumes { volumes, effect, ..Default::default() })).await
    }

    /// Lets `fill` make a directory in an empty one, and moves its entries to a host path.
    pub(super) async fn replace_host_path<F: Future<Output = Result<PathBuf, SessionFailure>>>(
        &self,
        path: &str,
        may_replace: bool,
        fill: impl FnOnce(PathBuf) -> F,
    ) -> Result<(), SessionFailure> {
        let access = self.volume_access().await?;
        let exists = host_directory(&access, path).await?.is_some();
        if exists && !may_replace {
            return Err(failed(format!("{path} was created meanwhile; nothing was changed")));
        }
        let own = path.to_owned();
        let staging = blocking(move || begin_restore(&own, &access.volume_roots)).await?;
        let download = async {
            let new = fill(staging.clone()).await?;
            match self.volume_access().await?.host_writers(path).next() {
                Some((key, _)) => Err(failed(format!("it is in use by {key}; stop its job first"))),
                None => Ok(new),
            }
        };
        let downloaded = download.await;
        let new = downloaded.as_ref().ok().cloned();
        let finished = blocking(move || match new {
            Some(new) => replace_entries(&staging, &new).map_err(|why| {
                let rest = staging.display();
                io::Error::other(format!(
                    "{why}; some of its files are in {rest}; restore it again"
                ))
            }),
            None => {
                fs::remove_dir_all(&staging)?;
                if exists { Ok(()) } else { staging.parent().map_or(Ok(()), fs::remove_dir) }
            }
        });
        let finished = finished.await;
        downloaded.and(finished.map_err(Into::into))
    }
}
