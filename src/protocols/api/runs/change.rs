//! Starts, answers, pauses, resumes, cancels and repeats runs.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use serde_json::Value as Any;

use super::read::in_project;
use crate::api::view::query::{ProjectWrite, WriteHeaders};
use crate::api::view::runs::run::{
    AnswerRequest, ControlRuns, RetryRequest, RunRow, RunStatus, RunsChanged, StartRun,
};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{
    ExactJsonBody, IdempotencyKey, JsonBody, OptionalJsonBody, Params, PathParam,
};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::access::{self, Permission, Role};
use crate::model::name::{JobId, JobName};
use crate::model::runs::run::RunId;
use crate::model::runs::workflow::{GateCondition, StepAction, StepCache};
use crate::model::values::expression::Value;
use crate::model::values::schedule::RunTime;
use crate::query::access::values::redactor_for;
use crate::query::runs::run;
use crate::state::runs::{RunChange, RunSelection, RunVerb, add_time};
use crate::state::{Command, Reply};

pub(crate) const ROUTES: &[Route] = &[
    route!(start_run, Control, Job, Body),
    route!(control_runs, Control, Job, Body),
    route!(answer_run, Control, Job, Project),
    route!(retry_run, Control, Job, Project),
];

/// Reads values from JSON.
pub(super) fn values(json: BTreeMap<String, Any>) -> Result<BTreeMap<String, Value>, Problem> {
    let value = |(name, value): (String, Any)| match serde_json::from_value(value) {
        Ok(value) => Ok((name, value)),
        Err(error) => Err(Problem::invalid(format!("{name}: {error}"))),
    };
    json.into_iter().map(value).collect()
}

/// Starts a run, and returns it; none if `overlap` has skipped it.
pub(super) async fn start(
    context: &Context,
    caller: &Caller,
    key: Option<String>,
    job: JobId,
    inputs: BTreeMap<String, Value>,
    trigger: BTreeMap<String, Value>,
    by: String,
) -> Result<Option<Indexed<RunRow>>, Problem> {
    let change = RunChange::Start { job: job.clone(), inputs, trigger, by };
    let reply = context.propose(caller, key, Command::ChangeRuns(Box::new(change))).await?.reply;
    let Reply::Run { number: Some(number) } = reply else { return Ok(None) };
    let view = context.newest().await?;
    let id = RunId { job, number };
    let known = view.state.runs().get(&id).ok_or_else(|| Problem::not_found("run", &id))?;
    let row = run::row(&view.state, context.clock.now(), known, &redactor_for(caller));
    Ok(Some(Indexed(view.applied_index, row)))
}

/// The permission to start and control runs, for the workflow in the body.
pub(super) const CONTROL: Permission = Permission::new(access::Verb::Control, access::Kind::Job);

/// Starts a run of a workflow. Its inputs are checked first.
#[utoipa::path(
    post, path = "/v1/runs", tag = "runs", params(ProjectWrite, WriteHeaders),
    request_body = StartRun,
    responses((status = 201, body = RunRow)),
)]
pub(super) async fn start_run(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    ExactJsonBody(ask, bytes): ExactJsonBody<StartRun>,
) -> Result<(StatusCode, Indexed<RunRow>), ProblemResponse> {
    let name: JobName =
        ask.job.parse().map_err(|error| Problem::invalid(format!("job: {error}")))?;
    let job = JobId { project: project(query.project.as_deref())?, name };
    caller.needs_on(CONTROL, Some(&job.project), Some(job.name.as_str()))?;
    let mut trigger = BTreeMap::from([("kind".to_owned(), "hand".into())]);
    let state = context.newest().await?.state;
    if ask.no_cache {
        trigger.insert(StepCache::BYPASS.to_owned(), Value::Bool(true));
    }
    let workflow = state.job(&job).and_then(|job| job.spec().workflow.as_ref());
    if let Some((.., schedule)) = workflow.and_then(|workflow| workflow.schedules().next()) {
        add_time(&mut trigger, RunTime::in_zone(context.clock.now(), &schedule.zone));
    }
    let inputs = context.work.parse(bytes, move || values(ask.inputs)).await??;
    let row = start(&context, &caller, key, job, inputs, trigger, caller.name().to_owned()).await?;
    Ok((StatusCode::CREATED, row.ok_or_else(|| Problem::internal("the run was not started"))?))
}

/// Pauses, resumes or cancels one run, those of a workflow, or all of a project, at once. A workflow that
/// is paused as a whole starts no runs by its schedules either.
#[utoipa::path(
    post, path = "/v1/runs/control", tag = "runs", params(ProjectWrite, WriteHeaders),
    request_body = ControlRuns,
    responses((status = 200, body = RunsChanged)),
)]
pub(super) async fn control_runs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(ask): JsonBody<ControlRuns>,
) -> Result<Json<RunsChanged>, ProblemResponse> {
    let verb = match ask.action.as_str() {
        "pause" | "resume" if ask.now => {
            return Err(Problem::invalid("now: applies to cancel only; remove it").into());
        }
        "cancel" if ask.now => RunVerb::CancelNow,
        "pause" => RunVerb::Pause,
        "resume" => RunVerb::Resume,
        "cancel" => RunVerb::Cancel,
        other => {
            let detail = format!("action: unknown value {other:?}; use pause, resume or cancel");
            return Err(Problem::invalid(detail).into());
        }
    };
    let job = ask.job.as_deref().map(str::parse::<JobName>).transpose();
    let job = job.map_err(|error| Problem::invalid(format!("job: {error}")))?;
    if ask.run.is_some() && job.is_none() {
        return Err(Problem::invalid("run: a number needs the workflow in job").into());
    }
    let project = project(query.project.as_deref())?;
    caller.needs_on(CONTROL, Some(&project), job.as_ref().map(JobName::as_str))?;
    let of = RunSelection { project, job, run: ask.run };
    let change = RunChange::Control { of, verb, by: caller.name().to_owned() };
    match context.propose(&caller, key, Command::ChangeRuns(Box::new(change))).await?.reply {
        Reply::Runs { changed } => Ok(Json(RunsChanged { changed })),
        _ => Err(Problem::internal("the runs were not changed").into()),
    }
}

pub(super) async fn read_status(
    context: &Context,
    caller: &Caller,
    id: &RunId,
) -> Result<Indexed<RunStatus>, Problem> {
    let view = context.newest().await?;
    let known = view.state.runs().get(id).ok_or_else(|| Problem::not_found("run", id))?;
    let status = run::status(&view.state, context.clock.now(), known, &redactor_for(caller));
    Ok(Indexed(view.applied_index, status))
}

/// Answers a step that waits for approval or a signal, or the question of a running step.
#[utoipa::path(
    post, path = "/v1/runs/{id}/answer", tag = "runs",
    params(("id" = String, Path, description = "The run, for example release.12"), ProjectWrite, WriteHeaders),
    request_body = AnswerRequest,
    responses((status = 200, body = RunStatus)),
)]
pub(super) async fn answer_run(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<RunId>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    ExactJsonBody(ask, bytes): ExactJsonBody<AnswerRequest>,
) -> Result<Indexed<RunStatus>, ProblemResponse> {
    let run = in_project(id, query.project.as_deref())?;
    let view = context.newest().await?;
    let known = view.state.runs().get(&run);
    let step = known.and_then(|known| known.workflow.step(&ask.step)).map(|(_, step)| &step.action);
    if let Some(StepAction::Gate(gate)) = step
        && let GateCondition::Approve { from, .. } = &gate.awaits
        && let Some(token) = caller.token()?
    {
        let roles = caller.roles_in(&run.job.project);
        let is_named = |name: &str| token.holder.is_none() && name == token.name.as_str();
        let may = |name: &str| is_named(name) || roles.contains(&name);
        if !from.is_empty()
            && !roles.contains(&Role::Admin.as_str())
            && !from.iter().any(|name| may(name.as_str()))
        {
            let from: Vec<_> = from.iter().map(|name| name.as_str()).collect();
            let detail = format!(
                "{} of {run} needs the approval of {}; {} is not among them",
                ask.step,
                from.join(" or "),
                caller.name()
            );
            return Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail).into());
        }
    }
    let change = RunChange::Answer {
        run: run.clone(),
        step: ask.step,
        yes: ask.yes,
        answers: context.work.parse(bytes, move || values(ask.answers)).await??,
        by: caller.name().to_owned(),
    };
    context.propose(&caller, key, Command::ChangeRuns(Box::new(change))).await?;
    Ok(read_status(&context, &caller, &run).await?)
}

/// Runs steps again, with all that need them: those that have failed, or from one on. What else has
/// succeeded is not repeated.
#[utoipa::path(
    post, path = "/v1/runs/{id}/retry", tag = "runs",
    params(("id" = String, Path, description = "The run, for example release.12"), ProjectWrite, WriteHeaders),
    request_body(content = RetryRequest, description = "Optional"),
    responses((status = 200, body = RunStatus)),
)]
pub(super) async fn retry_run(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<RunId>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    OptionalJsonBody(ask): OptionalJsonBody<RetryRequest>,
) -> Result<Indexed<RunStatus>, ProblemResponse> {
    let run = in_project(id, query.project.as_deref())?;
    let by = caller.name().to_owned();
    let change = RunChange::Retry { run: run.clone(), from: ask.from, by };
    context.propose(&caller, key, Command::ChangeRuns(Box::new(change))).await?;
    Ok(read_status(&context, &caller, &run).await?)
}
