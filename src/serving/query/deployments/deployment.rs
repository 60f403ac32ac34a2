//! Converts deployments to the API's JSON types.

use crate::model::deployments::checks::UpdateStep;
use crate::model::deployments::deployment::{Deployment, DeploymentStatus};
use crate::model::jobs::job::{JobKind, JobSpec, UpdateStrategy};
use crate::model::name::JobId;
use crate::model::reason::{Reason, search};
use crate::model::time::Timestamp;
use crate::planner::progress::{ProgressReport, progress};
use crate::query::access::values::ReportRedactor;
use crate::query::jobs::job::failures_of_version;
use crate::state::{Job, State};
use crate::view::deployments::deployment::{DeploymentProgress, DeploymentRow, DeploymentWait};
use crate::view::reason::Render;

/// Number of deployments in the status of a job.
const SHOWN_WITH_JOB: usize = 3;

/// Maximum number of failures that are shown with a deployment: usually all have the same cause.
const FAILURES_SHOWN: usize = 3;

/// The sentence of a deployment's reason, as a caller may see it.
pub(crate) fn sentence(
    deployment: &Deployment,
    reason: &Reason,
    redactor: &ReportRedactor,
) -> String {
    let mut text = reason.sentence();
    redactor.hide_quoted(&deployment.job, reason.reports(), &mut text);
    text
}

/// A deployment as a row.
pub fn row(
    state: &State,
    now: Timestamp,
    deployment: &Deployment,
    redactor: &ReportRedactor,
) -> DeploymentRow {
    let job = state.job(&deployment.job);
    let newest = job.filter(|job| job.deployments.last() == Some(&deployment.id));
    let mut progress = newest.map(|job| progress(state, now, job, deployment));
    let needs_promotion = newest
        .zip(progress.as_ref())
        .is_some_and(|(job, progress)| needs_promotion(state, job, deployment, progress));
    let reverted_by = job.and_then(|job| {
        let mut later = state.deployments_of(job);
        later.find(|other| other.reverts == Some(deployment.id)).map(|other| other.id.to_string())
    });
    let mut waits = progress.as_mut().and_then(|progress| progress.waits.take());
    if let Some(wait) = &mut waits {
        let what = wait.what.clone();
        let reports = Vec::from_iter(search::awaited_report(&what));
        redactor.hide_quoted(&deployment.job, reports, &mut wait.what);
    }
    DeploymentRow {
        id: deployment.id.to_string(),
        project: deployment.job.project.to_string(),
        job: deployment.job.name.to_string(),
        version: deployment.version,
        from: deployment.from,
        strategy: job
            .map_or("", |job| job.spec_of(deployment.version).update.strategy.as_str())
            .to_owned(),
        status: deployment.status.into(),
        reason: sentence(deployment, &deployment.reason, redactor),
        reason_code: deployment.reason.reason_code(),
        cause: reverted_by
            .is_some()
            .then(|| sentence(deployment, &deployment.reason.without_revert(), redactor)),
        progress: progress.as_ref().map(|progress| DeploymentProgress {
            wanted: progress.wanted,
            updated: progress.updated,
            ready: progress.ready,
            old: progress.old,
        }),
        waits: waits.map(|wait| DeploymentWait {
            what: wait.what,
            since: wait.since.into(),
            until: wait.until.map(Into::into),
            then: wait.then,
        }),
        needs_promotion,
        steps: crate::view::deployments::checks::steps(deployment),
        promoted_at: deployment.promoted_at.map(Into::into),
        reverts: deployment.reverts.map(|id| id.to_string()),
        reverted_by,
        failures: Vec::new(),
        started_at: deployment.started_at.into(),
        changed_at: deployment.changed_at.into(),
    }
}

/// A deployment as a row, with the failures of its replicas.
pub fn status(
    state: &State,
    now: Timestamp,
    deployment: &Deployment,
    redactor: &ReportRedactor,
) -> DeploymentRow {
    let mut row = row(state, now, deployment, redactor);
    if deployment.status == DeploymentStatus::Failed
        && let Some(job) = state.job(&deployment.job)
    {
        row.failures =
            failures_of_version(state, &deployment.job, job, deployment.version, redactor);
        row.failures.truncate(FAILURES_SHOWN);
    }
    row
}

/// Whether it is only waiting for a manual or timed promotion.
fn needs_promotion(
    state: &State,
    job: &Job,
    deployment: &Deployment,
    progress: &ProgressReport,
) -> bool {
    deployment.status == DeploymentStatus::Running
        && job.spec().update.strategy != UpdateStrategy::Rolling
        && deployment.promoted_at.is_none()
        && deployment.steps.as_ref().is_none_or(|steps| steps.awaits_operator())
        && deployment.from.is_some_and(|from| !job.runs_current(from))
        && progress.ready >= crate::planner::progress::awaited_set_size(state, job)
}

/// Warnings about steps that would have no effect, or would pause a deployment.
pub(crate) fn step_warnings(state: &State, spec: &JobSpec) -> Vec<String> {
    let Some(update) = &spec.update.steps else { return Vec::new() };
    let mut warnings = Vec::new();
    let has_traffic = update.steps.iter().any(|step| matches!(step, UpdateStep::Traffic(_)));
    if spec.expose.is_empty() && (has_traffic || update.checks.needs_proxies()) {
        warnings.push("update: traffic, errors and latency need a proxy; add expose".to_owned());
    }
    if let Some(name) = &update.checks.job {
        let id = JobId { project: spec.project.clone(), name: name.clone() };
        let kind = state.job(&id).map(|job| job.spec().kind);
        if !matches!(kind, Some(JobKind::Batch { .. } | JobKind::Workflow)) {
            warnings.push(format!(
                "update.checks.job: there is no batch job or workflow {id} yet; checks pause \
                 without it"
            ));
        }
    }
    warnings
}

/// The latest deployments of a job, newest first.
pub fn latest(
    state: &State,
    now: Timestamp,
    job: &Job,
    redactor: &ReportRedactor,
) -> Vec<DeploymentRow> {
    let newest = state.deployments_of(job).rev().take(SHOWN_WITH_JOB);
    newest.map(|deployment| status(state, now, deployment, redactor)).collect()
}
