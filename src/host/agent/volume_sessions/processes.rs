//! Sessions that save, restore and remove the volumes of processes.

#![expect(clippy::disallowed_methods, reason = "the simulation saves and restores no volume")]

use std::any::Any;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, Seek as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{OwnedRwLockWriteGuard, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::Streaming;

use crate::archive::volume::VolumeOrigin;
use crate::archive::volume_directory::{self, Pipes};
use crate::backups::VolumeCopy;
use crate::docker::ChannelWriter;
use crate::limits::{SESSION_CHUNK_BYTES, VOLUME_STALL_MS};
use crate::model::volumes::volume::VolumeId;
use crate::probe::Suspension;
use crate::process::ProcessRuntime;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{SessionFrame, VolumeAction, VolumeRequest};
use crate::sessions::engine_access::VolumeAccess;
use crate::sessions::permit::ContainerPermit;
use crate::sessions::session::{AgentSession, SessionFailure, disconnected};
use crate::tasks::launch_spec::TaskKey;
use crate::volumes::locks::{self, LockKey};
use crate::volumes::store::blocking;

impl VolumeAccess {
    pub(crate) fn process_runtime(&self) -> Result<Arc<ProcessRuntime>, SessionFailure> {
        let runtime =
            self.runtimes.get("process").map(|one| one.clone() as Arc<dyn Any + Send + Sync>);
        let missing =
            || SessionFailure::refused(format!("node {} runs no processes", self.owner.node));
        runtime.and_then(|runtime| runtime.downcast().ok()).ok_or_else(missing)
    }

    fn tasks_with<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a TaskKey> {
        let of_path = self.host_writers(name).filter(|(_, spec)| spec.image().is_none());
        let of_volume = self.processes.iter().filter(move |(_, volume)| volume == name);
        of_volume.map(|(key, _)| key).chain(of_path.map(|(key, _)| key))
    }

    /// The tasks with these volumes, once no save of another of their volumes has them paused.
    pub(crate) async fn lock_tasks(
        &self,
        names: &[String],
        guards: &mut Vec<OwnedRwLockWriteGuard<()>>,
    ) -> BTreeSet<TaskKey> {
        let tasks =
            BTreeSet::from_iter(names.iter().flat_map(|name| self.tasks_with(name)).cloned());
        for key in &tasks {
            guards.push(locks::exclusive(LockKey::Container(key.to_string())).await);
        }
        tasks
    }

    pub(crate) fn check_unused(&self, name: &str) -> Result<(), SessionFailure> {
        self.tasks_with(name).next().map_or(Ok(()), |key| {
            let node = &self.owner.node;
            Err(SessionFailure::refused(format!(
                "volume {name} is in use by {key} on {node}; stop its job first"
            )))
        })
    }
}

/// The outcome of work that continues if the session is dropped.
async fn outcome(
    verb: &str,
    name: &str,
    work: tokio::task::JoinHandle<io::Result<()>>,
) -> Result<(), SessionFailure> {
    let done = work.await.unwrap_or_else(|panic| Err(panic.into()));
    done.map_err(|error| SessionFailure::failed(format!("can't {verb} volume {name}: {error}")))
}

impl AgentSession {
    pub(super) async fn process_volume(
        &self,
        action: VolumeAction,
        request: VolumeRequest,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let _permit =
            ContainerPermit::acquire(&request.project).map_err(|it| self.fence.retried(it))?;
        if action == VolumeAction::Save {
            return tokio::select! {
                saved = self.save_directory(request) => saved,
                _ = incoming.message() => Err(disconnected()),
            };
        }
        let name = request.name.clone();
        let access = self.volume_access().await?;
        let runtime = access.process_runtime()?;
        access.check_unused(&name)?;
        let file = match action {
            VolumeAction::Restore => Some(self.receive_volume(&access.data_dir, incoming).await?),
            _ => None,
        };
        let verb = if file.is_some() { "restore" } else { "remove" };
        let lock = locks::exclusive(LockKey::Volume(name.clone())).await;
        self.volume_access().await?.check_unused(&name)?;
        if file.is_none() {
            self.fence.begin_change().await?;
        }
        let fence = self.fence.clone();
        let handle = Handle::current();
        let change = move || {
            let _lock = lock;
            let Some(mut file) = file else {
                return runtime.volumes.remove(&request.name);
            };
            file.rewind()?;
            let begin = || handle.block_on(fence.begin_change()).map_err(io::Error::other);
            runtime.volumes.restore(&request.name, &request.project, file, begin)
        };
        let volume = VolumeId { name: name.clone(), is_process: true };
        let work = async move { outcome(verb, &name, spawn_blocking(change)).await };
        self.change_volume(action, volume, work).await
    }

    /// Sends the file to `sink`, and ends early when its receiver is dropped.
    async fn write_directory(
        &self,
        request: &VolumeRequest,
        sink: mpsc::Sender<Bytes>,
    ) -> Result<(), SessionFailure> {
        let name = &request.name;
        let origin = VolumeOrigin { project: request.project.clone(), name: name.clone() };
        let to = BufWriter::with_capacity(SESSION_CHUNK_BYTES, ChannelWriter(sink.clone()));
        let write = |path: PathBuf| {
            blocking(move || volume_directory::write(&origin, &path, Pipes::Omitted, to))
        };
        let failed = |error| SessionFailure::failed(format!("can't save volume {name}: {error}"));
        if request.short_pause && self.volume_access().await?.check_unused(name).is_err() {
            match VolumeCopy::make(self, name, true, &sink).await? {
                Ok(copy) => {
                    let written = write(copy.path.clone()).await;
                    copy.remove().await;
                    return written.map_err(failed);
                }
                Err(why) => self.send(Frame::LongPause(why.to_string())).await?,
            }
        }
        let mut locks = vec![locks::exclusive(LockKey::Volume(name.clone())).await];
        let access = self.volume_access().await?;
        let runtime = access.process_runtime()?;
        let paused = if request.live { &[] } else { std::slice::from_ref(name) };
        let tasks = access.lock_tasks(paused, &mut locks).await;
        if sink.is_closed() {
            return Err(disconnected());
        }
        let _suspensions = Vec::from_iter(tasks.iter().map(|key| Suspension::begin(key.alloc)));
        let mut pause = runtime.prepare_pause(&tasks, None).await.map_err(failed)?;
        let written = match pause.begin().await {
            Ok(()) => write(runtime.volumes.path(name)).await,
            Err(error) => Err(error),
        };
        written.and(pause.end().await).map_err(failed)
    }

    async fn save_directory(&self, request: VolumeRequest) -> Result<(), SessionFailure> {
        let (sink, mut chunks) = mpsc::channel(1);
        let session = self.clone();
        // It resumes tasks and removes its copy, also if the session is dropped.
        let work = tokio::spawn(async move { session.write_directory(&request, sink).await });
        let limit = Duration::from_millis(VOLUME_STALL_MS);
        let stalled = || SessionFailure::failed(format!("the transfer stalled for {limit:?}"));
        // The file is only complete with its last chunk, which waits for the end of the pause.
        let mut last = None;
        while let Some(chunk) = chunks.recv().await {
            if let Some(before) = last.replace(chunk) {
                timeout(limit, self.send(Frame::Stdout(before))).await.map_err(|_| stalled())??;
            }
        }
        let saved = work.await.map_err(|error| SessionFailure::failed(error.to_string()))?;
        saved.inspect_err(|SessionFailure(_, error)| {
            // A response that has begun can't carry the reason.
            tracing::warn!(error, "can't save a volume");
        })?;
        self.send(Frame::Stdout(last.unwrap_or_default())).await
    }
}
