//! `/v1/volumes/{name}`: saves, restores and removes one volume on one node.

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};

use super::catalog::{VolumeCatalog, may_claim};
use super::list::{node_named, on_node, open, unexpected};
use crate::api::files;
use crate::control::{Caller, Context, Problem};
use crate::http::extract::{Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::ProjectName;
use crate::model::node::Node;
use crate::model::ownership::{ClusterName, NameKind};
use crate::model::project::ProjectState;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{EngineVolume, VolumeAction, VolumeRequest};
use crate::view::volume::{RemoveVolume, RestoreVolume, SaveVolume, VolumeRestored};

pub(crate) const ROUTES: &[Route] = &[
    route!(remove_volume, Write, Job, Project),
    route!(save_volume, Exec, Job, Project).audited(),
    route!(restore_volume, Exec, Job, Project),
];

/// The volume that a request names.
struct VolumeTarget {
    catalog: VolumeCatalog,
    project: ProjectName,
    node: Node,
    /// Only its name if it does not exist.
    volume: EngineVolume,
    exists: bool,
}

impl VolumeTarget {
    /// Refuses a volume that exists and is not the project's. With `resolve`, a name that the
    /// project does not have on the node may be that of a job file or Compose file.
    async fn find(
        context: &Context,
        caller: &Caller,
        (mut name, project, node): (String, Option<String>, String),
        resolve: bool,
    ) -> Result<Self, Problem> {
        ClusterName::parse(NameKind::Volume, &name).map_err(Problem::invalid)?;
        let project = crate::control::project(project.as_deref())?;
        let catalog = VolumeCatalog::read(context).await?;
        let node = node_named(&catalog.state, &node)?.clone();
        let is_own =
            |one: &EngineVolume| catalog.project_of(one, caller).as_ref() == Some(&project);
        let mut found = on_node(context, &node, &name, false).await?.pop();
        if resolve && !found.as_ref().is_some_and(is_own) {
            name = catalog.resolve(&name, &project);
            caller.audit.describe(serde_json::json!({ "volume": name }));
            found = on_node(context, &node, &name, false).await?.pop();
        }
        if !found.as_ref().is_none_or(is_own) {
            return Err(Problem::conflict(format!(
                "volume {name} on {} does not belong to project {project}; see: orch volume ls",
                node.name
            )));
        }
        let exists = found.is_some();
        let volume = found.unwrap_or(EngineVolume { name, ..EngineVolume::default() });
        Ok(Self { catalog, project, node, volume, exists })
    }

    fn existing(self) -> Result<Self, Problem> {
        let name = format!("{} on {}", self.volume.name, self.node.name);
        if self.exists { Ok(self) } else { Err(Problem::not_found("volume", name)) }
    }

    fn request(&self, action: VolumeAction) -> VolumeRequest {
        let (name, project) = (self.volume.name.clone(), self.project.to_string());
        VolumeRequest { action: action.into(), name, project, ..VolumeRequest::default() }
    }

    /// The agent knows the containers that exist, and the state those that will.
    fn check_changeable(&self) -> Result<(), Problem> {
        let (name, project, node) = (&self.volume.name, &self.project, &self.node.name);
        let known = self.catalog.state.projects().get(project);
        if known.is_some_and(|one| one.state == ProjectState::Completed) {
            return Err(Problem::conflict(format!(
                "project {project} is completed, and read-only; delete it first"
            )));
        }
        let by = match self.catalog.users(&self.volume, node).into_iter().find(|(_, needs)| *needs)
        {
            None => return Ok(()),
            Some((job, _)) if job.project == *project => {
                format!("{job}; first: orch stop {job} --wait")
            }
            Some((job, _)) => format!("project {}; stop its jobs first", job.project),
        };
        Err(Problem::conflict(format!("volume {name} on {node} is in use by {by}")))
    }

    /// A restore moves no replica.
    fn placement_warning(&self) -> Option<String> {
        let nodes = self.catalog.nodes_with(|name, _| name == self.volume.name);
        let other = nodes.first().filter(|_| !nodes.contains(&self.node.name))?;
        Some(format!(
            "the jobs of volume {} stay with their data on {other} until they are purged; see: orch \
             help volumes",
            self.volume.name
        ))
    }

    /// A restore must not take a name from another project, or get around the quota of volumes.
    fn check_new(&self, caller: &Caller) -> Result<(), Problem> {
        let (name, project) = (&self.volume.name, &self.project);
        let why = match self.catalog.owner(name) {
            Some(owner) if owner != *project => {
                format!("belongs to project {owner}; use another name")
            }
            _ if self.catalog.is_known_to(name, project) => return Ok(()),
            None if name.starts_with("orch-") => format!(
                "does not exist on {}, and only its service creates an anonymous volume; run and stop \
                 the service, then use the name in: orch volume ls",
                self.node.name
            ),
            _ if may_claim(caller) => return Ok(()),
            _ => format!("is not one of project {project}; submit a job that names it first"),
        };
        Err(Problem::conflict(format!("volume {name} {why}")))
    }
}

/// Removes a volume that is not in use, and the ended containers that still mount it.
#[utoipa::path(
    delete, path = "/v1/volumes/{name}", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), RemoveVolume),
    responses((status = 204)),
)]
pub(crate) async fn remove_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<RemoveVolume>,
) -> Result<StatusCode, ProblemResponse> {
    let named = (name, query.project, query.node);
    let target = VolumeTarget::find(&context, &caller, named, false).await?.existing()?;
    target.check_changeable()?;
    match open(&context, &target.node, target.request(VolumeAction::Remove)).await? {
        (_, Frame::Exit(_)) => Ok(StatusCode::NO_CONTENT),
        _ => Err(unexpected().into()),
    }
}

/// Reads a volume as a compressed tar archive. The containers that use it are paused meanwhile.
#[utoipa::path(
    get, path = "/v1/volumes/{name}/archive", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), SaveVolume),
    responses((status = 200, content_type = "application/gzip")),
)]
pub(crate) async fn save_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<SaveVolume>,
) -> Result<Response, ProblemResponse> {
    let slot = context.stream_slot(&caller)?;
    let named = (name, query.project, query.node);
    let target = VolumeTarget::find(&context, &caller, named, false).await?.existing()?;
    let request = VolumeRequest { live: query.live, ..target.request(VolumeAction::Save) };
    match open(&context, &target.node, request).await? {
        (session, Frame::Stdout(first)) => {
            Ok(files::stream("application/gzip", first, session, slot))
        }
        _ => Err(unexpected().into()),
    }
}

/// Creates a volume from a saved archive, or replaces one that is not in use. A truncated or corrupt
/// archive changes nothing. Needs `write:job` too.
#[utoipa::path(
    put, path = "/v1/volumes/{name}/archive", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine, or in a job's file"), RestoreVolume),
    request_body(content = Vec<u8>, content_type = "application/gzip"),
    responses((status = 200, body = VolumeRestored)),
)]
pub(crate) async fn restore_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<RestoreVolume>,
    body: Body,
) -> Result<Json<VolumeRestored>, ProblemResponse> {
    let project = crate::control::project(query.project.as_deref())?;
    caller.needs(Permission::new(Verb::Write, Kind::Job), Some(&project))?;
    let _slot = context.stream_slot(&caller)?;
    let target =
        VolumeTarget::find(&context, &caller, (name, query.project, query.node), true).await?;
    let (name, replaced) = (target.volume.name.clone(), target.exists);
    if !replaced {
        target.check_new(&caller)?;
    }
    target.check_changeable()?;
    if target.volume.has_driver || (!replaced && target.catalog.has_driver(&name)) {
        return Err(Problem::conflict(format!(
            "volume {name} has a driver or driver_opts, so that its contents can't be replaced; \
             unpack the file with tar where its data is"
        ))
        .into());
    }
    let opened = open(&context, &target.node, target.request(VolumeAction::Restore)).await?;
    let (session, Frame::Opened(_)) = opened else { return Err(unexpected().into()) };
    let (node, warning) = (target.node.name.to_string(), target.placement_warning());
    // It has a copy of the state, and an upload can take hours.
    drop(target);
    if !query.dry_run {
        files::upload(&context, session, body).await?;
    }
    Ok(Json(VolumeRestored { name, project: project.to_string(), node, replaced, warning }))
}
