//! Runs the commands and saves the volumes of a run, in the order of its `queue`.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::queue::{SaveQueue, describe, writers_of};
use super::{BackupAttempt, BackupRunError, SavedSeries, add_error, add_snapshot, one_line};
use crate::backups::before::{self, BeforeCommandError};
use crate::limits::BACKUP_CHANGES_KEPT;
use crate::model::backup::{BackupReport, BackupScope};
use crate::model::name::JobId;
use crate::rpc::backup::{WorkerProgress, WorkerReply};
use crate::rpc::v1::VolumeRequest;
use crate::state::backups::{BackupSource, SavedCopy};
use crate::state::format::Rule;
use crate::volumes::list;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Commands and groups that a message names.
const UNFINISHED_SHOWN: usize = 8;
/// The length of a changed file's path that is kept.
const PATH_BYTES: usize = 200;

type GroupResult = Result<Option<(WorkerReply, Vec<SavedCopy>)>, BackupRunError>;

enum EndedWork {
    Command(JobId, Result<(), BeforeCommandError>),
    Group(u64, Vec<BackupSource>, Box<GroupResult>),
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
) -> BackupReport {
    let mut now = report.clone();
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
                    let result = match self.save_group(&group, progress).await {
                        Err(error) => Err(self.with_own_remedy(&group, error).await),
                        saved => saved,
                    };
                    EndedWork::Group(id, group, Box::new(result))
                }));
            }
            match timeout_at(progress_at.min(self.deadline), work.next()).await {
                Ok(None) => break,
                Ok(Some(EndedWork::Command(job, result))) => {
                    queue.end_command(&job, result.is_ok());
                    if let Err(why) = result {
                        let what = format!("--before of {job} failed");
                        add_error(report, &format!("{what}, so its volumes were not saved: {why}"));
                    }
                }
                Ok(Some(EndedWork::Group(id, group, result))) => {
                    queue.end_group(id);
                    match *result {
                        Ok(None) => {}
                        Ok(Some((reply, saved))) => {
                            self.add_saved(report, &mut series, reply, &saved);
                            series.node = Some(group[0].copy.node.clone());
                            self.record(report.clone(), saved).await?;
                        }
                        Err(why) => add_error(report, &format!("{}: {why}", describe(&group))),
                    }
                }
                Err(_) if progress_at >= self.deadline => {
                    let error = self.timed_out(enumerate(queue.unfinished()));
                    add_error(report, &error.to_string());
                    break;
                }
                Err(_) => {
                    // The channel of a worker that has ended is closed.
                    workers.retain(|it| it.has_changed().is_ok());
                    let shown = with_progress(report, &queue, &workers);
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
        self.check_complete(report, &series);
        Ok(series)
    }

    /// Adds the commands and the groups that the queue lacks, except those that a retry can skip.
    fn fill(&self, queue: &mut SaveQueue, series: &mut SavedSeries) {
        let state = self.controller.state();
        let now = self.controller.vault.consensus().state_time();
        let before = &self.plan.spec.before;
        // The command of a job without a saved volume may write a dump through another job.
        let writers = writers_of(&state.backup_sources(self.plan));
        let general = Vec::from_iter(before.keys().filter(|job| !writers.contains(*job)));
        general.iter().for_each(|job| queue.add_command(job));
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
            if done.len() == group.len() && commands.is_empty() && state.has(Rule::BackupParts) {
                series.saved.extend(done.iter().map(|last| last.series.clone()));
                continue;
            }
            commands.extend(writers_of(&group).into_iter().filter(|job| before.contains_key(job)));
            queue.add_group(group, commands);
        }
    }

    fn add_saved(
        &self,
        report: &mut BackupReport,
        series: &mut SavedSeries,
        mut reply: WorkerReply,
        saved: &[SavedCopy],
    ) {
        // A copy that is saved again counts once.
        if saved.iter().all(|one| series.saved.contains(&one.backup.series)) {
            reply.snapshots.clear();
        }
        series.saved.extend(saved.iter().map(|one| one.backup.series.clone()));
        add_snapshot(report, &reply);
        let can_store = self.controller.state().has(Rule::BackupParts);
        for mut changed in reply.changed.unwrap_or_default() {
            changed.paths.truncate(BACKUP_CHANGES_KEPT);
            for path in &mut changed.paths {
                *path = one_line(&path[..path.floor_char_boundary(PATH_BYTES)]);
            }
            if can_store {
                report.changed.retain(|it| it.volume != changed.volume || it.node != changed.node);
                report.changed.push(changed);
                report.changed.truncate(BACKUP_CHANGES_KEPT);
            } else {
                report.warning = Some(one_line(&changed.to_string()));
            }
        }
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
            let error = BackupRunError::NoVolumes(self.plan.id.project.clone());
            add_error(report, &error.to_string());
        }
    }

    /// Agents of all releases end some errors with `--live`, which suits `orch volume save`. For a
    /// backup, that flag would apply to all volumes, so this names the setting of one.
    async fn with_own_remedy(
        &self,
        group: &[BackupSource],
        error: BackupRunError,
    ) -> BackupRunError {
        let text = error.to_string();
        let Some(cause) = text.strip_suffix("--live") else { return error };
        let name = self.largest(group).await.unwrap_or("NAME");
        let exclude = format!("--exclude-volume {name}");
        BackupRunError::WithRemedy(if cause.ends_with("--before with ") {
            format!("{cause}{exclude}")
        } else {
            format!(
                "{cause}{} --live-volume {name}, which is only safe if its files don't change; or \
                 leave it out with {exclude}",
                self.plan.id.command("put")
            )
        })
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
