//! Submits the jobs of a release: all of them, or none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::ReleaseDecision;
use crate::limits::{RELEASE_JOBS_MAX, RELEASE_WORK_MS};
use crate::model::deployments::release::{Release, ReleaseId, ReleasedJob};
use crate::model::images::pushed::PushedImage;
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, ProjectName};
use crate::model::values::checkout::Checkout;
use crate::state::deployments::conflicts::changes_network;
use crate::state::format::Rule;
use crate::state::jobs::schema_migrations::Withdrawal;
use crate::state::machine::backlog::FollowUp;
use crate::state::machine::bulk::JobAction;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Rejected, RejectedCode, Reply};

/// The jobs of one `orch run`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSubmission {
    /// In any order.
    pub specs: Vec<Arc<JobSpec>>,
    /// The jobs that leave. Those that are stopped or missing are ignored.
    pub removes: Vec<JobId>,
    /// Whether the failure of one job undoes the others.
    pub atomic: bool,
    /// The name of the caller.
    pub by: String,
    /// Like `atomic`, unless [something](crate::model::deployments::release::NoUndo) speaks against it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undoes_by_default: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkout: Option<Checkout>,
    /// The images that came with it, by their project and normalized name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub built: BTreeMap<ProjectName, BTreeMap<String, PushedImage>>,
}

impl ReleaseSubmission {
    /// The project of each job.
    pub fn projects(&self) -> impl Iterator<Item = &ProjectName> {
        self.specs.iter().map(|spec| &spec.project).chain(self.removes.iter().map(|id| &id.project))
    }
}

/// The reply to a submission or an undo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseReply {
    /// The new releases: none for a project in which nothing has changed.
    pub releases: Vec<ReleaseId>,
    /// The jobs that were submitted or have returned, in the order of their dependencies.
    pub jobs: Vec<ReleasedVersion>,
    /// The versions of other jobs that were withdrawn, because a batch job was undone.
    pub withdrawn: Vec<Withdrawal>,
}

/// The current version of a job of a [`ReleaseReply`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleasedVersion {
    pub job: JobId,
    pub version: u64,
    /// Whether the request has changed the job itself; a restart after a dependency does not count.
    pub changed: bool,
}

/// A job as the submission has found it.
pub(super) struct FormerJob {
    version: u64,
    /// None if it was stopped.
    pub(super) definition: Option<u64>,
    /// It had failed, or had lost its replicas after its deployment.
    is_failing: bool,
    /// Whether the submission has other settings for one of its networks.
    pub(super) changes_network: bool,
}

fn invalid<T>(message: String) -> Result<T, Rejected> {
    Err(Rejected::new(RejectedCode::Invalid, message))
}

impl ApplyContext<'_> {
    pub(super) fn submit_release(
        &mut self,
        submission: &ReleaseSubmission,
    ) -> Result<Reply, Rejected> {
        if submission.specs.len() + submission.removes.len() > RELEASE_JOBS_MAX {
            return Ok(Reply::ReleaseTooLarge);
        }
        self.check_submission(submission)?;
        let leaving = submission.removes.iter().cloned().collect();
        let mut reply = ReleaseReply::default();
        let mut is_too_large = false;
        let result = self.atomically(|context| {
            let applied =
                context.with_leaving(leaving, |context| context.submit_all(submission))?;
            is_too_large = applied.is_none();
            // Only an error makes `atomically` take the changes back.
            reply =
                applied.ok_or_else(|| Rejected::new(RejectedCode::TooLarge, "too much work"))?;
            Ok(())
        });
        if is_too_large {
            return Ok(Reply::ReleaseTooLarge);
        }
        result.map(|()| Reply::Release(Box::new(reply)))
    }

    fn check_submission(&self, submission: &ReleaseSubmission) -> Result<(), Rejected> {
        self.work.add_each(submission.projects().count(), cost::ROW);
        let mut seen = BTreeSet::new();
        for id in submission.specs.iter().map(|spec| spec.id()) {
            if let Some(id) = seen.replace(id) {
                return invalid(format!("job {id} is defined twice; remove one definition"));
            }
        }
        for id in &submission.removes {
            if seen.contains(id) {
                return invalid(format!("job {id} is both defined and removed; choose one"));
            }
            self.state.check_writable(&id.project)?;
            self.state.check_not_framework(id)?;
        }
        let projects = Vec::from_iter(BTreeSet::from_iter(submission.projects()));
        match projects.as_slice() {
            [one, other, ..] if submission.atomic => invalid(format!(
                "an atomic release has one project, and these jobs are in {one} and {other}; submit \
                 each project by itself"
            )),
            _ => Ok(()),
        }
    }

    /// None if that is too much work.
    fn submit_all(
        &mut self,
        submission: &ReleaseSubmission,
    ) -> Result<Option<ReleaseReply>, Rejected> {
        let ranks = topological_ranks(submission.specs.iter().map(|spec| &**spec));
        let mut specs = Vec::from_iter(&submission.specs);
        specs.sort_by_cached_key(|spec| ranks.get(&spec.id()).copied());
        let mut former = BTreeMap::new();
        let is_whole = self.state.has(Rule::WholeReleases);
        let by_id = BTreeMap::from_iter(specs.iter().map(|spec| (spec.id(), *spec)));
        for (id, spec) in &by_id {
            self.cancel_removals(id);
            if let Some(job) = self.state.job(id) {
                let definition = (!job.stopped).then(|| job.definition());
                let known = FormerJob {
                    version: job.current().version,
                    definition,
                    is_failing: is_whole && self.state.is_failing(id, job),
                    changes_network: is_whole && changes_network(job.spec(), spec),
                };
                former.insert(id.clone(), known);
            }
        }
        let mut drafts = self.draft_releases(submission, &former);
        if self.exceeds_work(RELEASE_WORK_MS) {
            return Ok(None);
        }
        for draft in drafts.values_mut() {
            // The record keeps the earlier versions from being pruned by the new ones.
            self.state.releases.insert(Arc::new(draft.clone()));
            self.stop_never_up(draft);
        }
        let mut reply = ReleaseReply::default();
        let queued = self.follow_ups.len();
        for spec in specs {
            if let Some(draft) = drafts.get_mut(&spec.project) {
                self.stop_for_admission(draft, spec);
            }
            if self.exceeds_work(RELEASE_WORK_MS) {
                return Ok(None);
            }
            self.submit_job(spec, None)?;
            let id = spec.id();
            self.add_to_reply(&mut reply, &id, former.get(&id).map(|job| job.version));
        }
        self.restart_dependents_now(&mut reply, queued, RELEASE_WORK_MS);
        reply.withdrawn.retain(|withdrawal| !ranks.contains_key(&withdrawal.job));
        for mut draft in drafts.into_values() {
            self.state.releases.remove(&draft.id);
            let is_unrecorded = is_whole && self.has_unrecorded_jobs(&draft);
            if self.complete_draft(&mut draft, &former) || is_unrecorded {
                if is_whole {
                    self.complete_application(&mut draft, submission, &former);
                }
                reply.releases.push(draft.id.clone());
                self.record_release(draft);
            }
        }
        Ok(Some(reply))
    }

    /// The release of each project, with all its jobs as they are before the submission.
    fn draft_releases(
        &self,
        submission: &ReleaseSubmission,
        former: &BTreeMap<JobId, FormerJob>,
    ) -> BTreeMap<ProjectName, Release> {
        let mut drafts = BTreeMap::new();
        for project in BTreeSet::from_iter(submission.projects()) {
            let mut draft =
                Release { atomic: submission.atomic, ..self.new_release(project, &submission.by) };
            self.work.add_each(submission.specs.len() + submission.removes.len(), cost::SCAN);
            for spec in submission.specs.iter().filter(|spec| spec.project == *project) {
                let id = spec.id();
                self.add_released_job(&mut draft, &id);
                // It had to stop for that, and is not one that the release adds.
                if former.get(&id).is_some_and(|job| job.changes_network)
                    && let Some(entry) = draft.jobs.get_mut(&id.name)
                {
                    entry.before = entry.before.or_else(|| self.state.job(&id)?.stable);
                }
            }
            for id in submission.removes.iter().filter(|id| id.project == *project) {
                self.add_removal(&mut draft, id);
            }
            drafts.insert(project.clone(), draft);
        }
        drafts
    }

    /// Adds a job to a new release, with the definition that it has now.
    pub(super) fn add_released_job(&self, release: &mut Release, id: &JobId) {
        self.work.add(2 * cost::ROW);
        self.count_allocs_of(id);
        let before = self.state.last_good_version(id);
        let after = self.state.job(id).map_or(0, |job| job.definition());
        release.jobs.insert(id.name.clone(), ReleasedJob { before, after, was_failing: false });
    }

    /// Adds the current version of a job, which had the version `former` before the request.
    pub(super) fn add_to_reply(&self, reply: &mut ReleaseReply, id: &JobId, former: Option<u64>) {
        let Some(current) = self.state.job(id).map(|job| job.current()) else { return };
        let changed = former != Some(current.version);
        if changed {
            reply.withdrawn.extend(current.withdrawn.iter().cloned());
        }
        reply.jobs.push(ReleasedVersion { job: id.clone(), version: current.version, changed });
    }

    /// Carries out the restarts of dependents among the follow-ups from `queued` on, so that the reply
    /// names the versions that are deployed. It comes after the last job is stored, since a job with
    /// new replicas needs no restart. Those beyond `milliseconds` of work remain follow-ups.
    pub(super) fn restart_dependents_now(
        &mut self,
        reply: &mut ReleaseReply,
        queued: usize,
        milliseconds: u64,
    ) {
        let mut next = queued;
        while let Some(follow_up) = self.follow_ups.get(next).cloned() {
            let FollowUp::Jobs(jobs, JobAction::DependencyChanged) = &*follow_up else {
                next += 1;
                continue;
            };
            let mut rest = jobs.as_slice();
            while let [id, others @ ..] = rest
                && !self.exceeds_work(milliseconds)
            {
                self.work.add(cost::LOOKUP);
                self.restart_after_dependency(id);
                rest = others;
            }
            if !rest.is_empty() {
                let rest = FollowUp::Jobs(rest.to_vec(), JobAction::DependencyChanged);
                self.follow_ups.set(next, Arc::new(rest));
                break;
            }
            self.follow_ups.remove(next);
        }
        for one in &mut reply.jobs {
            if let Some(job) = self.state.job(&one.job) {
                one.version = job.current().version;
            }
        }
    }

    /// Records the new definitions, and leaves out the jobs that have nothing to do. False if the
    /// submission adds nothing to the earlier releases.
    fn complete_draft(&self, draft: &mut Release, former: &BTreeMap<JobId, FormerJob>) -> bool {
        let release = draft.id.clone();
        let mut changed = BTreeSet::new();
        for (name, entry) in &mut draft.jobs {
            let id = release.job(name);
            entry.after = self.state.job(&id).map_or(0, |job| job.definition());
            match former.get(&id).filter(|job| job.definition == Some(entry.after)) {
                Some(unchanged) => entry.was_failing = unchanged.is_failing,
                None => drop(changed.insert(id)),
            }
        }
        draft.jobs.retain(|name, _| {
            let id = release.job(name);
            let mut needs = self.state.job(&id).into_iter().flat_map(|job| &job.spec().depends_on);
            changed.contains(&id)
                || !self.state.is_up(&id)
                || needs.any(|needed| needed.restart && changed.contains(&needed.job))
        });
        let mut removing = BTreeMap::new();
        for (name, removal) in &draft.removes {
            let newest = self.state.releases.of_job(&release.job(name)).next();
            match newest.filter(|other| other.end.is_none() && other.removes.contains_key(name)) {
                Some(other) if removal.is_pending() => removing.insert(other.id.number, other),
                _ => return true,
            };
        }
        !changed.is_empty()
            || removing.values().any(|other| {
                self.work.add_each(other.names().count(), 2 * cost::ROW);
                self.state.release_decision(other) != ReleaseDecision::Continue
            })
    }
}
