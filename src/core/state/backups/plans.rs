//! The table of backups with their runs, and its command.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::limits::{BACKUP_RETRIES_MAX, BACKUP_RUNS_KEPT, PROJECT_BACKUPS_MAX};
use crate::model::access::KeyId;
use crate::model::backups::{
    BackupEvent, BackupId, BackupPlan, BackupReport, BackupRun, BackupScope, BackupSpec,
    ExpiryGuard, SnapshotCensus, VolumeLoss, is_mount_name,
};
use crate::model::name::{BackupName, ProjectName};
use crate::model::time::{TimeShift, Timestamp};
use crate::model::values::raw_bytes::RawBytes;
use crate::model::values::work;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::machine::rejected::format_list;
use crate::state::machine::table::{Change, Table};
use crate::state::snapshots::restore_pause::PausedObject;
use crate::state::{ApplyContext, Command, Event, Rejected, RejectedCode, Reply, State};
use crate::volumes::SavedCopy;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupChange {
    pub id: BackupId,
    pub action: BackupAction,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupAction {
    /// With another target or other volumes, earlier runs no longer count; with `start`, one begins.
    Put {
        spec: Box<BackupSpec>,
        sealed: RawBytes,
        start: bool,
    },
    Remove,
    /// An operator begins a run, which also ends a pause.
    Run,
    /// The schedule begins a run, if `after` is still the last one.
    Due {
        after: Option<u64>,
        retry: u32,
    },
    Cancel,
    /// A restore has found damaged data, which new snapshots would refer to.
    Damaged,
    Report {
        run: u64,
        report: BackupReport,
        saved: Vec<SavedCopy>,
        has_ended: bool,
    },
    /// Replaces the first ciphertext with the second.
    Reseal(RawBytes, RawBytes),
    /// A run has compared the snapshots in the repository.
    Compared {
        run: u64,
        open: Vec<VolumeLoss>,
        repaired: Vec<VolumeLoss>,
    },
    /// Like `Run`, after it has accepted the losses of the volume with this name.
    AcceptLoss(String),
    /// Records that an author has lost its access, if that is so, and ends the run.
    Suspend,
    /// Like `Run`, after it has accepted the retention and the missing snapshots, and taken the
    /// repository over.
    AcceptExpiry,
    /// The snapshots were counted, in or after the last run.
    Counted {
        run: u64,
        census: SnapshotCensus,
    },
    /// A run has written the snapshot with this short ID.
    Wrote {
        run: u64,
        snapshot: String,
    },
    /// An operator is about to remove the snapshot with this short ID and time.
    Uncount(String, Timestamp),
}

impl BackupAction {
    pub fn on(self, id: &BackupId) -> Command {
        Command::ChangeBackup(Box::new(BackupChange { id: id.clone(), action: self }))
    }

    /// Whether it asks for a run of a backup that exists.
    pub(crate) fn starts_run(&self) -> bool {
        matches!(self, Self::Run | Self::Due { .. } | Self::AcceptLoss(_) | Self::AcceptExpiry)
    }
}

impl Change for BackupChange {
    fn name(&self) -> &'static str {
        "change_backup"
    }

    fn base_work(&self, state: &State) -> u64 {
        let saved = match &self.action {
            BackupAction::Report { saved, .. } => &saved[..],
            _ => &[],
        };
        let copies = saved.iter().filter_map(|one| state.volumes.get(&one.volume));
        let copies: usize = copies.map(|volume| volume.copies.len() + volume.users.len()).sum();
        let plan = state.backup_plans.get(&self.id).map_or(0, work::of);
        work::of(self) + plan + cost::ALLOCATION + copies as u64 * cost::LOOKUP
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        let id = &self.id;
        let known = context.state.backup_plans.get(id).map(|plan| (**plan).clone());
        let mut plan = match &self.action {
            BackupAction::Put { spec, sealed, start } => {
                context.put_backup(id, known, (spec, sealed), *start)?
            }
            _ => known.ok_or_else(|| Rejected::not_found("backup", id))?,
        };
        // A put may be the takeover. If it is not, the leader ends its run without an attempt.
        if self.action.starts_run() {
            context.state.check_not_suspended(&plan, context.stamp.at)?;
        }
        let running = plan.running().map(|run| run.id);
        let last = plan.runs.first().map(|run| run.id);
        let conflict =
            |why| Err(Rejected::new(RejectedCode::Conflict, format!("backup {id} {why}")));
        match &self.action {
            BackupAction::Remove => {
                context.state.backup_plans.remove(id);
                context.state.restore_pause.forget(&PausedObject::Backup(id.clone()));
                context.emit_backup(id, BackupEvent::Removed, "");
                return Ok(Reply::Done);
            }
            BackupAction::Run | BackupAction::AcceptLoss(_) | BackupAction::AcceptExpiry
                if running.is_some() =>
            {
                return conflict("is running; wait for it");
            }
            BackupAction::Run => context.start_backup(&mut plan, 0),
            BackupAction::AcceptExpiry => {
                context.start_backup(&mut plan, 0);
                plan.expiry = ExpiryGuard::accepted(context.stamp.at, context.stamp.index);
                plan.losses.census.accept_missing();
            }
            BackupAction::AcceptLoss(volume) => {
                let accepted =
                    Vec::from_iter(plan.losses.open.extract_if(.., |loss| loss.volume == *volume));
                if accepted.is_empty() {
                    let status = id.command("status");
                    let why = format!(
                        "backup {id} has found no loss of volume {volume:?}; see: {status}"
                    );
                    return Err(Rejected::new(RejectedCode::Conflict, why));
                }
                accepted.iter().for_each(|loss| plan.losses.accept(loss));
                context.start_backup(&mut plan, 0);
            }
            BackupAction::Compared { run, open, repaired } if running == Some(*run) => {
                repaired.iter().for_each(|loss| plan.losses.accept(loss));
                plan.losses.open.clone_from(open);
            }
            BackupAction::Counted { run, census } if last == Some(*run) => {
                plan.losses.census = census.clone();
            }
            BackupAction::Wrote { run, snapshot } if last == Some(*run) => {
                plan.losses.census.add(snapshot, context.stamp.at);
            }
            BackupAction::Uncount(snapshot, at) => plan.losses.census.release(snapshot, *at),
            BackupAction::Due { after, retry } => {
                if !plan.is_paused && running.is_none() && last == *after {
                    context.start_backup(&mut plan, *retry);
                }
            }
            BackupAction::Cancel if running.is_none() => return conflict("is not running"),
            BackupAction::Cancel => {
                plan.runs[0].report.errors.insert(0, "cancelled".to_owned());
                plan.runs[0].retry = BACKUP_RETRIES_MAX;
                context.end_backup(&mut plan);
            }
            BackupAction::Report { run, report, saved, has_ended } if running == Some(*run) => {
                for one in saved {
                    if is_mount_name(&one.volume.name) {
                        plan.mounts.insert(one.backup.series.clone(), one.backup.clone());
                    } else {
                        context.state.volumes.record_backup(one);
                    }
                }
                plan.runs[0].report = report.clone();
                if *has_ended {
                    context.end_backup(&mut plan);
                }
            }
            BackupAction::Suspend => {
                if context.record_suspension(&plan) && running.is_some() {
                    plan.runs[0].report.errors.insert(0, "suspended".to_owned());
                    context.end_backup(&mut plan);
                }
            }
            BackupAction::Damaged => plan.damaged_at = Some(context.stamp.index),
            BackupAction::Reseal(from, to) if plan.sealed == *from => plan.sealed = to.clone(),
            BackupAction::Put { .. }
            | BackupAction::Report { .. }
            | BackupAction::Reseal(..)
            | BackupAction::Counted { .. }
            | BackupAction::Wrote { .. }
            | BackupAction::Compared { .. } => {}
        }
        let run = plan.running().map(|run| run.id).filter(|run| *run == context.stamp.index);
        context.state.backup_plans.put_row(Arc::new(plan));
        Ok(Reply::Backup { run })
    }
}

impl ApplyContext<'_> {
    /// Gives each backup the guard that earlier formats could not store.
    pub(crate) fn begin_guarded_expiry(&mut self) {
        let is_guest = self.state.is_restored_from_other();
        self.work.add_each(self.state.backup_plans.all().count(), cost::ROW);
        self.state.backup_plans.change_each(&|plan| {
            plan.expiry.is_guest = is_guest;
            plan.expiry.began_at = Some(plan.created_at);
        });
    }

    fn emit_backup(&mut self, id: &BackupId, change: BackupEvent, message: &str) {
        self.emit(Event::BackupChanged { backup: id.clone(), change, message: message.to_owned() });
    }

    fn put_backup(
        &mut self,
        id: &BackupId,
        known: Option<BackupPlan>,
        (spec, sealed): (&BackupSpec, &RawBytes),
        start: bool,
    ) -> Result<BackupPlan, Rejected> {
        self.state.check_backup(id, spec)?;
        self.state.ensure_project(&id.project, self.stamp.at);
        self.emit_backup(id, BackupEvent::Written, "");
        let expiry = if self.state.has(Rule::GuardedExpiry) {
            ExpiryGuard::after_put(known.as_ref(), spec, start, self.stamp.index)
        } else {
            ExpiryGuard::default()
        };
        let spec = spec.clone();
        let sealed = sealed.clone();
        let damaged_at = known.as_ref().and_then(|known| known.damaged_at);
        let losses = known.as_ref().filter(|known| known.spec.target.is_same(&spec.target));
        let losses = losses.map(|known| known.losses.clone()).unwrap_or_default();
        let is_same =
            |it: &BackupSpec| it.target.is_same(&spec.target) && it.volumes == spec.volumes;
        if let Some(known) = known.filter(|known| is_same(&known.spec)) {
            return Ok(BackupPlan { spec, sealed, expiry, ..known });
        }
        let mut plan = BackupPlan {
            id: id.clone(),
            spec,
            sealed,
            created_at: self.stamp.at,
            is_paused: !start,
            damaged_at,
            runs: Vec::new(),
            last_success: None,
            losses,
            expiry,
            mounts: Default::default(),
        };
        if start {
            self.start_backup(&mut plan, 0);
        }
        Ok(plan)
    }

    fn start_backup(&mut self, plan: &mut BackupPlan, retry: u32) {
        let id = self.stamp.index;
        let started_at = self.stamp.at;
        let report = BackupReport::default();
        plan.runs.insert(0, BackupRun { id, retry, started_at, ended_at: None, report });
        plan.runs.truncate(BACKUP_RUNS_KEPT);
        // It may have been paused below format 5.
        if plan.is_paused && self.state.has(Rule::GuardedExpiry) {
            plan.expiry = ExpiryGuard::of_guest();
            // Snapshots have expired since the state was saved.
            plan.losses.census = SnapshotCensus::default();
        }
        plan.is_paused = false;
        self.emit_backup(&plan.id, BackupEvent::Started, "");
    }

    fn end_backup(&mut self, plan: &mut BackupPlan) {
        let Some(run) = plan.runs.first_mut() else { return };
        run.ended_at = Some(self.stamp.at);
        plan.expiry.record(run);
        if let Some(removed) = run.report.expiry.as_ref().and_then(|found| found.removed) {
            self.emit_backup(&plan.id, BackupEvent::Expired, &removed.to_string());
        }
        if let Some(error) = run.report.errors.first() {
            // The event is its project's, and the error may be about another.
            let error = if plan.spec.scope == BackupScope::Project { error } else { "" };
            return self.emit_backup(&plan.id, BackupEvent::Failed, error);
        }
        plan.damaged_at = plan.damaged_at.filter(|index| *index >= run.id);
        let mut started_at = run.started_at;
        // A retry has skipped the volumes that earlier attempts have saved.
        if self.state.has(Rule::BackupParts) && plan.spec.scope != BackupScope::Cluster {
            started_at = plan.first_attempt().map_or(started_at, |first| first.started_at);
        }
        // No job has the others any more, or they are excluded.
        plan.mounts.retain(|_, last| last.at >= started_at);
        plan.last_success = Some((started_at, self.stamp.at.since(started_at)));
        if plan.spec.scope == BackupScope::Cluster {
            self.record_backup();
        }
        self.emit_backup(&plan.id, BackupEvent::Succeeded, "");
    }
}

#[derive(Debug, Clone, Default)]
pub struct BackupPlanTable(OrdMap<ProjectName, OrdMap<BackupName, Arc<BackupPlan>>>);

impl BackupPlanTable {
    pub fn get(&self, id: &BackupId) -> Option<&Arc<BackupPlan>> {
        self.0.get(&id.project)?.get(&id.name)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<BackupPlan>> {
        self.0.values().flat_map(OrdMap::values)
    }

    fn of(&self, project: &ProjectName) -> impl Iterator<Item = &BackupName> {
        self.0.get(project).into_iter().flat_map(OrdMap::keys)
    }

    fn remove(&mut self, id: &BackupId) {
        self.0.entry(id.project.clone()).or_default().remove(&id.name);
    }

    fn change_each(&mut self, change: &dyn Fn(&mut BackupPlan)) {
        for mut plan in self.clone().rows() {
            change(Arc::make_mut(&mut plan));
            self.put_row(plan);
        }
    }
}

impl Table for BackupPlanTable {
    type Row = Arc<BackupPlan>;

    fn rows(&self) -> impl Iterator<Item = Self::Row> {
        self.all().cloned()
    }

    fn put_row(&mut self, plan: Self::Row) {
        self.0.entry(plan.id.project.clone()).or_default().insert(plan.id.name.clone(), plan);
    }

    fn shift_times(&mut self, by: &TimeShift) {
        self.change_each(&|plan| {
            let runs = plan.runs.iter_mut();
            let runs = runs.flat_map(|run| run.ended_at.iter_mut().chain([&mut run.started_at]));
            let last = plan.last_success.as_mut().map(|(at, _)| at);
            runs.chain(last).chain([&mut plan.created_at]).for_each(|at| *at = by.apply(*at));
            // Snapshots keep their times, so a later time would also accept later losses.
            let checked = plan.losses.open.iter_mut().map(|loss| &mut loss.checked_at);
            let checked = checked.chain(&mut plan.expiry.taken_over_at);
            for at in plan.losses.accepted.values_mut().chain(checked) {
                *at = by.apply(*at).min(*at);
            }
        });
    }

    fn needed_keys(&self) -> Vec<KeyId> {
        self.all().map(|plan| plan.sealed_by()).collect()
    }

    /// Current backups stay. Others are paused, so that a trial does not write to their targets.
    fn merge_current(&mut self, now: &State, _: bool) {
        self.change_each(&|plan| {
            plan.is_paused = true;
            if now.has(Rule::GuardedExpiry) {
                plan.expiry = ExpiryGuard::of_guest();
            }
            plan.runs.retain(|run| run.ended_at.is_some());
        });
        now.backup_plans.rows().for_each(|plan| self.put_row(plan));
    }

    fn project_contents(&self, project: &ProjectName) -> Option<String> {
        format_list(("backup", "backups"), self.of(project))
    }

    fn remove_project(&mut self, project: &ProjectName) {
        self.0.remove(project);
    }
}

impl State {
    pub fn backup_plans(&self) -> &BackupPlanTable {
        &self.backup_plans
    }

    /// Whether a backup can be put; also asked before its repository is created.
    pub fn check_backup(&self, id: &BackupId, spec: &BackupSpec) -> Result<(), Rejected> {
        let project = &id.project;
        let known = self.backup_plans.get(id);
        self.check_writable(project)?;
        if known.is_none() && self.backup_plans.of(project).count() >= PROJECT_BACKUPS_MAX {
            let message = format!("project {project} has {PROJECT_BACKUPS_MAX} backups, the limit");
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        if known.is_some_and(|known| known.spec.scope != spec.scope) {
            let message = format!("backup {id} saves something else; use another name");
            return Err(Rejected::new(RejectedCode::Conflict, message));
        }
        Ok(())
    }
}
