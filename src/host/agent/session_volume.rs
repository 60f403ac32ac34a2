//! Sessions that list, save, restore and remove volumes.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::docker::VolumeOperation;
use super::engine_access::EngineAccess;
use super::session_permit::ContainerPermit;
use super::sessions::{AgentSession, SessionFailure, detached, disconnected};
use crate::archive::volume;
use crate::limits::{VOLUME_RESTORE_FREE_BYTES, VOLUME_STALL_MS};
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{EngineVolumes, Opened, SessionFrame, VolumeAction, VolumeRequest};

impl AgentSession {
    pub(super) async fn volume(
        &self,
        request: VolumeRequest,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let EngineAccess { docker, owner, config, tasks, .. } = self.engine().await?;
        let VolumeRequest { action, name, project, sizes, live } = request;
        let (output, clock) = (self.output.clone(), self.clock.clone());
        let operation = VolumeOperation { docker, owner, name, project, tasks, output, clock };
        match VolumeAction::try_from(action) {
            Ok(VolumeAction::List) => {
                let volumes = operation.list(sizes).await?;
                self.send(Frame::Volumes(EngineVolumes { volumes })).await
            }
            Ok(VolumeAction::Remove) => {
                Ok(detached(async move { operation.remove().await }).await?)
            }
            Ok(VolumeAction::Save) => tokio::select! {
                saved = self.save(operation, live) => saved,
                _ = incoming.message() => Err(disconnected()),
            },
            Ok(VolumeAction::Restore) => self.restore(operation, &config.data_dir, incoming).await,
            Err(_) => Err(SessionFailure("refused", "unknown volume operation".to_owned())),
        }
    }

    async fn save(&self, operation: VolumeOperation, live: bool) -> Result<(), SessionFailure> {
        let permit = ContainerPermit::acquire(&operation.project)?;
        operation.check_engine().await?;
        let (output, mut chunks) = mpsc::channel(1);
        let saving = detached(async move {
            let _permit = permit;
            operation.save(live, output).await.inspect_err(|error| {
                // A response that has begun can't carry the reason.
                tracing::warn!(volume = operation.name, %error, "can't save a volume");
            })
        });
        while let Some(chunk) = chunks.recv().await {
            self.send(Frame::Stdout(chunk)).await?;
        }
        Ok(saving.await?)
    }

    async fn restore(
        &self,
        operation: VolumeOperation,
        directory: &Path,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let permit = ContainerPermit::acquire(&operation.project)?;
        operation.check_engine().await?;
        operation.check_unused().await?;
        self.send(Frame::Opened(Opened {})).await?;
        let file = receive(directory, incoming).await.map_err(|error| {
            SessionFailure(
                "refused",
                format!("can't accept the file: {error}; nothing was changed"),
            )
        })?;
        let cancel = CancellationToken::new();
        let _cancel = cancel.clone().drop_guard();
        let restoring = detached(async move {
            let _permit = permit;
            operation.restore(&file, &cancel).await
        });
        tokio::select! {
            restored = restoring => Ok(restored?),
            _ = incoming.message() => Err(disconnected()),
        }
    }
}

/// Receives and verifies a file. It has no name, so that a killed agent leaves nothing.
async fn receive(directory: &Path, incoming: &mut Streaming<SessionFrame>) -> io::Result<File> {
    let mut file = tokio::fs::File::from_std(tempfile::tempfile_in(directory)?);
    loop {
        let next = tokio::time::timeout(Duration::from_millis(VOLUME_STALL_MS), incoming.message());
        match next.await?.ok().flatten().and_then(|frame| frame.frame) {
            Some(Frame::Stdin(chunk)) => file.write_all(&chunk).await?,
            Some(Frame::StdinEnd(_)) => break,
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        let disk = rustix::fs::fstatvfs(&file)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < VOLUME_RESTORE_FREE_BYTES {
            let why = format!("not enough free space in {} on the node", directory.display());
            return Err(io::Error::other(why));
        }
    }
    file.flush().await?;
    let mut file = file.into_std().await;
    file.rewind()?;
    tokio::task::spawn_blocking(move || volume::verify(&file).map(|_| file)).await?
}
