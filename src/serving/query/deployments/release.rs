//! Converts releases to the API's JSON types, and words what they mean for single jobs.

use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::deployments::release::{
    JobRemoval, Release, ReleaseEnd, ReleaseId, ReleasedJob, RemovalStatus,
};
use crate::model::jobs::dependency::DependencyCondition;
use crate::model::jobs::job::JobSpec;
use crate::model::name::{JobId, JobName, ProjectName};
use crate::model::time::Timestamp;
use crate::model::values::work::WorkMeter;
use crate::planner::dependencies::waits_for;
use crate::planner::releases::holds_schedules;
use crate::planner::restarts::outdated_replicas;
use crate::query::access::values::ReportRedactor;
use crate::query::deployments::{deployment, members};
use crate::query::jobs::job;
use crate::state::deployments::releases::{ReleaseDecision, ReleaseStatus, ReleasedJobStatus};
use crate::state::{Job, JobVersion, State};
use crate::view::deployments::release::{
    ReleaseJobRow, ReleaseJobState, ReleaseRow, ReleaseState, RemovalRow, RemovalState,
};
use crate::view::jobs::allocation::AllocationState;

/// Whether the caller may learn of a job.
pub type MayRead<'a> = &'a dyn Fn(&JobId) -> bool;

/// A command of `orch release` for this one.
fn command(verb: &str, release: &Release) -> String {
    let project = &release.id.project;
    let is_default = *project == ProjectName::default();
    let flag = if is_default { String::new() } else { format!(" --project {project}") };
    format!("orch release {verb} {}{flag}", release.id.number)
}

/// A release with the jobs that the caller may read; none if there is no such job.
pub fn row(
    state: &State,
    now: Timestamp,
    release: &Release,
    may_read: MayRead<'_>,
    redactor: &ReportRedactor,
) -> Option<ReleaseRow> {
    let is_shown = |name: &JobName| may_read(&release.id.job(name));
    let hidden = release.names().filter(|name| !is_shown(name)).count();
    let mut all = release.names().chain(release.members.keys()).peekable();
    if all.peek().is_some() && !all.any(is_shown) {
        return None;
    }
    let mut jobs = Vec::new();
    for ((name, status), entry) in state.released_jobs(release).zip(release.jobs.values()) {
        if is_shown(name) {
            jobs.push(job_row(state, now, release, name, *entry, status, redactor));
        }
    }
    let left = state.removals_left_undone(release);
    let removes = release.removes.iter().filter(|(name, _)| is_shown(name));
    let removals = removes.map(|(name, removal)| removal_row(state, release, name, removal, &left));
    let decision = release.end.is_none().then(|| state.release_decision(release));
    let blocked = jobs.iter().find_map(|job| job.blocked_by.as_ref());
    let status = match state.release_status(release) {
        ReleaseStatus::Deploying if blocked.is_some() => ReleaseStatus::Blocked,
        status => status,
    };
    let cause = release.ended_by.as_ref().filter(|name| is_shown(name));
    let cause = cause.map_or_else(|| "one of its jobs".to_owned(), ToString::to_string);
    let message = match status {
        ReleaseStatus::Deploying => awaited(&jobs),
        ReleaseStatus::Blocked if decision == Some(ReleaseDecision::AwaitRuns) => {
            format!("{}; it is undone when its batch jobs have ended", failure(&jobs))
        }
        ReleaseStatus::Blocked => failure(&jobs),
        ReleaseStatus::Ended(ReleaseEnd::Succeeded) => String::new(),
        ReleaseStatus::Ended(ReleaseEnd::Failed)
            if release.is_undo() && release.undo_refusal.is_some() =>
        {
            format!("{cause} could not return to its earlier version")
        }
        ReleaseStatus::Ended(ReleaseEnd::Failed) => format!("{cause} has failed or was stopped"),
        ReleaseStatus::Ended(ReleaseEnd::Superseded) if release.ended_by.is_some() => {
            let has_failed = |job: &&ReleaseJobRow| {
                job.state == ReleaseJobState::Redefined && !job.message.is_empty()
            };
            match jobs.iter().find(has_failed) {
                Some(failed) => format!("{} had failed, and was changed", failed.job),
                None => format!("{cause} was changed before its end"),
            }
        }
        ReleaseStatus::Ended(ReleaseEnd::Superseded) if release.undone_by.is_some() => {
            "it was undone before its end".to_owned()
        }
        ReleaseStatus::Ended(ReleaseEnd::Superseded) => {
            "the cluster was restored before its end".to_owned()
        }
    };
    // The reason names a job, which may be a hidden one.
    let refusal = |why: &String| {
        if hidden == 0 { why.clone() } else { "a job can't return to its earlier version".into() }
    };
    let undo = release.undone_by.and_then(|number| {
        state.releases().get(&ReleaseId { project: release.id.project.clone(), number })
    });
    Some(ReleaseRow {
        project: release.id.project.to_string(),
        number: release.id.number,
        at: release.at.into(),
        by: release.by.clone(),
        atomic: release.atomic,
        state: ReleaseState::from(status.as_str()),
        message,
        live: state.is_live(release),
        commit: release.checkout.as_ref().map(Into::into),
        members: members::rows(state, release, may_read),
        no_undo: release.no_undo.map(|why| why.in_words().to_owned()),
        returns_to: release.returns_to,
        remains: members::remains(release, may_read),
        undoing: matches!(decision, Some(ReleaseDecision::AwaitRuns | ReleaseDecision::Undo(_))),
        undoes: release.undoes,
        undone_by: release.undone_by,
        undo_state: undo.map(|undo| ReleaseState::from(state.release_status(undo).as_str())),
        undo_refusal: release.undo_refusal.as_ref().map(refusal),
        jobs,
        removals: removals.collect(),
        hidden: hidden as u64,
    })
}

/// What a release that is being deployed waits for.
fn awaited(jobs: &[ReleaseJobRow]) -> String {
    let mut waiting = jobs.iter().filter(|job| job.state != ReleaseJobState::Up);
    let Some(first) = waiting.next() else { return String::new() };
    match waiting.count() {
        0 => format!("waits for {}", first.job),
        more => format!("waits for {} and {more} more", first.job),
    }
}

/// What blocks a release.
fn failure(jobs: &[ReleaseJobRow]) -> String {
    let has_failed = |job: &&ReleaseJobRow| {
        matches!(job.state, ReleaseJobState::Failed | ReleaseJobState::Reverted)
    };
    let failed = jobs.iter().find(has_failed).map(|job| format!("{} has failed", job.job));
    let blocked = || jobs.iter().find_map(|job| Some(job.blocked_by.as_ref()?.message.clone()));
    failed.or_else(blocked).unwrap_or_else(|| "one of its jobs has failed".to_owned())
}

fn job_row(
    state: &State,
    now: Timestamp,
    release: &Release,
    name: &JobName,
    entry: ReleasedJob,
    status: ReleasedJobStatus,
    redactor: &ReportRedactor,
) -> ReleaseJobRow {
    let id = release.id.job(name);
    let mut row = ReleaseJobRow {
        job: name.to_string(),
        r#type: None,
        before: entry.before,
        after: entry.after,
        version: None,
        state: match status {
            ReleasedJobStatus::Up => ReleaseJobState::Up,
            ReleasedJobStatus::Deploying => ReleaseJobState::Deploying,
            ReleasedJobStatus::Failed => ReleaseJobState::Failed,
            ReleasedJobStatus::Reverted => ReleaseJobState::Reverted,
            ReleasedJobStatus::Stopped => ReleaseJobState::Stopped,
            ReleasedJobStatus::Redefined => ReleaseJobState::Redefined,
        },
        deferred: release.deferred.contains_key(name),
        healthy_new: 0,
        healthy_other: 0,
        message: String::new(),
        blocked_by: None,
    };
    if release.deleted.contains_key(name) {
        return row;
    }
    let Some(known) = state.job(&id) else { return row };
    row.r#type = Some(known.spec().kind.as_str().to_owned());
    row.version = Some(known.current().version);
    let definition_of = |version: u64| known.version(version).map(|one| one.submitted_as());
    // Until a deferred job has returned, its entry has the definition that is being undone.
    let deferred = release.deferred.get(name).copied();
    let after = deferred.map_or(entry.after, |to| definition_of(to).unwrap_or(to));
    let is_released = |version: u64| definition_of(version) == Some(after);
    for alloc in state.live_of(&id).filter(|alloc| alloc.available()) {
        if is_released(alloc.version) {
            row.healthy_new += 1;
        } else {
            row.healthy_other += 1;
        }
    }
    if let Some(to) = deferred {
        row.message = if status == ReleasedJobStatus::Deploying {
            format!("returns to version {to} when the jobs that get its routes are up")
        } else {
            format!("was not returned to version {to}")
        };
        return row;
    }
    match status {
        ReleasedJobStatus::Deploying => {
            row.message = progress(state, now, &id, known, redactor);
            row.blocked_by = job::blocking_job(state, known);
        }
        ReleasedJobStatus::Failed | ReleasedJobStatus::Reverted => {
            let failed = state
                .deployments_of(known)
                .filter(|one| one.status == DeploymentStatus::Failed && is_released(one.version))
                .max_by_key(|one| one.id);
            row.message = match failed {
                Some(failed) => deployment::sentence(failed, &failed.reason, redactor),
                None => job::row(state, now, &id, known, redactor).message,
            };
        }
        // The job's own message is that of the version that has replaced a failed one.
        ReleasedJobStatus::Redefined if release.end != Some(ReleaseEnd::Succeeded) => {
            let last = known.versions.iter().rfind(|one| one.submitted_as() == after);
            if let Some(last) = last.filter(|last| !last.had_completed) {
                let failures = job::failures_of_version(state, &id, known, last.version, redactor);
                let failed = failures.iter().find(|one| one.state == AllocationState::Failed);
                let error = failed.and_then(|failed| failed.error.lines().next());
                row.message = error.unwrap_or_default().to_owned();
            }
        }
        ReleasedJobStatus::Up | ReleasedJobStatus::Stopped | ReleasedJobStatus::Redefined => {}
    }
    row
}

/// What keeps a job from being up.
fn progress(
    state: &State,
    now: Timestamp,
    id: &JobId,
    known: &Job,
    redactor: &ReportRedactor,
) -> String {
    let latest = state.latest_deployment(known);
    let waits = latest.and_then(|latest| deployment::row(state, now, latest, redactor).waits);
    if let Some(wait) = waits {
        return format!("waiting for {}", wait.what);
    }
    let message = job::row(state, now, id, known, redactor).message;
    if latest.is_none_or(|latest| latest.status != DeploymentStatus::Successful) {
        return message;
    }
    let separator = if message.is_empty() { "" } else { "; " };
    format!("no replica is ready{separator}{message}")
}

/// `left` are the jobs that the release has not stopped before its end.
fn removal_row(
    state: &State,
    release: &Release,
    name: &JobName,
    removal: &JobRemoval,
    left: &[JobId],
) -> RemovalRow {
    let id = release.id.job(name);
    let row = |state: RemovalState, message: String| RemovalRow {
        job: name.to_string(),
        state,
        cause: None,
        message,
    };
    let is_present =
        !release.deleted.contains_key(name) && state.job(&id).is_some_and(|job| !job.stopped);
    match removal.status {
        RemovalStatus::Stopped(cause) => RemovalRow {
            cause: Some(<&'static str>::from(cause).to_owned()),
            ..row(
                RemovalState::Stopped,
                format!("stopped, because {}", release.removal_reason(cause)),
            )
        },
        RemovalStatus::Pending if release.end.is_none() && is_present => {
            row(RemovalState::Pending, "stops when the other jobs are up".to_owned())
        }
        RemovalStatus::Pending if left.contains(&id) => row(
            RemovalState::LeftUndone,
            format!("not stopped, since the release has ended; to stop it: orch stop {id}"),
        ),
        RemovalStatus::Pending | RemovalStatus::Cancelled => {
            row(RemovalState::Cancelled, "no longer leaves with this release".to_owned())
        }
    }
}

/// The warnings for the status of a job. They name no other job.
pub(crate) fn warnings(state: &State, id: &JobId) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(known) = state.job(id).filter(|known| known.active())
        && !outdated_replicas(state, known, waits_for(state, known).is_some()).is_empty()
    {
        let text =
            "not all replicas have been restarted since the update of a job that it depends on";
        warnings.push(text.to_owned());
    }
    let has_schedules =
        |known: &Job| known.spec().workflow.iter().any(|one| one.schedules().next().is_some());
    let workflow = state.job(id).filter(|known| known.active() && known.spec().workflow.is_some());
    if workflow.is_some_and(|known| has_schedules(known) && holds_schedules(state, id, known)) {
        warnings.push("scheduled starts wait for its release or its depends_on".to_owned());
    }
    let Some(release) = state.releases().of_job(id).next() else { return warnings };
    let number = release.id.number;
    if let Some(known) = workflow
        && let live = state.version_for_runs(known, &WorkMeter::unlimited()).version
        && live != known.current().version
    {
        warnings.push(format!("runs get version {live}, since release {number} has not succeeded"));
    }
    if state.releases().is_leaving(id) && state.removals_left_undone(release).contains(id) {
        warnings.push(format!(
            "release {number} has ended without stopping this job, which was to leave with it; see: \
             {}; to stop it: orch stop {id}",
            command("status", release)
        ));
    }
    if state.awaits_undo(release).is_some() {
        warnings.push(format!(
            "release {number} has failed, and its jobs could not all return to their earlier \
             versions; see: {}",
            command("status", release)
        ));
    }
    warnings
}

/// The warning for a job that the release with this number has not stopped before its end.
pub fn left_undone_warning(id: &JobId, number: u64) -> String {
    format!(
        "job {id} was to leave with release {number}, which has ended before that; it keeps running, \
         and keeps its host names; to stop it: orch stop {id}"
    )
}

/// The warning for a command on a job whose version can't start without an operator. It names no
/// other job.
pub fn blocked_warning(state: &State, id: &JobId) -> Option<String> {
    let known = state.job(id)?;
    job::blocking_job(state, known)?;
    let version = known.current().version;
    let running = state.version_while_waiting(id, known).map_or_else(String::new, |running| {
        format!("; until then, replicas run version {} and are not restarted", running.version)
    });
    Some(format!(
        "version {version} can't start until a job that it depends on is fixed{running}; see: orch \
         status {id}"
    ))
}

/// What speaks against a rollback to `target`; nothing if that would leave the job as it is.
pub fn rollback_warnings(state: &State, known: &Job, target: &JobVersion) -> Vec<String> {
    let spec = known.spec();
    let is_same = known.active()
        && known.runs_current(target.version)
        && **spec == JobSpec { kind: spec.kind, ..(*target.spec).clone() };
    if is_same { Vec::new() } else { rollback_risks(state, known, target) }
}

/// What speaks against deploying `target` by a rollback.
pub fn rollback_risks(state: &State, known: &Job, target: &JobVersion) -> Vec<String> {
    let version = target.version;
    let mut warnings = Vec::new();
    if let Some(release) = state.undone_release(known, target) {
        let failed = if release.end == Some(ReleaseEnd::Failed) { "has failed and " } else { "" };
        let number = release.id.number;
        warnings
            .push(format!("version {version} is of release {number}, which {failed}was undone"));
    }
    // A variable or a restart may have brought other code than the submission had.
    let mut alike = known.versions.iter().filter(|one| one.runs_as == target.runs_as);
    let was_up = alike.any(|one| one.was_healthy || one.had_completed);
    let mut needs = target.spec.depends_on.iter();
    if !was_up && let Some(needed) = needs.find(|one| one.until == DependencyCondition::Completed) {
        warnings.push(format!(
            "version {version} was never up, and would start at once, even if its migration {} has \
             failed or was undone; to deploy it after its migration, submit their job files again",
            needed.job
        ));
    }
    warnings
}

/// The note for a rollback that takes one job out of its release, and leaves others in it.
pub fn rollback_note(
    state: &State,
    id: &JobId,
    to: Option<u64>,
    may_read: MayRead<'_>,
) -> Option<String> {
    let known = state.job(id)?;
    let definition = known.definition();
    let release = state.releases().of_job(id).next()?;
    let is_in_release =
        release.jobs.get(&id.name)?.after == definition && !release.deferred.contains_key(&id.name);
    if !is_in_release || state.rollback_target(known, to)?.submitted_as() == definition {
        return None;
    }
    let mut names = Vec::new();
    for (name, entry) in &release.jobs {
        let other = release.id.job(name);
        let runs_release = state.job(&other).is_some_and(|job| {
            let earlier = entry.before.and_then(|version| job.version(version));
            let running = state.version_while_waiting(&other, job);
            let has_started = waits_for(state, job).is_none()
                || running.is_some_and(|running| running.submitted_as() == entry.after);
            job.active()
                && has_started
                && job.spec().is_long_running()
                && job.definition() == entry.after
                && !release.deferred.contains_key(name)
                && earlier.is_none_or(|earlier| earlier.submitted_as() != entry.after)
        });
        if runs_release && other != *id && !release.deleted.contains_key(name) && may_read(&other) {
            names.push(name.as_str());
        }
    }
    let verb = match names.len() {
        0 => return None,
        1 => "runs",
        _ => "run",
    };
    Some(format!(
        "{} still {verb} release {}; to take all of it back: {}",
        names.join(", "),
        release.id.number,
        command("undo", release)
    ))
}
