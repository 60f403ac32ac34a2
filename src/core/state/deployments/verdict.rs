//! Whether a version of a job is up. Releases, sources and every command that waits go by this.
//!
//! `apply` ends releases by it, so it reads only replicated state. What a server knows besides, such
//! as the reports of proxies, can end a wait (`query/progress`), but never undoes anything.

use std::sync::Arc;

use crate::model::deployments::deployment::{Deployment, DeploymentId, DeploymentStatus};
use crate::model::jobs::job::JobKind;
use crate::model::name::JobId;
use crate::state::{JobOutcome, State};

/// Where a version of a job stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is deployed and has a ready replica, or has completed.
    Up,
    Waiting,
    /// The job was stopped or deleted.
    Stopped,
    /// Its run has failed.
    RunFailed,
    /// This deployment has failed; the job may have been reverted since.
    DeploymentFailed(DeploymentId),
    /// The job has got another definition.
    Superseded,
}

impl State {
    /// The verdict on a version. Later ones with the same definition, as after scaling or a changed
    /// secret, continue it.
    pub fn verdict(&self, id: &JobId, version: u64) -> Verdict {
        let Some(job) = self.job(id) else { return Verdict::Stopped };
        if version < job.current().version {
            let definition_of = |version: u64| job.version(version).map(|one| one.submitted_as());
            let is_own = |one: &&Arc<Deployment>| {
                one.version >= version
                    && one.status != DeploymentStatus::Superseded
                    && definition_of(one.version) == definition_of(version)
            };
            let own = self.deployments_of(job).find(is_own);
            if let Some(failed) = own.filter(|own| own.status == DeploymentStatus::Failed) {
                return Verdict::DeploymentFailed(failed.id);
            }
            if definition_of(version) != Some(job.definition()) {
                return Verdict::Superseded;
            }
        }
        self.current_verdict(id)
    }

    /// Whether a job is up with its current version.
    pub fn is_up(&self, id: &JobId) -> bool {
        self.current_verdict(id) == Verdict::Up
    }

    /// The verdict on a job's current version.
    pub fn current_verdict(&self, id: &JobId) -> Verdict {
        let Some(job) = self.job(id).filter(|job| !job.stopped) else { return Verdict::Stopped };
        let needs_replica = match (job.spec().kind, job.outcome) {
            (_, Some(JobOutcome::Failed)) => return Verdict::RunFailed,
            (JobKind::Workflow | JobKind::Framework, _) | (_, Some(JobOutcome::Complete)) => {
                return Verdict::Up;
            }
            (JobKind::Batch { .. }, None) => return Verdict::Waiting,
            (JobKind::Service { .. }, None) => job.replicas() > 0,
            (JobKind::System, None) => self.live_count(id) > 0,
        };
        // A job that has crashed since its deployment can't take over from one that leaves.
        let serves = !needs_replica || self.totals_of(id).available > 0;
        match self.latest_deployment(job).map(|latest| (latest.id, latest.status)) {
            Some((_, DeploymentStatus::Successful)) if serves => Verdict::Up,
            Some((id, DeploymentStatus::Failed)) => Verdict::DeploymentFailed(id),
            _ => Verdict::Waiting,
        }
    }
}
