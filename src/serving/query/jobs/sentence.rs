//! The one-line summary of a job: its state, and the main reason for it.

use crate::model::deployments::deployment::{Deployment, DeploymentStatus};
use crate::model::jobs::allocation::{AllocStatus, Allocation, ReportKind};
use crate::model::jobs::incident::Incident;
use crate::model::jobs::job::{JobKind, Promotion, UpdateStrategy};
use crate::model::name::JobId;
use crate::model::reason::search;
use crate::model::runs::run::RunId;
use crate::model::time::Timestamp;
use crate::planner::dependencies::waits_for;
use crate::planner::progress::{progress, surplus_replicas};
use crate::planner::scheduler::{NodeRefusal, explain_replica};
use crate::query::access::values::ReportRedactor;
use crate::query::allocations::allocation::newest;
use crate::query::allocations::{incident, unplaced};
use crate::query::deployments::deployment;
use crate::query::jobs::job::ReplicaCounts;
use crate::query::mesos::framework;
use crate::query::runs::run;
use crate::state::projects::PlacementBlock;
use crate::state::{Job, JobOutcome, State};
use crate::view::reason::Render;
use crate::view::runs::backfill::BackfillState;

/// The data that the summary is built from.
pub(crate) struct SummaryInput<'s> {
    pub state: &'s State,
    pub now: Timestamp,
    pub id: &'s JobId,
    pub job: &'s Job,
    pub counts: &'s ReplicaCounts,
    /// Unplaced replicas, by number.
    pub missing: &'s [u32],
    pub redactor: &'s ReportRedactor,
}

/// Why a replica is not ready, by severity.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum ReplicaProblem {
    /// It is being placed or started.
    Starting(String),
    /// It runs, but a check fails.
    NotReady(String),
    /// Its node is disconnected, and it is not replaced yet.
    Disconnected(String),
    /// It waits for a job that it depends on, or that writes to its volume.
    Dependency(String),
    /// No node can take it now.
    Unplaced(String),
    /// Its project has reached its maximum.
    Quota(String),
    /// Its project is not active.
    ProjectInactive(String),
    /// The only node with its data can't take it now.
    DataNodeUnavailable(String),
    /// Its volume is gone, in use, or has several copies.
    Volume(String),
    /// No node could take it, not even an empty one.
    NeverFits(String),
    /// It fails before it runs.
    CannotStart(String),
    /// It exits repeatedly.
    CrashLoop(String),
    /// It failed and will not be rescheduled.
    GaveUp(String),
}

impl ReplicaProblem {
    fn clause(&self) -> &str {
        match self {
            Self::Starting(text)
            | Self::NotReady(text)
            | Self::Disconnected(text)
            | Self::Dependency(text)
            | Self::Unplaced(text)
            | Self::Quota(text)
            | Self::ProjectInactive(text)
            | Self::DataNodeUnavailable(text)
            | Self::Volume(text)
            | Self::NeverFits(text)
            | Self::CannotStart(text)
            | Self::CrashLoop(text)
            | Self::GaveUp(text) => text,
        }
    }

    /// The state of a job whose worst problem this is.
    fn job_state(&self, some_ready: bool) -> &'static str {
        match self {
            Self::Starting(_) => "is starting",
            Self::NotReady(_) if some_ready => "is partly ready",
            Self::NotReady(_) => "is not ready",
            Self::Disconnected(_) => "is partly disconnected",
            Self::Dependency(_) => "is waiting for another job",
            Self::Unplaced(_) => "is waiting for free capacity",
            Self::Quota(_) => "is waiting for quota",
            Self::ProjectInactive(_) => "is waiting for its project",
            Self::DataNodeUnavailable(_) => "is waiting for the node with its data",
            Self::Volume(_) => "is waiting for its volume",
            Self::NeverFits(_) => "can't run on any node",
            Self::CannotStart(_) => "fails to start",
            Self::CrashLoop(_) => "is in a crash loop",
            Self::GaveUp(_) if some_ready => "is degraded",
            Self::GaveUp(_) => "has failed",
        }
    }
}

/// Formats a number of replicas: `1 replica`, `3 replicas`.
pub(crate) fn replicas(count: u32) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}

impl SummaryInput<'_> {
    /// The summary.
    pub(crate) fn sentence(&self) -> String {
        let id = self.id;
        let job = self.job;
        let text = match (job.outcome, job.stopped, job.spec().kind) {
            (Some(outcome), _, _) => self.ended(outcome),
            (None, true, _) => match self.counts.stopping {
                0 => "is stopped".to_owned(),
                left => match self.state.ends_after(id) {
                    Some(other) => {
                        format!("is stopping: {other}, which depends on it, stops first")
                    }
                    None => format!("is stopping: waiting for {} to stop", replicas(left)),
                },
            },
            (None, false, JobKind::Batch { completions, .. }) => self.batch(completions),
            (None, false, JobKind::Workflow) => self.of_runs(),
            (None, false, JobKind::Framework) => framework::summary(self.state, id),
            (None, false, _) => self.of_deployment().unwrap_or_else(|| self.of_replicas()),
        };
        // A reverted deployment, or a replica that fails at the moment, is explained above.
        let is_unexplained = |one: &&Incident| {
            let latest = self.state.latest_deployment(job);
            let is_reverted = latest.is_some_and(|latest| latest.reverts.is_some())
                && !job.runs_current(one.last.version);
            !is_reverted
                && job.spec().kind != JobKind::Framework
                && !matches!(
                    self.worst_problem(),
                    Some(
                        ReplicaProblem::CannotStart(_)
                            | ReplicaProblem::CrashLoop(_)
                            | ReplicaProblem::GaveUp(_)
                    )
                )
        };
        match job.ongoing_incident(self.now).filter(is_unexplained) {
            Some(one) => {
                format!("{id} {text}; {}", incident::summary(job, one, self.redactor))
            }
            None => format!("{id} {text}"),
        }
    }

    /// What a replica's agent has last reported, as the caller may see it.
    fn text_of(&self, alloc: &Allocation) -> Option<String> {
        let mut text = text_of(alloc)?;
        if !alloc.message.reports().is_empty() || alloc.message.is_empty() {
            self.redactor.hide(self.id, [&mut text]);
        }
        Some(text)
    }

    fn ended(&self, outcome: JobOutcome) -> String {
        match outcome {
            JobOutcome::Complete => match self.job.spec().kind {
                JobKind::Batch { completions: 2.., .. } => "is complete: all runs succeeded",
                _ => "is complete",
            }
            .to_owned(),
            JobOutcome::Failed => match self.worst_problem() {
                Some(trouble) => format!("has failed: {}", trouble.clause()),
                None => "has failed".to_owned(),
            },
        }
    }

    fn batch(&self, completions: u32) -> String {
        let ReplicaCounts { complete, running, .. } = *self.counts;
        let trouble = self.worst_problem();
        let mut text = match running {
            0 => match &trouble {
                Some(trouble) => trouble.job_state(false).to_owned(),
                None => "is about to start".to_owned(),
            },
            _ => "is running".to_owned(),
        };
        if completions > 1 {
            text.push_str(&format!(": {complete} of {completions} runs complete"));
        }
        if let Some(trouble) = trouble {
            let link = if completions > 1 { "; " } else { ": " };
            text.push_str(&format!("{link}{}", trouble.clause()));
        }
        text
    }

    /// What a workflow does, and when it runs next.
    fn of_runs(&self) -> String {
        let runs = self.state.runs();
        let active = runs.active_of(self.id);
        let first = active.get_min().copied().map(|number| RunId { job: self.id.clone(), number });
        let last = match &first {
            Some(first) => runs.get(first),
            None => runs.of(self.id).next_back(),
        };
        let now = match (active.len(), last) {
            (0, None) => "has not run yet".to_owned(),
            (0, Some(last)) => {
                let why = match run::reason(last, self.redactor).as_str() {
                    "" => String::new(),
                    reason => format!(" ({reason})"),
                };
                format!("is not running; {} {}{why}", last.id, last.status.as_str())
            }
            (1, Some(last)) => {
                let row = run::row(self.state, self.now, last, self.redactor);
                let what = match row.message.as_str() {
                    "" => String::new(),
                    message => format!(": {message}"),
                };
                format!("is running {}{what}", last.id)
            }
            (count, _) => format!("has {count} runs that have not ended"),
        };
        let now = match runs.workflow_state(self.id).and_then(|of_job| of_job.refused.as_ref()) {
            Some(why) => format!("{now}; its last trigger started no run: {}", why.sentence()),
            None => now,
        };
        let is_latest = last.is_some_and(|run| run.trigger.get("kind") == Some(&"backfill".into()));
        let now = match run::backfill(self.state, self.id) {
            Some(one) if is_latest || one.state == BackfillState::Running => {
                format!("{now}; its {}", one.message)
            }
            _ => now,
        };
        if let Some(why) = self.state.first_trigger_pause(self.id) {
            let why = why.sentence();
            let id = self.id;
            return format!("{now}; {why}; a successful run resumes it: orch runs start {id}");
        }
        let schedules = run::schedules(self.state, self.now, self.id, self.job, self.redactor);
        match schedules.iter().filter_map(|schedule| schedule.next).min() {
            _ if schedules.iter().any(|schedule| schedule.paused) => {
                format!("{now}; its schedule is paused")
            }
            Some(next) => format!("{now}; it runs next at {next}"),
            None => now,
        }
    }

    /// The summary of the latest deployment; none if that of the replicas is enough.
    fn of_deployment(&self) -> Option<String> {
        let state = self.state;
        let job = self.job;
        let latest = state.latest_deployment(job)?;
        let from = latest.from.filter(|from| !job.runs_current(*from));
        let version = latest.version;
        if latest.status == DeploymentStatus::Paused {
            let way = match from {
                Some(from) => format!("between version {from} and {version}"),
                None => format!("while deploying version {version}"),
            };
            let updated = self.format_updated();
            return Some(format!("is paused {way} (deployment {}): {updated}", latest.id));
        }
        if let Some(failed) = latest.reverts.and_then(|id| state.deployment(id)) {
            return self.reverted(latest, failed);
        }
        match (latest.status, from) {
            // Without an earlier version, the state of the replicas is more informative.
            (DeploymentStatus::Failed, Some(_)) => {
                let why = deployment::sentence(latest, &latest.reason, self.redactor);
                Some(format!("failed to deploy version {version}: {why}; {}", self.format_ready()))
            }
            (DeploymentStatus::Running, Some(from)) => Some(self.in_progress(latest, from)),
            _ => None,
        }
    }

    /// After an automatic revert to an earlier version.
    fn reverted(&self, latest: &Deployment, failed: &Deployment) -> Option<String> {
        let back = latest.from?;
        let reason = failed.reason.without_revert();
        let why = deployment::sentence(failed, &reason, self.redactor);
        let end = format!("version {} failed: {why}", failed.version);
        match latest.status {
            DeploymentStatus::Running => {
                Some(format!("is reverting to version {back}: {}; {end}", self.format_ready()))
            }
            DeploymentStatus::Successful => {
                let now = match self.worst_problem() {
                    Some(trouble) => trouble.clause().to_owned(),
                    None => self.format_ready(),
                };
                Some(format!("was reverted to version {back}: {now}; {end}"))
            }
            _ => None,
        }
    }

    fn in_progress(&self, latest: &Deployment, from: u64) -> String {
        let state = self.state;
        let job = self.job;
        let progress = progress(state, self.now, job, latest);
        let set = crate::planner::progress::awaited_set_size(state, job);
        let strategy = job.spec().update.strategy;
        let tried = strategy != UpdateStrategy::Rolling && latest.promoted_at.is_none();
        let version = latest.version;
        let trouble = match self.worst_problem() {
            Some(trouble) => format!("; {}", trouble.clause()),
            None => self.project_block().map(|why| format!("; {why}")).unwrap_or_default(),
        };
        if !tried {
            return format!(
                "is updating from version {from} to {version}: {}{trouble}",
                self.format_updated()
            );
        }
        let (what, ready) = match (strategy, progress.ready >= set) {
            (UpdateStrategy::Canary { .. }, ready) => (canaries(set), ready),
            (_, ready) => (format!("a second set of {}", replicas(set)), ready),
        };
        let then = match (ready, strategy.promotion()) {
            (false, _) => format!("{} of {set} ready", progress.ready),
            (true, Some(Promotion::After(_))) => {
                "ready, waiting for automatic promotion".to_owned()
            }
            (true, _) => match &latest.steps {
                Some(steps) => format!("ready, at {steps}"),
                None => "ready, waiting for promotion".to_owned(),
            },
        };
        format!("runs version {from} and is testing version {version} in {what}: {then}{trouble}")
    }

    /// Why its project blocks the placement of further replicas.
    fn project_block(&self) -> Option<PlacementBlock> {
        let state = self.state;
        let project = &self.id.project;
        let job = self.job;
        let is_under_way = state.live_of(self.id).count() as u32 > job.replicas();
        let held = state.projects().held(project);
        if job.allows_overlap() && !is_under_way {
            state.placement_block(project, held, job.spec().reserved())
        } else {
            state.inactive_block(project)
        }
    }

    fn of_replicas(&self) -> String {
        let ReplicaCounts { desired, healthy, exited, .. } = *self.counts;
        if desired == 0 {
            return match self.job.spec().kind {
                JobKind::System => {
                    let why = unplaced::no_node_reason(self.state, self.job.spec());
                    format!("has no node to run on: {why}")
                }
                _ if self.job.starts_on_demand() => {
                    "is idle: scaled to 0 replicas until it is needed".to_owned()
                }
                _ => "is scaled to 0 replicas".to_owned(),
            };
        }
        let problem = self.worst_problem();
        if let Some(trouble) = &problem
            && let Some(kept) = surplus_replicas(self.state, self.job).first()
        {
            return format!(
                "can't scale down to {} yet: {}; {}.{} serves in the meantime",
                replicas(desired),
                trouble.clause(),
                self.id.name,
                kept.index
            );
        }
        match problem {
            None if exited >= desired => {
                format!("has exited with code 0; to run it again: orch restart {}", self.id)
            }
            None if healthy >= desired => format!("is running: {}", self.format_ready()),
            None => format!("is starting: {}", self.format_ready()),
            Some(trouble) => {
                let head = trouble.job_state(healthy > 0);
                format!("{head}: {}; {}", self.format_ready(), trouble.clause())
            }
        }
    }

    /// `2 of 3 replicas ready`.
    fn format_ready(&self) -> String {
        let desired = self.counts.desired;
        // While old and new ones overlap, more are ready than desired.
        let ready = (self.counts.healthy - self.counts.exited).min(desired);
        match self.counts.exited {
            0 => format!("{ready} of {desired} replicas ready"),
            exited => format!("{ready} of {desired} replicas ready, {exited} exited with code 0"),
        }
    }

    /// `1 of 3 replicas updated and ready`.
    fn format_updated(&self) -> String {
        let desired = self.counts.desired;
        let new = self.counts.up_to_date;
        format!("{new} of {desired} replicas updated and ready")
    }

    /// The most severe problem of any replica.
    fn worst_problem(&self) -> Option<ReplicaProblem> {
        let newest = newest(self.state, self.id);
        let placed = newest.into_values().filter_map(|alloc| self.problem_of(alloc));
        // Of several equally severe problems, the first one is reported.
        let mut worst = match waits_for(self.state, self.job) {
            Some(why) => Some(ReplicaProblem::Dependency(why)),
            None => self.placement_problem(),
        };
        for trouble in placed {
            let known = worst.as_ref().map(std::mem::discriminant);
            let same = known == Some(std::mem::discriminant(&trouble));
            if !same && worst.as_ref().is_none_or(|worst| trouble > *worst) {
                worst = Some(trouble);
            }
        }
        worst
    }

    fn placement_problem(&self) -> Option<ReplicaProblem> {
        let first = *self.missing.first()?;
        let state = self.state;
        let spec = self.job.spec();
        let name = &self.id.name;
        let explanation = explain_replica(state, spec, first, None);
        match explanation.refusals.most_frequent() {
            Some(NodeRefusal::Data { node, why }) => {
                let node = NodeRefusal::describe_node(node, why.as_deref());
                let home = state.data_home(self.id, spec, first);
                let mount = home.and_then(|home| home.mounts(spec).next());
                let what = mount.map_or_else(|| unplaced::volumes(spec), ToString::to_string);
                let why = format!("its data ({what}) is on {node}");
                return Some(ReplicaProblem::DataNodeUnavailable(format!("{name}.{first}: {why}")));
            }
            Some(NodeRefusal::Project(why @ PlacementBlock::State(..))) => {
                return Some(ReplicaProblem::ProjectInactive(why.to_string()));
            }
            Some(NodeRefusal::Project(why)) => {
                return Some(ReplicaProblem::Quota(format!("{name}.{first}: {why}")));
            }
            Some(NodeRefusal::Volume(wait)) => {
                return Some(ReplicaProblem::Volume(format!("{name}.{first}: {wait}")));
            }
            Some(refusal) if refusal.applies_to_all_nodes() => {
                return Some(ReplicaProblem::Unplaced(format!("{name}.{first}: {refusal}")));
            }
            _ => {}
        }
        if !explanation.fits.is_empty() {
            if let Some(why) = unplaced::held_back(state, self.now, self.job) {
                return Some(ReplicaProblem::Unplaced(format!("{name}.{first}: {why}")));
            }
            return Some(ReplicaProblem::Starting(format!("{name}.{first} is about to be placed")));
        }
        let which = match self.missing.len() {
            1 => format!("{name}.{first} can't be placed"),
            many => format!("{many} replicas can't be placed"),
        };
        let text = format!("{which}: {}", unplaced::no_node_reason(state, spec));
        let never = explanation.never && state.nodes().next().is_some();
        Some(if never { ReplicaProblem::NeverFits(text) } else { ReplicaProblem::Unplaced(text) })
    }

    fn problem_of(&self, alloc: &Allocation) -> Option<ReplicaProblem> {
        let failed_now = alloc.status == AllocStatus::Failed
            && (self.job.runs_current(alloc.version) || self.job.outcome.is_some());
        if (!alloc.is_active() && !failed_now) || alloc.available() {
            return None;
        }
        // A new attempt may have no message yet: use the previous one's.
        let silent = text_of(alloc).is_none() && alloc.restarts() == 0;
        let before = alloc.previous.and_then(|id| self.state.alloc(id));
        let reported = match before {
            Some(before) if silent && alloc.failures > 0 => before,
            _ => alloc,
        };
        let who = format!("{}.{} on {}", self.id.name, alloc.index, reported.node);
        let text = self.text_of(reported);
        if alloc.gave_up {
            let note = alloc.notes.last().map(|note| &note.text);
            let mut why = note.map(Render::sentence).unwrap_or_default();
            let reports = note.map(|note| note.reports()).unwrap_or_default();
            self.redactor.hide_quoted(self.id, reports, &mut why);
            let why = if why.is_empty() { text.unwrap_or_default() } else { why };
            return Some(ReplicaProblem::GaveUp(format!(
                "{who}: {why}; it will not be rescheduled until the job is changed or restarted"
            )));
        }
        if alloc.disconnected_at.is_some() {
            return Some(ReplicaProblem::Disconnected(format!(
                "{who}: the node's agent is disconnected; waiting before replacing the replica"
            )));
        }
        if alloc.message.report_kind() == Some(ReportKind::WaitingForJob) {
            let text = format!("{who}: {}", text.unwrap_or_default());
            // After a move back, the agent reports the same kind until it has put the data in place.
            let mut moves = self.state.volumes().moves();
            if moves.any(|one| one.is_active() && one.unready.contains(self.id)) {
                return Some(ReplicaProblem::Volume(text));
            }
            return Some(ReplicaProblem::Dependency(text));
        }
        if alloc.message.report_kind() == Some(ReportKind::VolumeMissing) {
            return Some(ReplicaProblem::Volume(format!("{who}: {}", text.unwrap_or_default())));
        }
        if crate::allocations::allocation::is_steady(self.state, self.job, alloc) {
            // Why it exited long ago no longer matters.
            return Some(self.not_ready_problem(
                alloc,
                &who,
                &self.text_of(alloc).unwrap_or_default(),
            ));
        }
        let ran = reported.tasks.values().any(|task| task.exit_code.is_some() || task.oom_killed);
        let text = text.or_else(|| last_end(reported)).unwrap_or_default();
        let restarts = if search::mentions_restarts(&text) { 0 } else { reported.restarts() };
        let tries = format_attempts(restarts, alloc.failures);
        match (ran, failed_now || alloc.failures > 0 || reported.restarts() > 0) {
            (true, true) if self.job.outcome.is_some() => {
                Some(ReplicaProblem::CrashLoop(format!("{who}: {text}")))
            }
            (true, true) => {
                Some(ReplicaProblem::CrashLoop(format!("{who} keeps exiting: {text}{tries}")))
            }
            (false, true) => Some(ReplicaProblem::CannotStart(format!("{who}: {text}{tries}"))),
            (false, false) if reported.tasks.values().any(|task| !task.error.is_empty()) => {
                Some(ReplicaProblem::CannotStart(format!("{who}: {text}")))
            }
            _ => Some(self.not_ready_problem(alloc, &who, &text)),
        }
    }

    fn not_ready_problem(&self, alloc: &Allocation, who: &str, text: &str) -> ReplicaProblem {
        let failing = alloc.tasks.values().find_map(|task| {
            let liveness = task.liveness.as_ref().map(|check| ("health", check));
            let readiness = task.readiness.as_ref().map(|check| ("readiness", check));
            [liveness, readiness].into_iter().flatten().find(|(_, check)| !check.passing)
        });
        match failing {
            Some((kind, check)) if alloc.status == AllocStatus::Running => {
                ReplicaProblem::NotReady(format!(
                    "{who} fails its {kind} check: {}",
                    self.redactor.shown(self.id, &first_line(&check.message))
                ))
            }
            _ if text.is_empty() => ReplicaProblem::Starting(match alloc.status {
                AllocStatus::Pending => {
                    let node = &alloc.node;
                    let name = &self.id.name;
                    format!("waiting for the agent on {node} to start {name}.{}", alloc.index)
                }
                AllocStatus::Running => format!("{who} is running, but not ready yet"),
                _ => format!("{who} is starting"),
            }),
            _ => ReplicaProblem::Starting(format!("{who}: {text}")),
        }
    }
}

/// The exit code of the last run, for a task that was just restarted.
fn last_end(alloc: &Allocation) -> Option<String> {
    let code = alloc.tasks.values().find_map(|task| task.exit_code)?;
    Some(format!("exit code {code}"))
}

/// The first line of the allocation's message, or of its tasks' errors.
fn text_of(alloc: &Allocation) -> Option<String> {
    let errors = alloc.tasks.values().map(|task| task.error.as_str());
    let message = alloc.message.sentence();
    let mut texts = std::iter::once(message.as_str()).chain(errors);
    texts.find(|text| !text.is_empty()).map(first_line)
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}

fn format_attempts(restarts: u32, failures: u32) -> String {
    let times = |count: u32| match count {
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    match (restarts, failures) {
        (0, 0) => String::new(),
        (restarts, 0) => format!(" (restarted {})", times(restarts)),
        (0, failures) => format!(" (rescheduled {})", times(failures)),
        (restarts, failures) => {
            format!(" (restarted {}, rescheduled {})", times(restarts), times(failures))
        }
    }
}

fn canaries(count: u32) -> String {
    if count == 1 { "1 canary".to_owned() } else { format!("{count} canaries") }
}
