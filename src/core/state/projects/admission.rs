//! Admission of a job that should run: fills in its project's defaults and configuration, and
//! checks the project's ceiling, names, policies and quota of jobs and volumes.
//!
//! Every job that is submitted, adopted, started again or rolled back passes here. A revert does
//! not: it keeps the version that still runs.
//!
//! Templates are rendered into the job's version. So a change of a variable is a deployment like
//! any other, a rollback has the old values, and agents need no access to variables. Scanners run
//! outside apply, which only checks their verdicts: each is an entry of the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::model::configuration::PathSet;
use crate::model::configuration::variable::Layer;
use crate::model::jobs::job::{JobKind, JobSpec, SCALE_OWNER, TaskRuntime};
use crate::model::projects::project::{ISOLATED_VOLUME, ProjectSettings};
use crate::model::projects::quota::Measure;
use crate::model::runs::workflow::{Step, Trigger, TriggerEvent};
use crate::model::values::work::{self, WorkMeter};
use crate::model::volumes::volume::FURTHER_COPY;
use crate::state::configuration::variables::reads_too_much;
use crate::state::format::Rule;
use crate::state::machine::apply::ApplyContext;
use crate::state::machine::cost;
use crate::state::{Rejected, RejectedCode, State};

/// Where a specification comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SpecOrigin {
    /// From a user.
    New,
    /// It was accepted before, and stays as it is.
    Stored,
}

impl ApplyContext<'_> {
    /// See [`State::accept`].
    pub(crate) fn accept(
        &self,
        spec: &Arc<JobSpec>,
        origin: SpecOrigin,
    ) -> Result<Arc<JobSpec>, Rejected> {
        self.state.check_not_framework(&spec.id())?;
        self.admit_spec(spec, origin)
    }

    /// The same, also for the task of a framework.
    pub(crate) fn admit_spec(
        &self,
        spec: &Arc<JobSpec>,
        origin: SpecOrigin,
    ) -> Result<Arc<JobSpec>, Rejected> {
        self.work.add(work::of(spec));
        let limits = self.state.projects.get(&spec.project).map(|project| &project.settings.max);
        if limits.is_some_and(|max| max.get(Measure::Jobs).or(max.get(Measure::Volumes)).is_some())
        {
            self.work.add_each(self.state.jobs_of(&spec.project).count(), 4 * cost::SCAN);
            if spec.named_volumes().next().is_some() {
                let jobs = self.state.jobs_of(&spec.project);
                let tasks = jobs.map(|(id, _)| self.state.frameworks.open_tasks(id));
                self.work.add_each(tasks.sum(), 2 * cost::LOOKUP);
            }
        }
        self.metered(|state, meter| state.accept(spec, origin, meter))
    }

    /// Admits an earlier version again, with its templates rendered again.
    pub(crate) fn accept_again(&self, spec: &Arc<JobSpec>) -> Result<Arc<JobSpec>, Rejected> {
        let spec = self.accept(spec, SpecOrigin::Stored)?;
        self.metered(|state, meter| state.render_templates(&spec, meter))
    }

    /// Refuses an earlier version that has another value of a locked variable.
    pub(crate) fn check_locked_values(&self, spec: &JobSpec) -> Result<(), Rejected> {
        let id = spec.id();
        self.metered(|state, meter| {
            let paths = PathSet::of_tasks(&spec.tasks);
            let tree = state.variables.tree(&Layer::Job(id.clone()), &paths, meter);
            let message = match spec.tasks.iter().find_map(|task| tree.violated_lock(task, meter)) {
                _ if meter.is_exceeded() => format!("job {id}: {}", reads_too_much()),
                Some(path) => format!(
                    "job {id}: that version has another value of variable {path}, which is locked; \
                     submit its job file again instead"
                ),
                None => return Ok(()),
            };
            Err(Rejected::new(RejectedCode::Refused, message))
        })
    }
}

impl State {
    /// In a project with a default for disk, no task is without a limit.
    pub fn translate_disk(&self, job: &mut JobSpec) {
        let project = self.projects.get(&job.project);
        if let Some(default) = project.and_then(|own| own.settings.defaults.get(Measure::Disk)) {
            job.limit_disk(default);
        }
    }

    /// The job as it is stored.
    ///
    /// # Errors
    /// Why its project refuses it.
    fn accept(
        &self,
        spec: &Arc<JobSpec>,
        origin: SpecOrigin,
        meter: &WorkMeter,
    ) -> Result<Arc<JobSpec>, Rejected> {
        if !self.has(Rule::Projects) {
            return Ok(spec.clone());
        }
        self.check_writable(&spec.project)?;
        let mut spec = self.with_defaults(spec, origin);
        if let Some(project) = self.projects.get(&spec.project) {
            check_settings(&spec, &project.settings)?;
            self.check_counts(&spec, &project.settings)?;
        }
        if let Some(name) = spec.named_volumes().find(|name| name.starts_with(ISOLATED_VOLUME)) {
            let id = spec.id();
            let message = format!("job {id}: volume {name} is of an isolated project; rename it");
            return Err(Rejected::new(RejectedCode::Invalid, message));
        }
        if let Some(name) = spec.named_volumes().find(|name| name.starts_with(FURTHER_COPY))
            && self.has(Rule::VolumeRecords)
        {
            let message =
                format!("job {}: volume {name} is the copy of a replica; rename it", spec.id());
            return Err(Rejected::new(RejectedCode::Invalid, message));
        }
        self.check_names(&spec, meter)?;
        self.check_rules(&spec, meter)?;
        if origin == SpecOrigin::New {
            spec = self.render_templates(&spec, meter)?;
            spec = self.with_scanned_digests(&spec, &self.current_images(&spec))?;
        }
        Ok(spec)
    }

    /// Whether its project would accept a job, if scanners allow its images.
    ///
    /// # Errors
    /// Why not.
    pub fn check_job(&self, spec: &Arc<JobSpec>) -> Result<(), Rejected> {
        self.check_not_framework(&spec.id())?;
        let meter = self.check_meter();
        let spec =
            self.accept(&self.with_defaults(spec, SpecOrigin::New), SpecOrigin::Stored, &meter)?;
        self.check_routes(&spec)?;
        self.render_templates(&spec, &meter).map(drop)
    }

    /// A job with the number of replicas that it has now, if autoscaling or another system sets that.
    pub(crate) fn with_owned_replicas(&self, spec: &Arc<JobSpec>) -> Arc<JobSpec> {
        let mut spec = spec.clone();
        let known = self.jobs.get(&spec.id()).filter(|job| {
            job.active() && (spec.replicas_owner.is_some() || spec.autoscale.is_some())
        });
        if let (Some(now @ JobKind::Service { .. }), JobKind::Service { .. }) =
            (known.map(|job| self.kind_for(job, &spec)), spec.kind)
        {
            Arc::make_mut(&mut spec).kind = now;
        }
        spec
    }

    /// A new job with the defaults of its project.
    pub(crate) fn with_defaults(&self, spec: &Arc<JobSpec>, origin: SpecOrigin) -> Arc<JobSpec> {
        // An earlier version has the number to which it was scaled, and the current one its file's.
        let has_own_number = origin != SpecOrigin::New
            && self.has(Rule::WholeReleases)
            && spec.replicas_owner.as_deref() == Some(SCALE_OWNER)
            && self.jobs.get(&spec.id()).is_some_and(|job| !job.replicas_owned());
        let mut spec = if has_own_number { spec.clone() } else { self.with_owned_replicas(spec) };
        if origin != SpecOrigin::New {
            return spec;
        }
        self.fill_compose_defaults(&mut spec);
        if let Some(project) = self.projects.get(&spec.project) {
            let settings = &project.settings;
            if settings.max_priority.is_some() || !settings.defaults.is_empty() {
                settings.apply_defaults(Arc::make_mut(&mut spec));
            }
            self.limit_memory(&mut spec, &settings.max);
        }
        spec
    }

    /// A project's quota and defaults count by reservations, so that Compose services have those of
    /// job files there.
    fn fill_compose_defaults(&self, spec: &mut Arc<JobSpec>) {
        if !self.has(Rule::ComposeReservations) || !spec.all_tasks().any(|task| task.is_compose()) {
            return;
        }
        let settings = self.projects.get(&spec.project).map(|project| &project.settings);
        if settings.is_some_and(|own| own.has_quota() || !own.defaults.is_empty()) {
            Arc::make_mut(spec).reserve_defaults()
        } else {
            Arc::make_mut(spec).use_engine_cpu_weight()
        }
    }

    /// Refuses a job that adds to the jobs or volumes of its project beyond their maximum.
    pub(crate) fn check_counts(
        &self,
        spec: &JobSpec,
        settings: &ProjectSettings,
    ) -> Result<(), Rejected> {
        let id = spec.id();
        let project = &spec.project;
        for (measure, max) in settings.max.amounts() {
            let others = || self.counted_specs(project).filter(|other| other.name != spec.name);
            let then = match measure {
                Measure::Jobs => others().count() + 1,
                Measure::Volumes if spec.named_volumes().next().is_some() => {
                    let all = others().chain([spec]).flat_map(JobSpec::named_volumes);
                    all.chain(self.task_volumes(project)).collect::<BTreeSet<_>>().len()
                }
                _ => continue,
            };
            let now = self.reserved_by(project, measure);
            if then as u64 > max.max(now) {
                let message = format!(
                    "job {id} exceeds the quota of project {project}: max {measure}={max}, and it has \
                     {now}; stop a job, or raise it: orch project set {project} --max {measure}={then}"
                );
                return Err(Rejected::new(RejectedCode::Refused, message));
            }
        }
        Ok(())
    }

    /// The job with its templates rendered. Those of steps are rendered when they are placed.
    fn render_templates(
        &self,
        spec: &Arc<JobSpec>,
        meter: &WorkMeter,
    ) -> Result<Arc<JobSpec>, Rejected> {
        if !spec.has_templates() {
            return Ok(spec.clone());
        }
        let id = spec.id();
        let refused = |why| Rejected::new(RejectedCode::Invalid, format!("job {id}: {why}"));
        let Some(workflow) = &spec.workflow else {
            return self.variables.render(&id, spec, meter).map(Arc::new).map_err(refused);
        };
        // An earlier step may write what is missing, and so does what starts a variable trigger.
        let is_certain = |step: &Step, task: &JobSpec| {
            let paths = PathSet::of_tasks(&task.tasks);
            let writes = |trigger: &Trigger| matches!(&trigger.on, TriggerEvent::Variable(path) if paths.overlaps(path));
            step.needs.is_empty() && step.when.is_none() && !workflow.triggers.iter().any(writes)
        };
        let mut missing = self.variables.missing_in(&id, workflow, meter);
        match missing
            .find(|(step, task, _)| self.has(Rule::CheckedStepVariables) && is_certain(step, task))
        {
            Some((.., why)) => Err(refused(why)),
            None => Ok(spec.clone()),
        }
    }
}

fn check_settings(spec: &JobSpec, settings: &ProjectSettings) -> Result<(), Rejected> {
    let id = spec.id();
    let project = &spec.project;
    let priority = spec.parts().map(|part| part.priority).max().unwrap_or(0);
    if let Some(allowed) = settings.max_priority.filter(|allowed| priority > *allowed) {
        let message = format!(
            "job {id}: priority {priority} is above the ceiling of project {project}; use at most {allowed}"
        );
        return Err(Rejected::new(RejectedCode::Refused, message));
    }
    let mut processes = spec.all_tasks().filter(|task| task.runtime == TaskRuntime::Process);
    if settings.isolate
        && processes.any(|task| task.user.is_some() || !task.options.group_add.is_empty())
    {
        let message = format!(
            "job {id}: project {project} is isolated, and its processes have its own user; remove \
             user and group_add"
        );
        return Err(Rejected::new(RejectedCode::Refused, message));
    }
    Ok(())
}
