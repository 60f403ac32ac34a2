//! Deployments: the change of a job from one version to the next.
//!
//! A deployment starts with the command that creates the version. Its steps are not commands:
//! planners derive the next one from the allocations, so that a leader change loses nothing. Only
//! promotion, pause, failure and completion are commands.
//!
//! The folder also has `checks`, `conflicts`, `releases` and the `verdict`. May use `proxies`,
//! `images`, `projects`, `volumes` and `jobs`.
//!
//! What always holds:
//! - A release is one log entry. A job that leaves with it stops when its successors are up, or
//!   when one of them can't start beside it (`planner/releases/removals`,
//!   `state/deployments/releases/removals`). In an undo, a job that gives a route back returns last
//!   too (`state/deployments/releases/deferred`).

pub mod checks;
pub mod conflicts;
pub mod releases;
pub mod verdict;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::format::Rule;
use super::jobs::Reversion;
use super::machine::cost;
use super::{
    ApplyContext, DeploymentChange, Event, Job, JobChange, Rejected, RejectedCode, Reply, State,
};
use crate::limits::{DEPLOYMENTS_KEPT_PER_JOB, MESSAGE_BYTES_MAX};
use crate::model::configuration::secret::SecretId;
use crate::model::deployments::deployment::{Deployment, DeploymentId, DeploymentStatus};
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, UpdateStrategy};
use crate::model::name::{JobId, NodeName};
use crate::model::reason::Reason;

impl State {
    /// A deployment.
    pub fn deployment(&self, id: DeploymentId) -> Option<&Arc<Deployment>> {
        self.deployments.get(&id)
    }

    /// All deployments, oldest first.
    pub fn deployments(&self) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        self.deployments.values()
    }

    /// A job's deployments, oldest first.
    pub fn deployments_of(&self, job: &Job) -> impl DoubleEndedIterator<Item = &Arc<Deployment>> {
        job.deployments.iter().filter_map(|id| self.deployments.get(id))
    }

    /// A job's newest deployment; none for a batch job.
    pub fn latest_deployment(&self, job: &Job) -> Option<&Arc<Deployment>> {
        self.deployments.get(job.deployments.last()?)
    }

    /// The number of replicas that a canary or blue-green deployment starts before its promotion.
    pub fn set_size(&self, job: &Job) -> u32 {
        let wanted = match job.spec().kind {
            // Only nodes that fit the job have a replica.
            JobKind::System => {
                let id = job.spec().id();
                let nodes: BTreeSet<_> = self.allocs_of(&id).map(|alloc| &alloc.node).collect();
                let takes_work =
                    |name: &&NodeName| self.node(name).is_some_and(|n| n.is_schedulable());
                nodes.into_iter().filter(takes_work).count() as u32
            }
            _ => job.replicas(),
        };
        match job.spec().update.strategy {
            UpdateStrategy::Rolling => 0,
            UpdateStrategy::Canary { count, .. } => {
                let share = match self.latest_deployment(job).and_then(|own| own.steps.as_ref()) {
                    Some(steps) => steps.peak_share(),
                    None => job.spec().update.traffic,
                };
                let share = if self.has(Rule::GrowingCanaries) { share.unwrap_or(0) } else { 0 };
                count.max((wanted * u32::from(share)).div_ceil(1000)).min(wanted)
            }
            UpdateStrategy::BlueGreen { .. } => wanted,
        }
    }

    /// The number of those that a promotion needs: without the canaries that a share has added.
    pub fn least_set_size(&self, job: &Job) -> u32 {
        match job.spec().update.strategy {
            UpdateStrategy::Canary { count, .. } => self.set_size(job).min(count),
            _ => self.set_size(job),
        }
    }

    /// The deployment whose version runs as canaries: until they are promoted, or gone after a
    /// failure.
    pub fn canary_deployment(&self, job: &Job) -> Option<&Arc<Deployment>> {
        let latest = self.latest_deployment(job)?;
        let own = latest.reverts.and_then(|failed| self.deployment(failed)).unwrap_or(latest);
        let is_open = own.promoted_at.is_none()
            && own.status != DeploymentStatus::Successful
            && own.from.is_some_and(|from| !job.runs_alike(from, own.version))
            && (own.steps.is_some()
                || matches!(
                    job.spec_of(own.version).update.strategy,
                    UpdateStrategy::Canary { .. }
                ));
        is_open.then_some(own)
    }

    /// Whether it runs the version of that deployment.
    pub fn is_canary(&self, alloc: &Allocation) -> bool {
        self.job(&alloc.job).is_some_and(|job| {
            self.canary_deployment(job)
                .is_some_and(|own| job.runs_alike(alloc.version, own.version))
        })
    }

    /// The number of replicas of the job's current version that can receive traffic.
    pub fn available_now(&self, id: &JobId, job: &Job) -> u32 {
        let ready: BTreeSet<u32> = self
            .allocs_of(id)
            .filter(|alloc| alloc.available() && job.runs_current(alloc.version))
            .filter(|alloc| job.spec().kind == JobKind::System || alloc.index < job.replicas())
            .map(|alloc| alloc.index)
            .collect();
        ready.len() as u32
    }
}

impl ApplyContext<'_> {
    /// Starts the deployment of the job's current version, which supersedes an active one. If
    /// replicas need no change, the active deployment continues with the new version instead.
    pub(super) fn begin_deployment(
        &mut self,
        id: &JobId,
        job: &mut Job,
        reverts: Option<DeploymentId>,
    ) {
        let version = job.current().version;
        let has_none = matches!(
            job.spec().kind,
            JobKind::Batch { .. } | JobKind::Workflow | JobKind::Framework
        );
        if let Some(latest) = self.state.latest_deployment(job).filter(|latest| latest.active()) {
            let mut latest = (**latest).clone();
            if !has_none && job.runs_current(latest.version) {
                latest.version = version;
                self.assign_steps(&mut latest, job);
                self.state.deployments.insert(latest.id, Arc::new(latest));
                return;
            }
            let why = Reason::Superseded { version: Some(version) };
            self.set_deployment(latest, DeploymentStatus::Superseded, why);
        } else if let Some(latest) = self.state.latest_deployment(job)
            && latest.status == DeploymentStatus::Failed
            && job.current().change == JobChange::Scaled
            && job.runs_current(latest.version)
            && self
                .state
                .live_of(id)
                .any(|alloc| alloc.is_active() && !job.runs_current(alloc.version))
        {
            // A change of the number of replicas does not revive a deployment that was aborted.
            let mut latest = (**latest).clone();
            latest.version = version;
            self.state.deployments.insert(latest.id, Arc::new(latest));
            return;
        }
        if has_none {
            return;
        }
        self.state.next_deployment += 1;
        let at = self.stamp.at;
        let failed =
            reverts.and_then(|id| self.state.deployment(id)).filter(|one| one.trace.is_some());
        let mut deployment = Deployment {
            id: DeploymentId(self.state.next_deployment),
            job: id.clone(),
            version,
            from: job.stable,
            status: DeploymentStatus::Running,
            promoted_at: None,
            reason: Reason::NONE,
            reverts,
            started_at: at,
            changed_at: at,
            progress_at: at,
            trace: failed.map(|failed| self.state.deployment_span(failed)).or(self.trace),
            steps: None,
        };
        self.assign_steps(&mut deployment, job);
        job.deployments.push(deployment.id);
        let surplus = job.deployments.len().saturating_sub(DEPLOYMENTS_KEPT_PER_JOB);
        for old in job.deployments.drain(..surplus) {
            self.state.deployments.remove(&old);
        }
        let message = match (reverts, deployment.from) {
            (Some(failed), _) => Reason::RevertStarted { failed },
            (None, Some(from)) => Reason::UpdateStarted { from },
            (None, None) => Reason::NONE,
        };
        self.emit_deployment(&deployment, DeploymentChange::Started, message);
        self.state.deployments.insert(deployment.id, Arc::new(deployment));
    }

    pub(super) fn emit_deployment(
        &mut self,
        deployment: &Deployment,
        change: DeploymentChange,
        message: Reason,
    ) {
        self.emit(Event::DeploymentChanged {
            deployment: deployment.id,
            job: deployment.job.clone(),
            version: deployment.version,
            change,
            message,
        });
    }

    pub(super) fn set_deployment(
        &mut self,
        mut deployment: Deployment,
        status: DeploymentStatus,
        reason: Reason,
    ) {
        let change = match status {
            DeploymentStatus::Running => DeploymentChange::Resumed,
            DeploymentStatus::Paused => DeploymentChange::Paused,
            DeploymentStatus::Successful => DeploymentChange::Successful,
            DeploymentStatus::Failed => DeploymentChange::Failed,
            DeploymentStatus::Superseded => DeploymentChange::Superseded,
        };
        deployment.status = status;
        deployment.changed_at = self.stamp.at;
        deployment.reason = self.state.stored_reason(reason.clone());
        self.emit_deployment(&deployment, change, reason);
        self.state.deployments.insert(deployment.id, Arc::new(deployment));
    }

    fn require_deployment(&self, id: DeploymentId) -> Result<Deployment, Rejected> {
        match self.state.deployments.get(&id) {
            Some(deployment) => Ok((**deployment).clone()),
            None => Err(Rejected::not_found("deployment", id)),
        }
    }

    pub(super) fn active_deployment(
        &self,
        id: DeploymentId,
    ) -> Result<(Deployment, Arc<Job>), Rejected> {
        let deployment = self.require_deployment(id)?;
        let job = self.state.jobs.get(&deployment.job).cloned();
        match job {
            Some(job) if deployment.active() => Ok((deployment, job)),
            _ => {
                let job = &deployment.job;
                let status = deployment.status.as_str();
                let message = format!("deployment {id} of {job} is {status} already");
                Err(Rejected::new(RejectedCode::Conflict, message))
            }
        }
    }

    pub(super) fn promote_deployment(&mut self, id: DeploymentId) -> Result<Reply, Rejected> {
        let (mut deployment, job) = self.active_deployment(id)?;
        let conflict = |message: String| Err(Rejected::new(RejectedCode::Conflict, message));
        let strategy = job.spec().update.strategy;
        if strategy == UpdateStrategy::Rolling || deployment.from.is_none() {
            return conflict(format!(
                "deployment {id} of {} goes on by itself; there is nothing to promote",
                deployment.job
            ));
        }
        if deployment.promoted_at.is_some() {
            return conflict(format!("deployment {id} of {} is promoted already", deployment.job));
        }
        self.count_allocs_of(&deployment.job);
        let wanted = self.state.least_set_size(&job);
        let ready = self.state.available_now(&deployment.job, &job);
        if ready < wanted {
            return conflict(format!(
                "{ready} of {wanted} new replicas of {} are ready; deployment {id} can be \
                 promoted when all are",
                deployment.job
            ));
        }
        let at = self.stamp.at;
        deployment.promoted_at = Some(at);
        if deployment.steps.is_some() {
            // A check may have paused it.
            deployment.reason = Reason::NONE;
        }
        deployment.progress_at = at;
        deployment.status = DeploymentStatus::Running;
        self.emit_deployment(&deployment, DeploymentChange::Promoted, Reason::NONE);
        // The second set receives all traffic now, and any later deployment starts from it.
        if matches!(strategy, UpdateStrategy::BlueGreen { .. }) {
            self.record_healthy(&deployment.job, &job);
        }
        self.state.deployments.insert(id, Arc::new(deployment));
        Ok(Reply::Done)
    }

    /// Records that the current version was healthy.
    fn record_healthy(&mut self, id: &JobId, job: &Job) {
        let mut job = job.clone();
        job.stable = Some(job.current().version);
        if let Some(current) = job.versions.last_mut() {
            current.was_healthy = true;
        }
        self.state.put_job(id.clone(), Arc::new(job));
    }

    pub(super) fn pause_deployment(
        &mut self,
        id: DeploymentId,
        paused: bool,
    ) -> Result<Reply, Rejected> {
        let (mut deployment, _) = self.active_deployment(id)?;
        let status = if paused { DeploymentStatus::Paused } else { DeploymentStatus::Running };
        let mut changes = deployment.status != status;
        if deployment.promoted_at.is_none()
            && let Some(steps) = deployment.steps.as_mut()
        {
            if !paused && !changes && steps.awaits_operator() {
                steps.done += 1;
                changes = true;
            }
            // An interrupted step begins again.
            if changes {
                steps.reset(self.stamp.index);
            }
        }
        if changes {
            // The time during which it was paused does not count.
            deployment.progress_at = self.stamp.at;
            self.set_deployment(deployment, status, Reason::NONE);
        }
        Ok(Reply::Done)
    }

    pub(super) fn complete_deployment(&mut self, id: DeploymentId) -> Result<Reply, Rejected> {
        let deployment = self.require_deployment(id)?;
        let Some(job) = self.state.jobs.get(&deployment.job).cloned() else {
            return Err(Rejected::not_found("job", &deployment.job));
        };
        let current = deployment.version == job.current().version;
        let over = matches!(
            deployment.status,
            DeploymentStatus::Successful | DeploymentStatus::Superseded
        );
        if over || !current {
            return Ok(Reply::Done);
        }
        // A service without replicas was never healthy.
        if job.replicas() > 0 || job.spec().kind == JobKind::System {
            self.record_healthy(&deployment.job, &job);
        }
        let late = deployment.status == DeploymentStatus::Failed;
        let reason = if late { Reason::Recovered } else { Reason::NONE };
        self.set_deployment(deployment, DeploymentStatus::Successful, reason);
        Ok(Reply::Done)
    }

    pub(super) fn fail_deployment(
        &mut self,
        id: DeploymentId,
        reason: &Reason,
        revert: bool,
    ) -> Result<Reply, Rejected> {
        let (deployment, job) = self.active_deployment(id)?;
        let back =
            if revert { deployment.from.filter(|from| !job.runs_current(*from)) } else { None };
        let mut why = reason.clone().truncated(MESSAGE_BYTES_MAX);
        let older = back.and_then(|from| self.state.data_barring_revert(job.spec_of(from)));
        let back = if older.is_some() { None } else { back };
        if let Some(older) = older {
            why = Reason::DataNotReverted { volume: older.into(), cause: why.into() };
        }
        // A version that has not started has not tried a new value.
        let started_from = if self.state.is_waiting(&job) { None } else { back };
        let secret = started_from.and_then(|from| self.secret_changed_since(&job, from));
        let back = back.filter(|from| secret.is_none() || self.revert_may_help(&job, *from));
        if let Some((secret, version)) = secret {
            let secret = secret.into();
            let reverts = back.is_some();
            why = Reason::SecretNotReverted { secret, version, reverts, cause: why.into() };
        }
        match back {
            Some(to) => why = Reason::Reverting { to, cause: why.into() },
            None if revert && deployment.from.is_none() => {
                why = Reason::NoHealthyVersion { cause: why.into() };
            }
            None => {}
        }
        let job_id = deployment.job.clone();
        self.set_deployment(deployment, DeploymentStatus::Failed, why);
        if !revert && job.spec().update.auto_revert {
            self.cancel_undos(&job_id);
        }
        let Some(from) = back else { return Ok(Reply::Done) };
        let mut job = (*job).clone();
        job.stable = Some(from);
        self.revert_job(&job_id, &mut job, Reversion { to: from, reverts: Some(id) });
        Ok(Reply::Done)
    }

    /// Makes an earlier version the current one, without the checks of a rollback.
    pub(super) fn revert_job(&mut self, id: &JobId, job: &mut Job, back: Reversion) {
        // The number of replicas stays as it was scaled since.
        let scaled = job.replicas_owned()
            || job.versions.iter().any(|v| v.version > back.to && v.change == JobChange::Scaled);
        let mut spec = (**job.spec_of(back.to)).clone();
        if let (true, JobKind::Service { replicas: now }, JobKind::Service { replicas }) =
            (scaled, self.state.kind_for(job, &spec), &mut spec.kind)
        {
            *replicas = now;
        }
        self.push_version(id, job, Arc::new(spec), JobChange::Reverted, Some(back));
    }

    /// A secret that a version takes and that was written since, with the number of its earlier value.
    pub(super) fn secret_changed_since(&self, job: &Job, version: u64) -> Option<(SecretId, u64)> {
        if !self.state.has(Rule::SecretsInReverts) {
            return None;
        }
        let known = job.version(version)?;
        // A version that a revert has made runs replicas from before.
        let since = job.version(known.runs_as).unwrap_or(known).at;
        self.work.add_each(known.spec.secrets().count(), cost::LOOKUP);
        known.spec.secrets().find_map(|name| {
            let id = SecretId { project: known.spec.project.clone(), name: name.clone() };
            let values = self.state.secrets.get(&id)?;
            let newer = values.iter().find(|value| value.at > since)?.version;
            // A recovery leaves a gap between two versions.
            let earlier = values.iter().map(|value| value.version).rfind(|number| *number < newer);
            let is_first = earlier.is_none() && newer == self.state.number_after(0);
            (!is_first).then(|| (id, earlier.unwrap_or(newer - 1)))
        })
    }

    /// Whether a version still has replicas, or differs from the current one in more than secrets.
    fn revert_may_help(&self, job: &Job, to: u64) -> bool {
        let id = job.spec().id();
        self.count_allocs_of(&id);
        let mut later = job.versions.iter().filter(|known| known.version > to);
        later.any(|known| !matches!(known.change, JobChange::SecretChanged | JobChange::Scaled))
            || self
                .state
                .live_of(&id)
                .any(|alloc| alloc.is_active() && job.runs_alike(alloc.version, to))
    }

    /// A stopped job has no active deployment.
    pub(super) fn end_deployment(&mut self, job: &Job, why: &Reason) {
        if let Some(latest) = self.state.latest_deployment(job).filter(|latest| latest.active()) {
            let latest = (**latest).clone();
            self.set_deployment(latest, DeploymentStatus::Superseded, why.clone());
        }
    }

    /// Records that an allocation of `version` became ready for the first time.
    pub(super) fn record_deployment_progress(&mut self, id: &JobId, version: u64) {
        let Some(job) = self.state.jobs.get(id).filter(|job| job.runs_current(version)) else {
            return;
        };
        let Some(latest) = self.state.latest_deployment(job).filter(|latest| latest.active())
        else {
            return;
        };
        if latest.progress_at == self.stamp.at {
            return;
        }
        let mut latest = (**latest).clone();
        latest.progress_at = self.stamp.at;
        self.state.deployments.insert(latest.id, Arc::new(latest));
    }
}
