//! Begins and ends the record of a release.

use std::sync::Arc;

use super::ReleaseDecision;
use crate::model::deployments::release::{
    Release, ReleaseEnd, ReleaseEvent, ReleaseId, RemovalCause,
};
use crate::model::name::{JobName, ProjectName};
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::machine::rejected::format_list;
use crate::state::{ApplyContext, Event};

impl ApplyContext<'_> {
    /// The next release of a project, without jobs.
    pub(super) fn new_release(&self, project: &ProjectName, by: &str) -> Release {
        let number = self.state.number_after(self.state.releases.last_number(project));
        Release::new(ReleaseId { project: project.clone(), number }, self.stamp.at, by)
    }

    /// Records a release whose jobs have their versions, and supersedes those that contradict it.
    pub(super) fn record_release(&mut self, release: Release) {
        for name in release.removes.keys() {
            let deploying = self.state.releases.of_job(&release.id.job(name)).filter(|other| {
                self.work.add(cost::LOOKUP);
                other.end.is_none() && other.jobs.contains_key(name)
            });
            for known in Vec::from_iter(deploying.cloned()) {
                let other = self.copy_release(&known);
                self.close_release(other, ReleaseEnd::Superseded, Some(name.clone()));
            }
        }
        let message = release.undoes.map(|other| format!("undoes release {other}"));
        self.emit_release(&release.id, ReleaseEvent::Started, message.unwrap_or_default());
        self.store_release(release);
    }

    /// A copy of a record that has not ended.
    pub(super) fn open_release(&self, id: &ReleaseId) -> Option<Release> {
        let release = self.state.releases.get(id).filter(|release| release.end.is_none())?;
        // The caller reads each of its jobs.
        self.work.add_each(release.names().count(), 2 * cost::ROW);
        Some(self.copy_release(release))
    }

    pub(super) fn end_release(&mut self, id: &ReleaseId) {
        let Some(mut release) = self.open_release(id) else { return };
        match self.state.release_decision(&release) {
            ReleaseDecision::Continue | ReleaseDecision::AwaitRuns => {}
            ReleaseDecision::Undo(failed) => {
                if let Err(why) = self.undo_failed(&release) {
                    release.undo_refusal = Some(why.to_string());
                    self.close_release(release, ReleaseEnd::Failed, Some(failed));
                }
            }
            ReleaseDecision::End(end, job) => {
                if end == ReleaseEnd::Succeeded {
                    for name in Vec::from_iter(release.pending_removals().cloned()) {
                        self.stop_leaving(&mut release, &name, RemovalCause::Replaced);
                    }
                }
                self.close_release(release, end, job);
            }
        }
    }

    /// Stores a changed record, and ends it if it is open.
    pub(super) fn close_release(
        &mut self,
        mut release: Release,
        end: ReleaseEnd,
        job: Option<JobName>,
    ) {
        if release.end.is_none() {
            let cause = job.as_ref().map(|job| format!("because of job {job}"));
            let left = format_list(("job", "jobs"), release.pending_removals());
            let left = left.map(|jobs| format!("has not stopped {jobs}"));
            let kept = format_list(("job", "jobs"), release.deferred.keys());
            let kept = kept.map(|jobs| format!("has not returned {jobs}"));
            let refusal = release.undo_refusal.as_ref().map(|why| format!("not undone: {why}"));
            let message =
                Vec::from_iter([cause, left, kept, refusal].into_iter().flatten()).join("; ");
            self.emit_release(&release.id, ReleaseEvent::Ended(end), message);
            release.end = Some(end);
            release.ended_at = self.state.has(Rule::WholeReleases).then_some(self.stamp.at);
            release.ended_by = job;
        }
        self.state.releases.update(Arc::new(release));
    }

    pub(super) fn emit_release(&mut self, id: &ReleaseId, change: ReleaseEvent, message: String) {
        self.emit(Event::ReleaseChanged { release: id.clone(), change, message });
    }
}
