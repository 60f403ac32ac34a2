//! What must hold for the application of `scenarios::releases`, also across restores.
//!
//! The last word of each command is the revision of the file that the job came with. So these checks
//! need neither `submitted_as` nor the status that the program derives for a release.

use std::collections::BTreeSet;

use orch::model::deployments::deployment::DeploymentStatus;
use orch::model::deployments::release::{Release, RemovalStatus};
use orch::model::jobs::allocation::AllocStatus;
use orch::model::jobs::job::JobSpec;
use orch::model::name::JobId;
use orch::state::{Job, JobChange, JobOutcome, State};

/// The name of the application's batch job.
pub const MIGRATION: &str = "migrate";
/// That of its scheduled job.
pub const SCHEDULED: &str = "report";

/// A submission of several jobs.
#[derive(Debug)]
pub struct SentRelease {
    pub revision: u64,
    pub jobs: Vec<JobId>,
    pub removes: Vec<JobId>,
}

pub struct ApplicationHistory {
    /// The newest state that any server has.
    pub state: State,
    /// The submissions of which no job has appeared yet.
    pub sent: Vec<SentRelease>,
    /// The revisions whose migration has completed since it was last submitted.
    migrated: BTreeSet<u64>,
    /// The same at any time.
    once_migrated: BTreeSet<u64>,
    /// The revisions that scheduled runs have had.
    pub scheduled: BTreeSet<u64>,
    /// The job and the command of each version that was reported as failed.
    failed: BTreeSet<(JobId, Vec<String>)>,
}

impl Default for ApplicationHistory {
    fn default() -> Self {
        Self {
            state: State::before_log(),
            sent: Vec::new(),
            migrated: BTreeSet::new(),
            once_migrated: BTreeSet::new(),
            scheduled: BTreeSet::new(),
            failed: BTreeSet::new(),
        }
    }
}

pub fn revision_of(spec: &JobSpec) -> u64 {
    content(spec).1.last().unwrap().parse().unwrap()
}

/// Whether a release waits for an operator: one of its jobs has failed, and may be retried.
pub fn may_stay_open(state: &State, release: &Release) -> bool {
    let mut jobs = release.jobs.keys().filter_map(|name| state.job(&release.id.job(name)));
    !release.atomic && jobs.any(|job| has_failed(state, job))
}

fn has_failed(state: &State, job: &Job) -> bool {
    job.outcome == Some(JobOutcome::Failed)
        || state.latest_deployment(job).is_some_and(|one| one.status == DeploymentStatus::Failed)
}

fn content(spec: &JobSpec) -> (JobId, Vec<String>) {
    (spec.id(), spec.all_tasks().next().unwrap().command.clone())
}

impl ApplicationHistory {
    /// The first server has applied an entry.
    pub fn applied(&mut self, index: u64, now: &State) {
        self.sent.retain(|sent| !check_whole(index, now, sent));
        check_stops(index, &self.state, now);
        self.check_starts(index, now);
        self.check_returns(index, now);
        self.check_scheduled_runs(index, now);
        self.state = now.clone();
    }

    fn is_new_version(&self, id: &JobId, job: &Job) -> bool {
        self.state.job(id).is_none_or(|old| old.current().version != job.current().version)
    }

    /// No version starts before the migration that came with it has completed.
    fn check_starts(&mut self, index: u64, now: &State) {
        let id: JobId = MIGRATION.parse().unwrap();
        let Some(migration) = now.job(&id) else { return };
        if self.is_new_version(&id, migration) && migration.current().change == JobChange::Updated {
            self.migrated.remove(&revision_of(migration.spec()));
        }
        for run in now.allocs_of(&id).filter(|run| run.status == AllocStatus::Complete) {
            if self.state.alloc(run.id).is_none_or(|old| old.status != run.status) {
                self.migrated.insert(revision_of(migration.spec_of(run.version)));
            }
        }
        self.once_migrated.extend(&self.migrated);
        for alloc in now.allocs().filter(|alloc| self.state.alloc(alloc.id).is_none()) {
            let spec = now.spec_of(alloc).unwrap();
            let revision = revision_of(spec);
            assert!(
                spec.depends_on.is_empty() || self.migrated.contains(&revision),
                "entry {index} starts revision {revision} before its migration: {alloc:#?}"
            );
        }
    }

    /// No scheduled run starts during the migration of a release, before that of its own revision, or
    /// with a revision of which a service has failed.
    fn check_scheduled_runs(&mut self, index: u64, now: &State) {
        let migration: JobId = MIGRATION.parse().unwrap();
        let id = SCHEDULED.parse().unwrap();
        for run in now.runs().of(&id).filter(|run| run.created_at > self.state.stamp().at) {
            let revision = revision_of(run.workflow.tasks().next().unwrap());
            let is_migrating = |state: &State| {
                state.releases().open().any(|release| release.jobs.contains_key(&migration.name))
                    && state.live_of(&migration).any(|alloc| alloc.is_active())
            };
            let has_failed = self.failed.iter().any(|(job, command)| {
                *job != migration && command.last() == Some(&revision.to_string())
            });
            assert!(
                self.once_migrated.contains(&revision)
                    && !has_failed
                    && !(is_migrating(&self.state) && is_migrating(now)),
                "entry {index} starts a scheduled run of revision {revision}: {:#?}",
                Vec::from_iter(now.releases().open())
            );
            self.scheduled.insert(revision);
        }
    }

    /// No revert, rollback or undo goes to a version that was reported as failed.
    fn check_returns(&mut self, index: u64, now: &State) {
        for (id, job) in now.jobs() {
            let failed = now.deployments_of(job).filter(|it| it.status == DeploymentStatus::Failed);
            let versions = failed.filter_map(|deployment| job.version(deployment.version));
            self.failed.extend(versions.map(|version| content(&version.spec)));
            if job.outcome == Some(JobOutcome::Failed) {
                self.failed.insert(content(job.spec()));
            }
            let is_return =
                matches!(job.current().change, JobChange::Reverted | JobChange::RolledBack);
            if is_return && self.is_new_version(id, job) {
                let target = content(job.spec());
                assert!(
                    !self.failed.contains(&target),
                    "entry {index} goes back to {target:?}, which has failed"
                );
            }
        }
    }
}

/// The entry that has one job of a submission has all, and their record. Returns whether this is
/// that entry.
fn check_whole(index: u64, now: &State, sent: &SentRelease) -> bool {
    let is_stored =
        |id: &JobId| now.job(id).is_some_and(|job| revision_of(job.spec()) == sent.revision);
    if !sent.jobs.iter().any(is_stored) {
        return false;
    }
    assert!(sent.jobs.iter().all(is_stored), "entry {index} has only a part of {sent:?}");
    let record = now.releases().of_job(&sent.jobs[0]).next();
    let is_recorded = record.is_some_and(|record| {
        sent.jobs.iter().all(|id| record.jobs.contains_key(&id.name))
            && sent.removes.iter().all(|id| record.removes.contains_key(&id.name))
    });
    assert!(is_recorded, "entry {index}: the record of {sent:?} is {record:#?}");
    true
}

/// A job that serves is stopped only by a release: when all its successors are up, or when one of
/// them needs its port and waits for nothing else.
fn check_stops(index: u64, before: &State, now: &State) {
    let is_up = |job: &Job| {
        let mut live = now.live_of(&job.spec().id());
        job.outcome == Some(JobOutcome::Complete)
            || job.spec().workflow.is_some()
            || live.any(|alloc| alloc.available() && job.runs_current(alloc.version))
    };
    let host_port = |job: &Job| job.spec().ports().find_map(|port| port.host);
    for (id, old) in now.jobs().filter(|(_, job)| job.stopped) {
        let has_served = before.job(id).is_some_and(|job| !job.stopped)
            && before.live_of(id).any(|alloc| alloc.available());
        if !has_served {
            continue;
        }
        let record = now.releases().of_job(id).next().filter(|record| {
            let removal = record.removes.get(&id.name);
            removal.is_some_and(|removal| matches!(removal.status, RemovalStatus::Stopped(_)))
        });
        let Some(record) = record else { panic!("entry {index} stops {id} without a release") };
        let successors =
            Vec::from_iter(record.jobs.keys().map(|name| now.job(&record.id.job(name)).unwrap()));
        let must_stop = successors.iter().any(|new| {
            host_port(old).is_some()
                && host_port(old) == host_port(new)
                && new.spec().depends_on.iter().all(|needed| is_up(now.job(&needed.job).unwrap()))
        });
        assert!(
            must_stop || successors.iter().all(|new| is_up(new)),
            "entry {index} stops {id} before its successors are up: {record:#?}"
        );
    }
}
