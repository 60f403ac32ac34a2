//! Defers the return of a job that gives routes back in an undo. It keeps its definition, and with
//! that its routes, until the jobs that get them are up.

use std::collections::BTreeSet;

use super::{UndoPlan, UndoRefusal};
use crate::model::deployments::release::{Release, ReleaseEnd};
use crate::model::name::{JobId, JobName};
use crate::state::deployments::verdict::Verdict;
use crate::state::machine::cost;
use crate::state::proxies::expose::{fixed_routes_of, route_count};
use crate::state::{ApplyContext, State};

impl State {
    fn can_answer(&self, id: &JobId) -> bool {
        self.totals_of(id).available > 0
            && matches!(self.current_verdict(id), Verdict::Up | Verdict::Waiting)
    }

    /// Whether no request depends any longer on a job whose return is deferred.
    pub fn is_return_due(&self, release: &Release, id: &JobId) -> bool {
        let routes = self.job(id).map(|job| fixed_routes_of(job.spec())).unwrap_or_default();
        let is_awaited = |other: &JobId| {
            other != id
                && other.project == id.project
                && release.jobs.contains_key(&other.name)
                && !self.is_up(other)
        };
        !self.can_answer(id)
            || !routes.iter().flat_map(|place| self.route_claimants(place)).any(is_awaited)
    }
}

impl ApplyContext<'_> {
    /// The jobs whose return would leave a route to a job without a ready replica.
    pub(super) fn find_deferred(&self, plan: &UndoPlan) -> BTreeSet<JobId> {
        let state = &*self.state;
        let returning = plan.returns.iter().map(|target| (&target.job, &target.spec));
        let unchanged = plan.unchanged.iter().filter_map(|id| Some((id, state.job(id)?.spec())));
        let mut wanted = BTreeSet::new();
        for (id, spec) in returning.chain(unchanged) {
            self.work.add_each(route_count(spec), cost::LOOKUP);
            if state.totals_of(id).available == 0 {
                wanted.extend(fixed_routes_of(spec));
            }
        }
        let mut deferred = BTreeSet::new();
        for target in &plan.returns {
            let Some(job) = state.job(&target.job) else { continue };
            self.work.add_each(route_count(job.spec()), cost::LOOKUP);
            let held = fixed_routes_of(job.spec());
            let kept = fixed_routes_of(&target.spec);
            // A version that has not started must not start now.
            if held.difference(&kept).any(|place| wanted.contains(place))
                && state.can_answer(&target.job)
                && state.first_placed_at(job).is_some()
            {
                deferred.insert(target.job.clone());
            }
        }
        deferred
    }

    /// Returns a job whose return was deferred. A refusal ends the release as failed.
    pub(super) fn return_deferred(&mut self, release: &mut Release, name: &JobName) {
        let Some(&version) = release.deferred.get(name) else { return };
        let job = release.id.job(name);
        let result = match self.state.job(&job).and_then(|known| known.version(version)) {
            Some(known) => {
                let spec = known.spec.clone();
                self.stop_for_admission(release, &spec);
                let leaving = release.names().map(|other| release.id.job(other)).collect();
                self.work.add_each(release.names().count(), cost::LOOKUP);
                self.with_leaving(leaving, |context| {
                    context.return_job(release, &job, version, &spec)
                })
            }
            None => Err(UndoRefusal::VersionGone { job, version }),
        };
        match result {
            Ok(()) => {
                release.deferred.remove(name);
            }
            Err(refusal) => {
                release.undo_refusal = Some(refusal.to_string());
                self.close_release(release.clone(), ReleaseEnd::Failed, Some(name.clone()));
            }
        }
    }
}
