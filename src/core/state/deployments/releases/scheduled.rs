//! What the runs of a workflow with triggers get from its releases: the version that is live, and its
//! images. Nobody waits for such a run, so that it must not try a build that may yet be undone.

use super::ReleaseDecision;
use crate::model::deployments::release::ReleaseEnd;
use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::values::work::WorkMeter;
use crate::state::images::ImagePins;
use crate::state::machine::cost;
use crate::state::{Job, JobVersion, State};

fn has_triggers(spec: &JobSpec) -> bool {
    spec.workflow.as_ref().is_some_and(|workflow| !workflow.triggers.is_empty())
}

impl State {
    /// The version of a new run: the current one, unless no release of that has succeeded.
    pub fn version_for_runs<'j>(&self, job: &'j Job, meter: &WorkMeter) -> &'j JobVersion {
        let earlier = || {
            let id = job.spec().id();
            let release = self.releases.of_job(&id).next()?;
            let entry =
                release.jobs.get(&id.name).filter(|entry| entry.after == job.definition())?;
            let mut since = self.releases.with_member(&id).take_while(|one| one.id >= release.id);
            if release.members.is_empty()
                || release.is_undo()
                || since.any(|one| one.has_succeeded())
            {
                return None;
            }
            meter.add_each(release.jobs.len(), cost::ROW);
            let is_about_to = release.end.is_none()
                && self.release_decision(release)
                    == ReleaseDecision::End(ReleaseEnd::Succeeded, None);
            job.version(entry.before?).filter(|known| !is_about_to && has_triggers(&known.spec))
        };
        if has_triggers(job.spec()) { earlier().unwrap_or(job.current()) } else { job.current() }
    }

    /// Whether the runs of a workflow keep the image of this name that its release has. Steps may
    /// build their images, so that this holds only without them.
    pub(crate) fn runs_with_release(&self, spec: &JobSpec, name: &str) -> bool {
        spec.workflow.as_ref().is_some_and(|workflow| workflow.plain)
            && spec.pinnable_images().any(|own| own == name)
            && self.releases.with_member(&spec.id()).next().is_some()
    }

    /// The pins of a step, with those that it takes from its run's `version`, or from the other jobs
    /// of the live release.
    pub(crate) fn with_released_images(
        &self,
        own: &ImagePins,
        version: u64,
        step: &JobSpec,
    ) -> ImagePins {
        let mut pins = own.clone();
        let id = step.id();
        let Some(job) = self.job(&id) else { return pins };
        let of_version = job.pins_of(version);
        for name in step.pinnable_images() {
            let is_pushed = of_version.and_then(|pins| pins.get(name)?.pushed()).is_some();
            if !is_pushed
                && self.runs_with_release(job.spec_of(version), name)
                && let Some(live) = self.live_release(&id)
            {
                let members = live.members.keys().filter_map(|other| self.member_of(live, other));
                let mut services = members.filter(|(_, then)| {
                    then.spec.tasks.iter().filter_map(TaskSpec::image).any(|(own, _)| own == name)
                });
                let shared = services.find_map(|(other, then)| {
                    other.pins_of(then.version).filter(|pins| pins.get(name).is_some())
                });
                shared.into_iter().for_each(|shared| pins.inherit(name, shared));
            }
            of_version.into_iter().for_each(|of_version| pins.inherit(name, of_version));
        }
        pins
    }
}
