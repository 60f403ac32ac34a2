//! Whether the sync of a source has succeeded.

use super::{ProgressReader, READ, WaitTarget, parse};
use crate::control::Problem;
use crate::model::name::SourceId;
use crate::model::sources::source::short_commit;
use crate::query::sources::source::status;
use crate::state::deployments::verdict::Verdict;
use crate::state::sources::Source;
use crate::view::deployments::progress::{SyncProgress, WaitOutcome};
use crate::view::jobs::follow::{FollowedSync, VersionGoal};
use crate::view::sources::source::{SourceProblem, SourceRowState, SourceStatus, SyncRowState};

impl ProgressReader<'_> {
    /// Once the commit is applied and its work has ended, it adds the source's services to `targets`.
    pub(super) fn sync(
        &self,
        followed: &FollowedSync,
        targets: &mut Vec<WaitTarget>,
    ) -> Result<SyncProgress, Problem> {
        let project = parse("sync.project", &followed.project)?;
        let id = SourceId { project, name: parse("sync.source", &followed.source)? };
        self.caller.needs_on(READ, Some(&id.project), Some(id.name.as_str()))?;
        let source = self.state.sources().get(&id);
        let source = source.ok_or_else(|| Problem::not_found("source", &id))?;
        let progress = judge(&id, followed, &status(self.state, self.now, &id, source));
        if progress.outcome == WaitOutcome::Up
            && progress.number.is_some()
            && !followed.until_applied
        {
            targets.extend(self.source_targets(&id, source));
        }
        Ok(progress)
    }

    /// Each service with the version that the applied commit has given it, else its current one.
    fn source_targets(&self, id: &SourceId, source: &Source) -> Vec<WaitTarget> {
        let commit = source.synced();
        let target = |name| {
            let id = id.job(name);
            let job = self.state.job(&id).filter(|job| job.spec().is_long_running())?;
            let own = job.versions.iter().rfind(|known| {
                known.commit.as_ref().is_some_and(|own| Some(own.id.as_str()) == commit)
            });
            // A step of the commit's pipeline may have deployed it since.
            let own = own.filter(|own| self.state.verdict(&id, own.version) != Verdict::Superseded);
            let version = own.unwrap_or(job.current()).version;
            self.may_read(&id).then_some(WaitTarget { id, version, goal: VersionGoal::Up })
        };
        source.declared_jobs().filter_map(target).collect()
    }
}

fn judge(id: &SourceId, followed: &FollowedSync, status: &SourceStatus) -> SyncProgress {
    use SourceRowState::{Blocked, Deploying, Failed, Pending, Reverted, Syncing, Unreachable};
    let row = &status.row;
    let sync = status.history.iter().find(|sync| match followed.after {
        Some(last) => sync.number > last,
        None => sync.by.is_some() && row.declined.is_none(),
    });
    let with = |outcome, message: String| SyncProgress {
        outcome,
        message,
        number: sync.map(|sync| sync.number),
        problems: Vec::new(),
        needs_consent: false,
        next: if outcome == WaitOutcome::Failed { id.command("status") } else { String::new() },
    };
    let summary = || status.row.summary();
    let failed = |message: String| with(WaitOutcome::Failed, message);
    let refused = |commit: &str, problems: &[SourceProblem]| SyncProgress {
        problems: problems.to_vec(),
        // The state keeps only the text of a problem, which ends with its remedy.
        needs_consent: !problems.is_empty()
            && problems.iter().all(|one| one.text.ends_with(" --accept-empty")),
        next: String::new(),
        ..failed(format!("source {id} can't apply commit {}", short_commit(commit)))
    };
    let blocked = || SyncProgress {
        next: format!("{}, then {} --prune", id.command("diff"), id.command("sync")),
        ..failed(format!(
            "source {id} is blocked: more than a third would be pruned; the rest is applied"
        ))
    };
    let (is_syncing, has_work) = match followed.after {
        Some(_) => (matches!(row.state, Pending | Syncing), row.state == Deploying),
        None => (row.requested, row.declined.is_none() && row.state != Failed),
    };
    if is_syncing {
        return with(WaitOutcome::Waiting, summary());
    }
    if has_work && row.working && !followed.until_applied {
        return with(WaitOutcome::Waiting, summary() + "; to return sooner, add --until-applied");
    }
    let of_work =
        || row.work_error.as_ref().map(|why| failed(format!("source {id} failed: {why}")));
    if followed.after.is_some() {
        let commit = row.target.as_deref().unwrap_or_default();
        return match row.state {
            Failed if status.problems.is_empty() => {
                of_work().unwrap_or_else(|| refused(commit, &[]))
            }
            Failed => refused(commit, &status.problems),
            Blocked => blocked(),
            Unreachable | Reverted => failed(summary()),
            _ => with(WaitOutcome::Up, summary()),
        };
    }
    // A suspension hides the result of a request in the state of the source.
    let Some(sync) = sync else {
        let why = row.declined.as_deref().unwrap_or("the result of the sync is unknown");
        return failed(why.to_owned());
    };
    match sync.state {
        SyncRowState::Failed => refused(&sync.commit.id, &sync.problems),
        SyncRowState::Blocked => blocked(),
        SyncRowState::Applied => of_work().unwrap_or_else(|| with(WaitOutcome::Up, summary())),
        _ => failed(format!("the sync of source {id} was superseded")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::sources::source::{SourceRow, SyncRow};

    fn judged(after: Option<u64>, status: &SourceStatus) -> SyncProgress {
        let id = SourceId { project: "shop".parse().unwrap(), name: "prod".parse().unwrap() };
        let (project, source) = (String::new(), String::new());
        judge(&id, &FollowedSync { project, source, after, until_applied: false }, status)
    }

    fn status(state: &str, history: Vec<SyncRow>) -> SourceStatus {
        let row = SourceRow { state: state.into(), ..SourceRow::default() };
        SourceStatus { row, history, ..SourceStatus::default() }
    }

    fn sync(state: &str, by: Option<&str>) -> SyncRow {
        SyncRow { state: state.into(), by: by.map(str::to_owned), ..SyncRow::default() }
    }

    #[test]
    fn a_request_is_judged_by_its_own_sync() {
        let mut failed = sync("failed", Some("ann"));
        failed.problems.push(SourceProblem::default());
        let repaired = judged(None, &status("suspended", vec![sync("applied", None), failed]));
        assert_eq!((repaired.outcome, repaired.problems.len()), (WaitOutcome::Failed, 1));

        let mut earlier = status("synced", vec![sync("applied", Some("ann"))]);
        assert_eq!(judged(None, &earlier).outcome, WaitOutcome::Up);
        earlier.row.declined = Some("no such branch".to_owned());
        assert_eq!(judged(None, &earlier).message, "no such branch");
    }

    #[test]
    fn put_succeeds_for_a_source_that_is_meant_to_wait() {
        let put = |state: &str| judged(Some(0), &status(state, vec![])).outcome;
        for state in ["synced", "out_of_sync", "suspended", "held"] {
            assert_eq!(put(state), WaitOutcome::Up, "{state}");
        }
        for state in ["failed", "unreachable", "blocked", "reverted"] {
            assert_eq!(put(state), WaitOutcome::Failed, "{state}");
        }
    }
}
