//! Stops one job, or several in one request.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use axum::extract::State;
use axum::{Extension, Json};

use super::{job_changed_reply, withdrawals};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{IdempotencyKey, JsonBody, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::jobs::dependency::topological_ranks;
use crate::model::name::{JobId, JobName};
use crate::query::progress::followed_stop;
use crate::query::volumes::held::left_by_purge;
use crate::state::{Command, State as ClusterState};
use crate::view::jobs::follow::Follow;
use crate::view::jobs::job::{JobChanged, StopReply, StopRequest};
use crate::view::query::{StopJob, WriteHeaders};

pub(crate) const ROUTES: &[Route] =
    &[route!(stop_job, Write, Job, Project), route!(stop_jobs, Write, Job, Body)];

/// Stops a job, and with `purge` deletes it.
#[utoipa::path(
    delete, path = "/v1/jobs/{name}", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), StopJob, WriteHeaders),
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn stop_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<StopJob>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Json<JobChanged>, ProblemResponse> {
    let job = JobId { project: project(query.project.as_deref())?, name };
    let state = context.consensus.views().borrow().state.clone();
    Ok(Json(stop(&context, &caller, key, &state, job, query.purge).await?))
}

/// Stops several jobs, each before those that it depends on. None is stopped if the caller may not
/// stop one of them.
#[utoipa::path(
    post, path = "/v1/stops", tag = "jobs", params(WriteHeaders),
    request_body = StopRequest,
    responses((status = 200, body = StopReply)),
)]
pub(super) async fn stop_jobs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(ask): JsonBody<StopRequest>,
) -> Result<Json<StopReply>, ProblemResponse> {
    caller.audit.describe(serde_json::json!({ "stops": ask.jobs, "purge": ask.purge }));
    let mut ids = Vec::new();
    let mut seen = BTreeSet::new();
    for text in &ask.jobs {
        let id: JobId = text.parse().map_err(|why| Problem::invalid(format!("jobs: {why}")))?;
        let write = Permission::new(Verb::Write, Kind::Job);
        caller.needs_on(write, Some(&id.project), Some(id.name.as_str()))?;
        ids.extend(seen.insert(id.clone()).then_some(id));
    }
    let state = context.newest().await?.state;
    let specs = ids.iter().rev().filter_map(|id| Some(&**state.job(id)?.spec()));
    let ranks = topological_ranks(specs);
    // A missing job comes first, so that its error stops nothing. A retry gets its first replies.
    ids.sort_by_key(|id| ranks.get(id).map(|rank| Reverse(*rank)));
    let mut reply = StopReply { jobs: Vec::new(), follow: Follow::default() };
    for id in ids {
        let key = key.as_ref().map(|key| format!("{key} {id}"));
        let stopped = stop(&context, &caller, key, &state, id, ask.purge).await;
        let mut job = stopped.map_err(|mut problem| {
            let done = Vec::from_iter(reply.follow.stops.iter().map(|stop| stop.job.as_str()));
            if !done.is_empty() {
                problem.detail =
                    format!("{}; already changed: {}", problem.detail, done.join(", "));
            }
            problem
        })?;
        reply.follow.extend(std::mem::take(&mut job.follow));
        reply.jobs.push(job);
    }
    Ok(Json(reply))
}

async fn stop(
    context: &Context,
    caller: &Caller,
    key: Option<String>,
    before: &ClusterState,
    job: JobId,
    purge: bool,
) -> Result<JobChanged, Problem> {
    let mut warnings =
        if purge { withdrawals::of_purge(context, caller, &job).await? } else { Vec::new() };
    let follow = Follow { stops: vec![followed_stop(before, &job, purge)], ..Follow::default() };
    let applied =
        context.propose(caller, key, Command::StopJob { job: job.clone(), purge }).await?;
    if purge && before.job(&job).is_some_and(|known| !known.data_homes.is_empty()) {
        warnings.extend(left_by_purge(&context.newest().await?.state, &job));
    }
    Ok(JobChanged { warnings, follow, ..job_changed_reply(job, applied.reply)?.0 })
}
