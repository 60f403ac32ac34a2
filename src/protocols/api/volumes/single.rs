//! `/v1/volumes/{name}`: saves, restores, resets and removes one volume on one node.

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};

use super::catalog::{VolumeCatalog, copy_of, may_claim};
use super::list::{check_agent, known_node, node_named, on_node, open, unexpected};
use super::started::StartedOperation;
use super::upload;
use crate::api::sessions::files;
use crate::control::{Caller, Context, Problem};
use crate::http::extract::{IdempotencyKey, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::{NodeName, ProjectName};
use crate::model::nodes::node::Node;
use crate::model::projects::ownership::{ClusterName, NameKind};
use crate::model::projects::project::ProjectState;
use crate::model::volumes::moves::{InactiveStatus, StagedOutcome};
use crate::model::volumes::volume::{VolumeId, recover_command};
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::{EngineVolume, VolumeAction, VolumeRequest};
use crate::state::volumes::{
    AnonymousMount, CopyId, CopyLoss, OperationKind, OperationOrder, OperationVolume, VolumeChange,
};
use crate::view::query::WriteHeaders;
use crate::view::volumes::operation::OperationRow;
use crate::view::volumes::volume::{
    RemoveVolume, ResetVolume, RestoreVolume, SaveVolume, VolumeReset, VolumeRestored,
};

pub(crate) const ROUTES: &[Route] = &[
    route!(remove_volume, Write, Job, Project),
    route!(reset_volume, Write, Job, Project),
    route!(save_volume, Exec, Job, Project).audited(),
    route!(restore_volume, Exec, Job, Project),
];

/// Carries the warning of a response without JSON.
const WARNING_HEADER: HeaderName = HeaderName::from_static("orch-warning");
const LONG_PAUSE_HEADER: HeaderName = HeaderName::from_static("orch-long-pause");
/// Proxies refuse long headers.
const LONG_PAUSE_CHARS: usize = 1000;

/// The volume that a request names.
pub(crate) struct VolumeTarget {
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
    pub(crate) async fn find(
        context: &Context,
        caller: &Caller,
        (mut name, project, node, process): (String, Option<String>, String, bool),
        resolve: bool,
    ) -> Result<Self, Problem> {
        ClusterName::parse(NameKind::Volume, &name).map_err(Problem::invalid)?;
        let project = crate::control::project(project.as_deref())?;
        let catalog = VolumeCatalog::read(context).await?;
        let node = node_named(&catalog.state, &node)?.clone();
        let is_own =
            |one: &EngineVolume| catalog.project_of(one, caller).as_ref() == Some(&project);
        // That of containers, unless there is none or the request says otherwise. One that is only
        // missing counts too, so that its removal or restore does not hit that of processes.
        let choose = |all: Vec<EngineVolume>| {
            let is_meant = |one: &EngineVolume| {
                if one.process {
                    process || !catalog.has_container_record(&one.name, &node.name)
                } else {
                    !process
                }
            };
            all.into_iter().filter(is_meant).min_by_key(|one| one.process)
        };
        let mut found = choose(on_node(context, &node, &name, false).await?);
        if resolve && !found.as_ref().is_some_and(is_own) {
            name = catalog.resolve(&name, &project);
            caller.audit.describe(serde_json::json!({ "volume": name }));
            found = choose(on_node(context, &node, &name, false).await?);
        }
        if !found.as_ref().is_none_or(is_own) {
            return Err(Problem::conflict(format!(
                "volume {name} on {} does not belong to project {project}; see: orch volume ls",
                node.name
            )));
        }
        let exists = found.is_some();
        let is_declared_process =
            catalog.is_process(&name) && !catalog.has_container_record(&name, &node.name);
        let process = process || is_declared_process || !node.has_engine();
        let volume = found.unwrap_or(EngineVolume { name, process, ..EngineVolume::default() });
        Ok(Self { catalog, project, node, volume, exists })
    }

    fn existing(self) -> Result<Self, Problem> {
        let name = format!("{} on {}", self.volume.name, self.node.name);
        if self.exists { Ok(self) } else { Err(Problem::not_found("volume", name)) }
    }

    fn request(&self, action: VolumeAction) -> VolumeRequest {
        VolumeRequest {
            action: action.into(),
            name: self.volume.name.clone(),
            project: self.project.to_string(),
            process: self.volume.process,
            ..VolumeRequest::default()
        }
    }

    /// The operation on this volume, without a source.
    fn order(&self, kind: OperationKind, caller: &Caller) -> OperationOrder {
        let volume = &self.volume;
        let named = VolumeId { name: volume.name.clone(), is_process: volume.process };
        let anonymous = volume.job.parse().ok().map(|job| AnonymousMount {
            job,
            index: volume.replica.unwrap_or_default(),
            path: volume.target.clone(),
        });
        OperationOrder {
            kind,
            project: self.project.clone(),
            node: self.node.name.clone(),
            by: caller.name().to_owned(),
            volumes: vec![OperationVolume {
                exists: self.exists,
                anonymous,
                ..OperationVolume::new(named)
            }],
            allow_empty: false,
        }
    }

    fn inactive_status(&self) -> Option<&InactiveStatus> {
        let named = VolumeId { name: self.volume.name.clone(), is_process: self.volume.process };
        Some(&self.catalog.state.volumes().inactive_copy(&self.node.name, &named)?.status)
    }

    /// Its identity, if its node could not check its disks and a start would wait for that.
    fn unchecked_identity(&self) -> Option<String> {
        let (id, copy) = copy_of(&self.volume, &self.node.name);
        let known = self.catalog.state.volumes().get(&id).and_then(|one| one.copies.get(&copy));
        let is_disposable = known.is_some_and(|known| known.is_disposable);
        (self.volume.unchecked && !is_disposable).then(|| self.volume.identity.clone())
    }

    /// Refuses a copy that a move writes or removes.
    fn check_whole(&self) -> Result<(), Problem> {
        match self.inactive_status() {
            None | Some(InactiveStatus::Outdated { .. }) => Ok(()),
            Some(status) => Err(Problem::conflict(format!(
                "volume {} on {} is the {} copy of a move; see: orch volume moves",
                self.volume.name,
                self.node.name,
                status.as_str()
            ))),
        }
    }

    /// Refuses a volume that may still have the contents from before the switch of a move back.
    fn check_exchanged(&self) -> Result<(), Problem> {
        let node = &self.node.name;
        let named = VolumeId { name: self.volume.name.clone(), is_process: self.volume.process };
        let is_old = self.volume.staged.iter().any(|one| {
            let outcome =
                self.catalog.state.staged_outcome(node, &named, one.cluster_id, one.move_id);
            one.sealed && matches!(outcome, StagedOutcome::Switched | StagedOutcome::Unknown)
        });
        if !is_old {
            return Ok(());
        }
        Err(Problem::conflict(format!(
            "volume {} on {node} does not have the data of its move yet; see: orch volume moves",
            named.name
        )))
    }

    /// The agent knows the containers that exist, and the state those that will.
    fn check_changeable(&self) -> Result<(), Problem> {
        let name = &self.volume.name;
        let project = &self.project;
        let node = &self.node.name;
        let known = self.catalog.state.projects().get(project);
        if known.is_some_and(|one| one.state == ProjectState::Completed) {
            return Err(Problem::conflict(format!(
                "project {project} is completed, and read-only; delete it first"
            )));
        }
        let named = VolumeId { name: name.clone(), is_process: self.volume.process };
        if self
            .catalog
            .state
            .volumes()
            .moves()
            .any(|one| one.reads(node, &named) || one.replaces(node, &named))
        {
            return Err(Problem::conflict(format!(
                "volume {name} is being moved; wait, or: orch volume move {name} --cancel"
            )));
        }
        self.check_whole()?;
        // Its replicas wait, and can't be using it.
        let (id, copy) = copy_of(&self.volume, node);
        let is_gone = self.catalog.state.lost_copies(&id).contains(&copy);
        if !self.volume.mounted
            && (is_gone
                || (!self.exists
                    && self
                        .catalog
                        .state
                        .volumes()
                        .get(&id)
                        .is_some_and(|one| one.copies.contains_key(&copy))))
        {
            return Ok(());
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

    /// A restore moves no replica that still has its data.
    fn placement_warning(&self) -> Option<String> {
        let state = &self.catalog.state;
        let (id, copy) = copy_of(&self.volume, &self.node.name);
        let nodes = self.catalog.nodes_with(|name, _| name == self.volume.name);
        let other = nodes.iter().find(|other| ***other != self.node.name)?;
        let is_used = !self.catalog.users(&self.volume, &self.node.name).is_empty();
        if is_used || !state.lost_copies(&id).is_empty() {
            return None;
        }
        Some(format!(
            "the jobs of volume {} stay with their data on {other}; to give them this copy: {}",
            self.volume.name,
            state.use_command(&id.copy(copy.number), self.node.name.as_str())
        ))
    }

    /// A restore must not take a name from another project, or get around the quota of volumes.
    fn check_new(&self, caller: &Caller) -> Result<(), Problem> {
        let name = &self.volume.name;
        let project = &self.project;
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

    /// Checks that it can be restored. The result has no copy of the state, since that can take hours.
    pub(crate) fn into_restore(
        self,
        kind: OperationKind,
        caller: &Caller,
    ) -> Result<VolumeRestore, Problem> {
        let name = self.volume.name.clone();
        let replaced = self.exists;
        if !replaced {
            self.check_new(caller)?;
        }
        self.check_changeable()?;
        if !self.volume.job.is_empty() && self.inactive_status().is_some() {
            let why =
                format!("volume {name} is outdated there; restore it on the node of its service");
            return Err(Problem::conflict(why));
        }
        if self.volume.has_driver || (!replaced && self.catalog.has_driver(&name)) {
            return Err(Problem::conflict(format!(
                "volume {name} has a driver or driver_opts, so that its contents can't be replaced; \
                 unpack the file with tar where its data is"
            )));
        }
        let project = self.project.to_string();
        let node = self.node.name.to_string();
        Ok(VolumeRestore {
            reply: VolumeRestored {
                name,
                project,
                node,
                replaced,
                warning: self.placement_warning(),
            },
            has_record: self.volume.job.is_empty(),
            is_process: self.volume.process,
            order: self.order(kind, caller),
            node: self.node,
        })
    }
}

pub(crate) struct VolumeRestore {
    pub(crate) reply: VolumeRestored,
    pub(crate) has_record: bool,
    pub(crate) is_process: bool,
    pub(crate) order: OperationOrder,
    pub(crate) node: Node,
}

/// Removes a volume that is not in use, and the ended containers that still mount it; or the record
/// of one that is gone. If it is the last copy, or a job would miss it in its next run, the
/// header `Orch-Warning` says so.
/// The removal is an operation, which continues without its client.
#[utoipa::path(
    delete, path = "/v1/volumes/{name}", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), RemoveVolume),
    responses((status = 204), (status = 202, body = OperationRow)),
)]
pub(super) async fn remove_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<RemoveVolume>,
) -> Result<Response, ProblemResponse> {
    let catalog = VolumeCatalog::read(&context).await?;
    let node = known_node(&catalog.state, &query.node)?;
    let project = crate::control::project(query.project.as_deref())?;
    let recorded = own_records(&catalog, &caller, &project, &node, &name)
        .find(|one| one.process || !query.process);
    let mut target = None;
    if catalog.state.node(&node).is_some() {
        let named = (name.clone(), query.project, query.node, query.process);
        let found = VolumeTarget::find(&context, &caller, named, false).await?;
        if found.exists {
            found.check_changeable()?;
            target = Some(found);
        }
    }
    let volume = target.as_ref().map(|target| target.volume.clone()).or(recorded.clone());
    let volume = volume.ok_or_else(|| Problem::not_found("volume", format!("{name} on {node}")))?;
    let (id, copy) = copy_of(&volume, &node);
    if target.is_some()
        && let Some(record) = catalog.state.volumes().get(&id)
        && let Some(source) = record.sender_of(&copy)
    {
        let command = catalog.state.use_command(&id.copy(copy.number), "NODE");
        let why = format!(
            "volume {name} on {node} may have the newest data, since a move has sent it there from \
             {}; first choose the copy to continue with: {command}",
            source.node
        );
        return Err(Problem::conflict(why).into());
    }
    // The jobs that wait for a lost copy would start without its data, which only a reset allows.
    let is_lost =
        recorded.is_some() && (target.is_none() || catalog.state.lost_copies(&id).contains(&copy));
    let waiting = catalog.users(&volume, &node).into_iter().find(|(_, needs)| *needs && is_lost);
    let mut headers = HeaderMap::new();
    match &waiting {
        Some((job, _)) if target.is_none() => {
            let command = recover_command(&project);
            let why = format!("{job} waits for the data of volume {name}; run: {command}");
            return Err(Problem::conflict(why).into());
        }
        Some(_) => {}
        None => {
            let warning = catalog.removal_warning(&volume, &node, &project);
            if let Some(warning) = warning.and_then(|text| HeaderValue::try_from(text).ok()) {
                headers.insert(WARNING_HEADER, warning);
            }
        }
    }
    if let Some(target) = target {
        let order = target.order(OperationKind::Removal, &caller);
        let operation = StartedOperation::start(&context, &caller, order).await?;
        if query.detach {
            let row: OperationRow = operation.row().await?;
            return Ok((StatusCode::ACCEPTED, headers, Json(row)).into_response());
        }
        operation.ended().await?.outcome()?;
        return Ok((StatusCode::NO_CONTENT, headers).into_response());
    }
    if waiting.is_none() {
        let named = id.copy(copy.number);
        let is_inactive = catalog.state.volumes().inactive_copy(&node, &named).is_some();
        if is_inactive || volume.job.is_empty() {
            context.propose(&caller, None, VolumeChange::Removed { id, copy }.into()).await?;
        }
    }
    Ok((StatusCode::NO_CONTENT, headers).into_response())
}

/// The recorded copies on a node that have this name, and are the project's.
pub(super) fn own_records(
    catalog: &VolumeCatalog,
    caller: &Caller,
    project: &ProjectName,
    node: &NodeName,
    name: &str,
) -> std::vec::IntoIter<EngineVolume> {
    let mut all = catalog.recorded(node);
    all.retain(|one| one.name == name && catalog.project_of(one, caller).as_ref() == Some(project));
    all.into_iter()
}

/// Gives up the data of a copy that is gone, so that the replicas which wait for it start without.
/// Deletes nothing.
#[utoipa::path(
    post, path = "/v1/volumes/{name}/reset", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine; with `node`, also a host path, or `JOB.INDEX:/PATH` for an anonymous volume"), ResetVolume, WriteHeaders),
    responses((status = 200, body = VolumeReset)),
)]
pub(super) async fn reset_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<ResetVolume>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Json<VolumeReset>, ProblemResponse> {
    let project = crate::control::project(query.project.as_deref())?;
    let catalog = VolumeCatalog::read(&context).await?;
    let state = &catalog.state;
    if name.contains('/') {
        let (node, change) =
            super::mounts::reset(state, &caller, project, &name, query.node.as_ref())?;
        context.propose(&caller, key, change.into()).await?;
        return Ok(Json(VolumeReset { name, nodes: vec![node.to_string()], warning: None }));
    }
    let only = query.node.as_ref().map(|node| known_node(state, node)).transpose()?;
    let mut copies = Vec::new();
    for node in catalog.nodes_with(|other, _| other == name) {
        if only.as_ref().is_some_and(|only| only != node) {
            continue;
        }
        let own = own_records(&catalog, &caller, &project, node, &name);
        copies.extend(own.map(|volume| copy_of(&volume, node)));
    }
    let is_lost = |(id, copy): &(VolumeId, CopyId)| state.lost_copies(id).contains(copy);
    if copies.iter().any(is_lost) {
        copies.retain(is_lost);
    }
    let (id, _) = copies.first().cloned().ok_or_else(|| Problem::not_found("volume", &name))?;
    let copies: Vec<_> =
        copies.into_iter().filter(|(other, _)| *other == id).map(|(_, copy)| copy).collect();
    let volume = state.volumes().get(&id).ok_or_else(|| Problem::not_found("volume", &name))?;
    let is_replaced = |copy: &&CopyId| {
        matches!(state.copy_loss(volume, copy), Some(CopyLoss::Replaced | CopyLoss::Older))
    };
    let waiting = volume.users.values().filter(|user| copies.iter().any(|lost| user.has(lost)));
    let spare = volume
        .kept_copies()
        .map(|(copy, _)| copy)
        .find(|copy| !copies.contains(copy) && !waiting.clone().any(|user| user.has(copy)));
    if let (Some(spare), None) = (spare, &only) {
        let command = state.use_command(&id.copy(spare.number), spare.node.as_str());
        return Err(Problem::conflict(format!(
            "volume {name} has another copy on {}, so that its jobs would not start empty; to \
             continue with that: {command}",
            spare.node
        ))
        .into());
    }
    let other = spare.or(copies.iter().find(is_replaced));
    let warning = other.map(|copy| {
        format!(
            "{} has a copy of volume {name}, which its jobs get with the contents that it has",
            copy.node
        )
    });
    let nodes = copies.iter().map(|copy| copy.node.to_string()).collect();
    context.propose(&caller, key, VolumeChange::Reset { id, copies }.into()).await?;
    Ok(Json(VolumeReset { name, nodes, warning }))
}

/// Reads a volume as a compressed tar archive. The node first makes a local copy, and pauses the
/// volume's tasks only to copy the last changes; the response begins after that. If it can't, they
/// are paused for the whole transfer, and the header `Orch-Long-Pause` says why.
/// If its files may be outdated, the header `Orch-Warning` says so.
#[utoipa::path(
    get, path = "/v1/volumes/{name}/archive", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine"), SaveVolume),
    responses((status = 200, content_type = "application/gzip")),
)]
pub(super) async fn save_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<SaveVolume>,
) -> Result<Response, ProblemResponse> {
    let slot = context.stream_slot(&caller)?;
    let named = (name, query.project, query.node, query.process);
    let target = VolumeTarget::find(&context, &caller, named, false).await?.existing()?;
    target.check_whole()?;
    target.check_exchanged()?;
    let mut headers = HeaderMap::new();
    // A script would put older data in place of the file with the newest.
    if target.catalog.is_older_and_unused(&target.volume, &target.node.name) {
        headers.insert(WARNING_HEADER, HeaderValue::from_static("this copy may lack later writes"));
    } else if target.catalog.is_replaced(&target.volume, &target.node.name) {
        let name = &target.volume.name;
        let node = &target.node.name;
        let detail = format!("volume {name} on {node} is not the one with its data");
        return Err(Problem::conflict(format!("{detail}; see: orch volume status {name}")).into());
    }
    // An outdated copy has no task to pause, and a move back must not replace it during the save.
    let live = query.live && target.inactive_status().is_none();
    let unchecked_identity = target.unchecked_identity();
    let short_pause = !query.live;
    let request = VolumeRequest {
        live,
        short_pause,
        unchecked_identity,
        ..target.request(VolumeAction::Save)
    };
    let (mut session, mut first) = open(&context, &target.node, request).await?;
    if let Frame::Stderr(warning) = &first {
        headers.insert(WARNING_HEADER, HeaderValue::from_bytes(warning).map_err(|_| unexpected())?);
        first = session.next_frame().await.map_err(Problem::from)?;
    }
    if let Frame::LongPause(why) = &first {
        // It may quote the name of a file.
        let why = why.chars().map(|one| if one.is_ascii_graphic() { one } else { ' ' });
        let why = HeaderValue::try_from(String::from_iter(why.take(LONG_PAUSE_CHARS)));
        headers.insert(LONG_PAUSE_HEADER, why.map_err(|_| unexpected())?);
        first = session.next_frame().await.map_err(Problem::from)?;
    }
    match first {
        Frame::Stdout(first) => {
            Ok((headers, files::stream("application/gzip", first, session, slot)).into_response())
        }
        _ => Err(unexpected().into()),
    }
}

/// Creates a volume from a saved archive, or replaces one that is not in use. A truncated or corrupt
/// archive changes nothing. Its jobs wait meanwhile. Needs `write:job` too.
#[utoipa::path(
    put, path = "/v1/volumes/{name}/archive", tag = "volumes",
    params(("name" = String, Path, description = "The volume's name in the engine, or in a job's file"), RestoreVolume),
    request_body(content = Vec<u8>, content_type = "application/gzip"),
    responses((status = 200, body = VolumeRestored)),
)]
pub(super) async fn restore_volume(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<String>,
    Params(query): Params<RestoreVolume>,
    body: Body,
) -> Result<Json<VolumeRestored>, ProblemResponse> {
    let project = crate::control::project(query.project.as_deref())?;
    caller.needs(Permission::new(Verb::Write, Kind::Job), Some(&project))?;
    let _slot = context.stream_slot(&caller)?;
    let target = VolumeTarget::find(
        &context,
        &caller,
        (name, query.project, query.node, query.process),
        true,
    )
    .await?;
    let request = target.request(VolumeAction::Restore);
    let restore = target.into_restore(OperationKind::Upload, &caller)?;
    if !query.dry_run {
        check_agent(&restore.node, restore.is_process)?;
        upload::run(&context, &caller, restore.order, body).await?;
        return Ok(Json(with_disk_warning(&context, &restore.node, restore.reply).await));
    }
    let orders = std::slice::from_ref(&restore.order);
    context.newest().await?.state.check_operations(orders).map_err(Problem::from)?;
    let opened = open(&context, &restore.node, request).await?;
    let (_, Frame::Opened(_)) = opened else { return Err(unexpected().into()) };
    Ok(Json(restore.reply))
}

/// Warns of a new volume whose disks can't be checked. The agent replaces no such volume.
async fn with_disk_warning(
    context: &Context,
    node: &Node,
    mut reply: VolumeRestored,
) -> VolumeRestored {
    if !reply.replaced
        && let Ok(listed) = on_node(context, node, &reply.name, false).await
        && listed.iter().any(|one| one.unchecked)
    {
        let text = format!(
            "can't check that the disks of volume {} are mounted on {}, so its jobs may wait",
            reply.name, reply.node
        );
        reply.warning = Some(match reply.warning.take() {
            Some(other) => format!("{text}; {other}"),
            None => text,
        });
    }
    reply
}
