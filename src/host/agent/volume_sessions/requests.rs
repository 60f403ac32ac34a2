//! Sessions that list, save, restore and remove volumes.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use crate::archive::volume;
use crate::backups::VolumeCopy;
use crate::docker::VolumeOperation;
use crate::event::Event;
use crate::limits::{VOLUME_RESTORE_FREE_BYTES, VOLUME_STALL_MS};
use crate::model::backups::MountName;
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::volume::VolumeId;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{EngineVolumes, Opened, SessionFrame, VolumeAction, VolumeRequest};
use crate::sessions::engine_access::{EngineAccess, VolumeAccess};
use crate::sessions::permit::ContainerPermit;
use crate::sessions::session::{AgentSession, SessionFailure, disconnected};
use crate::volumes::check::DirectoryRecords;
use crate::volumes::handovers::HandoverStore;
use crate::volumes::stamps;
use crate::volumes::store::NoCopy;

fn unknown_operation() -> SessionFailure {
    SessionFailure::refused("unknown volume operation".to_owned())
}

impl AgentSession {
    pub(crate) async fn volume(
        &self,
        request: VolumeRequest,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let action = VolumeAction::try_from(request.action).map_err(|_| unknown_operation())?;
        if action == VolumeAction::List
            && let Some(name) = MountName::parse(&request.name)
        {
            return self.list_mount(&name, &request).await;
        }
        if !request.name.is_empty() && !is_volume_name(&request.name) {
            return Err(SessionFailure::refused("not a valid name of a volume".to_owned()));
        }
        if action == VolumeAction::List {
            return self.list_volumes(&request).await;
        }
        if request.process {
            self.process_volume(action, request, incoming).await
        } else {
            self.container_volume(action, request, incoming).await
        }
    }

    /// Runs a restore or a removal, and updates the agent's records of the volume. Both go on if
    /// the session is dropped, and keep its turn until then.
    pub(super) async fn change_volume(
        &self,
        action: VolumeAction,
        volume: VolumeId,
        work: impl Future<Output = Result<(), SessionFailure>> + Send + 'static,
    ) -> Result<(), SessionFailure> {
        let handovers = self.handovers().await?;
        let records = self.directory_records().await?;
        let fence = self.fence.clone();
        let task = tokio::spawn(async move {
            work.await?;
            if action == VolumeAction::Remove {
                records.remove(&volume).await;
            } else {
                records.accept_replacement(&volume).await;
            }
            handovers.remove(&volume).await;
            fence.end_change();
            Ok::<_, SessionFailure>(())
        });
        task.await.map_err(|error| SessionFailure::failed(error.to_string()))?
    }

    async fn container_volume(
        &self,
        action: VolumeAction,
        request: VolumeRequest,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        if action == VolumeAction::Remove
            && let Some(simulated) = self.simulated_volumes().await?
        {
            let volume = VolumeId { name: request.name.clone(), is_process: false };
            let fence = self.fence.clone();
            let work = async move {
                fence.begin_change().await?;
                simulated.remove(&request.name).map_err(SessionFailure::from)
            };
            return self.change_volume(action, volume, work).await;
        }
        let EngineAccess { docker, owner, config, tasks, .. } = self.engine().await?;
        let VolumeRequest { name, project, live, short_pause, unchecked_identity, .. } = request;
        let output = self.output.clone();
        let clock = self.clock.clone();
        let operation = VolumeOperation { docker, owner, name, project, tasks, output, clock };
        match action {
            VolumeAction::Remove => {
                let volume = VolumeId { name: operation.name.clone(), is_process: false };
                let fence = self.fence.clone();
                let work =
                    async move { operation.remove(&fence).await.map_err(SessionFailure::from) };
                self.change_volume(action, volume, work).await
            }
            VolumeAction::Save => tokio::select! {
                saved = self.save(operation, live, short_pause, unchecked_identity.is_some()) => saved,
                _ = incoming.message() => Err(disconnected()),
            },
            VolumeAction::Restore => self.restore(operation, &config.data_dir, incoming).await,
            VolumeAction::List => Err(unknown_operation()),
        }
    }

    pub(crate) async fn volume_access(&self) -> Result<VolumeAccess, SessionFailure> {
        self.wait_until_caught_up().await;
        let (reply, answer) = oneshot::channel();
        let _ = self.events.send(Event::Volumes { reply }).await;
        let unavailable =
            || SessionFailure::unreachable("the agent is starting or stopping".to_owned());
        answer.await.ok().flatten().ok_or_else(unavailable)
    }

    pub(crate) async fn handovers(&self) -> Result<HandoverStore, SessionFailure> {
        Ok(HandoverStore::new(&self.volume_access().await?.data_dir, self.offload))
    }

    pub(crate) async fn directory_records(&self) -> Result<DirectoryRecords, SessionFailure> {
        Ok(DirectoryRecords::new(&self.volume_access().await?.data_dir, self.offload))
    }

    /// Fails unless the list is complete.
    async fn list_volumes(&self, request: &VolumeRequest) -> Result<(), SessionFailure> {
        let access = self.volume_access().await?;
        if !request.process && !access.runtimes.contains_key("docker") {
            return Err(SessionFailure::unreachable(
                "the Docker engine does not answer".to_owned(),
            ));
        }
        // A restore that an earlier agent has left may still be working, and has no turn.
        let runtime = access.runtimes.get(if request.process { "process" } else { "docker" });
        if self.fence.has_begun()
            && let Some(store) = runtime.and_then(|runtime| runtime.volume_store())
        {
            drop(store.lock_volume(&request.name).await);
        }
        let mut volumes = Vec::new();
        for (_, runtime) in
            access.runtimes.iter().filter(|(name, _)| !request.process || **name == "process")
        {
            let mut own = runtime.volumes(&access.owner, &request.name, request.sizes).await?;
            for volume in own.iter_mut().filter(|volume| volume.process) {
                volume.mounted = access.processes.iter().any(|(_, name)| *name == volume.name);
            }
            stamps::add_to(&**runtime, &mut own, request).await;
            volumes.extend(own);
        }
        let handovers = HandoverStore::new(&access.data_dir, self.offload);
        handovers.add_to(&mut volumes).await.map_err(|error| {
            SessionFailure::failed(format!("can't read the record of a move: {error}"))
        })?;
        if let Some(runtime) = runtime {
            let VolumeAccess { owner, volume_roots, .. } = &access;
            volumes.extend(stamps::of_mounts(&**runtime, owner, volume_roots, request).await);
        }
        let mut anonymous = None;
        if let Some(query) = &request.anonymous {
            let EngineAccess { docker, tasks, .. } = self.engine().await?;
            let asked = tasks.into_iter().filter(|task| {
                query.allocations.contains(&task.key.alloc.0)
                    && task.runtime.as_ref().is_none_or(|runtime| runtime.name() == "docker")
            });
            let containers = asked.filter_map(|task| Some((task.key.alloc.0, task.handle?)));
            let containers = Vec::from_iter(containers);
            anonymous = Some(docker.anonymous_contents(&volumes, containers).await?);
        }
        let effect = self.fence.effect().into();
        self.send(Frame::Volumes(EngineVolumes { volumes, anonymous, effect })).await
    }

    async fn save(
        &self,
        operation: VolumeOperation,
        live: bool,
        short_pause: bool,
        is_unchecked: bool,
    ) -> Result<(), SessionFailure> {
        let permit = ContainerPermit::acquire(&operation.project)?;
        operation.check_engine().await?;
        if is_unchecked {
            let warning = "can't check that its disks are mounted, so its files may be outdated";
            self.send(Frame::Stderr(warning.into())).await?;
        }
        let (output, mut chunks) = mpsc::channel(1);
        let session = self.clone();
        // It resumes containers and removes its copy, also if the session is dropped.
        let saving = tokio::spawn(async move {
            let _permit = permit;
            let save = async {
                if short_pause && operation.is_in_use().await? {
                    match session.save_through_copy(&operation, &output).await? {
                        Ok(()) => return Ok(()),
                        Err(why) => session.send(Frame::LongPause(why.to_string())).await?,
                    }
                }
                Ok(operation.save(live, is_unchecked, output).await?)
            };
            save.await.inspect_err(|SessionFailure(_, error)| {
                // A response that has begun can't carry the reason.
                tracing::warn!(volume = operation.name, error, "can't save a volume");
            })
        });
        while let Some(chunk) = chunks.recv().await {
            self.send(Frame::Stdout(chunk)).await?;
        }
        saving.await.map_err(|error| SessionFailure::failed(error.to_string()))?
    }

    /// The inner error says why no copy can be used; nothing was sent then.
    async fn save_through_copy(
        &self,
        operation: &VolumeOperation,
        output: &mpsc::Sender<Bytes>,
    ) -> Result<Result<(), NoCopy>, SessionFailure> {
        let copy = match VolumeCopy::make(self, &operation.name, false, output).await? {
            Ok(copy) => copy,
            Err(why) => return Ok(Err(why)),
        };
        let saved = operation.save_copy(&copy.path, output).await;
        copy.remove().await;
        Ok(saved?)
    }

    /// Asks for the file of a restore, and verifies it.
    pub(super) async fn receive_volume(
        &self,
        directory: &Path,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<File, SessionFailure> {
        self.send(Frame::Opened(Opened {})).await?;
        receive(directory, incoming).await.map_err(|error| {
            SessionFailure::refused(format!("can't accept the file: {error}; nothing was changed"))
        })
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
        operation.check_unmounted().await?;
        let file = self.receive_volume(directory, incoming).await?;
        let cancel = CancellationToken::new();
        let _cancel = cancel.clone().drop_guard();
        let volume = VolumeId { name: operation.name.clone(), is_process: false };
        let fence = self.fence.clone();
        let work = async move {
            let _permit = permit;
            operation.restore(&file, &cancel, &fence).await.map_err(SessionFailure::from)
        };
        tokio::select! {
            restored = self.change_volume(VolumeAction::Restore, volume, work) => restored,
            _ = incoming.message() => Err(disconnected()),
        }
    }
}

/// Receives and verifies a file. It has no name, so that a killed agent leaves nothing.
#[expect(clippy::disallowed_methods, reason = "the simulation restores no volume")]
#[expect(clippy::disallowed_types, reason = "the simulation restores no volume")]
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
