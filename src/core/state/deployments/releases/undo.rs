//! Reverses what a release has changed, as a new release. Other jobs, data and secrets stay as they
//! are, and no batch job runs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::ReleaseReply;
use super::members::share_members;
use crate::limits::UNDO_WORK_MS;
use crate::model::configuration::secret::SecretId;
use crate::model::deployments::release::{
    JobDeletion, Release, ReleaseEnd, ReleaseId, Remainder, RemovalStatus,
};
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, JobName};
use crate::state::format::Rule;
use crate::state::jobs::Reversion;
use crate::state::jobs::schema_migrations::Withdrawal;
use crate::state::machine::backlog::FollowUp;
use crate::state::machine::cost;
use crate::state::projects::SpecOrigin;
use crate::state::{
    ApplyContext, Job, JobChange, JobOutcome, Rejected, RejectedCode, Reply, State,
};

/// What is to be undone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undo {
    /// A release, or the changes since one in the form of a release.
    pub changes: Release,
    /// The releases that are undone with that, oldest first.
    pub(super) undone: Vec<ReleaseId>,
    /// The release that the caller has chosen to return to.
    pub returns_to: Option<u64>,
    pub(super) remains: BTreeMap<JobName, Remainder>,
}

impl Undo {
    /// The number of the newest release that is undone.
    pub fn undoes(&self) -> Option<u64> {
        self.undone.last().map(|id| id.number)
    }
}

/// What an undo does.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UndoPlan {
    /// The jobs that return to an earlier version.
    pub returns: Vec<UndoTarget>,
    /// The jobs that the release has added.
    pub stops: Vec<JobId>,
    /// The jobs that have their earlier definition already, for example after a revert.
    pub unchanged: Vec<JobId>,
    /// The versions of other jobs that are withdrawn, because they wait for a batch job that returns.
    pub withdrawn: Vec<Withdrawal>,
}

impl UndoPlan {
    /// The versions to which jobs return.
    pub fn specs(&self) -> Vec<&JobSpec> {
        self.returns.iter().map(|target| &*target.spec).collect()
    }
}

/// The version to which a job returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndoTarget {
    pub job: JobId,
    pub to: u64,
    pub spec: Arc<JobSpec>,
    /// A secret that was written since that version. The job gets the current value.
    pub changed_secret: Option<SecretId>,
}

/// Why an undo is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UndoRefusal {
    #[error("release {0} does not exist, or is no longer kept; see: orch release ls")]
    NotFound(ReleaseId),
    #[error("job {0} is not part of the release; remove it from --except")]
    UnknownException(JobId),
    #[error("release {0} has nothing left to undo; see: orch release ls")]
    NothingLeft(ReleaseId),
    #[error("release {0} is live already, and its jobs are unchanged")]
    AlreadyLive(ReleaseId),
    #[error("release {0} was never live; choose one that has succeeded in: orch release ls")]
    NeverLive(ReleaseId),
    #[error(
        "release {0} is from before 0.6.0, and has not recorded all its jobs; undo the later \
         releases one by one"
    )]
    NoMembers(ReleaseId),
    #[error(
        "job {0} was changed after the release; return to an earlier release with --to N, or leave \
         it out with --except {name}",
        name = .0.name
    )]
    Redefined(JobId),
    #[error("job {0} was purged; leave it out with --except {name}", name = .0.name)]
    Purged(JobId),
    #[error(
        "version {version} of job {job} is no longer kept; leave it out with --except {name}",
        name = .job.name
    )]
    VersionGone { job: JobId, version: u64 },
    #[error("batch job {0} is running; wait until it has ended, or stop it first")]
    Running(JobId),
    /// Its project, a policy or a missing secret refuses the earlier version.
    #[error("job {job} can't return to its earlier version: {cause}")]
    Refused { job: JobId, cause: Box<Rejected> },
    #[error("{0}")]
    ReadOnly(Box<Rejected>),
    #[error(
        "the undo would hold up all other requests for more than {limit} ms; undo it in parts, \
         with --except",
        limit = UNDO_WORK_MS
    )]
    TooLarge,
}

impl From<UndoRefusal> for Rejected {
    fn from(refusal: UndoRefusal) -> Self {
        let code = match &refusal {
            UndoRefusal::NotFound(_) => RejectedCode::NotFound,
            UndoRefusal::UnknownException(_) => RejectedCode::Invalid,
            UndoRefusal::NothingLeft(_)
            | UndoRefusal::AlreadyLive(_)
            | UndoRefusal::NeverLive(_)
            | UndoRefusal::NoMembers(_)
            | UndoRefusal::Redefined(_)
            | UndoRefusal::Purged(_)
            | UndoRefusal::VersionGone { .. }
            | UndoRefusal::Running(_) => RejectedCode::Conflict,
            UndoRefusal::Refused { cause, .. } | UndoRefusal::ReadOnly(cause) => cause.code,
            UndoRefusal::TooLarge => RejectedCode::TooLarge,
        };
        Self::new(code, refusal.to_string())
    }
}

impl State {
    /// The undo of one release.
    ///
    /// # Errors
    /// There is no such release.
    pub fn undo_of(&self, id: &ReleaseId) -> Result<Undo, UndoRefusal> {
        let known = self.releases.get(id).ok_or_else(|| UndoRefusal::NotFound(id.clone()))?;
        let undone = vec![id.clone()];
        Ok(Undo {
            changes: Release::clone(known),
            undone,
            returns_to: None,
            remains: BTreeMap::new(),
        })
    }

    /// What an undo would do now. It is applied to a copy of the state.
    ///
    /// # Errors
    /// Why it would be refused.
    pub fn preview_undo(
        &self,
        undo: &Undo,
        except: &BTreeSet<JobName>,
    ) -> Result<UndoPlan, UndoRefusal> {
        let mut copy = self.clone();
        let (plan, _) = ApplyContext::new(&mut copy, self.last).try_undo(undo, except, "")?;
        Ok(plan)
    }
}

impl ApplyContext<'_> {
    pub(super) fn undo_release(
        &mut self,
        undo: &Undo,
        except: &BTreeSet<JobName>,
        by: &str,
    ) -> Result<Reply, Rejected> {
        let mut reply = ReleaseReply::default();
        self.atomically(|context| {
            reply = context.try_undo(undo, except, by)?.1;
            Ok(())
        })?;
        Ok(Reply::Release(Box::new(reply)))
    }

    /// Ends a release, since the one with this number undoes it.
    fn mark_undone(&mut self, id: &ReleaseId, by: u64, except: &BTreeSet<JobName>) {
        let Some(known) = self.state.releases.get(id) else { return };
        let mut undone = self.copy_release(known);
        for (name, removal) in &mut undone.removes {
            if removal.is_pending() && !except.contains(name) {
                removal.status = RemovalStatus::Cancelled;
            }
        }
        undone.undone_by = Some(by);
        let failed = self.state.failed_job(&undone);
        let end = if failed.is_some() { ReleaseEnd::Failed } else { ReleaseEnd::Superseded };
        self.close_release(undone, end, failed);
    }

    /// A refusal may leave a part of the changes.
    fn try_undo(
        &mut self,
        undo: &Undo,
        except: &BTreeSet<JobName>,
        by: &str,
    ) -> Result<(UndoPlan, ReleaseReply), UndoRefusal> {
        let id = &undo.changes.id;
        self.state.check_writable(&id.project).map_err(|why| UndoRefusal::ReadOnly(why.into()))?;
        let mut plan = match self.plan_undo(&undo.changes, except) {
            Err(UndoRefusal::NothingLeft(id)) if undo.undone.is_empty() => {
                return Err(UndoRefusal::AlreadyLive(id));
            }
            // The later releases have changed nothing that is left, or are undone.
            Err(UndoRefusal::NothingLeft(_)) if undo.returns_to.is_some() => UndoPlan::default(),
            plan => plan?,
        };
        let mut release = Release {
            undoes: undo.undoes(),
            returns_to: undo.returns_to,
            remains: undo.remains.clone(),
            ..self.new_release(&id.project, by)
        };
        let is_whole = self.state.has(Rule::WholeReleases);
        for target in &plan.returns {
            let job =
                self.state.job(&target.job).filter(|job| job.outcome == Some(JobOutcome::Complete));
            if is_whole && job.is_some() && self.state.needed_by(&target.job).next().is_some() {
                release.remains.insert(target.job.name.clone(), Remainder::Schema);
            }
        }
        for undone in &undo.undone {
            let is_in_effect =
                self.state.releases.get(undone).is_some_and(|one| one.undone_by.is_none());
            if is_in_effect || undo.returns_to.is_none() {
                self.mark_undone(undone, release.id.number, except);
            }
        }

        let is_up = |job: &JobId| self.state.is_up(job);
        let returning = plan.returns.iter().map(|target| &target.job);
        for job in returning.chain(plan.unchanged.iter().filter(|job| !is_up(job))) {
            self.add_released_job(&mut release, job);
        }
        for job in &plan.stops {
            self.add_removal(&mut release, job);
        }
        self.stop_never_up(&mut release);
        // A job that returns may find its routes with any other job of the release.
        let leaving = release.names().map(|name| id.job(name)).collect();
        let reply =
            self.with_leaving(leaving, |context| context.return_jobs(&mut release, &plan))?;
        for job in &plan.unchanged {
            if !release.jobs.contains_key(&job.name) && self.is_restarted(&release, job) {
                self.add_released_job(&mut release, job);
            }
        }
        plan.withdrawn.clone_from(&reply.withdrawn);
        if is_whole {
            self.complete_undo(&mut release, undo);
        }
        self.record_release(release);
        Ok((plan, reply))
    }

    /// Adds to the release of an undo what concerns its whole application.
    fn complete_undo(&mut self, release: &mut Release, undo: &Undo) {
        let changes = &undo.changes;
        // A release from before format 6 knows only a part of its application.
        if changes.members.is_empty() {
            return;
        }
        let names = changes.members.keys().chain(changes.names()).cloned().collect();
        self.add_members(release, names);
        let is_target = |one: &&Arc<Release>| match undo.returns_to {
            Some(number) => one.id.number == number,
            None => {
                one.id.number < changes.id.number
                    && one.has_succeeded()
                    && share_members(one, release)
            }
        };
        let target = self.state.releases.of_project(&changes.id.project).find(is_target);
        release.checkout = target.and_then(|target| target.checkout.clone());
        self.move_names_back(release, changes);
    }

    /// Whether an undo has restarted a job that was up, or will when a deferred job returns.
    fn is_restarted(&self, undo: &Release, id: &JobId) -> bool {
        let mut needs = self.state.job(id).into_iter().flat_map(|job| &job.spec().depends_on);
        !self.state.is_up(id)
            || needs.any(|needed| {
                needed.restart
                    && needed.job.project == id.project
                    && undo.deferred.contains_key(&needed.job.name)
            })
    }

    pub(super) fn plan_undo(
        &self,
        release: &Release,
        except: &BTreeSet<JobName>,
    ) -> Result<UndoPlan, UndoRefusal> {
        let is_known = |name: &JobName| {
            release.names().chain(release.members.keys()).any(|known| known == name)
        };
        if let Some(name) = except.iter().find(|name| !is_known(name)) {
            return Err(UndoRefusal::UnknownException(release.id.job(name)));
        }
        let changed = release.jobs.iter().map(|(name, job)| (name, job.after));
        let removed = release.removes.iter().filter(|(_, removal)| {
            matches!(removal.status, RemovalStatus::Stopped(_)) && removal.before.is_some()
        });
        let removed = removed.map(|(name, removal)| (name, removal.definition));
        let mut plan = UndoPlan::default();
        for (name, definition) in changed.chain(removed).filter(|(name, _)| !except.contains(*name))
        {
            self.work.add(2 * cost::ROW);
            self.plan_job(&mut plan, release, name, definition)?;
        }
        if plan.returns.is_empty() && plan.stops.is_empty() && release.end.is_some() {
            return Err(UndoRefusal::NothingLeft(release.id.clone()));
        }
        // Batch jobs come last, so that they withdraw no version that is undone anyway.
        let ranks = topological_ranks(plan.returns.iter().map(|target| &*target.spec));
        plan.returns.sort_by_key(|target| {
            (matches!(target.spec.kind, JobKind::Batch { .. }), ranks.get(&target.job).copied())
        });
        Ok(plan)
    }

    /// Plans the undo of one job, which the release has left with `definition`.
    fn plan_job(
        &self,
        plan: &mut UndoPlan,
        release: &Release,
        name: &JobName,
        definition: u64,
    ) -> Result<(), UndoRefusal> {
        let id = release.id.job(name);
        let before = release.before(name);
        let job = match (release.deleted.get(name), self.state.job(&id)) {
            (None, Some(job)) if !job.purged => job,
            (Some(JobDeletion::Expired), _) => return Ok(()),
            _ if before.is_none() => return Ok(()),
            _ => return Err(UndoRefusal::Purged(id)),
        };
        let is_as_released = job.definition() == definition;
        let target = match before.map(|version| job.version(version).ok_or(version)) {
            Some(Ok(target)) => Some(target),
            Some(Err(version)) => return Err(UndoRefusal::VersionGone { job: id, version }),
            None if job.stopped => return Ok(()),
            None => None,
        };
        // The release may have stopped a job, or run a batch job again, without redefining it.
        let has_lost_outcome = job.is_batch() && job.outcome != Some(JobOutcome::Complete);
        let was_removed = job.stopped && release.removes.contains_key(name);
        let must_return = is_as_released && (has_lost_outcome || was_removed);
        if !must_return && target.is_some_and(|target| target.submitted_as() == job.definition()) {
            if !job.stopped {
                plan.unchanged.push(id);
            }
            return Ok(());
        }
        if !is_as_released {
            return Err(UndoRefusal::Redefined(id));
        }
        if self.state.has_runs(&id) {
            return Err(UndoRefusal::Running(id));
        }
        match target {
            Some(target) => plan.returns.push(UndoTarget {
                changed_secret: self.secret_changed_since(job, target.version).map(|(id, _)| id),
                job: id,
                to: target.version,
                spec: target.spec.clone(),
            }),
            None => plan.stops.push(id),
        }
        Ok(())
    }

    fn return_jobs(
        &mut self,
        release: &mut Release,
        plan: &UndoPlan,
    ) -> Result<ReleaseReply, UndoRefusal> {
        let mut reply = ReleaseReply { releases: vec![release.id.clone()], ..Default::default() };
        let deferred = self.find_deferred(plan);
        let queued = self.follow_ups.len();
        for target in &plan.returns {
            let id = &target.job;
            self.cancel_removals(id);
            self.stop_for_admission(release, &target.spec);
            if self.exceeds_work(UNDO_WORK_MS) {
                return Err(UndoRefusal::TooLarge);
            }
            if deferred.contains(id) {
                self.check_return(id, target.to, &target.spec).map_err(|why| refused(id, why))?;
                release.deferred.insert(id.name.clone(), target.to);
            } else {
                self.return_job(release, id, target.to, &target.spec)?;
                self.add_to_reply(&mut reply, id, None);
            }
        }
        self.restart_dependents_now(&mut reply, queued, UNDO_WORK_MS);
        let returned = BTreeSet::from_iter(plan.returns.iter().map(|target| &target.job));
        reply.withdrawn.retain(|withdrawal| !returned.contains(&withdrawal.job));
        Ok(reply)
    }

    /// The specification with which a job returns, after the checks of a rollback.
    fn check_return(
        &self,
        id: &JobId,
        to: u64,
        earlier: &Arc<JobSpec>,
    ) -> Result<Arc<JobSpec>, Rejected> {
        let job = self.require_job(id)?;
        let spec = with_scaled_replicas(self.state, &job, to, earlier);
        self.state.secrets.check(&spec)?;
        self.state.check_pushed(&id.project, job.pushed_of(to).iter())?;
        self.check_dependencies(&spec)?;
        self.check_locked_values(&spec)?;
        self.check_exposed(&self.accept(&spec, SpecOrigin::Stored)?)
    }

    /// Makes an earlier version the current one, and records its definition in the release.
    pub(super) fn return_job(
        &mut self,
        release: &mut Release,
        id: &JobId,
        to: u64,
        earlier: &Arc<JobSpec>,
    ) -> Result<(), UndoRefusal> {
        let spec = self.check_return(id, to, earlier).map_err(|why| refused(id, why))?;
        let mut job = self.require_job(id).map_err(|why| refused(id, why))?;
        let queued = self.follow_ups.len();
        let back = Reversion { to, reverts: None };
        self.push_version(id, &mut job, spec, JobChange::RolledBack, Some(back));
        if let Some(entry) = release.jobs.get_mut(&id.name) {
            entry.after = job.definition();
        }
        if job.is_batch() {
            // Nothing runs, so no dependent is restarted and no trigger fires. Left failed, the job
            // would block each later restart of its dependents.
            let added = self.follow_ups.split_off(queued).into_iter();
            self.follow_ups.extend(added.filter(|one| matches!(**one, FollowUp::Withdraw(..))));
            job.outcome = Some(JobOutcome::Complete);
            self.state.put_job(id.clone(), Arc::new(job));
        }
        Ok(())
    }
}

fn refused(job: &JobId, cause: Rejected) -> UndoRefusal {
    UndoRefusal::Refused { job: job.clone(), cause: cause.into() }
}

/// The earlier specification, with the current number of replicas if the job was scaled since.
fn with_scaled_replicas(state: &State, job: &Job, to: u64, earlier: &Arc<JobSpec>) -> Arc<JobSpec> {
    let mut later = job.versions.iter().filter(|known| known.version > to);
    let was_scaled = job.replicas_owned() || later.any(|known| known.change == JobChange::Scaled);
    let mut spec = earlier.clone();
    if let (true, now @ JobKind::Service { .. }, JobKind::Service { .. }) =
        (was_scaled, state.kind_for(job, &spec), spec.kind)
    {
        Arc::make_mut(&mut spec).kind = now;
    }
    spec
}
