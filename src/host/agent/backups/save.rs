//! Saves volumes as they are at one moment. Their tasks are paused only for the last pass of a local
//! copy, and for a backup never for longer than the leader says.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use orch_copier::LocalCopy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::mounts::host_directory;
use super::{PendingWorker, failed, local_copy};
use crate::agent::docker::ContainerPause;
use crate::agent::probe::Suspension;
use crate::agent::sessions::engine_access::VolumeAccess;
use crate::agent::sessions::session::{AgentSession, SessionFailure};
use crate::agent::tasks::runtime::{Runtime, RuntimeError};
use crate::agent::volumes::locks::{self, LockKey};
use crate::agent::volumes::pause_guard::pause_timeout;
use crate::agent::volumes::simulated::SimulatedVolumes;
use crate::agent::volumes::staging::exchanged_volume;
use crate::agent::volumes::store::{VolumeStore, blocking};
use crate::agent::volumes::writer_probe::CopyContents;
use crate::agent::volumes::{database_files, stamps};
use crate::env::fault;
use crate::model::backups::{BackupItemKind, MountName, is_mount_name, unsaved_text};
use crate::model::reason::search;
use crate::model::time::Millis;
use crate::model::volumes::stamp::StampRecord;
use crate::model::volumes::volume::VolumeIdentity;
use crate::rpc::AgentErrorCode;
use crate::rpc::backup::{WorkerReply, WorkerTask};
use crate::volumes::store::NoCopy;

/// How often the agent notes during a pause that it runs.
const STALL_PROBE: Duration = Duration::from_millis(50);
/// A busy host delays the agent by less than this.
const STALL_MIN: Duration = Duration::from_millis(250);

struct VolumeGroup<'g> {
    session: &'g AgentSession,
    /// Those of volumes on this node, and host paths, in the order of the items.
    names: Vec<String>,
    /// The jobs whose anonymous volumes are among them.
    jobs: Vec<String>,
    identities: Vec<VolumeIdentity>,
    /// The records of their stamps, by name.
    stamps: BTreeMap<String, StampRecord>,
    is_process: bool,
    cancel: CancellationToken,
    simulated: Option<Arc<dyn SimulatedVolumes>>,
}

pub(super) async fn run(
    session: &AgentSession,
    mut worker: PendingWorker,
    identities: Vec<VolumeIdentity>,
    stamps: BTreeMap<String, StampRecord>,
    max_pause: Option<Millis>,
) -> Result<WorkerReply, SessionFailure> {
    let top = local_copy::new_path(&session.volume_access().await?.data_dir);
    let simulated = session.simulated_volumes().await?;
    let save = async {
        let WorkerTask::SaveVolumes(snapshot, directories) = &mut worker.job.task else {
            return Err(failed("invalid request for a backup"));
        };
        let mut names = Vec::from_iter(snapshot.items.iter().map(|item| item.name.clone()));
        let mut jobs = Vec::new();
        for (name, item) in names.iter_mut().zip(&snapshot.items) {
            if let Some(mount) = &MountName::parse(&item.name)
                && let MountName::Anonymous { job, .. } = mount
            {
                jobs.push(job.to_string());
                let found = session.anonymous_volume(mount).await?;
                *name = found.ok_or_else(|| failed("it is missing"))?.name;
            }
        }
        let is_process = snapshot.items.iter().any(|it| it.kind == BackupItemKind::ProcessVolume);
        let group = VolumeGroup {
            session,
            names,
            jobs,
            identities,
            stamps,
            is_process,
            cancel: CancellationToken::new(),
            simulated: simulated.clone(),
        };
        *directories = group.directories().await?;
        let Some(max_pause) = max_pause else {
            let reply = worker.run().await?;
            // A disk may have been unmounted before the worker has read it.
            group.directories().await?;
            return Ok(reply);
        };
        let pause = tokio::select! {
            pause = group.copy(&top, directories, Some(max_pause)) => pause,
            never = group.cancel_with(&worker.output) => Ok(never),
        };
        let pause = match pause {
            Ok(pause) => pause,
            Err(failure) => return Err(group.with_safe_remedy(failure).await),
        };
        // A disk may have been unmounted during the last pass.
        group.directories().await?;
        Ok(WorkerReply { pause, ..worker.run().await? })
    };
    let saved = save.await;
    if simulated.is_none() {
        local_copy::remove(top).await;
    }
    saved
}

/// A volume as it was at one moment, for `orch volume save`. Has to be removed.
pub(crate) struct VolumeCopy {
    top: PathBuf,
    pub(crate) path: PathBuf,
}

impl VolumeCopy {
    /// Ends early when the receiver of `output` is dropped, and must not be dropped itself.
    ///
    /// The pause has no limit, since the alternative is a longer one.
    pub(crate) async fn make(
        session: &AgentSession,
        name: &str,
        is_process: bool,
        output: &mpsc::Sender<Bytes>,
    ) -> Result<Result<Self, NoCopy>, SessionFailure> {
        let access = session.volume_access().await?;
        let (runtime, store) = runtime_of(&access, is_process)?;
        let found = exchanged_volume(runtime, &access.owner, name).await?;
        let found =
            found.ok_or_else(|| SessionFailure::not_found(format!("volume {name} not found")))?;
        if found.has_driver {
            return Ok(Err(NoCopy::Driver));
        }
        let mut directories = match store.directory(Some(name)).await {
            Ok(directory) => vec![directory.path],
            Err(RuntimeError::Refused(_)) => return Ok(Err(NoCopy::Unreachable)),
            Err(error) => return Err(error.into()),
        };
        let group = VolumeGroup {
            session,
            names: vec![name.to_owned()],
            jobs: Vec::new(),
            identities: vec![VolumeIdentity(found.identity)],
            stamps: BTreeMap::new(),
            is_process,
            cancel: CancellationToken::new(),
            simulated: None,
        };
        let top = local_copy::new_path(&access.data_dir);
        let copied = tokio::select! {
            copied = group.copy(&top, &mut directories, None) => copied,
            never = group.cancel_with(output) => Ok(never),
        };
        // A disk may have been unmounted during a pass.
        let failed = match (group.directories().await, copied) {
            (Ok(_), Ok(_)) => return Ok(Ok(Self { top, path: directories.remove(0) })),
            (Ok(_), Err(SessionFailure(AgentErrorCode::Failed, why))) if !output.is_closed() => {
                Ok(Err(NoCopy::Failed(why)))
            }
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        };
        local_copy::remove(top).await;
        failed
    }

    pub(crate) async fn remove(self) {
        local_copy::remove(self.top).await;
    }
}

fn runtime_of(
    access: &VolumeAccess,
    is_process: bool,
) -> Result<(&dyn Runtime, &dyn VolumeStore), SessionFailure> {
    let kind = if is_process { "process" } else { "docker" };
    let both = access.runtimes.get(kind).and_then(|one| Some((&**one, one.volume_store()?)));
    both.ok_or_else(|| failed(format!("its {kind} runtime is not available")))
}

/// If the agent has stood still for most of a pause that fails, a longer limit is not the remedy.
async fn explain_stall(
    max: Option<Millis>,
    pause: impl Future<Output = Result<Millis, SessionFailure>>,
) -> Result<Millis, SessionFailure> {
    let Some(max) = max else { return pause.await };
    let mut pause = pin!(pause);
    let mut stall = Duration::ZERO;
    loop {
        let since = Instant::now();
        let ended = timeout(STALL_PROBE, &mut pause).await;
        stall = stall.max(since.elapsed());
        match ended {
            Ok(Err(_)) if stall > STALL_MIN.max(max.as_duration() / 2) => {
                return Err(failed(format!(
                    "its agent stood still for {}, and a pause may last {max}, so its jobs were \
                     resumed; check whether the agent was stopped or its host is overloaded",
                    Millis(stall.as_millis() as u64)
                )));
            }
            Ok(result) => return result,
            Err(_) => {}
        }
    }
}

impl VolumeGroup<'_> {
    /// Cancels the copy when the receiver of `output` is dropped. Never returns.
    async fn cancel_with(&self, output: &mpsc::Sender<Bytes>) -> Millis {
        output.closed().await;
        self.cancel.cancel();
        std::future::pending().await
    }

    /// Fails unless each volume is the one that the cluster knows.
    async fn directories(&self) -> Result<Vec<PathBuf>, SessionFailure> {
        let access = self.session.volume_access().await?;
        for (name, record) in self.stamps.iter().filter(|(name, _)| is_mount_name(name)) {
            let (runtime, _) = runtime_of(&access, self.is_process)?;
            if stamps::mount_mismatch(runtime, &access.owner, name, record).await?.is_some() {
                let at = record.stamp().at.to_rfc3339();
                return Err(failed(format!("{name} lacks the data that its jobs had at {at}")));
            }
        }
        let mut directories = Vec::new();
        for (name, expected) in self.names.iter().zip(&self.identities) {
            if is_mount_name(name) {
                let found = host_directory(&access, name).await?;
                let found = found.filter(|(_, it)| it.identity == expected.0);
                directories.push(found.ok_or_else(|| failed("replaced or unmounted meanwhile"))?.0);
                continue;
            }
            let (runtime, store) = runtime_of(&access, self.is_process)?;
            let found = exchanged_volume(runtime, &access.owner, name).await?;
            let replaced = || {
                failed(format!(
                    "missing or replaced; if a disk of it is not mounted, mount that; see: orch \
                     volume status {name}"
                ))
            };
            let found = found.filter(|it| {
                !it.has_driver && !expected.differs_from(&VolumeIdentity(it.identity.clone()))
            });
            let found = found.ok_or_else(replaced)?;
            if let Some(record) = self.stamps.get(name)
                && let Some(other) = stamps::mismatch(runtime, &found, Some(record)).await?
            {
                let found = other.stamp().ok_or_else(replaced)?;
                return Err(failed(unsaved_text(name, found, record.stamp())));
            }
            if self.simulated.is_none() {
                directories.push(store.directory(Some(name)).await?.path);
            }
        }
        Ok(directories)
    }

    /// Drops the advice to save without a pause, if that would tear a database.
    async fn with_safe_remedy(&self, failure: SessionFailure) -> SessionFailure {
        let advice = search::before_live_advice(&failure.1);
        let Some((cause, _)) = advice.and_then(|text| text.rsplit_once(", or ")) else {
            return failure;
        };
        for path in self.directories().await.unwrap_or_default() {
            let found = blocking(move || database_files::search(&path, Path::new(""))).await;
            if let Ok(CopyContents::Database(_)) = found {
                return SessionFailure(failure.0, cause.to_owned());
            }
        }
        failure
    }

    /// Replaces the directories with their copies, which lack the last pass.
    async fn early_passes(
        &self,
        top: &Path,
        directories: &mut Vec<PathBuf>,
        max: Option<Millis>,
    ) -> Result<Vec<LocalCopy>, SessionFailure> {
        let path = top.to_owned();
        let sources = directories.clone();
        let targets = blocking(move || local_copy::prepare(&path, &sources)).await?;
        let pairs = std::mem::replace(directories, targets.clone()).into_iter().zip(targets);
        let copies = pairs.map(|(from, to)| LocalCopy::new(from, to)).collect();
        Ok(local_copy::early_passes(top, copies, max, &self.cancel).await?)
    }

    /// Replaces the directories with their copies, and returns the pause.
    async fn copy(
        &self,
        top: &Path,
        directories: &mut Vec<PathBuf>,
        max: Option<Millis>,
    ) -> Result<Millis, SessionFailure> {
        let copies = match self.simulated {
            Some(_) => Vec::new(),
            None => self.early_passes(top, directories, max).await?,
        };
        let (begin, begun) = oneshot::channel::<mpsc::Sender<()>>();
        let last_pass = async {
            let last = begun.await.map_err(failed)?;
            if let Some(simulated) = &self.simulated {
                for name in &self.names {
                    directories.push(simulated.copy(name).await?);
                }
                drop(last);
                return Ok(copies);
            }
            if let delay @ 1.. = fault::number("LAST_PASS_DELAY_MS", 0) {
                tokio::time::sleep(Duration::from_millis(delay)).await;
            }
            Ok::<_, SessionFailure>(local_copy::pass(top, copies, Some(last), &self.cancel).await?)
        };
        let until_read = async |since: Instant| {
            let (last, mut read) = mpsc::channel(1);
            let _ = begin.send(last);
            let Some(max) = max else {
                read.recv().await;
                return Ok(());
            };
            timeout_at(since + max.as_duration(), read.recv()).await.map(drop).map_err(|_| {
                self.cancel.cancel();
                SessionFailure::from(pause_timeout(max))
            })
        };
        let paused = explain_stall(max, self.while_paused(max, until_read));
        let (pause, copied) = tokio::join!(paused, last_pass);
        pause.and_then(|pause| copied.map(|_| pause))
    }

    /// No task starts on the volumes meanwhile.
    async fn while_paused(
        &self,
        max: Option<Millis>,
        work: impl AsyncFnOnce(Instant) -> Result<(), SessionFailure>,
    ) -> Result<Millis, SessionFailure> {
        let mut guards = Vec::new();
        let volumes = self.names.iter().cloned().map(LockKey::Volume);
        for key in BTreeSet::from_iter(volumes.chain(self.jobs.iter().cloned().map(LockKey::Job))) {
            guards.push(locks::exclusive(key).await);
        }
        self.directories().await?;
        let elapsed = |since: Instant| Millis(since.elapsed().as_millis() as u64);
        if let Some(simulated) = &self.simulated {
            self.names.iter().for_each(|name| simulated.pause(name));
            let since = Instant::now();
            let done = work(since).await;
            self.names.iter().for_each(|name| simulated.resume(name));
            return done.map(|()| elapsed(since));
        }
        // Containers and processes may share a host path.
        let access = self.session.volume_access().await?;
        let mut operations = Vec::new();
        for name in &self.names {
            let writers = access.host_writers(name).filter(|(_, spec)| spec.image().is_some());
            let writers = Vec::from_iter(writers.map(|(key, _)| key));
            let is_path = is_mount_name(name);
            if !writers.is_empty() || (!is_path && !self.is_process) {
                let mut one = self.session.volume_operation(name.clone(), String::new()).await?;
                one.tasks.retain(|task| !is_path || writers.contains(&&task.key));
                operations.push(one);
            }
        }
        let names = self.names.iter().filter(|name| self.is_process || is_mount_name(name));
        let names = Vec::from_iter(names.cloned());
        let tasks = access.lock_tasks(&names, &mut guards).await;
        let _suspensions = Vec::from_iter(tasks.iter().map(|key| Suspension::begin(key.alloc)));
        let runtime = (!tasks.is_empty()).then(|| access.process_runtime()).transpose()?;
        let mut processes = None;
        if let Some(runtime) = &runtime {
            processes = Some(runtime.prepare_pause(&tasks, max).await?);
        }
        let mut containers = None;
        let done = async {
            if !operations.is_empty() {
                containers = Some(ContainerPause::prepare(&operations, true, max).await?);
            }
            let since = Instant::now();
            if let Some(pause) = &mut processes {
                pause.begin().await?;
            }
            if let Some(pause) = &mut containers {
                pause.begin().await?;
            }
            work(since).await.map(|()| elapsed(since))
        };
        let mut done = done.await;
        if let Some(pause) = processes {
            let ended = pause.end().await;
            done = done.and_then(|time| Ok(ended.map(|()| time)?));
        }
        if let Some(pause) = containers {
            let ended = pause.end().await;
            done = done.and_then(|time| Ok(ended.map(|()| time)?));
        }
        done
    }
}
