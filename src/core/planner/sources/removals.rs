//! Prunes last: a service that has left the repository runs until the commit is up, unless a job of
//! the commit can't start beside it.

use super::work::{CommitProgress, work_progress};
use crate::dependencies::blocked_by;
use crate::model::deployments::release::RemovalCause;
use crate::model::name::{JobId, JobName, SourceId};
use crate::model::sources::source::{ItemKey, OwnedItem};
use crate::model::time::{Millis, Timestamp};
use crate::releases::due_removals;
use crate::state::State;
use crate::state::deployments::verdict::Verdict;
use crate::state::sources::{ItemWrite, Source, WriteAction};

/// After this time, a removal that still waits is worth an alert, even if nothing has failed.
const REMOVAL_OVERDUE: Millis = Millis::from_secs(3600);
/// Jobs in one message.
const JOBS_LISTED: usize = 5;

fn job_readiness(state: &State, id: &JobId, item: &OwnedItem) -> CommitProgress {
    let name = &id.name;
    if item.reverted.is_some() {
        return CommitProgress::Failed(format!("job {name} was reverted"));
    }
    if item.drift.is_some() {
        return CommitProgress::Waiting(format!("job {name} was changed by hand"));
    }
    if state.job(id).is_none() {
        // A batch job has expired, and its item has the result.
        return CommitProgress::Done;
    }
    match state.current_verdict(id) {
        Verdict::Up => CommitProgress::Done,
        Verdict::Waiting => CommitProgress::Waiting(format!("job {name} is not healthy yet")),
        Verdict::Stopped => CommitProgress::Failed(format!("job {name} is stopped")),
        Verdict::RunFailed | Verdict::DeploymentFailed(_) | Verdict::Superseded => {
            CommitProgress::Failed(format!("job {name} has failed"))
        }
    }
}

/// How far all jobs and the pipeline of a commit are from taking over. A job may run a placeholder
/// until the pipeline has ended.
pub(super) fn readiness(state: &State, id: &SourceId, source: &Source) -> CommitProgress {
    let declared = source.items.iter().filter(|(_, item)| !item.orphaned);
    let to_deploy = state.jobs_to_deploy(id, source);
    let each = declared.filter_map(|(key, item)| {
        let name = key.job_name().filter(|name| !to_deploy.contains(*name))?;
        Some(job_readiness(state, &id.job(name), item))
    });
    let of_jobs = each.max().unwrap_or(CommitProgress::Done);
    match (work_progress(state, id, source), of_jobs) {
        // The services that wait for that work would hide the cause.
        (work @ CommitProgress::Failed(_), _)
        | (work @ CommitProgress::Waiting(_), CommitProgress::Waiting(_)) => work,
        (work, of_jobs) => work.max(of_jobs),
    }
}

/// The jobs that leave and are not stopped yet.
fn remaining<'s>(state: &State, id: &SourceId, source: &'s Source) -> Vec<&'s JobName> {
    let is_active = |name: &&JobName| state.job(&id.job(name)).is_some_and(|job| job.active());
    source.leaving_jobs().filter(is_active).collect()
}

/// The writes that are due between two syncs.
pub fn due_pruning(
    state: &State,
    id: &SourceId,
    source: &Source,
    now: Timestamp,
) -> Vec<ItemWrite> {
    if !source.may_prune(now) || state.inactive_block(&id.project).is_some() {
        return Vec::new();
    }
    let prune = |key: &ItemKey| ItemWrite::removal(key.clone(), WriteAction::Prune);
    // Jobs go before the variables that they read.
    let keys = source.leaving.keys().rev();
    if readiness(state, id, source) == CommitProgress::Done {
        return keys.map(prune).collect();
    }
    if remaining(state, id, source).is_empty() {
        // The jobs stay listed, since a successor may wait for the end of their replicas.
        return keys.filter(|key| key.job_name().is_none()).map(prune).collect();
    }
    let mut starting = Vec::from_iter(source.declared_jobs().map(|name| id.job(name)));
    let to_deploy = state.jobs_to_deploy(id, source);
    starting.retain(|successor| {
        let Some(job) = state.job(successor) else { return false };
        let name = &successor.name;
        let item = source.items.get(&ItemKey::Job(name.clone()));
        let has_values =
            source.deployers.contains_key(name) || item.is_some_and(|item| item.deployed.is_some());
        if to_deploy.contains(name) && !has_values && job.spec().is_long_running() {
            // Its file has a placeholder, and the pipeline may fail before it replaces that.
            return false;
        }
        // A job that was only scaled outside of a sync must not displace one that serves.
        let is_own = job.current().commit.is_some()
            || job.stable.is_none_or(|stable| !job.runs_current(stable));
        is_own && !state.is_up(successor)
    });
    if starting.is_empty() {
        return Vec::new();
    }
    let leaving = Vec::from_iter(source.leaving_jobs().map(|name| id.job(name)));
    let due = due_removals(state, now, &leaving, &starting).into_iter();
    due.map(|(job, cause)| ItemWrite::stop(job.name, cause)).collect()
}

/// Which jobs wait for their removal, or else which has made way for a successor that is not up yet.
pub fn removal_notice(state: &State, id: &SourceId, source: &Source) -> Option<String> {
    let names = remaining(state, id, source);
    if names.is_empty() {
        return source.leaving.iter().find_map(|(key, cause)| match (*cause)? {
            RemovalCause::NeverUp => None,
            cause => Some(format!("{key} was stopped, because {}", cause.in_words())),
        });
    }
    let shown = Vec::from_iter(names.iter().take(JOBS_LISTED).map(|name| name.as_str()));
    let more = match names.len() - shown.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "pruning of {}{more} waits until the commit's jobs are healthy; to stop earlier, which \
         can interrupt the service: orch stop {} -p {}",
        shown.join(", "),
        shown.join(" "),
        id.project
    ))
}

/// Whether a job crashes or can't start, after its source has stopped a service to make way.
pub fn is_failing_successor(state: &State, id: &JobId, now: Timestamp) -> bool {
    let Some((_, source)) = state.sources().pruning_owner(id) else { return false };
    source.leaving.values().flatten().any(|cause| *cause != RemovalCause::NeverUp)
        && state.job(id).is_some_and(|job| {
            job.ongoing_incident(now).is_some() || blocked_by(state, job).is_some()
        })
}

/// Whether a job has waited too long for its removal.
pub fn is_removal_overdue(state: &State, id: &SourceId, source: &Source, now: Timestamp) -> bool {
    source.leaving_since.is_some_and(|since| since + REMOVAL_OVERDUE <= now)
        && !remaining(state, id, source).is_empty()
}
