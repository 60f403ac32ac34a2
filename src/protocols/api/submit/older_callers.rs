//! Compose services from the command line of an older release, which knows neither pushed images
//! nor the guards of mounted files.

use super::JobSubmission;
use crate::control::Problem;
use crate::model::image::names_registry;
use crate::model::policy::images;
use crate::releases::keep_guards;
use crate::state::State;

impl JobSubmission {
    /// Keeps the guards of stored mounts, which an older program can't send.
    pub(crate) fn keep_unknown_guards(&mut self, state: &State) {
        if self.older_program.is_none() {
            return;
        }
        for job in self.jobs.iter_mut().filter(|job| job.is_compose()) {
            if let Some(stored) = state.job(&job.id()) {
                keep_guards(job, stored.spec());
            }
        }
    }

    /// Refuses a service that would run a pushed image in place of one that an older program may
    /// have just built. Its request is the same with and without `--build`.
    pub(crate) fn check_unpushed_builds(&self, state: &State) -> Result<(), Problem> {
        let Some(program) = self.older_program else { return Ok(()) };
        for job in self.jobs.iter().filter(|job| job.is_compose()) {
            for name in images(job) {
                let asks_registry = self.pull && names_registry(name);
                if !asks_registry && state.pushed_images().named(&job.project, name).is_some() {
                    return Err(Problem::conflict(format!(
                        "job {} is refused: nodes would run the image that was pushed as {name}, \
                         not one that {program} builds; run the file with the servers' release of \
                         orch, or set the service's image to a name that was not pushed",
                        job.id()
                    )));
                }
            }
        }
        Ok(())
    }
}
