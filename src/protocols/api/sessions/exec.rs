//! `GET /v1/allocations/{id}/exec`: runs a command in a running task, over a WebSocket.
//!
//! The first byte of each binary message is its channel: see `exec_channel`.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::json;

use crate::control::admission::check_command;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{PathParam, check_known, names, pairs};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::COMMAND_WORDS_MAX;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::TaskRuntime;
use crate::model::name::{AllocId, TaskName};
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{CustomExecRequest, ExecRequest, SessionRequest};
use crate::state::State as ClusterState;
use crate::transport::socket::{self, Upgrade};
use crate::view::jobs::allocation::ExecExit;
use crate::view::query::{Exec, ExecReplica};

pub(crate) const ROUTES: &[Route] = &[route!(exec, Exec, Job, Allocation).audited()];

/// The query; `command` may be repeated.
#[derive(Debug)]
pub(crate) struct ExecParams(Exec);

impl<S: Send + Sync> FromRequestParts<S> for ExecParams {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        Ok(parse(parts, &names::<Exec>()).map(|(exec, _)| Self(exec))?)
    }
}

/// Reads a query with these parameters.
pub(crate) fn parse(parts: &Parts, known: &[String]) -> Result<(Exec, ExecReplica), Problem> {
    let mut exec = Exec::default();
    let mut replica = ExecReplica::default();
    for (key, value) in pairs(parts)? {
        check_known(&key, known)?;
        let wrong = || Problem::bad_request(format!("?{key}={value} is not valid"));
        match key.as_str() {
            "command" => exec.command.push(value),
            "task" => exec.task = Some(value),
            "tty" => exec.tty = value.parse().map_err(|_| wrong())?,
            "stdin" => exec.stdin = value.parse().map_err(|_| wrong())?,
            "columns" => exec.columns = Some(value.parse().map_err(|_| wrong())?),
            "rows" => exec.rows = Some(value.parse().map_err(|_| wrong())?),
            "write" => replica.write = value.parse().map_err(|_| wrong())?,
            "index" => replica.index = Some(value.parse().map_err(|_| wrong())?),
            _ if value.is_empty() || value.contains('\0') => return Err(wrong()),
            "env" if value.find('=').is_some_and(|at| at > 0) => exec.env.push(value),
            "env" => return Err(Problem::bad_request("?env= must be NAME=VALUE")),
            "user" => exec.user = Some(value),
            "workdir" => exec.workdir = Some(value),
            // The permission was checked for the first one.
            _ if replica.project.is_some() => {
                return Err(Problem::bad_request("?project= is given twice"));
            }
            _ => replica.project = Some(value),
        }
    }
    let words = exec.command.len();
    if !(1..=COMMAND_WORDS_MAX).contains(&words) {
        return Err(Problem::bad_request(format!(
            "got {words} command words; must be 1 to {COMMAND_WORDS_MAX}, each as ?command="
        )));
    }
    Ok((exec, replica))
}

/// The command as agents receive it.
pub(super) fn request_of(query: Exec) -> CustomExecRequest {
    let exec = ExecRequest {
        command: query.command,
        stdin: query.stdin,
        tty: query.tty,
        columns: query.columns.unwrap_or(80),
        rows: query.rows.unwrap_or(24),
    };
    CustomExecRequest {
        exec: Some(exec),
        environment: query.env,
        user: query.user,
        working_dir: query.workdir,
    }
}

/// Checks `env`, `user` and `workdir` of a command for a task of an allocation.
pub(super) async fn check_options(
    context: &Context,
    caller: &Caller,
    state: &ClusterState,
    (alloc, task): (&Allocation, &str),
    query: &Exec,
) -> Result<(), Problem> {
    let variables = query.env.iter().filter_map(|text| text.split_once('='));
    let variables: BTreeMap<String, String> =
        variables.map(|(name, value)| (name.into(), value.into())).collect();
    caller.audit.describe(json!({ "env": variables.keys().collect::<Vec<_>>() }));
    let job = state.spec_of(alloc).ok_or_else(|| Problem::not_found("job", &alloc.job))?.clone();
    let mut changed = (*job).clone();
    let spec = changed.tasks.iter_mut().find(|spec| spec.name.as_str() == task);
    let spec = spec.ok_or_else(|| Problem::not_found("task", task))?;
    let is_process = spec.runtime == TaskRuntime::Process;
    if let Some(path) = query.workdir.as_ref().filter(|path| !is_process && !path.starts_with('/'))
    {
        return Err(Problem::invalid(format!("--workdir {path} is not absolute; use /{path}")));
    }
    let project = state.projects().get(&job.project);
    let is_isolated =
        alloc.grant.isolated_as.is_some() || project.is_some_and(|one| one.settings.isolate);
    if is_process && is_isolated && query.user.is_some() {
        return Err(Problem::conflict(format!(
            "project {} is isolated, and its processes have its own user; remove --user",
            job.project
        )));
    }
    spec.user = query.user.clone().or(spec.user.take());
    spec.environment.extend(variables);
    let caller = caller.clone();
    let state = state.clone();
    blocking(context, move || check_command(&caller, &state, &job, &changed)).await?
}

/// Runs a command in a running task. The connection becomes a WebSocket with binary messages, whose
/// first byte is the channel: 0 standard input (empty: end of input), 1 standard output, 2 standard
/// error, 3 ExecControl as JSON, 4 ExecExit as JSON (the last message).
#[utoipa::path(
    get, path = "/v1/allocations/{id}/exec", tag = "allocations",
    params(("id" = String, Path, description = "Allocation ID, for example a17"), Exec),
    responses((status = 101, body = ExecExit, description = "A WebSocket")),
)]
pub(crate) async fn exec(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<AllocId>,
    ExecParams(query): ExecParams,
    upgrade: Upgrade,
) -> Result<Response, ProblemResponse> {
    let upgrade = socket::require_upgrade(upgrade)?;
    let view = context.newest().await?;
    let alloc = view.state.alloc(id).ok_or_else(|| Problem::not_found("allocation", id))?;
    if alloc.ended() {
        let word = alloc.status.as_str();
        let detail = format!("allocation {id} is {word}; commands need a running allocation");
        return Err(Problem::new(StatusCode::CONFLICT, "conflict", detail).into());
    }
    let task = task_of(&view.state, alloc, query.task.as_deref())?;
    let slot = context.stream_slot(&caller)?;
    let kind = if query.env.is_empty() && query.user.is_none() && query.workdir.is_none() {
        request_of(query).exec.map(Kind::Exec)
    } else {
        check_options(&context, &caller, &view.state, (alloc, &task), &query).await?;
        Some(Kind::CustomExec(request_of(query)))
    };
    let request =
        SessionRequest { node: alloc.node.to_string(), alloc: id.0, task, kind, fence: None };
    let session = crate::server::AgentCall::open(&context, request).await?;
    Ok(socket::serve(&context, upgrade, session, slot))
}

/// The name of the requested task [default: the first one].
pub(super) fn task_of(
    state: &ClusterState,
    alloc: &Allocation,
    named: Option<&str>,
) -> Result<String, Problem> {
    let spec = state.spec_of(alloc);
    let Some(text) = named else {
        let first = spec.and_then(|spec| spec.tasks.first());
        return Ok(first.map(|task| task.name.to_string()).unwrap_or_default());
    };
    let name: TaskName =
        text.parse().map_err(|error| Problem::invalid(format!("?task=: {error}")))?;
    let known = spec.is_none_or(|spec| spec.tasks.iter().any(|task| task.name == name));
    if known {
        Ok(name.to_string())
    } else {
        let detail = format!("allocation {} has no task {name}", alloc.id);
        Err(Problem::new(StatusCode::NOT_FOUND, "not_found", detail))
    }
}
