//! Which failed releases the cluster undoes by itself, and which jobs it leaves out of that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::submit::FormerJob;
use super::{ReleaseSubmission, ReleasedJobStatus};
use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::deployments::release::{NoUndo, Release, Remainder};
use crate::model::images::image::normalized;
use crate::model::jobs::job::TaskSpec;
use crate::model::name::{JobId, JobName};
use crate::state::deployments::conflicts::ReturnConflict;
use crate::state::deployments::verdict::Verdict;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, Rejected, State};

/// Why the undo of a failed release needs an operator.
#[derive(Debug, thiserror::Error)]
pub(super) enum UndoObstacle {
    #[error("{0}")]
    Conflict(Box<ReturnConflict>),
    #[error(transparent)]
    Refused(#[from] Rejected),
}

impl State {
    /// Whether a job has failed, or has lost its replicas after its deployment.
    pub(super) fn is_failing(&self, id: &JobId, job: &Job) -> bool {
        match self.current_verdict(id) {
            Verdict::RunFailed | Verdict::DeploymentFailed(_) => true,
            Verdict::Waiting => self
                .latest_deployment(job)
                .is_some_and(|latest| latest.status == DeploymentStatus::Successful),
            Verdict::Up | Verdict::Stopped | Verdict::Superseded => false,
        }
    }

    /// The services with data that have started on a new image which the release has not built, such
    /// as a database's. The earlier image may not read that data any more.
    pub fn upgraded_services(&self, release: &Release) -> BTreeSet<JobName> {
        let is_upgraded = |(name, status): &(&JobName, ReleasedJobStatus)| {
            let job = self.job(&release.id.job(name))?;
            let before = job.version(release.before(name)?)?;
            let has_started = match status {
                ReleasedJobStatus::Up => true,
                ReleasedJobStatus::Deploying => self.first_placed_at(job).is_some(),
                _ => false,
            };
            let is_new = |(image, _): (&str, _)| {
                let then = job.pins_of(before.version).and_then(|pins| pins.get(image));
                let had_name = before
                    .spec
                    .tasks
                    .iter()
                    .filter_map(TaskSpec::image)
                    .any(|(own, _)| own == image);
                let is_other =
                    then.zip(job.pin(image)).is_some_and(|(then, now)| !now.is_same(then));
                (!had_name || is_other) && !release.built.contains_key(&normalized(image))
            };
            let has_data = job.spec().has_local_data() || !job.volume_nodes.is_empty();
            let mut images = job.spec().tasks.iter().filter_map(TaskSpec::image);
            Some(job.spec().is_long_running() && has_started && has_data && images.any(is_new))
        };
        let upgraded = self.released_jobs(release).filter(|one| is_upgraded(one) == Some(true));
        upgraded.map(|(name, _)| name.clone()).collect()
    }
}

impl ApplyContext<'_> {
    /// What speaks against undoing a new release by default, if it has an earlier one.
    pub(super) fn obstacle_to_undo(
        &self,
        draft: &Release,
        submission: &ReleaseSubmission,
        former: &BTreeMap<JobId, FormerJob>,
    ) -> Option<NoUndo> {
        let forbids_revert = |name| {
            let job = self.state.job(&draft.id.job(name));
            job.is_some_and(|job| !job.spec().update.auto_revert)
        };
        if submission.projects().any(|project| *project != draft.id.project) {
            Some(NoUndo::SeveralProjects)
        } else if former.values().any(|job| job.changes_network) {
            Some(NoUndo::ChangedNetwork)
        } else {
            draft.jobs.keys().any(forbids_revert).then_some(NoUndo::NoAutoRevert)
        }
    }

    /// Follows the abort of a job's deployment without a revert.
    pub(in crate::deployments) fn cancel_undos(&mut self, id: &JobId) {
        if !self.state.has(Rule::WholeReleases) {
            return;
        }
        let atomic = self.state.releases.of_job(id).filter(|one| one.end.is_none() && one.atomic);
        for known in Vec::from_iter(atomic.cloned()) {
            let no_undo = Some(NoUndo::Aborted);
            let release = Release { atomic: false, no_undo, ..self.copy_release(&known) };
            self.state.releases.update(Arc::new(release));
        }
    }

    /// Undoes an atomic release that has failed.
    pub(super) fn undo_failed(&mut self, release: &Release) -> Result<(), UndoObstacle> {
        let mut undo = self.state.undo_of(&release.id).map_err(Rejected::from)?;
        let mut except = BTreeSet::new();
        if self.state.has(Rule::WholeReleases) {
            except = self.state.upgraded_services(release);
            undo.remains = except.iter().map(|name| (name.clone(), Remainder::Image)).collect();
        }
        if self.state.has(Rule::CheckedUndos)
            && let Ok(plan) = self.plan_undo(release, &except)
        {
            self.work.add_each(self.state.jobs_of(&release.id.project).count(), cost::LOOKUP);
            if let Some(conflict) = self.state.return_conflict(&plan.specs(), false) {
                return Err(UndoObstacle::Conflict(Box::new(conflict)));
            }
        }
        self.undo_release(&undo, &except, &release.by)?;
        Ok(())
    }
}
