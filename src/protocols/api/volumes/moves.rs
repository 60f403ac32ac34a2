//! Starts, shows and cancels moves of volumes, and makes their dry runs.

use axum::extract::State;
use axum::{Extension, Json};

use super::catalog::VolumeCatalog;
use super::list::{node_named, on_node};
use super::single::own_records;
use crate::api::view::Page;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{IdempotencyKey, JsonBody, ListScope, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::{JobId, ProjectName};
use crate::model::nodes::node::Node;
use crate::model::values::resources::ByteSize;
use crate::model::values::validate::is_volume_name;
use crate::model::volumes::moves::{MoveMembers, MoveOrder, VolumeMove};
use crate::model::volumes::survey::VolumeSurvey;
use crate::model::volumes::volume::VolumeId;
use crate::planner::volume_moves::{check_fit, surveyed_volumes};
use crate::query::volumes::held::unmoved_volumes;
use crate::query::volumes::moves as query;
use crate::server::{MoveInspection, inspect_move, move_image_warnings, survey_node};
use crate::state::volumes::MoveChange;
use crate::state::{Reply, State as ClusterState};
use crate::view::query::WriteHeaders;
use crate::view::volumes::moves::{
    DrainVolume, MovePlan, MoveProject, MoveRequest, PlanDrain, PlannedVolume, VolumeMoveRow,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(move_volume, Write, Job, Project),
    route!(list_moves, Read, Job, List),
    route!(cancel_move, Write, Job, Project),
    route!(plan_drain, Write, Node, Cluster),
];

/// With less, a session would seem to have stalled.
const BANDWIDTH_MIN: ByteSize = ByteSize(64 << 10);

fn parse_bandwidth(text: &str) -> Result<u64, Problem> {
    let invalid = |why: String| Problem::invalid(format!("bandwidth: {why}"));
    let size = text.parse::<ByteSize>().map_err(|error| invalid(error.to_string()))?;
    if size.0 < BANDWIDTH_MIN.0 {
        return Err(invalid(format!(
            "must be at least {BANDWIDTH_MIN} a second, for example 20Mi"
        )));
    }
    Ok(size.0)
}

fn plan_of(
    state: &ClusterState,
    (order, members): (&MoveOrder, &MoveMembers),
    measured: Option<&[MoveInspection]>,
) -> MovePlan {
    let named = |id: &VolumeId| PlannedVolume { name: id.name.clone(), size: None, files: None };
    let sized = |one: &MoveInspection| PlannedVolume {
        size: Some(one.facts.bytes),
        files: Some(one.facts.files),
        ..named(&one.source.volume)
    };
    MovePlan {
        id: None,
        from: order.from.to_string(),
        to: order.to.to_string(),
        volumes: match measured {
            Some(all) => all.iter().map(sized).collect(),
            None => {
                let anonymous = order.replica.iter().map(|_| &order.volume);
                anonymous.chain(&members.volumes).map(named).collect()
            }
        },
        jobs: query::jobs(state, members, &order.project),
        reasons: state.move_reasons(order),
        estimated_pause_ms: measured.map(|all| {
            let files = all.iter().map(|one| one.facts.files).sum();
            let bytes = all.iter().map(|one| one.facts.active_bytes).sum();
            query::estimate_pause(state, (order, members), files, bytes).0
        }),
        warnings: query::warnings(state, order, members),
    }
}

/// The replica of an anonymous volume of a project; none if the node has no such volume.
async fn anonymous_replica(
    context: &Context,
    state: &ClusterState,
    project: &ProjectName,
    node: &Node,
    name: &str,
) -> Result<Option<(JobId, u32)>, Problem> {
    let has_any = state.anonymous_jobs(&node.name, None).iter().any(|id| id.project == *project);
    if !has_any || !is_volume_name(name) {
        return Ok(None);
    }
    let listed = on_node(context, node, name, false).await?;
    let own = listed.iter().find(|one| one.of_cluster && one.node == node.name.as_str());
    let replica = own.and_then(|one| one.job.parse::<JobId>().ok().zip(one.replica));
    Ok(replica.filter(|(job, _)| job.project == *project))
}

/// Moves a volume to another node, with the jobs and volumes that have to stay with it. Needs
/// `write:job` in the projects of all those jobs. Repeating it returns the move that is in progress.
#[utoipa::path(
    post, path = "/v1/volumes/{name}/move", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), MoveProject, WriteHeaders),
    request_body = MoveRequest,
    responses((status = 200, body = MovePlan)),
)]
pub(super) async fn move_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<MoveProject>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(request): JsonBody<MoveRequest>,
) -> Result<Json<MovePlan>, ProblemResponse> {
    caller.audit.describe(serde_json::json!(request));
    let project = crate::control::project(query.project.as_deref())?;
    let bandwidth = request.bandwidth.as_deref().map(parse_bandwidth).transpose()?;
    let catalog = VolumeCatalog::read(&context).await?;
    let state = &catalog.state;
    let from = node_named(state, &request.from)?.name.clone();
    let to = node_named(state, &request.to)?.name.clone();
    let is_process = own_records(&catalog, &caller, &project, &from, &name)
        .find(|one| one.process || !request.process)
        .map(|one| one.process);
    let mut replica = None;
    if is_process.is_none() {
        let node = node_named(state, &request.from)?;
        let found = anonymous_replica(&context, state, &project, node, &name).await?;
        let missing = || Problem::not_found("named volume", format!("{name} on {from}"));
        replica = Some(found.ok_or_else(missing)?);
    }
    let volume = VolumeId { name, is_process: is_process == Some(true) };
    let overwrite = request.overwrite;
    let order =
        MoveOrder { project, volume, from, to, bandwidth, is_for_drain: false, overwrite, replica };
    let same = state.volumes().moves().find(|one| {
        one.reads(&order.from, &order.volume)
            && (&one.order.project, &one.order.to) == (&order.project, &order.to)
            && (bandwidth.is_none() || bandwidth == one.order.bandwidth)
            && (!overwrite || one.order.overwrite)
    });
    if let Some(one) = same
        && !request.dry_run
    {
        return Ok(Json(MovePlan {
            id: Some(one.id),
            ..plan_of(state, (&order, &one.members), None)
        }));
    }
    let members = state.check_move(&order, None).map_err(Problem::conflict)?;
    let jobs = members.jobs().into_iter().filter(|job| state.job(job).is_some());
    let owners = members.volumes.iter().filter_map(|volume| catalog.owner(&volume.name));
    for project in jobs.map(|job| job.project.clone()).chain(owners) {
        caller.needs(Permission::new(Verb::Write, Kind::Job), Some(&project))?;
    }
    let trial = (state.clone(), order.clone(), members.clone());
    blocking(&context, move || check_fit(&trial.0, &trial.1, &trial.2))
        .await?
        .map_err(|error| Problem::conflict(error.explained(state, &order)))?;
    let _slot = context.stream_slot(&caller)?;
    let found = inspect_move(&context, state, (&order, &members, None), request.dry_run).await;
    let found = found.map_err(|error| Problem::conflict(error.to_string()))?;
    let mut plan = plan_of(state, (&order, &members), request.dry_run.then_some(&found));
    plan.warnings.extend(move_image_warnings(&context, state, &order, &members).await);
    if !request.dry_run
        && let Reply::Move { id } =
            context.propose(&caller, key, MoveChange::Start(order).into()).await?.reply
    {
        plan.id = Some(id);
    }
    Ok(Json(plan))
}

/// The moves that are in progress, and the last ones of each project, newest first.
#[utoipa::path(
    get, path = "/v1/volume-moves", tag = "volumes", params(MoveProject),
    responses((status = 200, body = Page<VolumeMoveRow>)),
)]
pub(super) async fn list_moves(
    State(context): State<Context>,
    ListScope(listed): ListScope,
    Params(_query): Params<MoveProject>,
) -> Result<Indexed<Page<VolumeMoveRow>>, ProblemResponse> {
    let view = context.newest().await?;
    let moves =
        view.state.volumes().moves().rev().filter(|one| listed.includes(&one.order.project));
    let items = moves.map(|one| query::row(&view.state, one)).collect();
    Ok(Indexed(view.applied_index, Page { items, next_cursor: None }))
}

fn own_move<'s>(
    state: &'s ClusterState,
    id: u64,
    project: &ProjectName,
) -> Result<&'s VolumeMove, Problem> {
    let found = state.volumes().get_move(id).filter(|one| one.order.project == *project);
    found.ok_or_else(|| Problem::not_found("move", id))
}

/// Cancels a move before its switch: its jobs run on the old node, and the new copy is removed.
#[utoipa::path(
    post, path = "/v1/volume-moves/{id}/cancel", tag = "volumes",
    params(("id" = u64, Path, description = "The move's ID"), MoveProject, WriteHeaders),
    responses((status = 200, body = VolumeMoveRow)),
)]
pub(super) async fn cancel_move(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<u64>,
    Params(query): Params<MoveProject>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Json<VolumeMoveRow>, ProblemResponse> {
    let project = crate::control::project(query.project.as_deref())?;
    own_move(&context.newest().await?.state, id, &project)?;
    context.propose(&caller, key, MoveChange::Cancel { id }.into()).await?;
    let state = context.newest().await?.state;
    Ok(Json(query::row(&state, own_move(&state, id, &project)?)))
}

/// The dry run of a drain: the volumes that would follow it, with their sizes and pauses, and the
/// data that would stay.
#[utoipa::path(
    get, path = "/v1/nodes/{name}/drain", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), PlanDrain),
    responses((status = 200, body = Vec<DrainVolume>)),
)]
pub(super) async fn plan_drain(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(PlanDrain { move_volumes }): Params<PlanDrain>,
) -> Result<Json<Vec<DrainVolume>>, ProblemResponse> {
    let _slot = context.stream_slot(&caller)?;
    let state = context.newest().await?.state;
    let node = node_named(&state, &name)?;
    let move_volumes = move_volumes.unwrap_or(true);
    let survey = if move_volumes { Some(survey_now(&context, &state, node).await?) } else { None };
    let surveyed = survey.as_ref().map_or(&[][..], |survey| &survey.volumes);
    let mut rows = Vec::new();
    let moving = Vec::from_iter(surveyed_volumes(&state, node, move_volumes, surveyed));
    let left =
        crate::query::volumes::held::left_by_drain(&state, &node.name, &moving, move_volumes);
    for mut one in moving {
        let mut plan = None;
        if let (None, Ok(order)) = (one.current, &one.order) {
            match inspect_move(&context, &state, (order, &one.members, None), true).await {
                Ok(found) => {
                    let mut planned = plan_of(&state, (order, &one.members), Some(&found));
                    let of_images =
                        move_image_warnings(&context, &state, order, &one.members).await;
                    planned.warnings.extend(of_images);
                    plan = Some(planned);
                }
                Err(error) => one.order = Err(error.to_string()),
            }
        }
        rows.push(DrainVolume { plan, ..query::drain_volume(&state, &node.name, &one) });
    }
    if let Some(survey) = &survey {
        rows.extend(unmoved_volumes(&state, node, survey));
    }
    rows.extend(left);
    Ok(Json(rows))
}

/// The anonymous volumes of a node as they are now. Asks no agent that can't have any.
async fn survey_now(
    context: &Context,
    state: &ClusterState,
    node: &Node,
) -> Result<VolumeSurvey, Problem> {
    let since = node.drain.as_ref().map(|drain| drain.since);
    if state.anonymous_jobs(&node.name, since).is_empty() {
        return Ok(VolumeSurvey { volumes: Vec::new(), is_complete: true });
    }
    let survey = survey_node(context, state, &node.name, since).await;
    survey
        .map_err(|error| Problem::conflict(format!("{error}; see: orch node status {}", node.name)))
}
