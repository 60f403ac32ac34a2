//! `/v1/jobs`: lists, shows, scales and stops jobs. `submit` creates and updates them.
//!
//! The folder also has `adopt`, `allocations`, `endpoints`, `plan`, `rebalance`, `submit` and
//! `withdrawals`. May use `transport`, `proxies`, `volumes`, `configuration` and `images`.

pub(crate) mod adopt;
pub(crate) mod allocations;
pub(crate) mod endpoints;
pub(crate) mod plan;
pub(crate) mod rebalance;
pub(crate) mod stops;
pub(crate) mod submit;
pub(crate) mod withdrawals;

use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};

use super::proxies::add_port_problems;
use super::transport::page;
use super::view::Page;
use super::view::jobs::follow::{Follow, VersionGoal};
use super::view::jobs::graph::GraphRow;
use super::view::jobs::job::{JobChanged, JobRow, JobStatus, JobVersionRow, ScaleRequest};
use super::view::query::{
    ListJobs, ListVersions, ProjectRead, ProjectWrite, ReadSpec, WriteHeaders,
};
use crate::control::{Caller, Context, Problem, blocking, project};
use crate::http::extract::{IdempotencyKey, JsonBody, ListScope, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, JobName};
use crate::model::time::Millis;
use crate::query::access::values;
use crate::query::deployments::release;
use crate::query::jobs::{graph, job};
use crate::server::ProxyReach;
use crate::state::jobs::autoscale::{ScalingAction, ScalingChange};
use crate::state::{Command, Reply};

pub(crate) const ROUTES: &[Route] = &[
    route!(list_jobs, Read, Job, List),
    route!(read_graph, Read, Job, List),
    route!(read_job, Read, Job, Project),
    route!(read_job_spec, Read, Job, Project).audited(),
    route!(list_job_versions, Read, Job, Project).audited(),
    route!(scale_job, Control, Job, Project),
    route!(unpin_job, Control, Job, Project),
];

const YAML: &str = "application/yaml";

/// Jobs, by project and name.
#[utoipa::path(
    get, path = "/v1/jobs", tag = "jobs", params(ListJobs),
    responses((status = 200, body = Page<JobRow>)),
)]
pub(super) async fn list_jobs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListJobs>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<JobRow>>, ProblemResponse> {
    let redactor = values::redactor_for(&caller);
    let ask: page::PageRequest<JobId> = page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let now = context.consensus.state_time();
    Ok(blocking(&context, move || {
        let rows = view
            .state
            .jobs_after(ask.after.as_ref())
            .filter(|(id, _)| listed.includes(&id.project))
            .map(|(id, known)| (id.clone(), job::row(&view.state, now, id, known, &redactor)));
        Indexed(view.applied_index, page::page(ask.limit, rows))
    })
    .await?)
}

/// Jobs that need others: they depend on them, or run with them.
#[utoipa::path(
    get, path = "/v1/graph", tag = "jobs", params(ProjectRead),
    responses((status = 200, body = Vec<GraphRow>)),
)]
pub(super) async fn read_graph(
    State(context): State<Context>,
    Params(query): Params<ProjectRead>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Vec<GraphRow>>, ProblemResponse> {
    let view = context.view(query.consistency).await?;
    Ok(blocking(&context, move || Indexed(view.applied_index, graph::rows(&view.state, &listed)))
        .await?)
}

/// The status of a job.
#[utoipa::path(
    get, path = "/v1/jobs/{name}", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectRead),
    responses((status = 200, body = JobStatus)),
)]
pub(super) async fn read_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectRead>,
) -> Result<Indexed<JobStatus>, ProblemResponse> {
    let redactor = values::redactor_for(&caller);
    let id = JobId { project: project(query.project.as_deref())?, name };
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    let proxies = context.proxies.clone();
    let cluster_time = context.consensus.state_time();
    blocking(&context, move || {
        let known = view.state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
        let mut status = job::status(&view.state, now, &id, known, &redactor);
        status.spec = values::file_for(&caller, known.spec());
        if !status.exposed.is_empty() {
            let reach = ProxyReach::new(&proxies, &view.state, cluster_time);
            add_port_problems(&mut status.exposed, known.spec(), &reach);
        }
        Ok(Indexed(view.applied_index, status))
    })
    .await?
}

/// A version of a job as a job file; in YAML with `Accept: application/yaml`. Values and the
/// contents of files need `write:job`.
#[utoipa::path(
    get, path = "/v1/jobs/{name}/spec", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ReadSpec),
    responses((status = 200, body = Object, description = "A job file")),
)]
pub(super) async fn read_job_spec(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ReadSpec>,
    headers: HeaderMap,
) -> Result<Response, ProblemResponse> {
    let id = JobId { project: project(query.project.as_deref())?, name };
    let view = context.view(query.consistency).await?;
    let known = view.state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
    if view.state.frameworks().of_job(&id).is_some() {
        return Err(Problem::conflict(format!(
            "job {id} is a Mesos framework, and has no job file; list its tasks with: orch ps {id}"
        ))
        .into());
    }
    let spec = match query.version {
        None => known.spec(),
        Some(wanted) => known
            .versions
            .iter()
            .find(|version| version.version == wanted)
            .map(|version| &version.spec)
            .ok_or_else(|| Problem::not_found("version", format!("{wanted} of job {id}")))?,
    };
    let shown = values::file_for(&caller, spec);
    if headers.get(header::ACCEPT).is_none_or(|kind| kind != YAML) {
        return Ok(Indexed(view.applied_index, shown).into_response());
    }
    let text = serde_saphyr::to_string(&shown)
        .map_err(|error| Problem::internal(format!("can't write YAML: {error}")))?;
    Ok(([(header::CONTENT_TYPE, HeaderValue::from_static(YAML))], text).into_response())
}

/// The versions of a job, newest first, each with its changes. Old versions expire.
#[utoipa::path(
    get, path = "/v1/jobs/{name}/versions", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ListVersions),
    responses((status = 200, body = Page<JobVersionRow>)),
)]
pub(super) async fn list_job_versions(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ListVersions>,
) -> Result<Indexed<Page<JobVersionRow>>, ProblemResponse> {
    let redactor = values::redactor_for(&caller);
    let id = JobId { project: project(query.project.as_deref())?, name };
    let ask: page::PageRequest<u64> = page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let known = view.state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
    if query.show_passwords {
        values::require_permission(&caller, &id)?;
    }
    let rows =
        crate::query::jobs::versions::versions(&view.state, known, query.show_passwords, &redactor)
            .into_iter()
            .filter(|row| ask.after.is_none_or(|after| row.version < after))
            .map(|row| (row.version, row));
    Ok(Indexed(view.applied_index, page::page(ask.limit, rows)))
}

/// Changes the number of replicas of a service. An autoscaled one is pinned to it for a time.
#[utoipa::path(
    put, path = "/v1/jobs/{name}/scale", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite, WriteHeaders),
    request_body = ScaleRequest,
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn scale_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(ask): JsonBody<ScaleRequest>,
) -> Result<axum::Json<JobChanged>, ProblemResponse> {
    let job = JobId { project: project(query.project.as_deref())?, name };
    let duration = ask.duration.as_deref().map(str::parse::<Millis>).transpose();
    let command = match duration.map_err(|error| Problem::invalid(format!("for: {error}")))? {
        Some(duration) => {
            let action = ScalingAction::Pin { replicas: ask.replicas, duration };
            ScalingChange { job: job.clone(), action }.into()
        }
        None => Command::ScaleJob { job: job.clone(), replicas: ask.replicas },
    };
    // Afterwards, the new replicas may have their copies already.
    let state = context.consensus.views().borrow().state.clone();
    let known = state.job(&job).filter(|known| known.spec().has_local_data());
    let warnings = known.map(|known| {
        let kind = JobKind::Service { replicas: ask.replicas };
        crate::query::volumes::records::warnings(
            &state,
            &JobSpec { kind, ..(**known.spec()).clone() },
        )
    });
    let applied = context.propose(&caller, key, command).await?.reply;
    let blocked = blocked_warning(&context, &job).await;
    let mut reply = scaled_reply(job, applied)?;
    reply.warnings = warnings.unwrap_or_default();
    reply.warnings.extend(blocked);
    Ok(reply)
}

/// The warning after a command, if the job's version can't start.
pub(super) async fn blocked_warning(context: &Context, id: &JobId) -> Option<String> {
    let known = context.consensus.views().borrow().state.clone();
    if known.job(id)?.spec().depends_on.is_empty() {
        return None;
    }
    // The command is applied, so that the request must not look refused.
    let state = context.newest().await.map_or(known, |view| view.state);
    release::blocked_warning(&state, id)
}

/// Resumes the autoscaling of a pinned service.
#[utoipa::path(
    delete, path = "/v1/jobs/{name}/scale", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite, WriteHeaders),
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn unpin_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<axum::Json<JobChanged>, ProblemResponse> {
    let job = JobId { project: project(query.project.as_deref())?, name };
    let command = Command::from(ScalingChange { job: job.clone(), action: ScalingAction::Unpin });
    Ok(scaled_reply(job, context.propose(&caller, key, command).await?.reply)?)
}

fn scaled_reply(job: JobId, reply: Reply) -> Result<axum::Json<JobChanged>, Problem> {
    let mut reply = job_changed_reply(job, reply)?;
    reply.follow.jobs.iter_mut().for_each(|one| one.goal = VersionGoal::Scaled);
    Ok(reply)
}

/// The response to a command that creates a version of a job.
pub(super) fn job_changed_reply(
    job: JobId,
    reply: Reply,
) -> Result<axum::Json<JobChanged>, Problem> {
    let Reply::Job { version, changed } = reply else {
        return Err(Problem::internal("unexpected reply from the state machine (bug)"));
    };
    let follow = Follow::version(job.to_string(), version, VersionGoal::Up);
    let JobId { project, name } = job;
    let project = project.to_string();
    let job = name.to_string();
    Ok(axum::Json(JobChanged { project, job, version, changed, warnings: Vec::new(), follow }))
}
