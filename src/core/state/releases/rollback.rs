//! What releases mean for the rollback of a single job.

use crate::model::release::{Release, ReleaseEnd, ReleaseId};
use crate::state::{Job, JobVersion, State};

impl State {
    /// The version to which a rollback goes: `to`, or the last candidate that did not come with a
    /// release that has failed and was undone.
    pub fn rollback_target<'j>(&self, job: &'j Job, to: Option<u64>) -> Option<&'j JobVersion> {
        if let Some(to) = to {
            return job.version(to);
        }
        job.rollback_candidates().find(|known| {
            let undone = self.undone_release(job, known);
            undone.is_none_or(|release| release.end != Some(ReleaseEnd::Failed))
        })
    }

    /// The release that has brought a version, if its undo has taken that version back.
    pub fn undone_release(&self, job: &Job, version: &JobVersion) -> Option<&Release> {
        let id = job.spec().id();
        let definition = version.submitted_as();
        let is_other = |known: &JobVersion| known.submitted_as() != definition;
        let mut all = self.releases.of_job(&id).map(|release| &**release);
        all.find(|release| {
            let Some(number) = release.undone_by else { return false };
            let Some(entry) = release.jobs.get(&id.name) else { return false };
            let before = entry.before.and_then(|before| job.version(before));
            if entry.after != definition || !before.is_none_or(is_other) {
                return false;
            }
            let undo = self.releases.get(&ReleaseId { project: id.project.clone(), number });
            undo.is_none_or(|undo| {
                // A job that was left out of the undo has kept its definition on purpose.
                let then = job.versions.iter().rfind(|known| known.at <= undo.at);
                let is_named =
                    undo.jobs.contains_key(&id.name) || undo.removes.contains_key(&id.name);
                version.at <= undo.at && (is_named || then.is_some_and(is_other))
            })
        })
    }
}
