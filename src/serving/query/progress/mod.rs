//! The outcome of a write, for every client that waits: the verdicts of the state in words, and the
//! obstacles that end a wait before the cluster itself gives up. Stateless. Start at
//! [`ProgressReader::progress`].
//!
//! May use `access`, `sources`, `deployments`, `jobs` and `proxies`.

mod releases;
mod stops;
mod syncs;
mod versions;

use std::collections::BTreeSet;
use std::str::FromStr;

pub use self::stops::followed_stop;
use crate::control::{Caller, Problem};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::JobId;
use crate::model::time::Timestamp;
use crate::query::access::values::{ReportRedactor, redactor_for};
use crate::query::jobs::job::blocking_job;
use crate::server::ProxyReach;
use crate::state::State;
use crate::view::deployments::progress::{JobProgress, Progress, WaitOutcome};
use crate::view::jobs::follow::{Follow, VersionGoal};

const READ: Permission = Permission::new(Verb::Read, Kind::Job);

fn parse<T: FromStr<Err: std::fmt::Display>>(field: &str, text: &str) -> Result<T, Problem> {
    text.parse().map_err(|why| Problem::invalid(format!("{field}: {why}")))
}

fn worst<'r>(rows: impl IntoIterator<Item = &'r JobProgress>) -> WaitOutcome {
    rows.into_iter().map(|row| row.outcome).max().unwrap_or(WaitOutcome::Up)
}

/// A version to wait for.
#[derive(Debug, Clone)]
struct WaitTarget {
    id: JobId,
    version: u64,
    goal: VersionGoal,
}

/// One state, as one caller sees it.
pub struct ProgressReader<'s> {
    state: &'s State,
    /// Cluster time.
    now: Timestamp,
    caller: &'s Caller,
    reach: ProxyReach<'s>,
    redactor: ReportRedactor,
}

impl<'s> ProgressReader<'s> {
    pub fn new(
        state: &'s State,
        now: Timestamp,
        caller: &'s Caller,
        reach: ProxyReach<'s>,
    ) -> Self {
        Self { state, now, caller, reach, redactor: redactor_for(caller) }
    }

    fn may_read(&self, id: &JobId) -> bool {
        self.caller.may_on(READ, Some(&id.project), Some(id.name.as_str()))
    }

    fn readable_job(&self, text: &str) -> Result<JobId, Problem> {
        let id: JobId = parse("job", text)?;
        self.caller.needs_on(READ, Some(&id.project), Some(id.name.as_str()))?;
        Ok(id)
    }

    /// The verdict on all parts of `follow`.
    ///
    /// # Errors
    /// A part is invalid, or the caller may not read it.
    pub fn progress(&self, follow: &Follow) -> Result<Progress, Problem> {
        let mut targets = Vec::new();
        for one in &follow.jobs {
            let id = self.readable_job(&one.job)?;
            targets.push(WaitTarget { id, version: one.version, goal: one.goal });
        }
        let releases = follow.releases.iter().map(|one| self.find_release(one));
        let releases = releases.collect::<Result<Vec<_>, _>>()?;
        let mut further = Vec::new();
        releases.iter().for_each(|(release, _)| further.extend(self.release_targets(release)));
        let sync = follow.sync.as_ref().map(|one| self.sync(one, &mut further)).transpose()?;
        for target in further {
            if targets.iter().all(|known| known.id != target.id) {
                targets.push(target);
            }
        }
        let notes = self.add_dependents(&mut targets);
        let mut jobs = self.versions(&targets);
        let releases = Vec::from_iter(
            releases.into_iter().map(|(release, row)| self.release(release, row, &mut jobs)),
        );
        let stops = follow.stops.iter().map(|one| self.stop(one)).collect::<Result<Vec<_>, _>>()?;
        let others = releases.iter().map(|one| one.outcome).chain(sync.iter().map(|it| it.outcome));
        // A job may have yet to get its version for a secret or variable that was written.
        let is_pending = self.state.has_pending_value_changes().then_some(WaitOutcome::Waiting);
        let outcome = others.chain(is_pending).fold(worst(jobs.iter().chain(&stops)), Ord::max);
        Ok(Progress { outcome, jobs, stops, releases, sync, notes })
    }

    /// Adds the jobs that restart after the targets. Returns a note for each that is left out since
    /// another job blocks it, which is no result of this write.
    fn add_dependents(&self, targets: &mut Vec<WaitTarget>) -> Vec<String> {
        let mut notes = Vec::new();
        let mut seen = BTreeSet::from_iter(targets.iter().map(|it| it.id.clone()));
        let mut next = 0;
        while let Some(WaitTarget { id, goal, .. }) = targets.get(next).cloned() {
            next += 1;
            if !matches!(goal, VersionGoal::Up | VersionGoal::Submitted) {
                continue;
            }
            for other in self.state.restarted_after(&id).filter(|it| it.project == id.project) {
                let Some(job) = self.state.job(other) else { continue };
                if !self.may_read(other) || !seen.insert(other.clone()) {
                    continue;
                }
                let version = job.current().version;
                match blocking_job(self.state, job) {
                    None => targets.push(WaitTarget { id: other.clone(), version, goal }),
                    Some(blocker) => notes.push(format!(
                        "not waiting for {other}: its running replicas restart in the background \
                         after an update, and its version {version} can't start: {}",
                        blocker.message
                    )),
                }
            }
        }
        notes
    }
}
