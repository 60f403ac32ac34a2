//! Stops and purges jobs.

use std::sync::Arc;

use crate::format::Rule;
use crate::machine::bulk::AllocAction;
use crate::machine::cost;
use crate::model::jobs::allocation::StopReason;
use crate::model::name::JobId;
use crate::model::reason::Reason;
use crate::proxies::expose::route_count;
use crate::{ApplyContext, Event, JobChange, Rejected, Reply};

impl ApplyContext<'_> {
    pub(crate) fn stop_job(&mut self, id: &JobId, purge: bool) -> Result<Reply, Rejected> {
        self.stop_job_with(id, purge, false)
    }

    /// Stops a job that a release or a commit no longer has. A migration is not cut off.
    pub(crate) fn stop_removed_job(&mut self, id: &JobId) -> Result<Reply, Rejected> {
        let finishes_runs = self.state.has(Rule::FinishedMigrations)
            && self.state.migration_runs(id, &self.work).next().is_some();
        self.stop_job_with(id, false, finishes_runs)
    }

    fn stop_job_with(
        &mut self,
        id: &JobId,
        purge: bool,
        finishes_runs: bool,
    ) -> Result<Reply, Rejected> {
        let mut job = self.require_job(id)?;
        let version = job.current().version;
        let changed =
            !job.stopped || (purge && !job.purged) || (job.finishes_runs && !finishes_runs);
        if !changed {
            return Ok(Reply::Job { version, changed });
        }
        self.work.add(cost::JOB);
        self.work.add_each(route_count(job.spec()), cost::ROW);
        self.work.add_each(self.state.needed_by(id).count(), cost::LOOKUP);
        job.stopped = true;
        job.finishes_runs = finishes_runs;
        job.purged |= purge;
        job.changed_at = self.stamp.at;
        let change = JobChange::Stopped;
        self.emit(Event::JobChanged { job: id.clone(), version, change });
        self.end_deployment(&job, &Reason::JobStopped);
        self.state.put_job(id.clone(), Arc::new(job));
        self.stop_runs(id);
        if finishes_runs || self.state.ends_after(id).is_some() {
            // The planner stops what may be stopped.
            return Ok(Reply::Job { version, changed });
        }
        let mut live = self.live_ids(id);
        live.sort_unstable();
        self.each_alloc(&live, &AllocAction::Stop(StopReason::JobStopped));
        Ok(Reply::Job { version, changed })
    }

    /// Stops a job, and marks it for removal with those anonymous volumes that have no data.
    pub(crate) fn purge_job(&mut self, id: &JobId) -> Result<Reply, Rejected> {
        if self.state.purge_withdraws(id) {
            self.withdraw(id, &self.find_withdrawals(id));
        }
        self.purge_volumes(id);
        self.stop_job(id, true)
    }
}
