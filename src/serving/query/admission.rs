//! The checks of an application as a whole, which compare it with what runs. Every way in makes
//! them, after `control/admission` has checked each job.
//!
//! May use `volumes`.

use std::collections::{BTreeMap, BTreeSet};

use crate::control::Problem;
use crate::jobfile::MissingValues;
use crate::jobfile::writer::with_secrets;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::query::volumes::losses;
use crate::query::volumes::writers::new_writer_refusal;
use crate::state::State;
use crate::state::deployments::conflicts::{NetworkConflict, ReturnConflict};
use crate::view::deployments::release::{EMPTY_VOLUME, NETWORK_IN_USE, OLDER_VOLUME};

fn refusal(reason_code: &'static str, detail: String) -> Problem {
    let problem = Problem::conflict(format!("{detail}; nothing was changed"));
    Problem { reason_code: Some(reason_code), ..problem }
}

fn refuse_empty(losses: &str) -> Problem {
    let remedy = "to start without the data, add --accept-empty (accept_empty in the API)";
    refusal(EMPTY_VOLUME, format!("{losses}; {remedy}"))
}

/// A sentence for all data that a job would start without, if the submission stops the jobs of
/// `removes`.
pub fn lost_data(state: &State, jobs: &[JobSpec], removes: &BTreeSet<JobId>) -> Vec<String> {
    // Without --remove-orphans, a renamed Compose service continues to run under its former name.
    let projects = jobs.iter().filter(|job| job.is_compose()).map(|job| &job.project);
    let stored = BTreeSet::from_iter(projects).into_iter().flat_map(|name| state.jobs_of(name));
    let services = stored.filter(|(_, job)| job.spec().is_compose()).map(|(id, _)| id.clone());
    let absent = &BTreeSet::from_iter(services) - &jobs.iter().map(JobSpec::id).collect();
    let all = losses::of_submission(state, &Vec::from_iter(jobs), removes, &absent);
    all.into_iter().map(|(_, sentence)| sentence).collect()
}

/// The values that a job would lose because their source is `missing`.
pub fn lost_values(
    state: &State,
    job: &JobSpec,
    missing: &BTreeMap<JobId, MissingValues>,
) -> Option<String> {
    let id = job.id();
    let stored = state.job(&id).filter(|stored| !stored.purged)?;
    let loss = missing.get(&id)?.loss(&with_secrets(stored.spec()), &with_secrets(job))?;
    Some(format!("job {id} {loss}"))
}

/// Refuses jobs that would start on older data, and those that would start without their data or
/// values unless the caller accepts that. Returns what it has accepted.
pub fn check_data(
    state: &State,
    jobs: &[JobSpec],
    removes: &BTreeSet<JobId>,
    missing: &BTreeMap<JobId, MissingValues>,
    accepts_empty: bool,
) -> Result<Vec<String>, Problem> {
    if let Some(older) = jobs.iter().find_map(|job| state.older_volume(job)) {
        return Err(refusal(OLDER_VOLUME, older.refusal()));
    }
    let mut losses = lost_data(state, jobs, removes);
    losses.extend(jobs.iter().filter_map(|job| lost_values(state, job, missing)));
    if accepts_empty || losses.is_empty() {
        return Ok(losses);
    }
    Err(refuse_empty(&losses.join("; ")))
}

/// Refuses a service that begins to write to the volume of one outside its submission.
pub fn check_writers(
    state: &State,
    jobs: &[JobSpec],
    removes: &BTreeSet<JobId>,
) -> Result<(), Problem> {
    let submitted = BTreeSet::from_iter(jobs.iter().map(JobSpec::id));
    let is_submitted = |id: &JobId| submitted.contains(id) || removes.contains(id);
    let first = jobs.iter().find_map(|job| new_writer_refusal(state, job, &is_submitted));
    first.map_or(Ok(()), |detail| Err(Problem::conflict(format!("{detail}; nothing was changed"))))
}

/// The changed networks whose services can stop, since the submission starts them again.
/// `is_conditional`: it is atomic, or only for a version, so that it might leave them stopped.
///
/// # Errors
/// A network can't be changed in that way.
pub fn changed_networks(
    state: &State,
    jobs: &[JobSpec],
    is_conditional: bool,
) -> Result<Vec<NetworkConflict>, Problem> {
    let refuse = |detail: String| Err(Problem::conflict(format!("{detail}; nothing was changed")));
    // Their data may be on several nodes by now, so that no node could run them all.
    let is_spread = |job: &JobSpec| job.is_compose() && job.cluster_task().is_some();
    if !jobs.iter().any(is_spread)
        && let Some(job) = jobs.iter().filter(|job| job.is_compose()).find(|job| {
            state.job(&job.id()).is_some_and(|stored| stored.active() && is_spread(stored.spec()))
        })
    {
        return refuse(format!(
            "{} is spread over nodes; add x-orch: {{ spread: true }}, or stop the services first",
            job.id()
        ));
    }
    let conflicts = state.network_conflicts(&Vec::from_iter(jobs), &|_| false);
    let submitted = BTreeSet::from_iter(jobs.iter().map(JobSpec::id));
    for conflict in &conflicts {
        let is_batch = |id: &&JobId| {
            state.job(id).is_some_and(|job| matches!(job.spec().kind, JobKind::Batch { .. }))
        };
        if let Some(id) = conflict.members.intersection(&submitted).find(is_batch) {
            return refuse(format!(
                "{conflict}, but the migration {id} has yet to end in it; run this again \
                 afterwards, or end it early with: orch stop --wait {id}"
            ));
        }
        let others = Vec::from_iter(conflict.members.difference(&submitted).map(JobId::to_string));
        if !others.is_empty() {
            return refuse(format!(
                "{conflict}, but is in use by jobs outside this run: {}; include them, or stop \
                 them: orch stop --wait {}",
                others.join(", "),
                others.join(" ")
            ));
        }
        if is_conditional {
            return refuse(format!(
                "{conflict}, so that its services have to stop first, and an atomic release or \
                 --if-version might leave them stopped; submit it without these, or run: {}",
                conflict.stop_command()
            ));
        }
    }
    Ok(conflicts)
}

/// Refuses new settings of a network that is in use.
pub fn check_networks(
    state: &State,
    jobs: &[JobSpec],
    is_conditional: bool,
) -> Result<(), Problem> {
    match changed_networks(state, jobs, is_conditional)?.into_iter().next() {
        Some(first) => Err(refusal(NETWORK_IN_USE, ReturnConflict::Network(first).to_string())),
        None => Ok(()),
    }
}

/// The same checks for a rollback or an undo.
pub fn check_return(state: &State, jobs: &[&JobSpec], accepts_empty: bool) -> Result<(), Problem> {
    match state.return_conflict(jobs, accepts_empty) {
        None => Ok(()),
        Some(conflict @ ReturnConflict::Network(_)) => {
            Err(refusal(NETWORK_IN_USE, conflict.to_string()))
        }
        Some(conflict @ ReturnConflict::OlderVolume(_)) => {
            Err(refusal(OLDER_VOLUME, conflict.to_string()))
        }
        Some(conflict @ ReturnConflict::EmptyVolume(..)) => {
            Err(refuse_empty(&conflict.to_string()))
        }
    }
}
