//! One run of a backup. A volume that fails does not keep others from being saved.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::sync::watch;

use super::before::{self, BeforeCommandError};
use super::expiry::{BackupExpiry, BackupExpiryError};
use super::{BackupController, BackupRepository, BackupRepositoryError};
use crate::AgentCallError;
use crate::consensus::ProposeError;
use crate::limits::{BACKUP_ERRORS_KEPT, BACKUP_TEXT_BYTES_MAX};
use crate::model::backup::{
    BackupItem, BackupItemKind, BackupPlan, BackupReport, BackupScope, BackupSnapshot, CopyBackup,
};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::ownership::{ClusterName, NameKind};
use crate::rpc::backup::{VolumeStep, WorkerProgress, WorkerReply, WorkerTask};
use crate::rpc::v1::VolumeRequest;
use crate::secrets::vault::VaultError;
use crate::state::Rejected;
use crate::state::backups::{BackupAction, BackupSource, SavedCopy, consistency_groups};
use crate::state::format::Rule;
use crate::volumes::{found_volume, list};

/// Groups of volumes that a run saves at a time.
const GROUPS_IN_FLIGHT: usize = 2;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Why a run has failed, or has not saved a group of volumes.
#[derive(Debug, thiserror::Error)]
enum BackupRunError {
    #[error(transparent)]
    Repository(#[from] BackupRepositoryError),
    #[error(transparent)]
    Keyring(#[from] VaultError),
    #[error(transparent)]
    Snapshot(#[from] orch_backup::SnapshotFileError),
    #[error(transparent)]
    Offload(#[from] std::io::Error),
    #[error(transparent)]
    Listing(#[from] AgentCallError),
    /// An operation has the volume.
    #[error(transparent)]
    Fenced(Rejected),
    #[error("node {0} has not listed its volumes; start its agent, or remove it")]
    NotListed(NodeName),
    #[error("project {0} has no volume to save; see: orch volume ls")]
    NoVolumes(ProjectName),
    /// `restore` is the command that brings the volume back.
    #[error("its node was removed; restore it: {restore}; or give it up: {reset}")]
    NodeRemoved { restore: String, reset: String },
    #[error(
        "missing or replaced; see: orch volume status {volume}; if its data is gone, restore it: \
         {restore}"
    )]
    CopyLost { restore: String, volume: String },
    #[error("it was not made for project {0}; see: orch project claim --help")]
    OtherOwner(ProjectName),
    #[error("can't record its progress: {0}")]
    Record(ProposeError),
    #[error(transparent)]
    Expiry(#[from] BackupExpiryError),
}

struct BackupAttempt<'a> {
    controller: &'a BackupController,
    repository: BackupRepository<'a>,
    plan: &'a BackupPlan,
    run: u64,
}

/// The series that were saved, and a node that has reached the repository.
type SavedSeries = (BTreeSet<String>, Option<NodeName>);

pub(super) fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(BACKUP_TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

fn add_error(report: &mut BackupReport, error: &str) {
    tracing::warn!(error, "a backup has failed");
    report.errors.push(one_line(error));
    report.errors.truncate(BACKUP_ERRORS_KEPT);
}

fn add_snapshot(report: &mut BackupReport, reply: &WorkerReply) {
    for snapshot in &reply.snapshots {
        report.saved += snapshot.items.len() as u64;
        report.bytes = report.bytes.saturating_add(snapshot.bytes);
    }
    report.uploaded_bytes = report.uploaded_bytes.saturating_add(reply.uploaded_bytes);
    report.longest_pause = report.longest_pause.max(reply.pause);
    report.warning = report.warning.take().or_else(|| reply.warning.as_deref().map(one_line));
}

pub(super) async fn run(
    controller: &BackupController,
    plan: &BackupPlan,
    run: u64,
) -> BackupReport {
    let mut report = BackupReport::default();
    let limit = plan.spec.timeout;
    let work = async {
        let repository = BackupRepository::of(plan, &controller.agents, &controller.vault).await?;
        BackupAttempt { controller, repository, plan, run }.run(&mut report).await
    };
    match tokio::time::timeout(limit.as_duration(), work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => add_error(&mut report, &error.to_string()),
        Err(_) => add_error(&mut report, &format!("timed out after {limit}; raise --timeout")),
    }
    report
}

impl BackupAttempt<'_> {
    async fn run(&self, report: &mut BackupReport) -> Result<(), BackupRunError> {
        let spec = &self.plan.spec;
        // No job is paused for a target that does not work.
        self.repository
            .run(WorkerTask::Check { read_data: self.plan.damaged_at.is_some() }, None)
            .await?;
        let expiry = BackupExpiry::prepare(self.controller, &self.repository, self.plan, self.run);
        let (saved, node) = match spec.scope {
            BackupScope::Cluster => self.save_cluster(report).await?,
            BackupScope::Project | BackupScope::AllProjects => self.save_volumes(report).await?,
        };
        // A gateway may lose what it has accepted. Writes to a directory are synced.
        if !saved.is_empty() && matches!(spec.target, BackupTarget::S3(_)) {
            self.repository.run(WorkerTask::Verify, None).await?;
        }
        Ok(expiry.run(saved, node, report).await?)
    }

    fn new_snapshot(&self, host: &str) -> BackupSnapshot {
        let backup = self.plan.id.to_string();
        let at = self.controller.vault.consensus().state_time();
        let cluster = Some(self.controller.state().cluster_id());
        let is_guest = self.plan.expiry.is_guest;
        BackupSnapshot {
            backup,
            at,
            host: host.to_owned(),
            cluster,
            is_guest,
            ..BackupSnapshot::default()
        }
    }

    async fn save_cluster(&self, report: &mut BackupReport) -> Result<SavedSeries, BackupRunError> {
        let vault = &self.controller.vault;
        let mut snapshot = self.new_snapshot(vault.consensus().me().name.as_str());
        let state = self.controller.state();
        let keyring = vault.keyring_with(state.secrets().keys()).await?;
        let series = state.cluster_series();
        snapshot.items.push(BackupItem {
            kind: BackupItemKind::Cluster,
            project: self.plan.id.project.clone(),
            name: "cluster".to_owned(),
            series: series.clone(),
        });
        let file = vault.consensus().env().offload.run(move || {
            let mut file = Vec::new();
            orch_backup::write(&state, &mut file).map(|_| file)
        });
        let file = file.await??;
        let files = [file.into(), keyring.to_text().to_string().into()];
        add_snapshot(
            report,
            &self.repository.run(WorkerTask::SaveCluster(snapshot, files), None).await?,
        );
        Ok(([series].into(), None))
    }

    /// Returns the jobs whose command has failed.
    async fn run_commands(&self, report: &mut BackupReport) -> BTreeSet<&JobId> {
        let mut failed = BTreeSet::new();
        for (job, command) in &self.plan.spec.before {
            let requests = before::requests(&self.controller.state(), job, command);
            let run = async {
                for request in requests? {
                    before::run(&self.repository, request).await?;
                }
                Ok::<_, BeforeCommandError>(())
            };
            if let Err(why) = run.await {
                add_error(
                    report,
                    &format!("--before of {job} failed, so its volumes were not saved: {why}"),
                );
                failed.insert(job);
            }
        }
        failed
    }

    async fn save_volumes(&self, report: &mut BackupReport) -> Result<SavedSeries, BackupRunError> {
        let failed = self.run_commands(report).await;
        let mut tried = BTreeSet::new();
        let mut series = SavedSeries::default();
        // A further round saves the copies that have moved meanwhile.
        loop {
            let mut groups = consistency_groups(self.controller.state().backup_sources(self.plan));
            groups.retain(|group| {
                let before = tried.len();
                tried.extend(group.iter().map(|one| (one.volume.clone(), one.copy.clone())));
                let mut writers = group.iter().flat_map(|one| &one.writers);
                tried.len() > before && !writers.any(|(job, _)| failed.contains(job))
            });
            if groups.is_empty() {
                break;
            }
            let mut each = Vec::new();
            let mut workers = Vec::new();
            for group in groups {
                let (progress, worker) = watch::channel(WorkerProgress::default());
                workers.push(worker);
                each.push(async move { (self.save_group(&group, progress).await, group) });
            }
            let mut results = futures::stream::iter(each).buffer_unordered(GROUPS_IN_FLIGHT);
            loop {
                let next = tokio::select! {
                    biased;
                    next = results.next() => next,
                    never = self.record_progress(report, &workers) => match never {},
                };
                let Some((result, group)) = next else { break };
                let node = &group[0].copy.node;
                match result {
                    Ok(None) => {}
                    Ok(Some((reply, saved))) => {
                        add_snapshot(report, &reply);
                        series.0.extend(saved.iter().map(|one| one.backup.series.clone()));
                        series.1 = Some(node.clone());
                        self.record(report.clone(), saved).await?;
                    }
                    Err(why) => {
                        let names = Vec::from_iter(group.iter().map(BackupSource::name)).join(", ");
                        add_error(report, &format!("volume {names} on {node}: {why}"));
                    }
                }
            }
        }
        for name in &self.plan.spec.volumes {
            if !tried.iter().any(|(id, _)| id.name == *name) {
                add_error(report, &format!("volume {name} not found; see: orch volume ls"));
            }
        }
        if let Some(node) = self.controller.state().volumes().awaited().get_min() {
            return Err(BackupRunError::NotListed(node.clone()));
        }
        if series.0.is_empty()
            && report.errors.is_empty()
            && self.plan.spec.scope == BackupScope::Project
        {
            return Err(BackupRunError::NoVolumes(self.plan.id.project.clone()));
        }
        Ok(series)
    }

    /// Records the report with the bytes of the running workers, and with what one waits for.
    async fn record_progress(
        &self,
        report: &BackupReport,
        workers: &[watch::Receiver<WorkerProgress>],
    ) -> Infallible {
        let mut recorded = report.clone();
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let mut now = report.clone();
            // The channel of a worker that has ended is closed.
            for worker in workers.iter().filter(|it| it.has_changed().is_ok()) {
                let progress = worker.borrow();
                now.bytes = now.bytes.saturating_add(progress.done);
                now.warning = progress.waiting.as_deref().map(one_line).or(now.warning);
            }
            if now != recorded && self.record(now.clone(), Vec::new()).await.is_ok() {
                recorded = now;
            }
        }
    }

    async fn record(
        &self,
        report: BackupReport,
        saved: Vec<SavedCopy>,
    ) -> Result<(), BackupRunError> {
        let command = BackupAction::Report { run: self.run, report, saved, has_ended: false }
            .on(&self.plan.id);
        let proposed = self.controller.vault.consensus().propose(command.into()).await;
        proposed.map(drop).map_err(BackupRunError::Record)
    }

    /// The copy as its node has it now; none if it has moved, was removed, or is lost and unused.
    async fn inspect(
        &self,
        source: &BackupSource,
        snapshot: &BackupSnapshot,
    ) -> Result<Option<SavedCopy>, BackupRunError> {
        let BackupSource { volume, copy, project, .. } = source;
        let name = source.name();
        let state = self.controller.state();
        let record = state.volumes().get(volume).and_then(|one| one.copies.get(copy));
        let Some(record) = record else { return Ok(None) };
        // Replicas may be waiting for an unrecovered copy, although none has it yet.
        let is_unused = !record.is_unrecovered
            && state.volumes().get(volume).is_some_and(|one| one.is_unused(copy));
        if is_unused && state.lost_copies(volume).contains(copy) {
            return Ok(None);
        }
        let restore = if state.has(Rule::VolumeOperations) {
            format!("orch volume recover -p {project}")
        } else {
            format!("{} {name} --node NODE", self.plan.id.command("restore"))
        };
        if state.node(&copy.node).is_none() {
            let reset = format!("orch volume reset {name} --node {} -p {project}", copy.node);
            return Err(BackupRunError::NodeRemoved { restore, reset });
        }
        state
            .check_unfenced(&copy.node, &volume.copy(copy.number))
            .map_err(BackupRunError::Fenced)?;
        let request = VolumeRequest {
            name: name.clone(),
            process: volume.is_process,
            ..VolumeRequest::default()
        };
        let listed = list(&self.repository, &copy.node, request).await?;
        let lost = BackupRunError::CopyLost { restore, volume: name };
        let Some(found) = listed.into_iter().find(|one| one.process == volume.is_process) else {
            return if is_unused { Ok(None) } else { Err(lost) };
        };
        // As for tasks, owning a name gives no access to a volume that was made for others.
        let claim = state.ownership().get(&ClusterName::new(NameKind::Volume, &volume.name));
        if self.plan.spec.scope == BackupScope::Project
            && !volume.is_process
            && claim.is_some_and(|claim| {
                !claim.includes_existing && claim.owner.as_str() != found.owner
            })
        {
            return Err(BackupRunError::OtherOwner(project.clone()));
        }
        let identity = found_volume(found, project.clone()).identity;
        if record.is_replaced_by(&identity) {
            return if is_unused { Ok(None) } else { Err(lost) };
        }
        let known = state.volumes().get(volume).and_then(|one| one.series_to_save(copy));
        let known = known.as_deref().or(identity.id());
        let backup = CopyBackup {
            backup: self.plan.id.clone(),
            series: known.map_or_else(|| format!("{:016x}", crate::clock::random()), str::to_owned),
            at: snapshot.at,
            is_restored: false,
        };
        Ok(Some(SavedCopy { volume: volume.clone(), copy: copy.clone(), identity, backup }))
    }

    async fn save_group(
        &self,
        group: &[BackupSource],
        progress: watch::Sender<WorkerProgress>,
    ) -> Result<Option<(WorkerReply, Vec<SavedCopy>)>, BackupRunError> {
        let node = &group[0].copy.node;
        let mut snapshot = self.new_snapshot(node.as_str());
        let mut saved = Vec::new();
        for source in group {
            let Some(one) = self.inspect(source, &snapshot).await? else { continue };
            let kind = if source.volume.is_process {
                BackupItemKind::ProcessVolume
            } else {
                BackupItemKind::Volume
            };
            // A copy without a replica has no writers, so it is alone in its group.
            let state = self.controller.state();
            let volume = state.volumes().get(&source.volume);
            snapshot.is_unused =
                source.writers.is_empty() && volume.is_some_and(|it| it.is_unused(&source.copy));
            let project = source.project.clone();
            let series = one.backup.series.clone();
            snapshot.items.push(BackupItem { kind, project, name: source.name(), series });
            saved.push(one);
        }
        if saved.is_empty() {
            return Ok(None);
        }
        let identities = saved.iter().map(|one| one.identity.clone()).collect();
        let step = VolumeStep::Save { identities, max_pause: self.plan.spec.max_pause };
        let task = WorkerTask::SaveVolumes(snapshot, Vec::new());
        let reply = self.repository.run_reporting(task, Some((node, step)), progress).await?;
        Ok(Some((reply, saved)))
    }
}
