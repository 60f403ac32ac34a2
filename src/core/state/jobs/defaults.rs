//! Gives the jobs that earlier releases have stored the defaults that need no new replicas.

use std::sync::Arc;

use crate::format::Rule;
use crate::machine::cost;
use crate::model::jobs::job::{JobSpec, ReschedulePolicy, TaskSpec};
use crate::model::values::work::{self, WorkMeter};
use crate::{Job, State};

fn has_earlier_reschedules(spec: &JobSpec) -> bool {
    spec.is_long_running() && spec.reschedule.attempts == ReschedulePolicy::default().attempts
}

fn has_host_data(spec: &JobSpec) -> bool {
    spec.tasks.iter().any(TaskSpec::has_host_data) || spec.overlaps_without_data()
}

impl State {
    /// Whether a version sets its job's `guards_host_data`.
    pub fn guards_host_data(&self, spec: &JobSpec) -> bool {
        self.has(Rule::HostData) && has_host_data(spec)
    }

    /// Migrates the jobs to [`Rule::HostData`].
    pub(crate) fn guard_host_data(&mut self, meter: &WorkMeter) {
        self.migrate_jobs(has_host_data, meter, |job| job.guards_host_data = true);
    }

    /// Migrates the jobs to [`Rule::EndlessReschedules`].
    pub(crate) fn lift_reschedule_limits(&mut self, meter: &WorkMeter) {
        self.migrate_jobs(has_earlier_reschedules, meter, |job| {
            for known in job.versions.iter_mut().filter(|it| has_earlier_reschedules(&it.spec)) {
                meter.add(work::of(&known.spec));
                Arc::make_mut(&mut known.spec).reschedule.attempts = None;
            }
        });
    }

    /// Changes the jobs with a version for which `applies` holds.
    fn migrate_jobs(
        &mut self,
        applies: fn(&JobSpec) -> bool,
        meter: &WorkMeter,
        change: impl Fn(&mut Job),
    ) {
        for (id, known) in &self.jobs.clone() {
            meter.add(cost::LOOKUP);
            if known.versions.iter().any(|version| applies(&version.spec)) {
                let mut job = Job::clone(known);
                change(&mut job);
                meter.add(cost::JOB);
                self.put_job(id.clone(), Arc::new(job));
            }
        }
    }
}
