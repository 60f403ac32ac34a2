//! Stops the jobs that leave with a release. Apply decides on those that keep a successor from being
//! admitted; the planner on all others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ReleaseDecision;
use crate::limits::RELEASE_WORK_MS;
use crate::model::deployments::release::{
    JobRemoval, Release, ReleaseEnd, ReleaseEvent, ReleaseId, RemovalCause, RemovalStatus,
};
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, JobName};
use crate::model::projects::quota::Measure;
use crate::model::proxies::expose::Mode;
use crate::model::values::work::{MILLISECOND, WorkMeter};
use crate::state::machine::cost;
use crate::state::proxies::expose::route_count;
use crate::state::{ApplyContext, Job, State};

impl State {
    /// The next of the `leaving` jobs of its project that has to stop before a job can be admitted.
    pub fn removal_for_admission(
        &self,
        spec: &JobSpec,
        leaving: &[JobId],
        meter: &WorkMeter,
    ) -> Option<(JobId, RemovalCause)> {
        meter.add_each(leaving.len(), cost::LOOKUP);
        let known = leaving.iter().filter_map(|id| Some((id, &**self.job(id)?)));
        let active = Vec::from_iter(known.filter(|(_, job)| job.active()));
        if active.is_empty() {
            return None;
        }
        let mut is_passthrough = BTreeMap::new();
        for exposed in spec.expose.values() {
            is_passthrough
                .extend(exposed.all_hosts().map(|host| (host, exposed.mode == Mode::Tls)));
        }
        for (id, job) in &active {
            meter.add_each(route_count(job.spec()), cost::LOOKUP);
            let has_other_mode = job.spec().expose.values().any(|exposed| {
                let other = exposed.mode != Mode::Tls;
                exposed.all_hosts().any(|host| is_passthrough.get(host) == Some(&other))
            });
            if has_other_mode {
                return Some(((*id).clone(), RemovalCause::HostName));
            }
        }
        let settings = &self.projects.get(&spec.project)?.settings;
        let max_jobs = settings.max.get(Measure::Jobs);
        max_jobs.or(settings.max.get(Measure::Volumes))?;
        meter.add_each(self.jobs_of(&spec.project).count(), 8 * cost::SCAN);
        if self.check_counts(spec, settings).is_ok() {
            return None;
        }
        let lacks_job = self.job(&spec.id()).is_none_or(|job| !job.active())
            && max_jobs.is_some_and(|max| self.reserved_by(&spec.project, Measure::Jobs) >= max);
        let helping = active
            .iter()
            .filter(|(_, job)| lacks_job || job.spec().named_volumes().next().is_some());
        // A job without routes loses no request of the proxies.
        let (id, _) = helping.min_by_key(|(_, job)| !job.spec().expose.is_empty())?;
        Some(((*id).clone(), RemovalCause::Quota))
    }
}

impl ApplyContext<'_> {
    /// Adds a job that leaves to a new release, unless it is stopped already.
    pub(super) fn add_removal(&self, release: &mut Release, id: &JobId) {
        let Some(job) = self.state.job(id).filter(|job| !job.stopped) else { return };
        // This bounds the entry that stops it later.
        self.work.add(cost::JOB + route_count(job.spec()) as u64 * cost::ROW);
        self.count_allocs_of(id);
        let before = self.state.last_good_version(id);
        let status = RemovalStatus::Pending;
        let removal = JobRemoval { before, definition: job.definition(), status };
        release.removes.insert(id.name.clone(), removal);
    }

    /// Stops the leaving jobs that were never up. The release could give them what they wait for.
    pub(super) fn stop_never_up(&mut self, release: &mut Release) {
        let never_up = release.removes.iter().filter(|(name, removal)| {
            removal.before.is_none() && !self.state.has_runs(&release.id.job(name))
        });
        for name in Vec::from_iter(never_up.map(|(name, _)| name.clone())) {
            self.stop_leaving(release, &name, RemovalCause::NeverUp);
        }
    }

    /// Stops the leaving jobs that keep `spec` from being admitted.
    pub(super) fn stop_for_admission(&mut self, release: &mut Release, spec: &JobSpec) {
        let leaving = Vec::from_iter(release.pending_removals().map(|name| release.id.job(name)));
        while !self.exceeds_work(RELEASE_WORK_MS)
            && let Some((id, cause)) = self.state.removal_for_admission(spec, &leaving, &self.work)
        {
            self.stop_leaving(release, &id.name, cause);
        }
    }

    pub(super) fn exceeds_work(&self, milliseconds: u64) -> bool {
        self.work.used() > milliseconds * MILLISECOND
    }

    /// Stops a job whose removal is pending.
    pub(super) fn stop_leaving(
        &mut self,
        release: &mut Release,
        name: &JobName,
        cause: RemovalCause,
    ) {
        let id = release.id.job(name);
        let is_deleted = release.deleted.contains_key(name);
        let Some(removal) = release.removes.get_mut(name).filter(|one| one.is_pending()) else {
            return;
        };
        let Some(job) = self.state.job(&id).filter(|job| !job.stopped && !is_deleted) else {
            removal.status = RemovalStatus::Cancelled;
            return;
        };
        removal.definition = job.definition();
        removal.status = RemovalStatus::Stopped(cause);
        // Nothing refuses to stop a job that exists.
        drop(self.stop_removed_job(&id));
        let message = format!("stopped job {name}, because {}", release.removal_reason(cause));
        self.emit_release(&release.id, ReleaseEvent::Removed, message);
        if !release.is_undo() && !self.exceeds_work(RELEASE_WORK_MS) {
            let is_new = |job: &Job| {
                release.jobs.get(&job.spec().name).is_some_and(|one| one.before.is_none())
            };
            self.record_successors(&id, &is_new);
        }
    }

    pub(super) fn remove_early(&mut self, id: &ReleaseId, jobs: &BTreeMap<JobName, RemovalCause>) {
        let Some(mut release) = self.open_release(id) else { return };
        if self.state.release_decision(&release) != ReleaseDecision::Continue {
            return;
        }
        for (name, cause) in jobs {
            if !release.deferred.contains_key(name) {
                self.stop_leaving(&mut release, name, *cause);
            } else if !self.exceeds_work(RELEASE_WORK_MS) {
                // The planner proposes the others again.
                self.return_deferred(&mut release, name);
                if release.undo_refusal.is_some() {
                    return;
                }
            }
        }
        self.state.releases.update(Arc::new(release));
    }

    /// Follows the submission of a job, even an unchanged one: no earlier release may stop or return
    /// it now.
    pub(crate) fn cancel_removals(&mut self, id: &JobId) {
        let removing = self.state.releases.of_job(id).filter(|release| {
            self.work.add(cost::LOOKUP);
            release.removes.get(&id.name).is_some_and(JobRemoval::is_pending)
                || (release.end.is_none() && release.deferred.contains_key(&id.name))
        });
        for known in Vec::from_iter(removing.cloned()) {
            let mut release = self.copy_release(&known);
            if let Some(removal) = release.removes.get_mut(&id.name) {
                removal.status = RemovalStatus::Cancelled;
            }
            self.close_release(release, ReleaseEnd::Superseded, Some(id.name.clone()));
        }
    }

    /// Runs `work` such that the jobs that it stores wait for the routes of `leaving`, instead of
    /// being refused.
    pub(crate) fn with_leaving<T>(
        &mut self,
        leaving: BTreeSet<JobId>,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = std::mem::replace(&mut self.leaving, leaving);
        let result = work(self);
        self.leaving = before;
        result
    }
}
