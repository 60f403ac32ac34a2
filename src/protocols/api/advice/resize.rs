//! `/v1/jobs/{name}/resources`: changes CPU and memory in the stored job, and nothing else.
//!
//! A job file would not do: it is shown without values, and a submission renders templates
//! again and drops Marathon's declaration.

use std::sync::Arc;

use axum::extract::State;
use axum::{Extension, Json};
use serde_json::{Value, json};

use crate::api::jobs::job_changed_reply;
use crate::api::jobs::plan::plan_change;
use crate::control::admission::{MissingSecret, admit_one, check_jobs};
use crate::control::{Caller, Context, Problem, project};
use crate::http::extract::{IdempotencyKey, JsonBody, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::{TASK_CORES_MAX, TASK_MEMORY_BYTES_MIN};
use crate::model::access::Verb;
use crate::model::jobs::job::{JobSpec, TaskSpec};
use crate::model::mesos::marathon::DefinitionKind;
use crate::model::name::{JobId, JobName};
use crate::state::{Command, JobVersion, State as ClusterState};
use crate::view::jobs::job::JobChanged;
use crate::view::jobs::plan::JobPlan;
use crate::view::monitoring::advice::{ResizeRequest, TaskResize};
use crate::view::query::{ProjectWrite, WriteHeaders};

pub(crate) const ROUTES: &[Route] =
    &[route!(plan_resize, Read, Job, Project), route!(resize_job, Write, Job, Project)];

const MIB: u64 = 1 << 20;

/// Returns what new resources would change, and changes nothing.
#[utoipa::path(
    post, path = "/v1/jobs/{name}/resources/plan", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite),
    request_body = ResizeRequest,
    responses((status = 200, body = JobPlan)),
)]
pub(super) async fn plan_resize(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    JsonBody(request): JsonBody<ResizeRequest>,
) -> Result<Json<JobPlan>, ProblemResponse> {
    let id = JobId { project: project(query.project.as_deref())?, name };
    let state = context.newest().await?.state;
    let (spec, command) = prepare(&state, &id, &request)?;
    check_jobs(&caller, &state, Verb::Read, std::slice::from_ref(&*spec))?;
    Ok(Json(plan_change(&context, &caller, &state, spec, command).await?))
}

/// Changes CPU and memory of a service or system job. Needs the permissions of its submission.
#[utoipa::path(
    put, path = "/v1/jobs/{name}/resources", tag = "jobs",
    params(("name" = String, Path, description = "The job's name"), ProjectWrite, WriteHeaders),
    request_body = ResizeRequest,
    responses((status = 200, body = JobChanged)),
)]
pub(super) async fn resize_job(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(request): JsonBody<ResizeRequest>,
) -> Result<Json<JobChanged>, ProblemResponse> {
    let id = JobId { project: project(query.project.as_deref())?, name };
    let state = context.newest().await?.state;
    let (spec, mut command) = prepare(&state, &id, &request)?;
    let job = admit_one(&context, &caller, &state, (*spec).clone(), MissingSecret::Refuse).await?;
    let job = job.without_new_claims();
    if let Command::ResizeJob { spec, .. } = &mut command {
        *spec = Arc::clone(&job);
    }
    Ok(job_changed_reply(id, context.propose_jobs(&caller, key, command, &[job]).await?.reply)?)
}

/// Builds on the version that the request names, so that a retry is the same command. Apply checks
/// that this version is still the current one.
fn prepare(
    state: &ClusterState,
    id: &JobId,
    request: &ResizeRequest,
) -> Result<(Arc<JobSpec>, Command), Problem> {
    let job = state.job(id).ok_or_else(|| Problem::not_found("job", id))?;
    let is_same = request.if_created_at.as_ref().is_none_or(|at| at.0 == job.created_at);
    let base = match job.version(request.if_version) {
        Some(base) if is_same => base,
        _ => {
            let why = format!("job {id} has changed meanwhile; get new advice");
            return Err(Problem::conflict(why));
        }
    };
    let mut spec = (*base.spec).clone();
    for new in &request.tasks {
        let task = spec.tasks.iter_mut().find(|task| task.name.as_str() == new.task);
        let missing = || Problem::not_found("task", format!("{:?} of job {id}", new.task));
        resize(task.ok_or_else(missing)?, new)?;
    }
    let marathon = declaration(base, &spec);
    let spec = Arc::new(spec);
    Ok((spec.clone(), Command::ResizeJob { spec, if_version: base.version, marathon }))
}

fn resize(task: &mut TaskSpec, new: &TaskResize) -> Result<(), Problem> {
    let mut request = task.resources.clone();
    let had = task.resources.reserved();
    let cpu = (new.cpu_milli.unwrap_or(had.cpu_milli), new.cpu_limit_milli.or(request.cpu_milli));
    let memory = (new.memory.unwrap_or(had.memory), new.memory_limit.or(request.memory));
    for (field, given, (reserved, limit), (min, max)) in [
        (
            "cpu_milli",
            [new.cpu_milli, new.cpu_limit_milli],
            cpu,
            (1, u64::from(TASK_CORES_MAX) * 1000),
        ),
        ("memory", [new.memory, new.memory_limit], memory, (TASK_MEMORY_BYTES_MIN, 1 << 50)),
    ] {
        let is_outside = given.iter().flatten().any(|value| !(min..=max).contains(value));
        if is_outside || limit.is_some_and(|limit| limit < reserved) {
            return Err(Problem::invalid(format!(
                "task {}: {field} and its limit must be {min} to {max}, and the limit at least the \
                 reservation",
                task.name
            )));
        }
    }
    if cpu != (had.cpu_milli, request.cpu_milli) {
        request = request.with_cpu(Some(cpu.0), cpu.1);
        mirror(task, "CPUS", cpu.0 as f64 / 1000.0);
    }
    if memory != (had.memory, request.memory) {
        request = request.with_memory(Some(memory.0), memory.1);
        mirror(task, "MEM", memory.0 as f64 / MIB as f64);
    }
    task.resources = request;
    Ok(())
}

/// Updates the variable in which Marathon repeats a reservation: programs size their heap by it.
fn mirror(task: &mut TaskSpec, resource: &str, amount: f64) {
    for of in ["APP", "CONTAINER"] {
        let name = format!("MARATHON_{of}_RESOURCE_{resource}");
        if let Some(value) = task.environment.get_mut(&name) {
            *value = format!("{amount:?}");
        }
    }
}

/// The JSON of a version's app or pod with the resources of `spec`.
fn declaration(base: &JobVersion, spec: &JobSpec) -> Option<Arc<str>> {
    let declared = base.marathon.as_ref()?;
    let mut document: Value = serde_json::from_str(&declared.json).ok()?;
    // Some clients read integers only.
    let number = |amount: u64, unit: u64| {
        if amount.is_multiple_of(unit) {
            json!(amount / unit)
        } else {
            json!(amount as f64 / unit as f64)
        }
    };
    for (i, (old, task)) in base.spec.tasks.iter().zip(&spec.tasks).enumerate() {
        let (owner, inner) = match declared.kind {
            _ if old.resources == task.resources => continue,
            DefinitionKind::App if i > 0 => continue,
            DefinitionKind::App => (String::new(), ""),
            DefinitionKind::Pod => (format!("/containers/{i}"), "/resources"),
        };
        let new = &task.resources;
        let reserved = task.resources.reserved();
        for (parent, key, amount, unit) in [
            (inner, "cpus", Some(reserved.cpu_milli), 1000),
            (inner, "mem", Some(reserved.memory), MIB),
            ("/resourceLimits", "cpus", new.cpu_milli, 1000),
            ("/resourceLimits", "mem", new.memory, MIB),
        ] {
            let field = document.pointer_mut(&format!("{owner}{parent}/{key}"));
            if let Some((field, amount)) = field.zip(amount) {
                *field = number(amount, unit);
            }
        }
    }
    Some(document.to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::{Format, read};
    use crate::model::time::Timestamp;
    use crate::state::Stamp;

    fn apply(state: &mut ClusterState, command: Command) -> bool {
        let stamp = Stamp { index: state.stamp().index + 1, at: Timestamp(5) };
        state.apply_to_completion(stamp, &command.into()).reply.is_ok()
    }

    #[test]
    fn only_resources_change_and_only_in_the_job_that_was_seen() {
        let file = "job: web\nreplicas: 1\nimage: nginx:1\nlegacy_environment: compose\n\
                    registry: { username: ann, password: hush }\n";
        let spec = Arc::new(read(file, Format::Yaml).unwrap().remove(0));
        let mut state = ClusterState::newest();
        let id = spec.id();
        assert!(apply(&mut state, Command::SubmitJob { spec, if_version: None }));
        let mut expected = (**state.job(&id).unwrap().spec()).clone();
        let task = expected.tasks[0].name.to_string();
        let request = |memory, created| ResizeRequest {
            if_version: 1,
            if_created_at: Some(Timestamp(created).into()),
            tasks: vec![TaskResize {
                task: task.clone(),
                memory: Some(memory),
                ..TaskResize::default()
            }],
        };
        assert!(prepare(&state, &id, &request(1, 5)).is_err());
        assert!(prepare(&state, &id, &request(99 * MIB, 4)).is_err());
        let (_, command) = prepare(&state, &id, &request(99 * MIB, 5)).unwrap();

        let mut stopped = state.clone();
        assert!(apply(&mut stopped, Command::StopJob { job: id.clone(), purge: false }));
        assert!(!apply(&mut stopped, command.clone()));

        assert!(apply(&mut state, command.clone()));
        expected.tasks[0].resources.memory_reserved = Some(99 * MIB);
        assert_eq!(**state.job(&id).unwrap().spec(), expected);
        assert!(!apply(&mut state, command));
    }
}
