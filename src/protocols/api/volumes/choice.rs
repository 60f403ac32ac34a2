//! Chooses among the copies of a volume. The state decides what belongs together, and the agents
//! confirm that it is there.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::State;
use axum::{Extension, Json};

use super::catalog::VolumeCatalog;
use super::list::{node_named, on_node};
use super::lost_move;
use super::single::own_records;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{IdempotencyKey, JsonBody, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::volumes::data::DataMount;
use crate::model::volumes::moves::{MoveMembers, MoveOrder};
use crate::model::volumes::volume::{VolumeId, VolumeIdentity};
use crate::planner::volume_moves::check_fit;
use crate::query::volumes::choice as query;
use crate::rpc::v1::EngineVolume;
use crate::server::lost_move_of;
use crate::state::State as ClusterState;
use crate::state::volumes::{CopyChoice, VolumeChange, job_in_words};
use crate::view::nodes::node::HOST_MAY_RUN;
use crate::view::query::WriteHeaders;
use crate::view::volumes::choice::{ComparedCopy, UseVolume, VolumeChoice};
use crate::view::volumes::moves::MoveProject;

pub(crate) const ROUTES: &[Route] = &[route!(use_volume, Write, Job, Project)];

fn id_of(volume: &EngineVolume) -> VolumeId {
    VolumeId { name: volume.name.clone(), is_process: volume.process }
}

fn lost_data(name: &str, node: &NodeName) -> Problem {
    Problem::conflict(format!(
        "volume {name} on {node} has lost its data; see: orch volume status {name}"
    ))
}

/// Gives the jobs of a volume its copy on a node, with that node's copies of their other volumes.
/// Jobs that run on another copy restart. Deletes nothing, except with `lost_move`. Needs
/// `write:job` in the projects of all those jobs.
#[utoipa::path(
    post, path = "/v1/volumes/{name}/use", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), MoveProject, WriteHeaders),
    request_body = UseVolume,
    responses((status = 200, body = VolumeChoice)),
)]
pub(super) async fn use_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<MoveProject>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(request): JsonBody<UseVolume>,
) -> Result<Json<VolumeChoice>, ProblemResponse> {
    caller.audit.describe(serde_json::json!(request));
    let project = crate::control::project(query.project.as_deref())?;
    let catalog = VolumeCatalog::read(&context).await?;
    let state = &catalog.state;
    let node = node_named(state, &request.node)?;
    let listed = on_node(&context, node, "", false).await?;
    let own = listed.iter().filter(|one| {
        one.name == name
            && (one.process || !request.process)
            && catalog.project_of(one, &caller).as_ref() == Some(&project)
    });
    let Some(own) = own.min_by_key(|one| one.process) else {
        if own_records(&catalog, &caller, &project, &node.name, &name).next().is_some() {
            return Err(lost_data(&name, &node.name).into());
        }
        return Err(Problem::not_found("volume", format!("{name} on {}", node.name)).into());
    };
    if !own.job.is_empty() && lost_move_of(state, &node.name, own).is_some() {
        // Its service may have no named volume, and waits for this one.
        let mut outcome = VolumeChoice {
            node: node.name.to_string(),
            chosen: Vec::new(),
            left: Vec::new(),
            jobs: Vec::new(),
            leaves_newer_writes: false,
            cut_off: Vec::new(),
            warnings: Vec::new(),
        };
        lost_move::end(&context, state, &node.name, &[own], &request, &mut outcome).await?;
        return Ok(Json(outcome));
    }
    if !own.job.is_empty() {
        let why =
            "an anonymous volume follows the named ones of its application; choose one of those";
        return Err(Problem::conflict(why).into());
    }
    let input = (state.clone(), id_of(own), node.name.clone(), project);
    let choice = blocking(&context, move || input.0.plan_choice(&input.1, &input.2, &input.3))
        .await?
        .map_err(|error| Problem::conflict(error.to_string()))?;
    let owners = choice.copies.iter().filter_map(|volume| catalog.owner(&volume.name));
    let stopped = state.displaced_allocs(&choice).into_iter().map(|alloc| &alloc.job);
    let projects = choice.jobs.iter().chain(stopped).map(|job| job.project.clone()).chain(owners);
    for project in BTreeSet::from_iter(projects) {
        caller.needs(Permission::new(Verb::Write, Kind::Job), Some(&project))?;
    }
    check_listed(&catalog, &choice, &listed)?;
    check_placement(&context, &catalog, &choice, id_of(own)).await?;
    let mut outcome = query::describe(state, &choice);
    if !request.dry_run
        && let Some(node) = outcome.cut_off.iter().find(|it| !request.switched_off.contains(it))
    {
        let problem = Problem::conflict(format!(
            "node {node} has the copy that the jobs have used; if its host is only cut off, they \
             still write there, and would run twice; switch the host off, then add --switched-off \
             {node} (switched_off in the API)"
        ));
        return Err(Problem { reason_code: Some(HOST_MAY_RUN), ..problem }.into());
    }
    let missing = add_unrecorded(&context, state, &choice, &listed, &mut outcome).await;
    warn_of_skipped(state, &choice, &listed, &mut outcome);
    if !missing.is_empty() {
        let lack = format!("{} lacks {}", node.name, missing.join(", "));
        if !request.allow_empty {
            let remedy = "choose another node, or add --allow-empty to start without that data";
            return Err(Problem::conflict(format!("{lack}; {remedy}")).into());
        }
        outcome.warnings.push(format!("{lack}; the jobs start without that data, which stays"));
    }
    let volumes = lost_move::chosen_volumes(&choice, &listed);
    lost_move::end(&context, state, &node.name, &volumes, &request, &mut outcome).await?;
    if !request.dry_run {
        context.propose(&caller, key, VolumeChange::Chosen(choice).into()).await?;
    }
    Ok(Json(outcome))
}

/// The records may be minutes old, and no job is stopped for a copy that is gone.
fn check_listed(
    catalog: &VolumeCatalog,
    choice: &CopyChoice,
    listed: &[EngineVolume],
) -> Result<(), Problem> {
    let node = &choice.node;
    for named in &choice.copies {
        let old = catalog.state.volumes().inactive_copy(node, named);
        let is_same = |found: &EngineVolume| match old {
            Some(old) => !old.identity.differs_from(&VolumeIdentity(found.identity.clone())),
            None => !catalog.is_replaced(found, node),
        };
        if !listed.iter().any(|found| id_of(found) == *named && is_same(found)) {
            return Err(lost_data(&named.name, node));
        }
    }
    Ok(())
}

/// No job is stopped for a node on which it can't run. That is the same question as for a move.
async fn check_placement(
    context: &Context,
    catalog: &VolumeCatalog,
    choice: &CopyChoice,
    volume: VolumeId,
) -> Result<(), Problem> {
    let state = catalog.state.clone();
    let choice = choice.clone();
    let trial = move || {
        let replicas = query::arriving_replicas(&state, &choice);
        if replicas.is_empty() {
            return Ok(());
        }
        let CopyChoice { project, node: to, .. } = choice;
        let from = to.clone();
        let order = MoveOrder {
            project,
            volume,
            from,
            to,
            bandwidth: None,
            is_for_drain: false,
            overwrite: false,
            replica: None,
        };
        check_fit(&state, &order, &MoveMembers { replicas, ..MoveMembers::default() })
    };
    blocking(context, trial).await?.map_err(|error| Problem::conflict(error.to_string()))
}

/// The whole anonymous volumes of a replica in the listing of a node.
fn anonymous_of<'v>(
    state: &ClusterState,
    node: &NodeName,
    listed: &'v [EngineVolume],
    (job, index): (&JobId, u32),
) -> Vec<&'v EngineVolume> {
    let table = state.volumes();
    let own = listed.iter().filter(|one| {
        one.job.parse::<JobId>().is_ok_and(|own| own == *job)
            && one.replica == Some(index)
            && one.of_cluster
            && one.node == node.as_str()
            && (table.inactive_copy(node, &id_of(one)).is_none()
                || table.outdated_copy(node, &id_of(one)).is_some())
    });
    own.collect()
}

/// Warns of the outdated anonymous volumes that a choice does not give back, since their replica has
/// come to the node before, and keeps the new ones that it got then.
fn warn_of_skipped(
    state: &ClusterState,
    choice: &CopyChoice,
    listed: &[EngineVolume],
    outcome: &mut VolumeChoice,
) {
    let node = &choice.node;
    let table = state.volumes();
    for old in listed {
        let Some((copy, _)) = table.outdated_copy(node, &id_of(old)) else { continue };
        let Some(((id, index), _)) = &copy.replica else { continue };
        if !choice.jobs.contains(id) || !choice.includes(id, *index) {
            continue;
        }
        let current = anonymous_of(state, node, listed, (id, *index)).into_iter().find(|one| {
            one.target == old.target && table.inactive_copy(node, &id_of(one)).is_none()
        });
        if current.is_none() && !state.has_anonymous_on(id, *index, node) {
            continue;
        }
        // A replica that is placed gets its new volume when it starts.
        let new = current.map_or("NEW", |current| current.name.as_str());
        let explanation =
            if current.is_some() { "" } else { ", whose name NEW is in orch volume ls" };
        let JobId { project, name: job } = id;
        let EngineVolume { name, target, .. } = old;
        let place = format!("{name}.tar.gz --node {node} -p {project}");
        outcome.chosen.retain(|one| one.name != *name);
        outcome.warnings.push(format!(
            "{id}.{index} has returned to {node} without its files at {target}, which are in the \
             outdated volume {name}; to replace the contents of its new volume{explanation}: orch \
             volume save {name} {place} && orch stop {job} -p {project} --wait && orch volume \
             restore {new} {place} && orch start {job} -p {project}"
        ));
    }
}

/// Adds the anonymous volumes of the jobs to the outcome. Returns, in words, the data without a
/// record that they have elsewhere and would lack.
async fn add_unrecorded(
    context: &Context,
    state: &ClusterState,
    choice: &CopyChoice,
    listed: &[EngineVolume],
    outcome: &mut VolumeChoice,
) -> Vec<String> {
    let mut missing = Vec::new();
    let mut replicas = Vec::new();
    for id in &choice.jobs {
        let Some(job) = state.job(id) else { continue };
        let mut homes = job.homes.iter().filter(|(index, _)| choice.includes(id, **index));
        if state.has_home(job.spec())
            && let Some((_, home)) = homes.find(|(_, home)| **home != choice.node)
        {
            let job = job_in_words(id, &choice.project);
            missing.push(format!("the host directory or driver's volume of {job} on {home}"));
        }
        for (index, home) in state.data_homes(job) {
            let is_path = |mount: &&DataMount| matches!(mount, DataMount::HostPath(_));
            if let Some(mount) = home.mounts(job.spec()).find(is_path)
                && home.node != choice.node
                && choice.includes(id, index)
                && !state.has_home(job.spec())
            {
                let job = job_in_words(id, &choice.project);
                missing.push(format!("{mount} of {job} on {}", home.node));
            }
        }
        for (index, node) in &job.volume_nodes {
            if *node != choice.node && choice.includes(id, *index) {
                replicas.push((id.clone(), *index, node.clone()));
            }
        }
    }
    let mut listings = BTreeMap::new();
    for (id, index, from) in replicas {
        if !listings.contains_key(&from) {
            let listing = match state.node(&from) {
                Some(node) if node.state == NodeState::Ready => {
                    on_node(context, node, "", false).await.ok()
                }
                _ => None,
            };
            listings.insert(from.clone(), listing);
        }
        let job = job_in_words(&id, &choice.project);
        let summary = |one: &EngineVolume| ComparedCopy {
            name: one.name.clone(),
            node: one.node.clone(),
            data: format!("anonymous, of {job} at {}", one.target),
        };
        let here = anonymous_of(state, &choice.node, listed, (&id, index));
        outcome.chosen.extend(here.iter().copied().map(summary));
        let Some(Some(listing)) = listings.get(&from) else {
            // That node can't say which ones the replica had, but it had some.
            if here.is_empty() {
                missing.push(format!("the anonymous volumes of {job} on {from}"));
            }
            continue;
        };
        for one in anonymous_of(state, &from, listing, (&id, index)) {
            outcome.left.push(summary(one));
            if here.iter().all(|own| own.target != one.target) {
                missing.push(format!("the anonymous volume of {job} at {} on {from}", one.target));
            }
        }
    }
    missing
}
