//! Runs the commands and saves the volumes of a run, in the order of its `queue`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::queue::{SaveQueue, writers_of};
use super::{
    BackupAttempt, BackupRunError, SavedGroup, SavedSeries, add_error, add_snapshot, one_line,
    with_cause,
};
use crate::backups::before::{self, BeforeCommandError};
use crate::limits::BACKUP_CHANGES_KEPT;
use crate::model::backups::{BackupReport, BackupScope};
use crate::model::name::JobId;
use crate::model::reason::search;
use crate::rpc::backup::WorkerProgress;
use crate::rpc::v1::VolumeRequest;
use crate::state::backups::BackupSource;
use crate::volumes::list;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time between verifications while groups are being saved, since each lists all packs.
const VERIFY_INTERVAL: Duration = Duration::from_secs(60);
/// Commands and groups that a message names.
const UNFINISHED_SHOWN: usize = 8;
/// The length of a changed file's path that is kept.
const PATH_BYTES: usize = 200;

enum EndedWork {
    Command(JobId, Result<(), BeforeCommandError>),
    /// With the errors for what was not saved of it.
    Group(u64, Option<Box<SavedGroup>>, Vec<String>),
    /// With the number of unverified groups that there were at its start.
    Verification(usize, Result<(), BackupRunError>),
}

fn enumerate(mut all: Vec<String>) -> String {
    if all.len() > UNFINISHED_SHOWN {
        let more = all.split_off(UNFINISHED_SHOWN).len();
        all.push(format!("{more} more"));
    }
    all.join(" and ")
}

/// The report with the bytes of the running workers, and with what the run waits for.
fn with_progress(
    report: &BackupReport,
    queue: &SaveQueue,
    workers: &[watch::Receiver<WorkerProgress>],
    unverified: &[SavedGroup],
) -> BackupReport {
    let mut now = report.clone();
    for snapshot in unverified.iter().flat_map(|group| &group.reply.snapshots) {
        now.bytes = now.bytes.saturating_add(snapshot.bytes);
    }
    let commands = queue.running_commands();
    if !commands.is_empty() {
        now.warning = Some(one_line(&format!("waiting for {}", enumerate(commands))));
    }
    for worker in workers {
        let progress = worker.borrow();
        now.bytes = now.bytes.saturating_add(progress.done);
        now.warning = progress.waiting.as_deref().map(one_line).or(now.warning);
    }
    now
}

impl BackupAttempt<'_> {
    pub(super) async fn save_volumes(
        &self,
        report: &mut BackupReport,
    ) -> Result<SavedSeries, BackupRunError> {
        let spec = &self.plan.spec;
        let consensus = self.controller.vault.consensus();
        let mut series = SavedSeries::default();
        let mut queue = SaveQueue::default();
        let mut work = FuturesUnordered::<BoxFuture<'_, EndedWork>>::new();
        let mut workers = Vec::new();
        let mut unverified = Vec::<SavedGroup>::new();
        let mut is_verifying = false;
        let mut verify_at = Instant::now() + VERIFY_INTERVAL;
        let mut recorded = report.clone();
        let mut progress_at = Instant::now() + PROGRESS_INTERVAL;
        let mut due = spec.schedule.next(consensus.state_time());
        loop {
            // This also finds the copies that have moved meanwhile.
            if queue.is_idle() {
                self.fill(&mut queue, &mut series);
            }
            while let Some(job) = queue.start_command() {
                work.push(Box::pin(async move {
                    let state = self.controller.state();
                    let requests = before::requests(&state, self.plan, &job);
                    drop(state);
                    let result = match requests {
                        Ok(all) => before::run(&self.repository, all, spec.before_timeout).await,
                        Err(error) => Err(error),
                    };
                    EndedWork::Command(job, result)
                }));
            }
            while let Some((id, group)) = queue.start_group() {
                let (progress, worker) = watch::channel(WorkerProgress::default());
                workers.push(worker);
                work.push(Box::pin(async move {
                    let (saved, errors) = self.save_parts(&group, progress).await;
                    EndedWork::Group(id, saved.map(Box::new), errors)
                }));
            }
            let is_due = queue.is_idle() || verify_at <= Instant::now();
            if is_due && !is_verifying && !unverified.is_empty() {
                is_verifying = true;
                let count = unverified.len();
                work.push(Box::pin(
                    async move { EndedWork::Verification(count, self.verify().await) },
                ));
            }
            match timeout_at(progress_at.min(self.deadline), work.next()).await {
                Ok(None) => break,
                Ok(Some(EndedWork::Command(job, result))) => {
                    queue.end_command(&job, result.is_ok());
                    if let Err(why) = result {
                        let skipped = self.describe_skipped(&job);
                        add_error(
                            report,
                            &format!("--before of {job} failed, so {skipped}: {why}"),
                        );
                    }
                }
                Ok(Some(EndedWork::Group(id, saved, errors))) => {
                    queue.end_group(id);
                    errors.iter().for_each(|error| add_error(report, error));
                    match saved {
                        None => {}
                        Some(saved) if self.needs_verification() => unverified.push(*saved),
                        Some(saved) => self.add_saved(report, &mut series, *saved).await?,
                    }
                }
                Ok(Some(EndedWork::Verification(count, result))) => {
                    // Further snapshots would refer to the lost data too.
                    result?;
                    is_verifying = false;
                    verify_at = Instant::now() + VERIFY_INTERVAL;
                    let later = unverified.split_off(count);
                    for saved in std::mem::replace(&mut unverified, later) {
                        self.add_saved(report, &mut series, saved).await?;
                    }
                }
                Err(_) if progress_at >= self.deadline => {
                    let unfinished = queue.unfinished();
                    if !unfinished.is_empty() {
                        let running = workers.iter().filter(|it| it.has_changed().is_ok());
                        let mut all = running.map(|it| WorkerProgress::clone(&it.borrow()));
                        let waiting = all.find(|it| it.waiting.is_some()).unwrap_or_default();
                        let unfinished = with_cause(&enumerate(unfinished), &waiting);
                        add_error(report, &self.timed_out(&unfinished).to_string());
                    }
                    break;
                }
                Err(_) => {
                    // The channel of a worker that has ended is closed.
                    workers.retain(|it| it.has_changed().is_ok());
                    let shown = with_progress(report, &queue, &workers, &unverified);
                    if shown != recorded && self.record(shown.clone(), Vec::new()).await.is_ok() {
                        recorded = shown;
                    }
                    progress_at = Instant::now() + PROGRESS_INTERVAL;
                    // No other run can begin meanwhile. Just before the deadline, the next one will.
                    let now = consensus.state_time();
                    let has_time =
                        Instant::now() + spec.timeout.as_duration() / 100 < self.deadline;
                    if has_time && due.is_some_and(|at| at <= now) {
                        due = spec.schedule.next(now);
                        queue.repeat();
                        self.fill(&mut queue, &mut series);
                    }
                }
            }
        }
        drop(work);
        if !unverified.is_empty() {
            self.verify().await?;
        }
        for saved in unverified {
            self.add_saved(report, &mut series, saved).await?;
        }
        self.check_complete(report, &series);
        Ok(series)
    }

    /// Adds the commands and the groups that the queue lacks, except those that a retry can skip.
    fn fill(&self, queue: &mut SaveQueue, series: &mut SavedSeries) {
        let state = self.controller.state();
        let now = self.controller.vault.consensus().state_time();
        let before = &self.plan.spec.before;
        // The command of a job without a saved volume may write a dump through another job.
        let writers = writers_of(&state.included_sources(self.plan));
        let general = Vec::from_iter(before.keys().filter(|job| !writers.contains(*job)));
        general.iter().for_each(|job| queue.add_command(job));
        // An attempt that has not reached its expiry may have found that the target has lost data.
        let mut attempts = self.plan.runs.iter().skip(1).take(self.retry());
        let may_skip = attempts.all(|run| run.report.expiry.is_some());
        let mut groups = state.backup_groups(self.plan);
        queue.retain_new(&mut groups);
        for group in groups {
            let mut commands = BTreeSet::new();
            for job in &general {
                if group.iter().any(|one| one.project == job.project) {
                    commands.insert((*job).clone());
                }
            }
            let last = group.iter().filter_map(|one| one.record.backup.as_deref());
            let done = Vec::from_iter(last.filter(|last| self.plan.can_skip(last, now)));
            if done.len() == group.len() && commands.is_empty() && may_skip {
                series.saved.extend(done.iter().map(|last| last.series.clone()));
                continue;
            }
            commands.extend(writers_of(&group).into_iter().filter(|job| before.contains_key(job)));
            queue.add_group(group, commands);
        }
    }

    /// What the failure of a job's command means.
    fn describe_skipped(&self, job: &JobId) -> String {
        if writers_of(&self.controller.state().included_sources(self.plan)).contains(job) {
            return "its volumes were not saved".to_owned();
        }
        format!("the volumes of project {}, which may get its dump, were not saved", job.project)
    }

    /// The number of attempts before this one.
    fn retry(&self) -> usize {
        self.plan.running().map_or(0, |run| run.retry as usize)
    }

    /// Counts a group as saved, and records that.
    async fn add_saved(
        &self,
        report: &mut BackupReport,
        series: &mut SavedSeries,
        group: SavedGroup,
    ) -> Result<(), BackupRunError> {
        let SavedGroup { mut reply, copies: saved } = group;
        series.node = saved.first().map(|one| one.copy.node.clone());
        series.ids.extend(reply.snapshots.iter().map(|one| one.id.clone()));
        // A copy that is saved again counts once.
        if saved.iter().all(|one| series.saved.contains(&one.backup.series)) {
            reply.snapshots.clear();
        }
        series.saved.extend(saved.iter().map(|one| one.backup.series.clone()));
        add_snapshot(report, &reply);
        for mut changed in reply.changed.unwrap_or_default() {
            changed.paths.truncate(BACKUP_CHANGES_KEPT);
            for path in &mut changed.paths {
                *path = one_line(&path[..path.floor_char_boundary(PATH_BYTES)]);
            }
            report.changed.retain(|it| it.volume != changed.volume || it.node != changed.node);
            report.changed.push(changed);
            report.changed.truncate(BACKUP_CHANGES_KEPT);
        }
        self.record(report.clone(), saved).await
    }

    /// Adds the errors for volumes that the run could not know.
    fn check_complete(&self, report: &mut BackupReport, series: &SavedSeries) {
        let spec = &self.plan.spec;
        let state = self.controller.state();
        let sources = state.backup_sources(self.plan);
        for name in &spec.volumes {
            if !sources.iter().any(|one| one.volume.name == *name) {
                add_error(report, &format!("volume {name} not found; see: orch volume ls"));
            }
        }
        if let Some(node) = state.volumes().awaited().get_min() {
            add_error(report, &BackupRunError::NotListed(node.clone()).to_string());
        }
        if series.saved.is_empty() && report.errors.is_empty() && spec.scope == BackupScope::Project
        {
            let error = if !sources.is_empty() && state.included_sources(self.plan).is_empty() {
                BackupRunError::AllExcluded(self.plan.id.command("put"))
            } else {
                BackupRunError::NoVolumes(self.plan.id.project.clone())
            };
            add_error(report, &error.to_string());
        }
    }

    /// Agents end some errors with `--live`, which suits `orch volume save`. For a
    /// backup, that flag would apply to all volumes, so this names the setting of one.
    pub(super) async fn with_own_remedy(
        &self,
        group: &[BackupSource],
        error: BackupRunError,
    ) -> BackupRunError {
        let text = error.to_string();
        let Some(cause) = search::before_live_advice(&text) else { return error };
        let name = self.largest(group).await.unwrap_or("NAME");
        BackupRunError::WithRemedy(format!(
            "{cause}{} --live-volume {name}, which is only safe if its files don't change; or leave \
             it out with --exclude-volume {name}",
            self.plan.id.command("put")
        ))
    }

    /// The name of a group's largest volume; none if a size is not known.
    async fn largest<'g>(&self, group: &'g [BackupSource]) -> Option<&'g str> {
        if let [only] = group {
            return Some(only.volume.name.as_str());
        }
        let mut sizes = Vec::new();
        for source in group {
            let process = source.volume.is_process;
            let request =
                VolumeRequest { name: source.name(), process, sizes: true, ..Default::default() };
            let listed = list(&self.repository, &source.copy.node, request).await.ok()?;
            let size = listed.into_iter().find(|one| one.process == process)?.size?;
            sizes.push((size, source.volume.name.as_str()));
        }
        sizes.into_iter().max().map(|(_, name)| name)
    }
}
