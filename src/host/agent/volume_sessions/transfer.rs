//! Sessions of a move: one sends a volume and one receives it, in the passes that the leader begins.
//!
//! Never reads, writes or removes a volume with another identity than the leader names.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Streaming;

use crate::model::values::validate::is_volume_name;
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{
    EngineVolume, PassStatus, SessionFrame, StagedCopy, TransferAction, TransferRequest,
};
use crate::sessions::session::{AgentSession, SessionFailure, disconnected};
use crate::tasks::runtime::Runtime;
use crate::volumes::handovers::HandoverStore;
use crate::volumes::stamps;
use crate::volumes::store::{VolumeLock, VolumePass, VolumeStore};

const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// Batches between the copier and the session.
const QUEUE_CAPACITY: usize = 8;

struct VolumeTransfer<'t> {
    session: &'t AgentSession,
    runtime: &'t dyn Runtime,
    store: &'t dyn VolumeStore,
    request: &'t TransferRequest,
    compared: Arc<AtomicU64>,
}

/// What a node has under the name of a volume.
#[derive(PartialEq)]
enum VolumePresence {
    Absent,
    Other,
    /// A sender's copy is behind its record.
    Behind,
    Mounted,
    Unused,
}

fn is_same_move(one: StagedCopy, other: StagedCopy) -> bool {
    one.cluster_id == other.cluster_id && one.move_id == other.move_id
}

fn refused(why: &str) -> SessionFailure {
    SessionFailure::refused(why.to_owned())
}

impl AgentSession {
    pub(crate) async fn transfer(
        &self,
        request: &TransferRequest,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let action = TransferAction::try_from(request.action).ok().filter(|action| {
            is_volume_name(&request.name)
                && (*action == TransferAction::Inspect || !request.identity.is_empty())
        });
        let action = action.ok_or_else(|| refused("invalid request for a volume"))?;
        let name = if request.process { "process" } else { "docker" };
        let missing =
            || SessionFailure::unreachable(format!("its {name} runtime is not available"));
        let runtime = self.volume_access().await?.runtimes.remove(name).ok_or_else(missing)?;
        let store = runtime.volume_store().ok_or_else(missing)?;
        let transfer = VolumeTransfer {
            session: self,
            runtime: &*runtime,
            store,
            request,
            compared: Arc::default(),
        };
        match (action, request.staged) {
            (TransferAction::Inspect, None) => transfer.with_status(transfer.inspect()).await,
            (TransferAction::Discard, None) => transfer.with_status(transfer.discard()).await,
            (TransferAction::Send, None) => transfer.copy(true, incoming).await,
            (TransferAction::Receive, None) | (TransferAction::Stage, Some(_)) => {
                transfer.copy(false, incoming).await
            }
            (TransferAction::Exchange, Some(staged)) => {
                transfer.with_status(transfer.exchange(staged)).await
            }
            (TransferAction::Unstage, Some(staged)) => {
                transfer.with_status(transfer.unstage(staged)).await
            }
            _ => Err(refused("invalid request for a volume")),
        }
    }
}

impl VolumeTransfer<'_> {
    fn volume(&self) -> VolumeId {
        VolumeId { name: self.request.name.clone(), is_process: self.request.process }
    }

    async fn presence(&self) -> Result<VolumePresence, SessionFailure> {
        let TransferRequest { name, process, identity, .. } = self.request;
        let access = self.session.volume_access().await?;
        let has_process = *process && access.processes.iter().any(|(_, volume)| volume == name);
        let is_other = |found: &str| {
            VolumeIdentity(identity.clone()).differs_from(&VolumeIdentity(found.to_owned()))
        };
        Ok(match self.runtime.volumes(&access.owner, name, false).await?.pop() {
            None => VolumePresence::Absent,
            Some(found) if found.has_driver || is_other(&found.identity) => VolumePresence::Other,
            Some(found) if self.lacks_writes(&found).await? => VolumePresence::Behind,
            Some(found) if found.mounted || has_process => VolumePresence::Mounted,
            Some(_) => VolumePresence::Unused,
        })
    }

    async fn lacks_writes(&self, listed: &EngineVolume) -> Result<bool, SessionFailure> {
        let Ok(record) = crate::rpc::unpack(&self.request.stamp) else { return Ok(false) };
        Ok(stamps::mismatch(self.runtime, listed, Some(&record)).await?.is_some())
    }

    async fn check(&self, must_be_unused: bool) -> Result<(), SessionFailure> {
        match self.presence().await? {
            VolumePresence::Absent => Err(refused("the volume is missing")),
            VolumePresence::Other => Err(refused("it was replaced by another of the same name")),
            VolumePresence::Behind => Err(refused(&format!(
                "its disk is not mounted, or was reverted; see: orch volume status {}",
                self.request.name
            ))),
            VolumePresence::Mounted if must_be_unused => Err(refused(
                "a container that is no replica still uses it; stop that, see: docker ps -f volume=NAME",
            )),
            VolumePresence::Mounted | VolumePresence::Unused => Ok(()),
        }
    }

    async fn sealed_copies(&self) -> Result<Vec<StagedCopy>, SessionFailure> {
        let owner = self.session.volume_access().await?.owner;
        let found = self.runtime.volumes(&owner, &self.request.name, false).await?.pop();
        let mut staged = found.map(|volume| volume.staged).unwrap_or_default();
        staged.retain(|one| one.sealed);
        Ok(staged)
    }

    /// Refuses a volume whose contents another move may still have to replace.
    async fn check_exchanged(&self) -> Result<(), SessionFailure> {
        let own = self.request.staged;
        let sealed = self.sealed_copies().await?;
        if sealed.into_iter().all(|one| own.is_some_and(|own| is_same_move(own, one))) {
            return Ok(());
        }
        Err(SessionFailure::unreachable("an earlier move has yet to put its data there".into()))
    }

    async fn lock_name(&self, name: &str) -> Result<VolumeLock, SessionFailure> {
        let busy = |_| SessionFailure::unreachable("another operation on it has not ended".into());
        timeout(LOCK_TIMEOUT, self.store.lock_volume(name)).await.map_err(busy)
    }

    async fn lock(&self) -> Result<VolumeLock, SessionFailure> {
        self.lock_name(&self.request.name).await
    }

    /// Staged copies have a lock of their own, so that the volume can be saved meanwhile.
    async fn lock_staged(&self) -> Result<VolumeLock, SessionFailure> {
        self.lock_name(&format!("{}/staged", self.request.name)).await
    }

    async fn send_status(&self, digest: Option<u128>) -> Result<(), SessionFailure> {
        let digest = digest.map(|digest| digest.to_le_bytes().to_vec().into());
        let compared = self.compared.load(Ordering::Relaxed);
        self.session.send(Frame::PassStatus(PassStatus { compared, digest })).await
    }

    /// Shows the leader that the session is alive.
    async fn with_status<T>(
        &self,
        work: impl Future<Output = Result<T, SessionFailure>>,
    ) -> Result<T, SessionFailure> {
        let report = async {
            loop {
                sleep(STATUS_INTERVAL).await;
                self.send_status(None).await?;
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            failed = report => failed,
        }
    }

    #[expect(clippy::disallowed_methods, reason = "no simulated job mounts a path of its host")]
    async fn inspect(&self) -> Result<(), SessionFailure> {
        let exists = self.presence().await? != VolumePresence::Absent;
        let facts =
            self.store.facts(exists.then_some(&self.request.name), self.request.sizes).await?;
        for path in &self.request.host_paths {
            let mounted = std::path::PathBuf::from(path);
            if !self.session.offload.run(move || mounted.exists()).await.unwrap_or(false) {
                return Err(refused(&format!(
                    "a job mounts {path}, which is missing; copy it there"
                )));
            }
        }
        self.session.send(Frame::Facts(facts)).await
    }

    async fn discard(&self) -> Result<(), SessionFailure> {
        let _lock = self.lock().await?;
        if matches!(self.presence().await?, VolumePresence::Absent | VolumePresence::Other) {
            return Ok(());
        }
        self.check(true).await?;
        let TransferRequest { name, project, process, .. } = self.request.clone();
        if !process && let Ok(operation) = self.session.volume_operation(name, project).await {
            operation.remove_containers().await?;
        }
        let handovers = self.session.handovers().await?;
        let records = self.session.directory_records().await?;
        self.store.remove_volume(&self.request.name).await?;
        records.remove(&self.volume()).await;
        handovers.remove(&self.volume()).await;
        Ok(())
    }

    /// Can be repeated: without a seal, the staged copy only remains to be removed.
    async fn exchange(&self, staged: StagedCopy) -> Result<(), SessionFailure> {
        let name = &self.request.name;
        let lock = self.lock_staged().await?;
        if self.sealed_copies().await?.into_iter().any(|one| is_same_move(one, staged)) {
            let both: VolumeLock = Arc::new([lock.clone(), self.lock().await?]);
            self.check(true).await?;
            self.store.exchange_staged(name, staged, both).await?;
        }
        self.session.directory_records().await?.accept_replacement(&self.volume()).await;
        Ok(self.store.remove_staged(name, staged, lock).await?)
    }

    async fn unstage(&self, staged: StagedCopy) -> Result<(), SessionFailure> {
        let lock = self.lock_staged().await?;
        Ok(self.store.remove_staged(&self.request.name, staged, lock).await?)
    }

    /// A receiver has the lock of what it writes from the start, a sender that of the volume from its
    /// last pass.
    async fn copy(
        &self,
        is_sender: bool,
        incoming: &mut Streaming<SessionFrame>,
    ) -> Result<(), SessionFailure> {
        let access = self.session.volume_access().await?;
        let mut lock = None;
        let copier = Arc::default();
        let staged = self.request.staged;
        if staged.is_some() {
            lock = Some(self.lock_staged().await?);
        } else if !is_sender {
            lock = Some(self.lock().await?);
            self.session.fence.begin_change().await?;
            let has_id = VolumeIdentity(self.request.identity.clone()).is_assigned();
            if has_id && self.presence().await? == VolumePresence::Absent {
                // A volume that was removed by hand may have had the same identity.
                self.session.directory_records().await?.remove(&self.volume()).await;
                self.store.create_volume(&access.owner, self.request).await?;
            }
        }
        self.check(!is_sender).await?;
        self.check_exchanged().await?;
        if let Some(staged) = staged {
            self.store.create_staged(&self.request.name, staged).await?;
        }
        self.with_status(self.inspect()).await?;
        while let Ok(Some(SessionFrame { frame: Some(Frame::LastPass(is_last)) })) =
            incoming.message().await
        {
            if is_last && lock.is_none() {
                lock = Some(self.lock().await?);
            }
            self.check(lock.is_some()).await?;
            self.compared.store(0, Ordering::Relaxed);
            let (to_copier, input) = mpsc::channel(QUEUE_CAPACITY);
            let (output, mut from_copier) = mpsc::channel(QUEUE_CAPACITY);
            let pass = VolumePass {
                is_sender,
                is_last,
                staged,
                input,
                output,
                compared: self.compared.clone(),
                copier: Arc::clone(&copier),
                scratch: access.data_dir.clone(),
                _lock: lock.clone(),
            };
            let run = async {
                let digest = self.store.run_pass(&self.request.name, pass).await?;
                if staged.is_some() && !is_last {
                    // The exchange would wait for a save of the outdated copy, with the jobs stopped.
                    drop(self.store.lock_volume(&self.request.name).await);
                }
                Ok(digest)
            };
            let send = async {
                while let Some(batch) = from_copier.recv().await {
                    self.session.send(Frame::Stdout(batch)).await?;
                }
                Ok(())
            };
            let receive = async {
                while let Ok(Some(SessionFrame { frame: Some(Frame::Stdin(batch)) })) =
                    incoming.message().await
                {
                    // A copier that has ended has its own error.
                    let _ = to_copier.send(batch).await;
                }
            };
            let (digest, ()) = tokio::select! {
                biased;
                done = self.with_status(futures::future::try_join(run, send)) => done?,
                () = receive => break,
            };
            self.check(lock.is_some()).await?;
            if is_last && let Some(handover) = &self.request.handover {
                // The leader can switch as soon as it has the digest.
                let handovers = HandoverStore::new(&access.data_dir, self.session.offload);
                handovers.record(&self.volume(), handover).await;
            }
            self.send_status(Some(digest)).await?;
        }
        Err(disconnected())
    }
}
