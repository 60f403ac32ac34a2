//! `GET /v1/jobs/{name}/exec`: runs a command in a new container of a job's current version.
//!
//! The container is not an allocation, and reserves nothing. Its agent gets all that it needs with
//! the session, so that the job need not run. On cluster networks, it has an address of its own.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use axum::Extension;
use axum::extract::{FromRequestParts, State};
use axum::http::request::Parts;
use axum::response::Response;
use serde_json::json;

use super::exec::{check_options, parse, request_of, task_of};
use crate::control::{Caller, Context, Problem, blocking, project};
use crate::http::extract::{PathParam, names};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{self, Permission, Verb};
use crate::model::configuration::secret::SecretId;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Grant};
use crate::model::jobs::job::{JobKind, TaskRuntime, TaskSpec};
use crate::model::name::{AllocId, JobId, JobName};
use crate::model::nodes::node::NodeState;
use crate::model::projects::project::ProjectState;
use crate::planner::scheduler::refusal_when_empty;
use crate::query::volumes::held::read_only_text;
use crate::rpc;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{OneOffRequest, SecretValue, SessionRequest};
use crate::server::AgentCall;
use crate::state::networks::{NetworkChange, NetworkEdit};
use crate::state::volumes::VolumeWait;
use crate::state::{Job, State as ClusterState};
use crate::transport::socket::{self, Upgrade};
use crate::view::jobs::allocation::ExecExit;
use crate::view::query::{Exec, ExecReplica};

pub(crate) const ROUTES: &[Route] = &[route!(exec_new, Exec, Job, Project).audited()];

/// The query; `command` and `env` may be repeated.
#[derive(Debug)]
pub(crate) struct OneOffParams(Exec, ExecReplica);

impl<S: Send + Sync> FromRequestParts<S> for OneOffParams {
    type Rejection = ProblemResponse;
    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ProblemResponse> {
        let known = [names::<Exec>(), names::<ExecReplica>()].concat();
        Ok(parse(parts, &known).map(|(exec, replica)| Self(exec, replica))?)
    }
}

/// Runs a command in a new container with the settings of a replica, on its node, and removes the
/// container. The WebSocket is that of `/v1/allocations/{id}/exec`.
#[utoipa::path(
    get, path = "/v1/jobs/{name}/exec", tag = "jobs",
    params(("name" = String, Path, description = "Job name"), ExecReplica, Exec),
    responses((status = 101, body = ExecExit, description = "A WebSocket")),
)]
pub(super) async fn exec_new(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<JobName>,
    OneOffParams(query, wanted): OneOffParams,
    upgrade: Upgrade,
) -> Result<Response, ProblemResponse> {
    let upgrade = socket::require_upgrade(upgrade)?;
    let id = JobId { project: project(wanted.project.as_deref())?, name };
    let state = context.newest().await?.state;
    let missing = || Problem::not_found("job", &id);
    let job = state.job(&id).filter(|job| !job.purged).ok_or_else(missing)?;
    check_job(&state, &id, job)?;
    let alloc = replica(&state, &id, job, wanted.index)?;
    let task = task_of(&state, &alloc, query.task.as_deref())?;
    let mut assignment = state.assignment(&alloc).ok_or_else(missing)?;
    let mut notice = String::new();
    if !wanted.write {
        let guarded = state.guarded_for_command(job.spec_of(alloc.version), &alloc);
        for one in guarded.iter().filter(|one| one.mount.task.name.as_str() == task) {
            Arc::make_mut(&mut assignment.spec)
                .make_read_only(&one.mount.task.name, one.mount.target);
            let text = read_only_text(one, &id.project);
            // A terminal in raw mode needs both.
            let end = if query.tty { "\r\n" } else { "\n" };
            notice += &format!("note: {text}; if writing there is safe, add --write{end}");
        }
    }
    let spec = assignment.spec.tasks.iter().find(|spec| spec.name.as_str() == task);
    let spec = spec.ok_or_else(missing)?;
    check_task(&alloc, spec)?;
    if !job.active() {
        // Its secrets and powers are in reach again, as after `orch restart`.
        let control = Permission::new(Verb::Control, access::Kind::Job);
        caller.needs_on(control, Some(&id.project), Some(id.name.as_str()))?;
        let state = state.clone();
        let spec = job.spec().clone();
        blocking(&context, move || state.check_job(&spec)).await??;
    }
    check_options(&context, &caller, &state, (&alloc, &task), &query).await?;
    let slot = context.stream_slot(&caller)?;
    let taken: BTreeSet<_> = spec.options.secrets.names().collect();
    caller.audit.describe(json!({ "node": alloc.node, "secrets": taken }));
    let mut secrets = Vec::new();
    for name in taken {
        let secret = SecretId { project: id.project.clone(), name: name.clone() };
        let value = context.vault.open(&secret, state.secrets().newest(&secret)?).await?;
        secrets.push(SecretValue { name: name.to_string(), value: value.to_vec().into() });
    }
    let lease = AllocId::of_command(context.clock.random());
    if assignment.spec.is_on_cluster_networks(spec) {
        assignment.grant.address = Some(lease_address(&context, &alloc, lease).await?);
    }
    let assignment = rpc::pack(&assignment).map_err(|error| Problem::internal(error.0))?.into();
    let command = Some(request_of(query));
    let kind = Some(Kind::OneOff(OneOffRequest { command, assignment, id: lease.0 }));
    let request =
        SessionRequest { node: alloc.node.to_string(), alloc: 0, task, kind, fence: None };
    let mut session = AgentCall::open(&context, request).await?;
    if !notice.is_empty() {
        session.begin_with(Frame::Stderr(notice.into()));
    }
    for secret in secrets {
        session.input().send(Frame::Secret(secret)).await;
    }
    Ok(socket::serve(&context, upgrade, session, slot))
}

/// Puts the command `id` on the cluster networks of an allocation's job. The leader ends the lease
/// when the agent does not claim it.
async fn lease_address(
    context: &Context,
    alloc: &Allocation,
    id: AllocId,
) -> Result<Ipv4Addr, Problem> {
    let name = &alloc.node;
    let edit = NetworkEdit::StartCommand(name.clone(), id, alloc.job.clone());
    context.propose_internal(NetworkChange(vec![edit]).into()).await?;
    let state = context.newest().await?.state;
    state.networks().hosts().get(name).and_then(|host| host.address_of(id)).ok_or_else(|| {
        Problem::conflict(format!(
            "node {name} has no address on cluster networks for another command; wait for one to \
             end, or see: orch network status"
        ))
    })
}

fn check_job(state: &ClusterState, id: &JobId, job: &Job) -> Result<(), Problem> {
    let project = &id.project;
    if state.projects().get(project).is_some_and(|one| one.state != ProjectState::Active) {
        return Err(Problem::conflict(format!(
            "project {project} is not active, and gets no new containers; see: orch project status \
             {project}"
        )));
    }
    if job.spec().kind == JobKind::Framework {
        return Err(Problem::conflict(format!(
            "job {id} is a Mesos framework, and has no image of its own; remove --new to run the \
             command in one of its tasks"
        )));
    }
    if job.spec().kind == JobKind::Workflow {
        return Err(Problem::conflict(format!(
            "job {id} has runs instead of replicas; start one with: orch runs start {id}"
        )));
    }
    Ok(())
}

fn check_task(alloc: &Allocation, task: &TaskSpec) -> Result<(), Problem> {
    let why = if task.runtime == TaskRuntime::Process {
        "is a process, and has no container; remove --new".to_owned()
    } else if alloc.ended() && (task.resources.has_gpu() || task.options.secrets.identity) {
        let what = if task.resources.has_gpu() { "GPUs" } else { "an identity" };
        format!("has {what} only while a replica is placed; first: orch restart {}", alloc.job)
    } else {
        return Ok(());
    };
    Err(Problem::conflict(format!("task {} {why}", task.name)))
}

/// The allocation that the container is modelled on. If the current version has none, one is
/// synthesized for a node of an earlier version or of the job's group.
fn replica(
    state: &ClusterState,
    id: &JobId,
    job: &Job,
    index: Option<u32>,
) -> Result<Allocation, Problem> {
    let spec = job.spec();
    let group_node = state.group_node(id, job.spec());
    let home = |index: u32| state.data_node(id, spec, index).map(|home| home.or(group_node));
    let is_current = |alloc: &Allocation| alloc.job == *id && job.runs_current(alloc.version);
    let index_of = |alloc: &Allocation| if alloc.job == *id { alloc.index } else { 0 };
    let group = spec.placement.together.iter().flat_map(|name| state.group(&id.project, name));
    let candidates = state.allocs_of(id).chain(group.flat_map(|(other, _)| state.live_of(other)));
    let candidates = candidates.filter_map(|alloc| {
        let node = state.node(&alloc.node)?;
        let own = index_of(alloc);
        let is_live = is_current(alloc) && !alloc.ended();
        let is_suitable = || {
            home(own).is_ok_and(|home| home.is_none_or(|home| *home == alloc.node))
                && refusal_when_empty(state, spec, node).is_none()
        };
        let is_running = is_live && alloc.status == AllocStatus::Running;
        let rank = (node.state == NodeState::Ready, is_running, is_live, is_current(alloc));
        (index.is_none_or(|index| index == own) && (is_live || is_suitable()))
            .then_some(((rank, Reverse(own), alloc.id), alloc))
    });
    let Some((_, found)) = candidates.max_by_key(|(rank, _)| *rank) else {
        let name = index.map_or_else(|| id.to_string(), |index| format!("{id}.{index}"));
        return Err(Problem::conflict(format!(
            "{name} has not been placed on a node that can run it now; see: orch status {id}"
        )));
    };
    let wait = match spec.kind {
        JobKind::System => state.system_volume_wait(id, spec, &found.node),
        _ => home(index_of(found)).err(),
    };
    if let Some(wait @ (VolumeWait::Moving { .. } | VolumeWait::Operation { .. })) = wait {
        return Err(Problem::conflict(format!("{id} is {wait}; try again after that")));
    }
    if state.awaits_first_start(id) {
        return Err(Problem::conflict(format!(
            "{id} has not started since the move of its volumes; try again after that"
        )));
    }
    let mut alloc = (**found).clone();
    // The address stays with the replica.
    alloc.grant.address = None;
    if !is_current(found) {
        alloc = Allocation {
            id: AllocId(0),
            job: id.clone(),
            version: job.current().version,
            index: index_of(found),
            grant: Grant {
                images: state.image_choices(job, job.current().version, &found.node),
                ..Grant::default()
            },
            own_spec: None,
            status: AllocStatus::Complete,
            ..alloc
        };
    }
    if alloc.ended() {
        alloc.grant.isolated_as =
            state.projects().get(&id.project).and_then(|one| one.isolated_as());
    }
    if alloc.ended() {
        alloc.grant.volumes =
            state.volume_grants(id, spec, alloc.index, &alloc.node).unwrap_or_default().into();
    }
    Ok(alloc)
}
