//! `/v1/deployments`, and the job requests that start a deployment: rollback and restart.
//!
//! The folder also has `releases`. May use `transport`, `volumes`, `configuration`, `images` and
//! `jobs`.

pub(crate) mod progress;
pub(crate) mod releases;

use axum::extract::State;
use axum::{Extension, Json};

use super::configuration::value_changes::may_read;
use super::jobs::submit::removals_left;
use super::jobs::{blocked_warning, job_changed_reply, withdrawals};
use super::transport::page;
use super::view::Page;
use super::view::deployments::deployment::{AbortRequest, DeploymentRow, RollbackRequest};
use super::view::jobs::job::JobChanged;
use super::view::query::{ConsistencyChoice, ListDeployments, ProjectWrite, Read, WriteHeaders};
use crate::api::volumes::sizes::with_sizes;
use crate::control::admission::{
    check_identity, check_pinned_images, check_restart_images, check_rollback,
};
use crate::control::{Caller, Context, Problem, blocking, project};
use crate::http::extract::{
    IdempotencyKey, ListScope, NoParams, OptionalJsonBody, Params, PathParam,
};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::deployments::deployment::DeploymentId;
use crate::model::name::{JobId, JobName};
use crate::model::reason::Reason;
use crate::query::access::values::redactor_for;
use crate::query::admission::check_return;
use crate::query::admission::check_writers;
use crate::query::deployments::{deployment, release};
use crate::query::images::pushed::outdated_warning;
use crate::query::volumes::submission::of_redeployment;
use crate::state::Command;

pub(crate) const ROUTES: &[Route] = &[
    route!(list_deployments, Read, Job, List),
    route!(read_deployment, Read, Job, Deployment),
    route!(promote_deployment, Control, Job, Deployment),
    route!(pause_deployment, Control, Job, Deployment),
    route!(resume_deployment, Control, Job, Deployment),
    route!(abort_deployment, Control, Job, Deployment),
    route!(rollback_job, Control, Job, Project),
    route!(restart_job, Control, Job, Project),
];

/// Deployments, newest first. Only the last few of each job are kept.
#[utoipa::path(
    get, path = "/v1/deployments", tag = "deployments", params(ListDeployments),
    responses((status = 200, body = Page<DeploymentRow>)),
)]
pub(super) async fn list_deployments(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListDeployments>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<DeploymentRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let ask: page::PageRequest<DeploymentId> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let job = query.job.as_deref().map(str::parse::<JobName>).transpose();
    let job = job.map_err(|error| Problem::invalid(format!("?job=: {error}")))?;
    let listed = listed.of_job(job.as_ref())?;
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    blocking(&context, move || {
        let state = &view.state;
        if let Some(name) = &job {
            let id = JobId { project: listed.single()?, name: name.clone() };
            state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
        }
        let rows = state
            .deployments()
            .rev()
            .filter(|known| ask.after.is_none_or(|after| known.id < after))
            .filter(|known| listed.includes(&known.job.project))
            .filter(|known| job.as_ref().is_none_or(|job| known.job.name == *job))
            .filter(|known| !query.active || known.active())
            .map(|known| (known.id, deployment::row(state, now, known, &redactor)));
        Ok(Indexed(view.applied_index, page::page(ask.limit, rows)))
    })
    .await?
}

/// The progress of a deployment: what it is waiting for, since when, until when, and what happens
/// then.
#[utoipa::path(
    get, path = "/v1/deployments/{id}", tag = "deployments",
    params(("id" = String, Path, description = "Deployment ID, for example d17"), Read),
    responses((status = 200, body = DeploymentRow)),
)]
pub(super) async fn read_deployment(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<DeploymentId>,
    Params(query): Params<Read>,
) -> Result<Indexed<DeploymentRow>, ProblemResponse> {
    Ok(read_row(&context, &caller, id, query.consistency).await?)
}

async fn read_row(
    context: &Context,
    caller: &Caller,
    id: DeploymentId,
    consistency: ConsistencyChoice,
) -> Result<Indexed<DeploymentRow>, Problem> {
    let redactor = redactor_for(caller);
    let view = context.view(consistency).await?;
    let now = context.clock.now();
    blocking(context, move || {
        let known =
            view.state.deployment(id).ok_or_else(|| Problem::not_found("deployment", id))?;
        Ok(Indexed(view.applied_index, deployment::status(&view.state, now, known, &redactor)))
    })
    .await?
}

async fn write(
    context: &Context,
    caller: &Caller,
    key: Option<String>,
    deployment: DeploymentId,
    command: Command,
) -> Result<Indexed<DeploymentRow>, Problem> {
    context.propose(caller, key, command).await?;
    read_row(context, caller, deployment, ConsistencyChoice::Linearizable).await
}

/// Promotes a deployment: replaces the remaining replicas after a canary, or switches traffic to
/// the second set of a blue-green deployment. All canaries, or the whole set, must be ready.
/// Remaining steps are skipped.
#[utoipa::path(
    post, path = "/v1/deployments/{id}/promote", tag = "deployments",
    params(("id" = String, Path, description = "Deployment ID, for example d17"), WriteHeaders),
    responses((status = 200, body = DeploymentRow)),
)]
pub(super) async fn promote_deployment(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(deployment): PathParam<DeploymentId>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Indexed<DeploymentRow>, ProblemResponse> {
    Ok(write(&context, &caller, key, deployment, Command::PromoteDeployment { deployment }).await?)
}

/// Pauses a deployment: replacements in progress finish, and no further replica is replaced.
#[utoipa::path(
    post, path = "/v1/deployments/{id}/pause", tag = "deployments",
    params(("id" = String, Path, description = "Deployment ID, for example d17"), WriteHeaders),
    responses((status = 200, body = DeploymentRow)),
)]
pub(super) async fn pause_deployment(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(deployment): PathParam<DeploymentId>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Indexed<DeploymentRow>, ProblemResponse> {
    let command = Command::PauseDeployment { deployment, paused: true };
    Ok(write(&context, &caller, key, deployment, command).await?)
}

/// Resumes a paused deployment, or ends a manual pause among its steps. Its deadline starts again.
#[utoipa::path(
    post, path = "/v1/deployments/{id}/resume", tag = "deployments",
    params(("id" = String, Path, description = "Deployment ID, for example d17"), WriteHeaders),
    responses((status = 200, body = DeploymentRow)),
)]
pub(super) async fn resume_deployment(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(deployment): PathParam<DeploymentId>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Indexed<DeploymentRow>, ProblemResponse> {
    let command = Command::PauseDeployment { deployment, paused: false };
    Ok(write(&context, &caller, key, deployment, command).await?)
}

/// Aborts a deployment. The job reverts to the last healthy version; with `{"revert": false}` all
/// replicas stay as they are.
#[utoipa::path(
    post, path = "/v1/deployments/{id}/abort", tag = "deployments",
    params(("id" = String, Path, description = "Deployment ID, for example d17"), WriteHeaders),
    request_body(content = AbortRequest, description = "Optional"),
    responses((status = 200, body = DeploymentRow)),
)]
pub(super) async fn abort_deployment(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(deployment): PathParam<DeploymentId>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
    OptionalJsonBody(ask): OptionalJsonBody<AbortRequest>,
) -> Result<Indexed<DeploymentRow>, ProblemResponse> {
    if ask.revert && !caller.may_all() {
        let state = context.newest().await?.state;
        let active = state.deployment(deployment).filter(|known| known.active());
        let to = active.and_then(|known| state.job(&known.job)?.version(known.from?));
        to.map_or(Ok(()), |to| check_rollback(&caller, &state, &to.spec))?;
    }
    let reason = Reason::Aborted;
    let command = Command::FailDeployment { deployment, reason, revert: ask.revert };
    Ok(write(&context, &caller, key, deployment, command).await?)
}

/// Rolls a job back: submits an earlier version again, as a new version with its own deployment.
/// The number of replicas does not change.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/rollback", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite, WriteHeaders),
    request_body(content = RollbackRequest, description = "Optional"),
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn rollback_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    OptionalJsonBody(ask): OptionalJsonBody<RollbackRequest>,
) -> Result<Json<JobChanged>, ProblemResponse> {
    let job = JobId { project: project(query.project.as_deref())?, name };
    // An older state may lack the version, and with it the warnings.
    let state = context.newest().await?.state;
    let target = state.job(&job).and_then(|known| state.rollback_target(known, ask.version));
    if caller.token()?.is_some() {
        // An earlier version may be the caller's own, from before the roles were bound.
        check_identity(&caller, &state, &job)?;
        if let Some(to) = target {
            check_rollback(&caller, &state, &to.spec)?;
        }
    }
    if let Some(to) = target {
        check_pinned_images(&context, &state, &job, to.version).await?;
        if let Err(refusal) = check_return(&state, &[&to.spec], ask.accept_empty) {
            return Err(with_sizes(&context, &state, refusal).await.into());
        }
    }
    let warnings = state.job(&job).and_then(|known| {
        let to = state.rollback_target(known, ask.version)?;
        Some(
            [release::rollback_risks(&state, known, to), of_redeployment(&state, &to.spec)]
                .concat(),
        )
    });
    let note = release::rollback_note(&state, &job, ask.version, &|id| may_read(&caller, id));
    let command = Command::RollbackJob { job: job.clone(), to: ask.version };
    let applied = context.propose(&caller, key, command).await?.reply;
    let withdrawn = withdrawals::of_reply(&context, &caller, &job, &applied).await;
    let left = removals_left(&context, &caller, &state, std::slice::from_ref(&job)).await;
    let blocked = blocked_warning(&context, &job).await;
    let mut reply = job_changed_reply(job, applied)?;
    if reply.changed {
        reply.warnings = [warnings.unwrap_or_default(), withdrawn].concat();
    }
    reply.warnings.extend(blocked);
    reply.warnings.extend(note);
    reply
        .warnings
        .extend(left.iter().map(|(id, number)| release::left_undone_warning(id, *number)));
    Ok(reply)
}

/// Restarts a job: a deployment replaces all replicas with new ones of the same version. A stopped
/// job starts again.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/restart", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite, WriteHeaders),
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn restart_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Json<JobChanged>, ProblemResponse> {
    let job = JobId { project: project(query.project.as_deref())?, name };
    let mut state = context.consensus.views().borrow().state.clone();
    if state.pushed_images().project(&job.project).is_some() {
        state = context.newest().await?.state;
    }
    if let Some(known) = state.job(&job) {
        check_restart_images(&context, &state, known).await?;
        check_writers(&state, std::slice::from_ref(&**known.spec()), &Default::default())?;
    }
    let warnings = state.job(&job).map(|known| of_redeployment(&state, known.spec()));
    let command = Command::RestartJob { job: job.clone() };
    let applied = context.propose(&caller, key, command).await?.reply;
    let withdrawn = withdrawals::of_reply(&context, &caller, &job, &applied).await;
    let blocked = blocked_warning(&context, &job).await;
    let mut outdated = None;
    if state.pushed_images().project(&job.project).is_some()
        && let Ok(view) = context.newest().await
    {
        outdated = view.state.job(&job).and_then(|known| outdated_warning(&view.state, known));
    }
    let mut reply = job_changed_reply(job, applied)?;
    reply.warnings = [warnings.unwrap_or_default(), withdrawn].concat();
    reply.warnings.extend(outdated);
    reply.warnings.extend(blocked);
    Ok(reply)
}
