//! The verdict on one version in words, and the obstacles that end the wait for it.

use std::collections::BTreeSet;

use super::{ProgressReader, WaitTarget};
use crate::model::deployments::deployment::{DeploymentId, DeploymentStatus};
use crate::query::deployments::deployment;
use crate::query::jobs::job;
use crate::server::RouteVerdict;
use crate::state::Job;
use crate::state::deployments::verdict::Verdict;
use crate::view::deployments::deployment::{DeploymentRow, DeploymentState};
use crate::view::deployments::progress::{JobProgress, WaitOutcome};
use crate::view::jobs::allocation::{AllocationRow, AllocationState};
use crate::view::jobs::follow::VersionGoal;
use crate::view::jobs::job::{Failure, JobState, JobStatus, Unplaced};

impl ProgressReader<'_> {
    pub(super) fn versions(&self, targets: &[WaitTarget]) -> Vec<JobProgress> {
        let mut rows = Vec::new();
        let mut blockers = Vec::new();
        let mut served = Vec::new();
        for target in targets {
            let Some(job) = self.state.job(&target.id) else {
                let message = "the job was deleted".to_owned();
                let id = target.id.to_string();
                rows.push(JobProgress::new(id, target.version, WaitOutcome::Failed, message));
                continue;
            };
            let status = job::status(self.state, self.now, &target.id, job, &self.redactor);
            let mut row = VersionReader { reader: self, target, job, status: &status }.row();
            if row.outcome != WaitOutcome::Waiting {
                let own = status.start_warnings.iter();
                row.warnings.extend(own.map(|text| format!("job {}: {text}", target.id)));
            }
            if row.outcome <= WaitOutcome::NeedsPromotion {
                served.push((rows.len(), job));
            }
            blockers.extend(status.blocked_by.map(|blocker| (rows.len(), blocker.job)));
            rows.push(row);
        }
        for (at, blocker) in blockers {
            let has_failed = |row: &JobProgress| row.outcome == WaitOutcome::Failed;
            rows[at].is_consequence = has_failed(&rows[at])
                && rows.iter().any(|row| row.job == blocker && has_failed(row));
        }
        for (at, job) in served {
            self.add_routes(&mut rows[at], job);
        }
        for row in rows.iter_mut().filter(|row| row.outcome == WaitOutcome::Failed) {
            if row.next.is_empty() {
                let JobProgress { job, version, .. } = row;
                row.next = vec![
                    format!("orch status {job}"),
                    format!("orch logs {job} --version {version}"),
                ];
            }
        }
        rows
    }

    /// A job with routes is up only once proxies serve them.
    fn add_routes(&self, row: &mut JobProgress, job: &Job) {
        let spec = self.state.running_spec(job);
        if spec.expose.is_empty() {
            return;
        }
        match self.reach.verdict(spec) {
            RouteVerdict::Awaited(proxy) => {
                row.outcome = WaitOutcome::Waiting;
                row.message = format!("waiting for proxy {proxy} to confirm its routes");
            }
            RouteVerdict::Refused(why) => {
                row.outcome = WaitOutcome::Failed;
                row.message = format!("its replicas are up, but no proxy serves {why}");
                row.next = vec![format!("orch status {}", row.job), "orch proxy status".to_owned()];
            }
            RouteVerdict::Served => {
                row.warnings.extend(crate::proxies::warnings(self.state, spec));
                row.warnings.extend(self.reach.of_job(spec));
                let urls = spec.expose.values().flat_map(|one| self.reach.urls(one).into_values());
                if self.state.live_count(&spec.id()) > 0 {
                    row.urls = urls.collect();
                }
            }
        }
    }
}

struct VersionReader<'r, 's> {
    reader: &'r ProgressReader<'s>,
    target: &'r WaitTarget,
    job: &'r Job,
    status: &'r JobStatus,
}

impl VersionReader<'_, '_> {
    fn with(&self, outcome: WaitOutcome, message: impl Into<String>) -> JobProgress {
        JobProgress::new(self.target.id.to_string(), self.target.version, outcome, message.into())
    }

    fn row(&self) -> JobProgress {
        let current = self.status.row.version;
        match self.reader.state.verdict(&self.target.id, self.target.version) {
            Verdict::Stopped => self.with(WaitOutcome::Failed, "the job was stopped"),
            Verdict::Superseded => {
                self.with(WaitOutcome::Failed, format!("superseded by version {current}"))
            }
            Verdict::RunFailed => self.failing(),
            Verdict::DeploymentFailed(id) => self.of_failed(id),
            Verdict::Waiting => self.obstacle().unwrap_or_else(|| self.waiting()),
            Verdict::Up => self.obstacle().unwrap_or_else(|| self.of_up()),
        }
    }

    fn latest(&self) -> Option<&DeploymentRow> {
        self.status.deployments.first()
    }

    /// `ready` includes the replicas that have exited.
    fn up(&self, ready: u32) -> JobProgress {
        let row = &self.status.row;
        let count =
            format!("{} of {} {}", ready.saturating_sub(row.exited), row.desired, self.word());
        let mut message = match (row.desired, row.exited) {
            _ if row.state == JobState::Complete => "complete".to_owned(),
            _ if !self.job.spec().is_long_running() => "stored".to_owned(),
            (0, _) if row.r#type == "system" => "up: no matching nodes".to_owned(),
            (0, _) => "up: scaled to 0 replicas".to_owned(),
            (_, 0) => format!("up: {count}"),
            _ if row.state == JobState::Exited => "complete: exited with code 0".to_owned(),
            (_, exited) => format!("up: {count}, {exited} exited with code 0"),
        };
        if ready < row.desired && row.r#type == "service" {
            message.push_str("; no node can take the others now");
        }
        if row.version != self.target.version {
            message.push_str(&format!(", as version {}", row.version));
        }
        self.with(WaitOutcome::Up, message)
    }

    /// The word for a replica that is up.
    fn word(&self) -> &'static str {
        let has_check = self.job.spec().tasks.iter().any(|task| task.checks().next().is_some())
            || self.status.images.iter().any(|image| image.checked);
        if has_check { "healthy" } else { "running" }
    }

    /// Replicas beyond the first are waited for, unless no node can take them now.
    fn of_up(&self) -> JobProgress {
        let row = &self.status.row;
        if row.desired == 0 && self.target.goal == VersionGoal::Scaled {
            let stop = self.reader.end_of_replicas(&self.target.id);
            if stop.outcome != WaitOutcome::Up {
                return JobProgress { version: self.target.version, ..stop };
            }
        }
        let lacks_capacity = row.up_to_date > 0 && self.status.unplaced.is_some();
        if row.up_to_date >= row.desired || row.r#type != "service" || lacks_capacity {
            return self.up(row.up_to_date);
        }
        self.waiting()
    }

    fn failing(&self) -> JobProgress {
        let failures = self.status.failures.clone();
        JobProgress { failures, ..self.with(WaitOutcome::Failed, &self.status.row.message) }
    }

    fn unplaced(&self, unplaced: &Unplaced) -> JobProgress {
        let summary = unplaced.summary.as_ref().unwrap_or(&unplaced.message);
        JobProgress { unplaced: Some(unplaced.clone()), ..self.with(WaitOutcome::Failed, summary) }
    }

    /// Why the version needs an operator, although the cluster keeps trying.
    fn obstacle(&self) -> Option<JobProgress> {
        let JobStatus { row, blocked_by, unplaced, .. } = self.status;
        let goal = self.target.goal;
        if let Some(other) = blocked_by
            && (other.exists || goal != VersionGoal::Submitted)
        {
            let message = format!("waiting for another job: {}", other.message);
            return Some(self.with(WaitOutcome::Failed, message));
        }
        let never_fits = unplaced.as_ref().filter(|unplaced| unplaced.never_fits);
        let latest = if self.job.spec().is_long_running() { self.latest() } else { None };
        let Some(latest) = latest else {
            return never_fits.map(|unplaced| self.unplaced(unplaced));
        };
        if latest.status == DeploymentState::Successful {
            if row.up_to_date >= row.desired {
                return None;
            }
            // Waiting for free capacity might never end.
            let is_short =
                row.r#type == "service" && (row.up_to_date == 0 || goal == VersionGoal::Scaled);
            let unplaced = if is_short { unplaced.as_ref() } else { None };
            return self
                .failed_on_some_nodes(latest)
                .or_else(|| self.is_failing().then(|| self.failing()))
                .or_else(|| self.unready_too_long())
                .or_else(|| unplaced.map(|one| self.unplaced(one)));
        }
        if goal == VersionGoal::Deployed {
            return None;
        }
        // An update is reverted at its deadline, and so is a first version in an atomic release.
        let mut releases = self.reader.state.releases().of_job(&self.target.id);
        if latest.from.is_none() && !releases.any(|one| one.end.is_none() && one.atomic) {
            if let Some(unplaced) = never_fits {
                return Some(self.unplaced(unplaced));
            }
            if self.is_failing() {
                return Some(self.failing());
            }
        }
        self.paused(latest)
    }

    /// No deadline runs for a replica that is no longer ready after its deployment.
    fn unready_too_long(&self) -> Option<JobProgress> {
        let ProgressReader { state, now, .. } = self.reader;
        let deadline = self.job.spec().update.deadline;
        let mut unready =
            state.live_of(&self.target.id).filter(|one| one.is_active() && !one.available());
        unready.find(|one| now.since(one.changed_at.max(one.ready_since)) > deadline)?;
        let message = format!("not ready for more than {deadline}: {}", self.waiting().message);
        Some(self.with(WaitOutcome::Failed, message))
    }

    fn paused(&self, latest: &DeploymentRow) -> Option<JobProgress> {
        let next = |verbs: &[&str]| {
            verbs.iter().map(|verb| format!("orch deploy {verb} {}", self.target.id)).collect()
        };
        if latest.reason_code.as_deref() == Some("canary_inconclusive") {
            let message = format!("the deployment is paused: {}", latest.reason);
            let next = next(&["resume", "promote", "abort"]);
            return Some(JobProgress { next, ..self.with(WaitOutcome::Failed, message) });
        }
        let has_timer = latest.waits.as_ref().is_some_and(|waits| waits.until.is_some());
        let (message, next) = match latest.steps.as_ref().filter(|steps| steps.needs_resume) {
            _ if !latest.needs_promotion => return None,
            Some(steps) => (
                format!("waiting at step {} of {}", steps.done + 1, steps.all.len()),
                next(&["resume", "promote", "abort"]),
            ),
            None if has_timer => return None,
            None => {
                let ready = latest.progress.as_ref().map_or(0, |progress| progress.ready);
                let old = latest.from.map(|from| format!(", version {from} still running"));
                let old = old.unwrap_or_default();
                (format!("waiting for promotion: {ready} ready{old}"), next(&["promote", "abort"]))
            }
        };
        Some(JobProgress { next, ..self.with(WaitOutcome::NeedsPromotion, message) })
    }

    /// The deployment of a system job tolerates a few such nodes, so that one broken host reverts
    /// nothing.
    fn failed_on_some_nodes(&self, latest: &DeploymentRow) -> Option<JobProgress> {
        let JobStatus { row, allocations, failures, .. } = self.status;
        if row.r#type != "system" {
            return None;
        }
        let is_new = |one: &&AllocationRow| self.job.runs_current(one.version);
        let ended =
            allocations.iter().filter(is_new).filter(|one| one.state == AllocationState::Failed);
        // Without a failing replica, the failures are those of tasks that are only being restarted.
        let failing = if row.failing > 0 { failures.as_slice() } else { &[] };
        let failing = failing.iter().map(|one| one.node.as_str());
        let failed =
            BTreeSet::from_iter(ended.filter_map(|one| one.node.as_deref()).chain(failing));
        let mut problems = Vec::new();
        if !failed.is_empty() {
            problems.push(format!("failed on {}", Vec::from_iter(failed).join(", ")));
        }
        // These counts leave out the nodes that accept no new work, whose replicas are not updated.
        if row.healthy + row.exited > row.up_to_date {
            let old = allocations.iter().filter(|one| one.ready && !is_new(one));
            let nodes = Vec::from_iter(old.filter_map(|one| one.node.as_deref())).join(", ");
            problems.push(format!(
                "an earlier version still runs on {nodes}; check that the new images can be pulled there"
            ));
        }
        let message = format!(
            "version {} is up on only {} of {} nodes, and was not reverted: {}",
            latest.version,
            row.up_to_date,
            row.desired,
            problems.join("; ")
        );
        (!problems.is_empty()).then(|| JobProgress { message, ..self.failing() })
    }

    /// The status counts the failing replicas of all versions. While replicas of an earlier one are
    /// left, only the deployment can say whether the new version fails.
    fn is_failing(&self) -> bool {
        let JobStatus { row, allocations, failures, .. } = self.status;
        let placed = allocations.iter().filter(|one| one.id.is_some()).map(|one| one.version);
        let mut versions = placed.chain(failures.iter().map(|failure| failure.version));
        row.failing > 0
            && matches!(row.state, JobState::Failed | JobState::Degraded)
            && !versions.any(|version| self.is_being_replaced(version))
    }

    /// Whether a version belongs to a deployment before the one in progress.
    fn is_being_replaced(&self, version: u64) -> bool {
        let [newest, earlier, ..] = self.status.deployments.as_slice() else { return false };
        matches!(newest.status, DeploymentState::Running | DeploymentState::Paused)
            && version <= earlier.version
    }

    fn waiting(&self) -> JobProgress {
        let JobStatus { row, allocations, unplaced, .. } = self.status;
        let head = if self.job.spec().is_long_running() {
            format!("{} of {} up to date and {}", row.up_to_date, row.desired, self.word())
        } else {
            row.state.to_string()
        };
        let of_replica = || {
            let pending = allocations.iter().find(|one| {
                use AllocationState::{Pending, Running, Starting};
                !one.ready
                    && !one.message.is_empty()
                    && !self.is_being_replaced(one.version)
                    && matches!(one.state, Pending | Starting | Running)
            })?;
            Some(format!(
                "{}.{}: {}",
                self.target.id,
                pending.index,
                pending.message.lines().next()?
            ))
        };
        let waits = self.latest().and_then(|latest| latest.waits.as_ref());
        let reason = self
            .reader
            .reach
            .unreached_replica(&self.target.id)
            .or_else(|| waits.map(|waits| format!("waiting for {}", waits.what)))
            .or_else(of_replica)
            .or_else(|| unplaced.as_ref().map(|unplaced| unplaced.message.clone()));
        let reason = reason.map(|reason| format!("; {reason}")).unwrap_or_default();
        self.with(WaitOutcome::Waiting, format!("{head}{reason}"))
    }

    /// The reason, the progress of the revert, and the replicas that have failed.
    fn of_failed(&self, id: DeploymentId) -> JobProgress {
        let ProgressReader { state, now, redactor, .. } = self.reader;
        let Some(stored) = state.deployment(id) else { return self.failing() };
        let failed = deployment::status(state, *now, stored, redactor);
        let back = state.deployments_of(self.job).find(|one| one.reverts == Some(id));
        let was_failed_before =
            self.job.version(self.target.version).is_some_and(|own| stored.changed_at <= own.at);
        if self.target.goal == VersionGoal::Scaled
            && back.is_none()
            && was_failed_before
            && !self.has_surplus(&failed)
        {
            return self.of_scaled(&failed);
        }
        let JobStatus { row, failures, .. } = self.status;
        let with = |message: String, failures: &[Failure]| JobProgress {
            see_logs: failed.failures.iter().chain(failures).all(|one| one.output_tail.is_empty()),
            failures: failures.to_vec(),
            ..self.with(WaitOutcome::Failed, message)
        };
        let reason = &failed.reason;
        let Some(back) = back else {
            // The failed replicas still run, unless an undo has stopped them.
            let message = format!("{reason}\n{}", row.message).trim_end().to_owned();
            return with(message, if failures.is_empty() { &failed.failures } else { failures });
        };
        let version = back.from.unwrap_or(back.version);
        let ready = format!("{} of {} ready", row.up_to_date, row.desired);
        // A revert has no deadline.
        let fails_too = row.up_to_date == 0
            && failures
                .iter()
                .any(|one| one.version == back.version && one.state == AllocationState::Failed);
        match back.status {
            DeploymentStatus::Running if fails_too => with(
                format!(
                    "{reason}\nthe revert does not help: version {version} fails too\n{}",
                    row.message
                ),
                failures,
            ),
            DeploymentStatus::Running | DeploymentStatus::Paused => self.with(
                WaitOutcome::Waiting,
                format!("failed: {reason}; version {version}: {ready}"),
            ),
            DeploymentStatus::Successful => {
                let cause = failed.cause.as_ref().unwrap_or(reason);
                with(format!("{cause}\nreverted to version {version}: {ready}"), &failed.failures)
            }
            _ => with(reason.clone(), &failed.failures),
        }
    }

    /// Whether scaling down has timed out, and replicas beyond the number serve for those that stay.
    fn has_surplus(&self, failed: &DeploymentRow) -> bool {
        let row = &self.status.row;
        let surplus = crate::planner::progress::surplus_replicas(self.reader.state, self.job);
        let surplus = surplus.len() as u32;
        failed.reason_code.as_deref() == Some("no_progress")
            && surplus > 0
            && row.healthy + row.exited < row.desired + surplus
    }

    /// After scaling a job whose deployment had failed, the ready replicas of all versions count.
    fn of_scaled(&self, failed: &DeploymentRow) -> JobProgress {
        let row = &self.status.row;
        let ready = row.healthy + row.exited;
        // A replica that crashes is ready for a moment after each start.
        let settled = failed.progress.as_ref().map_or(row.up_to_date, |progress| progress.ready);
        match self.status.unplaced.as_ref().filter(|unplaced| unplaced.never_fits) {
            _ if ready >= row.desired + row.up_to_date.saturating_sub(settled) => self.up(ready),
            _ if self.is_failing() => self.failing(),
            Some(unplaced) => self.unplaced(unplaced),
            None => self.waiting(),
        }
    }
}
