//! Proposes admitted jobs: as a release, or one by one where a release is not possible.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::JobSubmission;
use crate::control::admission::{AdmittedJob, scan};
use crate::control::{Caller, Context, Problem};
use crate::jobs::withdrawals;
use crate::limits::{IDEMPOTENCY_KEY_CHARS_MAX, REQUEST_BYTES_MAX};
use crate::model::deployments::release::{NoUndo, ReleaseId};
use crate::model::jobs::dependency::topological_ranks;
use crate::model::jobs::job::JobSpec;
use crate::model::name::JobId;
use crate::state::deployments::releases::{ReleaseChange, ReleaseReply, ReleaseSubmission};
use crate::state::machine::codec;
use crate::state::{Command, Reply, Stamp, State};
use crate::view::deployments::release::SubmittedRelease;

/// Bytes in a log entry for the key, the caller and the trace of a request.
const ENVELOPE_BYTES: usize = 8 << 10;

impl JobSubmission {
    /// The command that submits `specs`, its jobs, as a release; none if it is too large.
    pub(crate) fn release_command(&self, specs: Vec<Arc<JobSpec>>, by: &str) -> Option<Command> {
        let removes = self.removes.iter().cloned().collect();
        let atomic = self.atomic == Some(true);
        let mut submission =
            ReleaseSubmission { specs, removes, atomic, by: by.into(), ..Default::default() };
        if self.is_whole {
            submission.undoes_by_default = self.atomic.is_none();
            submission.checkout.clone_from(&self.checkout);
            submission.built = self.first.built();
        }
        let command = Command::from(ReleaseChange::Submit(submission));
        let bytes = codec::to_bytes(&command).ok()?;
        (bytes.len() + ENVELOPE_BYTES <= REQUEST_BYTES_MAX).then_some(command)
    }

    /// The warning for submitting its jobs one by one, since they are too large for a release.
    ///
    /// # Errors
    /// It is atomic.
    pub(crate) fn without_release(&self) -> Result<String, Problem> {
        if self.atomic == Some(true) {
            return Err(Problem::invalid(
                "these jobs are too many or too large for an atomic release; split them, or run \
                 them without atomic; nothing was changed",
            ));
        }
        Ok("these jobs are too many or too large for a release: they are submitted one by one, \
            jobs that leave stop at once, and there is no undo; split them to get releases"
            .to_owned())
    }

    /// The jobs that leave, and are not stopped yet.
    ///
    /// # Errors
    /// One of them is a framework, whose stop would end tasks that no job file replaces.
    pub(crate) fn leaving(&self, state: &State) -> Result<Vec<JobId>, Problem> {
        if let Some(id) = self.removes.iter().find(|id| state.frameworks().of_job(id).is_some()) {
            return Err(Problem::conflict(format!(
                "job {id} is a Mesos framework, and can't leave with a release; remove it with: \
                 orch stop {id} --purge"
            )));
        }
        let runs = |id: &&JobId| state.job(id).is_some_and(|job| !job.stopped);
        Ok(self.removes.iter().filter(runs).cloned().collect())
    }
}

/// The version of a job after its submission.
#[derive(Debug)]
pub(super) struct ProposedJob {
    pub(super) version: u64,
    pub(super) changed: bool,
    pub(super) warnings: Vec<String>,
}

/// What a submission has written.
#[derive(Debug, Default)]
pub(super) struct ProposedJobs {
    pub(super) jobs: BTreeMap<JobId, ProposedJob>,
    pub(super) releases: Vec<SubmittedRelease>,
    pub(super) stopped: Vec<String>,
    /// Those that concern no single job.
    pub(super) warnings: Vec<String>,
}

/// A submission that has passed admission.
pub(super) struct JobProposal<'a> {
    pub(super) context: &'a Context,
    pub(super) caller: &'a Caller,
    pub(super) key: Option<String>,
    pub(super) submission: Arc<JobSubmission>,
    pub(super) admitted: &'a [AdmittedJob],
}

fn unexpected_reply() -> Problem {
    Problem::internal("unexpected reply from the state machine (bug)")
}

impl JobProposal<'_> {
    /// `state` is the newest one, unless the submission is a single job.
    pub(super) async fn run(&self, state: Arc<State>) -> Result<ProposedJobs, Problem> {
        if !self.submission.is_release() {
            return self.one_by_one(&[]).await;
        }
        let submission = self.submission.clone();
        let specs = self.specs();
        let by = self.caller.name().to_owned();
        let encode = move || submission.release_command(specs, &by);
        if let Some(command) = self.context.work.parse(self.submission.bytes, encode).await? {
            let key = self.key.clone();
            let proposed = self.context.propose_jobs(self.caller, key, command, self.admitted);
            match proposed.await?.reply {
                Reply::Release(reply) => return Ok(self.released(*reply, state).await),
                Reply::ReleaseTooLarge => {}
                _ => return Err(unexpected_reply()),
            }
        }
        let warning = self.submission.without_release()?;
        let leaving = self.rehearse(false).await?;
        let mut proposed = self.one_by_one(&leaving).await?;
        proposed.warnings.push(warning);
        Ok(proposed)
    }

    fn specs(&self) -> Vec<Arc<JobSpec>> {
        self.admitted.iter().map(|job| Arc::clone(job)).collect()
    }

    /// The indexes of the jobs in the request, such that those that others depend on come first.
    fn order(&self) -> Vec<usize> {
        let ranks = topological_ranks(&self.submission.jobs);
        let mut places = Vec::from_iter(0..self.admitted.len());
        places.sort_by_cached_key(|i| ranks.get(&self.admitted[*i].id()).copied());
        places
    }

    async fn released(&self, reply: ReleaseReply, before: Arc<State>) -> ProposedJobs {
        let mut proposed = ProposedJobs {
            warnings: withdrawals::warnings(self.caller, &reply.withdrawn),
            ..ProposedJobs::default()
        };
        for one in reply.jobs {
            let job =
                ProposedJob { version: one.version, changed: one.changed, warnings: Vec::new() };
            proposed.jobs.insert(one.job, job);
        }
        // The release is applied, so that the request must not look refused.
        let state = self.context.newest().await.map_or(before, |view| view.state);
        let mut numbers = BTreeMap::new();
        for id in proposed.jobs.keys().chain(&self.submission.removes) {
            let open = state.releases().of_job(id).next().filter(|one| one.end.is_none());
            if let Some(open) = open {
                let number = numbers.entry(id.project.clone()).or_insert(open.id.number);
                *number = open.id.number.max(*number);
            }
        }
        numbers.extend(reply.releases.iter().map(|id| (id.project.clone(), id.number)));
        for (project, number) in numbers {
            let id = ReleaseId { project, number };
            let created = reply.releases.contains(&id);
            let record = state.releases().get(&id);
            if let Some(why @ (NoUndo::ChangedNetwork | NoUndo::SeveralProjects)) =
                record.and_then(|one| one.no_undo)
            {
                let why = why.in_words();
                proposed
                    .warnings
                    .push(format!("release {id} is not undone if it fails, because {why}"));
            } else if self.submission.atomic.is_none() && !self.submission.is_whole && created {
                proposed.warnings.push(format!(
                    "release {id} is not undone if it fails, because not all servers are upgraded"
                ));
            } else if self.submission.atomic == Some(true) && record.is_some_and(|one| !one.atomic)
            {
                proposed.warnings.push(format!(
                    "nothing has changed, and release {number} continues; it is not atomic, so a \
                     failure does not undo it"
                ));
            }
            let project = id.project.to_string();
            proposed.releases.push(SubmittedRelease { project, number, created });
        }
        proposed
    }

    /// Submits the jobs to a copy of the state, so that nothing is written if one would be refused.
    /// `with_first`: the submission's secrets and images are not written yet. Returns the jobs to stop.
    pub(super) async fn rehearse(&self, with_first: bool) -> Result<Vec<JobId>, Problem> {
        for job in self.admitted {
            scan(self.context, job).await?;
        }
        let mut state = self.context.newest().await?.state;
        if with_first {
            state = self.submission.first.applied_to(&state)?;
        }
        let leaving = self.submission.leaving(&state)?;
        let submits = self.order().into_iter().map(|i| self.submit_command(i));
        let commands = Vec::from_iter(submits.chain(leaving.iter().map(stop_command)));
        let submission = self.submission.clone();
        let specs = self.specs();
        let by = self.caller.name().to_owned();
        let applied = self.context.work.parse(self.submission.bytes, move || {
            let mut copy = (*state).clone();
            let mut apply = |command: Command| {
                let stamp = Stamp { index: copy.stamp().index + 1, ..copy.stamp() };
                copy.apply_to_completion(stamp, &command.into()).reply
            };
            if with_first && submission.is_release() {
                let reply = submission.release_command(specs, &by).map(&mut apply).transpose()?;
                if matches!(reply, Some(Reply::Release(_))) {
                    return Ok(());
                }
                submission.without_release()?;
            }
            Ok::<_, Problem>(commands.into_iter().try_for_each(|command| apply(command).map(drop))?)
        });
        applied.await??;
        Ok(leaving)
    }

    fn submit_command(&self, place: usize) -> Command {
        let spec = Arc::clone(&self.admitted[place]);
        Command::SubmitJob { spec, if_version: self.submission.if_version }
    }

    async fn one_by_one(&self, leaving: &[JobId]) -> Result<ProposedJobs, Problem> {
        let mut proposed = ProposedJobs::default();
        for i in self.order() {
            let key = if self.submission.is_release() { self.key_of(i) } else { self.key.clone() };
            let command = self.submit_command(i);
            let admitted = &self.admitted[i..=i];
            let outcome = self.context.propose_jobs(self.caller, key, command, admitted).await;
            let reply = outcome.map_err(|problem| proposed.interrupted_by(problem))?.reply;
            let Reply::Job { version, changed } = reply else { return Err(unexpected_reply()) };
            let id = self.admitted[i].id();
            let warnings = withdrawals::of_reply(self.context, self.caller, &id, &reply).await;
            proposed.jobs.insert(id, ProposedJob { version, changed, warnings });
        }
        for (i, id) in self.submission.removes.iter().enumerate() {
            if leaving.contains(id) {
                let key = self.key_of(self.admitted.len() + i);
                let outcome = self.context.propose(self.caller, key, stop_command(id)).await;
                outcome.map_err(|problem| proposed.interrupted_by(problem))?;
                proposed.stopped.push(id.to_string());
            }
        }
        if !proposed.stopped.is_empty() {
            self.caller.audit.describe(serde_json::json!({ "removes": proposed.stopped }));
        }
        Ok(proposed)
    }

    /// The key of one of several commands. The limit applies to the client's key only; the state
    /// accepts longer ones.
    fn key_of(&self, part: usize) -> Option<String> {
        let key = self.key.as_ref()?;
        debug_assert!(key.len() <= IDEMPOTENCY_KEY_CHARS_MAX);
        Some(format!("{key} {part}"))
    }
}

impl ProposedJobs {
    /// Adds what was written to the error that has ended a submission.
    fn interrupted_by(&self, mut problem: Problem) -> Problem {
        let submitted = Vec::from_iter(self.jobs.keys().map(ToString::to_string));
        for (verb, jobs) in [("submitted", &submitted), ("stopped", &self.stopped)] {
            if !jobs.is_empty() {
                problem.detail = format!("{}; already {verb}: {}", problem.detail, jobs.join(", "));
            }
        }
        problem
    }
}

fn stop_command(id: &JobId) -> Command {
    Command::StopJob { job: id.clone(), purge: false }
}
