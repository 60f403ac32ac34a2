//! The dry run of a release, in which all jobs are stored at once, beside those that leave.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::DryRun;
use crate::control::Problem;
use crate::images::ImageChanges;
use crate::jobs::submit::JobSubmission;
use crate::jobs::withdrawals;
use crate::model::deployments::release::{RemovalCause, RemovalStatus};
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::query::volumes::losses;
use crate::state::{Reply, State};
use crate::view::deployments::release::{PlannedRemoval, ReleasePlan};
use crate::view::jobs::plan::JobPlan;

impl DryRun {
    /// Plans the jobs in the way in which they would be submitted.
    pub(super) fn plan_all(
        &mut self,
        submission: &JobSubmission,
        images: &[ImageChanges],
    ) -> Result<ReleasePlan, Problem> {
        let leaving = submission.leaving(&self.state)?;
        let mut warning = None;
        if submission.is_release() {
            let original = self.state.clone();
            match self.plan_release(submission, images, &original)? {
                Some(jobs) => {
                    let removals = leaving.iter().map(|id| self.planned_removal(id)).collect();
                    return Ok(ReleasePlan { jobs, removals });
                }
                None => warning = Some(submission.without_release()?),
            }
            self.state = original;
        }
        let mut jobs = self.plan_file(&submission.jobs, images)?;
        if let Some(first) = jobs.first_mut() {
            first.warnings.extend(warning);
        }
        let at_once = |id: &JobId| removal(id, true, "would stop at once".to_owned());
        Ok(ReleasePlan { jobs, removals: leaving.iter().map(at_once).collect() })
    }

    /// None if the jobs are too many or too large for a release.
    fn plan_release(
        &mut self,
        submission: &JobSubmission,
        images: &[ImageChanges],
        original: &State,
    ) -> Result<Option<Vec<JobPlan>>, Problem> {
        let file = &submission.jobs;
        let stored = |(spec, images): (&JobSpec, &ImageChanges)| {
            let mut spec = images.applied_to(spec.clone());
            original.translate_disk(&mut spec);
            Arc::new(spec)
        };
        let specs = Vec::from_iter(file.iter().zip(images).map(stored));
        let Some(command) = submission.release_command(specs.clone(), "") else { return Ok(None) };
        let mut said = Vec::new();
        for spec in &specs {
            said.push([self.file_warnings(spec, file), self.allow_scans(spec)?].concat());
        }
        let Reply::Release(reply) = self.apply(command)? else {
            return Ok(None);
        };
        if let Some(first) = said.first_mut() {
            first.extend(withdrawals::warnings(&self.caller, &reply.withdrawn));
        }
        let order = topological_ranks(file);
        let mut jobs = Vec::from_iter(specs.into_iter().zip(said).enumerate());
        jobs.sort_by_cached_key(|(_, (spec, _))| order.get(&spec.id()).copied());
        let mut plans = BTreeMap::new();
        for (index, (spec, mut said)) in jobs {
            let id = spec.id();
            said.extend(self.job_warnings(&spec));
            let version = self.state.job(&id).map_or(0, |job| job.current().version);
            let new_volumes = losses::new_volumes(original, &spec);
            let mut plan = self.plan_version(spec, original.job(&id), version, said)?;
            plan.new_volumes = new_volumes;
            plan.changes.extend(images[index].changes.clone());
            plan.warnings.extend(images[index].warnings.clone());
            plans.insert(index, plan);
        }
        Ok(Some(plans.into_values().collect()))
    }

    fn planned_removal(&self, id: &JobId) -> PlannedRemoval {
        let newest = self.state.releases().of_job(id).next();
        match newest.and_then(|release| release.removes.get(&id.name)).map(|one| one.status) {
            Some(RemovalStatus::Stopped(cause)) if cause != RemovalCause::Replaced => {
                removal(id, true, format!("would stop first, because {}", cause.in_words()))
            }
            _ => {
                let message = "would stop when the other jobs are up, or when one of them can't \
                               start beside it";
                removal(id, false, message.to_owned())
            }
        }
    }
}

fn removal(id: &JobId, early: bool, message: String) -> PlannedRemoval {
    PlannedRemoval { project: id.project.to_string(), job: id.name.to_string(), early, message }
}
