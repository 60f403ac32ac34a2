//! What a move needs of a runtime's volumes, and how the copier runs on their directories.

#![expect(clippy::disallowed_methods, reason = "the simulation has its own runtimes")]

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use orch_copier::{CopyChannel, TreeReceiver, TreeSender, measure, usable_bytes};
use parking_lot::Mutex;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use tokio::sync::mpsc;

use super::check::{DirectoryRecords, VolumePlace, mounts_in};
use super::locks::{self, LockKey};
use super::simulated::SimulatedVolumes;
use super::staging::{StagingDirectory, staged_bytes};
use super::stamps::StampRequest;
use crate::env::Offload;
use crate::model::backups::MountName;
use crate::model::volumes::stamp::FoundStamp;
use crate::rpc::v1::{EngineVolume, StagedCopy, TransferRequest, VolumeFacts};
use crate::tasks::launch_spec::TaskOwner;
use crate::tasks::runtime::{RuntimeError, RuntimeFuture};

/// Keeps tasks from starting on a volume, until its last clone is dropped.
pub type VolumeLock = Arc<dyn Send + Sync>;

/// One side of a pass.
pub struct VolumePass {
    pub is_sender: bool,
    pub is_last: bool,
    /// The staged copy into which a receiver writes, in place of the volume. The first pass fills it
    /// from the volume, the last one seals it, and any other removes the seal.
    pub staged: Option<StagedCopy>,
    pub input: mpsc::Receiver<Bytes>,
    pub output: mpsc::Sender<Bytes>,
    pub(crate) compared: Arc<AtomicU64>,
    /// What the passes of a session share.
    pub(crate) copier: Arc<Mutex<(TreeSender, TreeReceiver)>>,
    pub(crate) scratch: PathBuf,
    /// The copier's thread may outlive its session.
    pub(crate) _lock: Option<VolumeLock>,
}

impl CopyChannel for VolumePass {
    fn send(&mut self, batch: Bytes) -> io::Result<()> {
        self.output.blocking_send(batch).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn receive(&mut self) -> io::Result<Bytes> {
        self.input.blocking_recv().ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    fn advance(&mut self, bytes: u64) -> io::Result<()> {
        self.compared.fetch_add(bytes.max(1), Ordering::Relaxed);
        if self.output.is_closed() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }
}

/// Where a volume is.
#[derive(Debug)]
pub struct VolumeDirectory {
    pub(crate) path: PathBuf,
    /// For `create` on another node.
    pub(crate) labels: String,
}

/// The volumes of a runtime, for moves.
pub trait VolumeStore: Send + Sync {
    /// The directory of a volume; without a name, one on the file system of new ones.
    fn directory<'a>(&'a self, name: Option<&'a str>) -> RuntimeFuture<'a, VolumeDirectory>;

    /// Creates an empty volume, which has its identity from the start.
    fn create_volume<'a>(
        &'a self,
        owner: &'a TaskOwner,
        request: &'a TransferRequest,
    ) -> RuntimeFuture<'a, ()>;

    fn remove_volume<'a>(&'a self, name: &'a str) -> RuntimeFuture<'a, ()>;

    /// Returns what a copy has afterwards; none if the runtime has no stamps, or leaves it out.
    fn stamp(&self, _: StampRequest) -> RuntimeFuture<'_, Option<FoundStamp>> {
        Box::pin(async { Ok(None) })
    }

    /// The anonymous volume that a task of a replica would get.
    fn anonymous<'a>(
        &'a self,
        _: &'a TaskOwner,
        _: &'a MountName<'a>,
    ) -> RuntimeFuture<'a, Option<EngineVolume>> {
        Box::pin(async { Ok(None) })
    }

    /// What takes the place of the engine and of directories in backups, restores and removals.
    fn simulated(&self) -> Option<Arc<dyn SimulatedVolumes>> {
        None
    }

    fn lock_volume(&self, name: &str) -> BoxFuture<'static, VolumeLock> {
        locks::exclusive(LockKey::Volume(name.to_owned())).map(|guard| Arc::new(guard) as _).boxed()
    }

    /// Checks that the agent can copy a volume, or a new one.
    fn facts<'a>(&'a self, name: Option<&'a str>, sizes: bool) -> RuntimeFuture<'a, VolumeFacts> {
        Box::pin(async move {
            if !rustix::process::geteuid().is_root() {
                return Err(no_access("its agent is not root"));
            }
            let VolumeDirectory { path, labels } = self.directory(name).await?;
            let sizes = sizes && name.is_some();
            blocking(move || {
                let usage = sizes.then(|| measure(&path)).transpose()?.unwrap_or_default();
                let staged_bytes = if sizes { staged_bytes(&path, usage.bytes)? } else { 0 };
                Ok(VolumeFacts {
                    files: usage.files,
                    bytes: usage.bytes,
                    active_bytes: usage.active_bytes,
                    free_bytes: usable_bytes(&File::open(path)?)?,
                    labels,
                    staged_bytes,
                })
            })
            .await
        })
    }

    /// Returns the digest of the volume's contents.
    fn run_pass<'a>(&'a self, name: &'a str, mut pass: VolumePass) -> RuntimeFuture<'a, u128> {
        Box::pin(async move {
            let root = self.directory(Some(name)).await?.path;
            let copier = pass.copier.clone();
            let scratch = pass.scratch.clone();
            blocking(move || {
                let (sender, receiver) = &mut *copier.lock();
                if pass.is_sender {
                    return sender.pass(&root, pass.is_last, &mut pass);
                }
                check_removable(&root)?;
                match pass.staged {
                    None => receiver.pass(&root, &scratch, &mut pass),
                    Some(staged) => {
                        let staging = StagingDirectory::new(&root, staged);
                        staging.receive(receiver, &scratch, pass.is_last, &mut pass)
                    }
                }
            })
            .await
        })
    }

    /// Adds an empty staged copy to a volume, unless it has that one.
    fn create_staged<'a>(&'a self, name: &'a str, staged: StagedCopy) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let root = self.directory(Some(name)).await?.path;
            self.keep_identity(name).await?;
            blocking(move || {
                check_removable(&root)?;
                StagingDirectory::new(&root, staged).create()
            })
            .await
        })
    }

    /// Makes sure that a volume counts as the same when something is put beside its directory.
    fn keep_identity<'a>(&'a self, _name: &'a str) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Exchanges the contents of a volume with those of its sealed copy, which ends the seal.
    fn exchange_staged<'a>(
        &'a self,
        name: &'a str,
        staged: StagedCopy,
        lock: VolumeLock,
    ) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let root = self.directory(Some(name)).await?.path;
            let staging = StagingDirectory::new(&root, staged);
            self.accept_directory(name, staging.contents()).await?;
            blocking(move || {
                let _lock = lock;
                check_removable(&root)?;
                staging.exchange()
            })
            .await
        })
    }

    /// Makes sure that a volume counts as the same when `_new` has replaced its directory, even if
    /// that is empty.
    fn accept_directory<'a>(&'a self, _name: &'a str, _new: PathBuf) -> RuntimeFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Removes a staged copy, if the volume has it.
    fn remove_staged<'a>(
        &'a self,
        name: &'a str,
        staged: StagedCopy,
        lock: VolumeLock,
    ) -> RuntimeFuture<'a, ()> {
        Box::pin(async move {
            let root = self.directory(Some(name)).await?.path;
            blocking(move || {
                let _lock = lock;
                StagingDirectory::new(&root, staged).remove()
            })
            .await
        })
    }
}

/// Carries out a request for a volume whose directory the agent can write to.
pub(crate) async fn stamp_directory(
    request: StampRequest,
    directory: PathBuf,
    data_dir: &Path,
) -> Result<Option<FoundStamp>, RuntimeError> {
    let action = request.action(&DirectoryRecords::new(data_dir, Offload::Threads)).await?;
    let staged = request.staged.map(|staged| StagingDirectory::new(&directory, staged).contents());
    let top = staged.unwrap_or(directory);
    blocking(move || {
        // That a host path can't be read does not show that it lacks its stamp.
        if request.host_path().is_some() && is_denied(&top, Access::READ_OK) {
            return Ok(None);
        }
        let _lock = request.lock;
        action.apply(VolumePlace { top: &top, host_root: Path::new("/"), on_host: &top }).map(Some)
    })
    .await
}

/// Whether the agent lacks this access to a path. Blocks.
pub(crate) fn is_denied(path: &Path, wanted: Access) -> bool {
    matches!(access(path, wanted), Err(Errno::ACCESS | Errno::ROFS))
}

/// Refuses a directory whose removal would delete files elsewhere. Blocks.
pub(crate) fn check_removable(path: &Path) -> io::Result<()> {
    let why = match mounts_in(&path.canonicalize()?)?.first() {
        _ if path.is_symlink() => format!("{} is a link; remove it yourself", path.display()),
        Some(mount) => {
            format!("a file system is mounted at {}; unmount it first", mount.point.display())
        }
        None => return Ok(()),
    };
    Err(io::Error::other(why))
}

pub(crate) fn no_access(why: &str) -> RuntimeError {
    RuntimeError::Refused(format!(
        "{why}; run the agent as root on the host of its engine, or use orch volume save and restore"
    ))
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, RuntimeError> {
    let done = tokio::task::spawn_blocking(work).await.unwrap_or_else(|panic| Err(panic.into()));
    done.map_err(|error| RuntimeError::Failed(error.to_string()))
}

/// Why `orch volume save` has to read the volume itself.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoCopy {
    #[error("a volume with a driver or options can't be copied first")]
    Driver,
    #[error(
        "its agent can't reach the volume's directory to copy it first; run the agent as root on \
         the host of its engine"
    )]
    Unreachable,
    #[error("the engine can't mount its copy: {0}")]
    Mount(RuntimeError),
    /// For example for lack of space.
    #[error("{0}")]
    Failed(String),
}
