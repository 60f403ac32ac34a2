//! Sessions that run the backup worker (`rpc/backup`): to `save` volumes from a `local_copy`, to
//! `restore` one, or for a repository in a directory of this node.
//!
//! May use `host`, `tasks`, `volumes`, `probe`, `docker` and `sessions`.

mod local_copy;
mod mounts;
mod restore;
mod save;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tonic::Streaming;

pub(crate) use self::local_copy::remove_leftovers;
pub(crate) use self::save::VolumeCopy;
use super::docker::VolumeOperation;
use super::sessions::engine_access::EngineAccess;
use super::sessions::session::{AgentSession, SessionFailure, disconnected};
use super::volumes::fence::SessionFence;
use super::volumes::store::blocking;
use crate::env::workers::SharedWorkers;
use crate::limits::{SESSION_CHUNK_BYTES, SESSION_QUEUE_MAX};
use crate::rpc;
use crate::rpc::AgentErrorCode;
use crate::rpc::backup::{
    AgentBackupJob, BackupWorkerError, CACHE_DIRECTORY, RepositoryLocation, VolumeStep, WorkerJob,
    WorkerProgress, WorkerReply, run_worker,
};
use crate::rpc::v1::SessionFrame;
use crate::rpc::v1::session_frame::Frame;
use crate::tasks::host_paths::check_repository_directory;

/// A worker that has not begun. Both channels are closed when its session ends.
struct PendingWorker {
    workers: SharedWorkers,
    job: WorkerJob,
    input: mpsc::Receiver<Bytes>,
    output: mpsc::Sender<Bytes>,
    progress: watch::Sender<WorkerProgress>,
    fence: SessionFence,
}

impl PendingWorker {
    async fn run(self) -> Result<WorkerReply, SessionFailure> {
        let Self { workers, job, input, output, progress, fence } = self;
        run_worker(&*workers, job, input, output, progress).await.map_err(|error| match error {
            BackupWorkerError::DamagedData(why) => SessionFailure(AgentErrorCode::DamagedData, why),
            // It may have been killed, as when its agent stops.
            BackupWorkerError::NoResult { .. } => fence.retried(failed(error)),
            other => failed(other),
        })
    }
}

fn failed(why: impl ToString) -> SessionFailure {
    SessionFailure::failed(why.to_string())
}

impl AgentSession {
    pub(super) async fn backup(
        &self,
        request: &[u8],
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let AgentBackupJob { mut job, volumes, reports_progress } =
            rpc::unpack(request).map_err(failed)?;
        if let RepositoryLocation::S3(_) = &job.location {
            job.cache = Some(self.volume_access().await?.data_dir.join(CACHE_DIRECTORY));
        }
        if let RepositoryLocation::Directory(path) = &job.location {
            let path = path.clone();
            let roots = self.volume_access().await?.volume_roots;
            blocking(move || check_repository_directory(&path, &roots)).await?;
        }
        let (to_worker, input) = mpsc::channel(SESSION_QUEUE_MAX);
        let (output, mut from_worker) = mpsc::channel(SESSION_QUEUE_MAX);
        let session = self.clone();
        let (progress, mut changes) = watch::channel(WorkerProgress::default());
        let Self { workers, fence, .. } = self.clone();
        let worker = PendingWorker { workers, job, input, output, progress, fence };
        // It resumes tasks and removes its files, also if the session is dropped.
        let work = tokio::spawn(async move {
            match volumes {
                VolumeStep::None => worker.run().await,
                VolumeStep::Save { identities, max_pause, stamps } => {
                    save::run(&session, worker, identities, stamps, max_pause).await
                }
                VolumeStep::Restore { name, project, may_replace } => {
                    restore::run(&session, worker, (name, project), may_replace).await
                }
            }
        });
        let send = async {
            loop {
                let frame = tokio::select! {
                    biased;
                    Ok(()) = changes.changed(), if reports_progress => {
                        let packed = rpc::pack(&*changes.borrow()).map_err(failed)?;
                        Frame::BackupProgress(packed.into())
                    }
                    chunk = from_worker.recv() => match chunk {
                        Some(chunk) => Frame::Stdout(chunk),
                        None => break,
                    },
                };
                self.send(frame).await?;
            }
            let reply = rpc::pack(&work.await.map_err(failed)??).map_err(failed)?;
            for chunk in reply.chunks(SESSION_CHUNK_BYTES) {
                self.send(Frame::Stderr(Bytes::copy_from_slice(chunk))).await?;
            }
            Ok(())
        };
        let receive = async {
            while let Ok(Some(SessionFrame { frame: Some(Frame::Stdin(chunk)) })) =
                incoming.message().await
            {
                // A worker that has ended has its own error.
                let _ = to_worker.send(chunk).await;
            }
        };
        tokio::select! {
            sent = send => sent,
            () = receive => Err(disconnected()),
        }
    }

    pub(super) async fn volume_operation(
        &self,
        name: String,
        project: String,
    ) -> Result<VolumeOperation, SessionFailure> {
        let EngineAccess { docker, owner, tasks, .. } = self.engine().await?;
        let Self { output, clock, .. } = self.clone();
        Ok(VolumeOperation { docker, owner, name, project, tasks, output, clock })
    }
}
