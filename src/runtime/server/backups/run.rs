//! One run of a backup. A job that fails or hangs does not keep the `volumes` of others from being
//! saved.

mod mounts;
mod queue;
mod volumes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::expiry::{BackupExpiry, BackupExpiryError};
use super::{BackupController, BackupRepository, BackupRepositoryError};
use crate::AgentCallError;
use crate::consensus::ProposeError;
use crate::limits::{BACKUP_ERRORS_KEPT, BACKUP_TEXT_BYTES_MAX};
use crate::model::backups::{
    BackupItem, BackupItemKind, BackupPlan, BackupReport, BackupScope, BackupSnapshot,
    BackupTarget, ChangedFiles, CopyBackup, VolumeException, unsaved_text,
};
use crate::model::name::{NodeName, ProjectName};
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::time::Millis;
use crate::model::volumes::stamp::FoundStamp;
use crate::rpc::backup::{VolumeStep, WorkerProgress, WorkerReply, WorkerTask};
use crate::rpc::v1::VolumeRequest;
use crate::secrets::vault::VaultError;
use crate::state::Rejected;
use crate::state::backups::{BackupAction, BackupSource};
use crate::state::volumes::{ListedMark, SavedCopy, VolumeCopy};
use crate::volumes::{found_volume, list};

/// The time after the deadline in which the snapshots of the saved volumes can still expire.
const EXPIRY_GRACE: Duration = Duration::from_secs(900);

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
    /// With the command that changes the backup.
    #[error("all its volumes are excluded; remove the backup, or: {0} --include-volume NAME")]
    AllExcluded(String),
    /// `restore` is the command that brings the volume back.
    #[error("its node was removed; restore it: {restore}; or give it up: {reset}")]
    NodeRemoved { restore: String, reset: String },
    #[error(
        "missing or replaced; if a disk of it is not mounted, mount that; see: orch volume status \
         {volume}; only if its data is gone, restore it: {restore}"
    )]
    CopyLost { restore: String, volume: String },
    #[error("it was not made for project {0}; see: orch project claim --help")]
    OtherOwner(ProjectName),
    #[error("can't record its progress: {0}")]
    Record(ProposeError),
    #[error(transparent)]
    Expiry(#[from] BackupExpiryError),
    #[error("timed out after {limit} waiting for {unfinished}; check that, or raise --timeout")]
    Timeout { limit: Millis, unfinished: String },
    /// An error that has the remedy for one volume.
    #[error("{0}")]
    WithRemedy(String),
}

struct BackupAttempt<'a> {
    controller: &'a BackupController,
    repository: BackupRepository<'a>,
    plan: &'a BackupPlan,
    run: u64,
    /// When all that has not been saved fails.
    deadline: Instant,
    /// That of the worker on this server.
    progress: watch::Sender<WorkerProgress>,
}

/// A snapshot that a worker has written.
struct SavedGroup {
    reply: WorkerReply,
    copies: Vec<SavedCopy>,
}

/// What the expiry needs to know of a run.
#[derive(Default)]
struct SavedSeries {
    /// The series that expire as usual: it or an earlier attempt has saved them.
    saved: BTreeSet<String>,
    /// A node that has reached the repository.
    node: Option<NodeName>,
    /// The IDs of the new snapshots.
    ids: BTreeSet<String>,
}

/// Adds the error of S3 that a worker is retrying.
fn with_cause(unfinished: &str, progress: &WorkerProgress) -> String {
    match &progress.waiting {
        Some(why) => format!("{unfinished} ({why})"),
        None => unfinished.to_owned(),
    }
}

pub(super) fn one_line(text: &str) -> String {
    text[..text.floor_char_boundary(BACKUP_TEXT_BYTES_MAX)].replace(char::is_control, " ")
}

fn add_error(report: &mut BackupReport, error: &str) {
    tracing::warn!(error, "a backup has failed");
    let error = one_line(error);
    if !report.errors.contains(&error) {
        report.errors.push(error);
    }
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
    let deadline = Instant::now() + limit.as_duration();
    let (progress, worker) = watch::channel(WorkerProgress::default());
    let work = async {
        let repository = BackupRepository::of(plan, &controller.agents, &controller.vault).await?;
        BackupAttempt { controller, repository, plan, run, deadline, progress }
            .run(&mut report)
            .await
    };
    match timeout_at(deadline + EXPIRY_GRACE, work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => add_error(&mut report, &error.to_string()),
        Err(_) => {
            let unfinished = "the check of new snapshots, or the removal of old ones";
            let unfinished = with_cause(unfinished, &worker.borrow());
            add_error(&mut report, &BackupRunError::Timeout { limit, unfinished }.to_string());
        }
    }
    report
}

impl BackupAttempt<'_> {
    async fn run(&self, report: &mut BackupReport) -> Result<(), BackupRunError> {
        let spec = &self.plan.spec;
        // No job is paused for a target that does not work.
        let check = WorkerTask::Check { read_data: self.plan.damaged_at.is_some() };
        let checked = timeout_at(self.deadline, self.run_here(check)).await;
        checked.map_err(|_| self.timed_out("the check of the target"))??;
        let expiry = BackupExpiry::prepare(self.controller, &self.repository, self.plan, self.run);
        let SavedSeries { saved, node, ids } = match spec.scope {
            BackupScope::Cluster => {
                let saved = timeout_at(self.deadline, self.save_cluster(report)).await;
                saved.map_err(|_| self.timed_out("the cluster's snapshot"))??
            }
            BackupScope::Project | BackupScope::AllProjects => self.save_volumes(report).await?,
        };
        Ok(expiry.run(saved, node, ids, report).await?)
    }

    async fn run_here(&self, task: WorkerTask) -> Result<WorkerReply, BackupRepositoryError> {
        let reply = self.repository.run_reporting(task, None, self.progress.clone()).await;
        self.progress.send_replace(WorkerProgress::default());
        reply
    }

    /// A gateway for S3 may lose what it has accepted. Writes to a directory are synced.
    fn needs_verification(&self) -> bool {
        matches!(self.plan.spec.target, BackupTarget::S3(_))
    }

    /// Has to succeed before new snapshots count as saved.
    async fn verify(&self) -> Result<(), BackupRunError> {
        if self.needs_verification() {
            self.run_here(WorkerTask::Verify).await?;
        }
        Ok(())
    }

    fn new_snapshot(&self, host: &str) -> BackupSnapshot {
        let backup = self.plan.id.to_string();
        let at = self.controller.vault.consensus().state_time();
        let state = self.controller.state();
        let cluster = Some(state.cluster_id());
        // The backup may have been taken over during the run.
        let plan = state.backup_plans().get(&self.plan.id).map_or(self.plan, |plan| &**plan);
        let is_guest = plan.expiry.is_guest;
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
            stamp: None,
        });
        let file = vault.consensus().env().offload.run(move || {
            let mut file = Vec::new();
            orch_backup::write(&state, &mut file).map(|_| file)
        });
        let file = file.await??;
        let files = [file.into(), keyring.to_text().to_string().into()];
        let reply = self.run_here(WorkerTask::SaveCluster(snapshot, files)).await?;
        self.count_written(&reply).await?;
        self.verify().await?;
        add_snapshot(report, &reply);
        let ids = reply.snapshots.into_iter().map(|one| one.id).collect();
        Ok(SavedSeries { saved: [series].into(), node: None, ids })
    }

    fn timed_out(&self, unfinished: &str) -> BackupRunError {
        let unfinished = with_cause(unfinished, &self.progress.borrow());
        BackupRunError::Timeout { limit: self.plan.spec.timeout, unfinished }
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

    /// Adds new snapshots to the census at once, since this run may never list them.
    async fn count_written(&self, reply: &WorkerReply) -> Result<(), BackupRunError> {
        for one in &reply.snapshots {
            let action = BackupAction::Wrote { run: self.run, snapshot: one.short_id().to_owned() };
            let command = action.on(&self.plan.id);
            let proposed = self.controller.vault.consensus().propose(command.into()).await;
            proposed.map_err(BackupRunError::Record)?;
        }
        Ok(())
    }

    /// The copy as its node has it now; none if it has moved, was removed, or is lost and unused.
    async fn inspect(
        &self,
        source: &BackupSource,
        snapshot: &BackupSnapshot,
    ) -> Result<Option<SavedCopy>, BackupRunError> {
        if source.is_mount() {
            return self.inspect_mount(source, snapshot).await;
        }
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
        let restore = format!("orch volume recover -p {project}");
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
        let lost = BackupRunError::CopyLost { restore, volume: name.clone() };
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
        // The record learns of an older data directory only at the node's next listing.
        let marks = found.marks.as_ref();
        let mark = marks.and_then(|marks| state.compare_marks(volume, copy, &marks.times));
        let stamp = found.found_stamp();
        let lacks_writes = record.is_lacking_in(stamp.as_ref());
        if let Some((own, last)) =
            stamp.as_ref().and_then(FoundStamp::stamp).zip(record.recorded_stamp())
            && lacks_writes
            && !is_unused
        {
            return Err(BackupRunError::WithRemedy(unsaved_text(&name, own, last)));
        }
        let identity = found_volume(found, project.clone()).identity;
        if lacks_writes || record.is_replaced_by(&identity) || mark == Some(ListedMark::RolledBack)
        {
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
    ) -> Result<Option<SavedGroup>, BackupRunError> {
        let Some(node) = group.first().map(|one| &one.copy.node) else { return Ok(None) };
        let mut snapshot = self.new_snapshot(node.as_str());
        let mut saved = Vec::new();
        let mut stamps = BTreeMap::new();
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
            let record = volume.and_then(|it| it.copies.get(&source.copy));
            let expected = record.and_then(VolumeCopy::stamp_record);
            stamps.extend(expected.map(|record| (source.name(), record.clone())));
            let mounts = state.stamped_mounts_on(node);
            let own = mounts.filter(|(name, it)| {
                name.trim_end_matches('/') == source.volume.name && !it.stamp.is_first()
            });
            stamps.extend(own.map(|(name, it)| (name.to_owned(), it.stamp.clone())));
            let stamp = record.and_then(VolumeCopy::recorded_stamp).cloned().map(Box::new);
            snapshot.items.push(BackupItem { kind, project, name: source.name(), series, stamp });
            saved.push(one);
        }
        if saved.is_empty() {
            return Ok(None);
        }
        let identities = saved.iter().map(|one| one.identity.clone()).collect();
        let spec = &self.plan.spec;
        let is_live = spec.has_exception(&group[0].volume.name, VolumeException::Live);
        let max_pause = if is_live { None } else { spec.max_pause };
        snapshot.may_be_torn = max_pause.is_none();
        let step = VolumeStep::Save { identities, max_pause, stamps };
        let task = WorkerTask::SaveVolumes(snapshot, Vec::new());
        let mut reply = self.repository.run_reporting(task, Some((node, step)), progress).await?;
        self.count_written(&reply).await?;
        if max_pause.is_none() && reply.changed.is_none() {
            let unknown = saved.iter().map(|one| ChangedFiles {
                volume: one.volume.copy_name(one.copy.number),
                node: node.to_string(),
                ..ChangedFiles::default()
            });
            reply.changed = Some(unknown.collect());
        }
        Ok(Some(SavedGroup { reply, copies: saved }))
    }
}
