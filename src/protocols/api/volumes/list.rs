//! `GET /v1/volumes`: asks the agents of one page of nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::Semaphore;

use super::catalog::{VolumeCatalog, base_name, copy_of};
use crate::api::sessions::files;
use crate::api::transport::page;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{ListScope, Params};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::NODE_VOLUMES_MAX;
use crate::model::access::{Kind as AccessKind, Permission, Verb};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::nodes::node::{Node, NodeState};
use crate::query::volumes::history::{HistoryReader, add_history, former_copies};
use crate::rpc::AgentErrorCode;
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{EngineVolume, VolumeRequest};
use crate::server::AgentCall;
use crate::state::State as ClusterState;
use crate::view::volumes::volume::{
    ListVolumes, UnansweredNode, VolumeCopyState, VolumePage, matches_name,
};

pub(crate) const ROUTES: &[Route] = &[route!(list_volumes, Read, Job, List)];

const NODES_PER_PAGE: usize = 256;
/// Nodes that one request queries at a time.
const NODES_IN_FLIGHT: usize = 64;
/// Limits the queries of all requests, so that lists leave sessions for logs and commands.
static IN_FLIGHT: Semaphore = Semaphore::const_new(256);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) fn node_named<'s>(state: &'s ClusterState, name: &str) -> Result<&'s Node, Problem> {
    let node = name.parse().ok().and_then(|name| state.node(&name));
    Ok(node.ok_or_else(|| Problem::not_found("node", name))?)
}

/// A node, or a removed one that had volumes.
pub(super) fn known_node(state: &ClusterState, name: &str) -> Result<NodeName, Problem> {
    let is_known =
        |node: &NodeName| state.node(node).is_some() || state.volumes().on(node).next().is_some();
    name.parse().ok().filter(is_known).ok_or_else(|| Problem::not_found("node", name))
}

/// Whether its agent can list any volumes.
fn has_volumes(node: &Node) -> bool {
    node.has_engine() || !node.is_simulated()
}

/// Refuses a node whose agent can't take a request for the volume of a process, or of a container.
pub(super) fn check_agent(node: &Node, is_process: bool) -> Result<(), Problem> {
    let name = &node.name;
    let why = match is_process {
        _ if node.state == NodeState::Lost => Some("is lost"),
        false if !node.has_engine() => Some("has no Docker engine"),
        _ => None,
    };
    if let Some(why) = why {
        return Err(Problem::conflict(format!("node {name} {why}; see: orch node status {name}")));
    }
    Ok(())
}

/// Opens a session, and returns it with its first frame.
pub(super) async fn open(
    context: &Context,
    node: &Node,
    request: VolumeRequest,
) -> Result<(AgentCall, Frame), Problem> {
    check_agent(node, request.process)?;
    let mut call = AgentCall::on_node(context, &node.name, Kind::Volume(request)).await?;
    let first = call.next_frame().await?;
    Ok((call, first))
}

pub(super) fn unexpected() -> Problem {
    files::unexpected(None)
}

/// The volumes of a node with this name; all if it is empty.
pub(crate) async fn on_node(
    context: &Context,
    node: &Node,
    name: &str,
    sizes: bool,
) -> Result<Vec<EngineVolume>, Problem> {
    let _permit = IN_FLIGHT.acquire().await;
    let process = !node.has_engine();
    let request =
        VolumeRequest { name: name.to_owned(), sizes, process, ..VolumeRequest::default() };
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, open(context, node, request)).await;
    let timed_out = |_| {
        Problem::from_agent(
            AgentErrorCode::Unreachable,
            format!("timed out waiting for node {}", node.name),
        )
    };
    match answer.map_err(timed_out)?? {
        (_, Frame::Volumes(mut list)) => {
            list.volumes.retain(|one| name.is_empty() || one.name == name);
            Ok(list.volumes)
        }
        _ => Err(unexpected()),
    }
}

/// Lists the volumes of the cluster's projects, by node.
#[utoipa::path(
    get, path = "/v1/volumes", tag = "volumes", params(ListVolumes),
    responses((status = 200, body = VolumePage)),
)]
pub(super) async fn list_volumes(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    ListScope(listed): ListScope,
    Params(query): Params<ListVolumes>,
) -> Result<Json<VolumePage>, ProblemResponse> {
    let after = page::parse_request::<NodeName>(None, query.cursor.as_deref())?.after;
    let catalog = VolumeCatalog::read(&context).await?;
    let only = query.node.as_ref().map(|name| known_node(&catalog.state, name)).transpose()?;
    let wanted = move |name: &str, project: &ProjectName| {
        let is_named = |typed: &String| {
            [name, &base_name(name)].iter().any(|name| matches_name(name, project.as_str(), typed))
        };
        listed.includes(project) && query.name.as_ref().is_none_or(is_named)
    };
    let with_data = catalog.nodes_with(&wanted);
    let mut names: BTreeSet<_> =
        catalog.state.nodes().filter(|node| has_volumes(node)).map(|node| &node.name).collect();
    names.extend(&with_data);
    let names: Vec<_> = match only {
        Some(only) => vec![only],
        None => names.into_iter().filter(|name| Some(*name) > after.as_ref()).cloned().collect(),
    };
    let list = |name: &NodeName| match catalog.state.node(name) {
        Some(node) => on_node(&context, node, "", query.sizes).boxed(),
        // It was removed, and only its records are left.
        None => std::future::ready(Ok(Vec::new())).boxed(),
    };
    let requests: Vec<_> = names.iter().take(NODES_PER_PAGE).map(list).collect();
    let mut answers = futures::stream::iter(requests).buffered(NODES_IN_FLIGHT);
    let mut page = VolumePage::default();
    let mut found = Vec::new();
    let mut last = None;
    for node in &names {
        let answer = if found.len() < NODE_VOLUMES_MAX { answers.next().await } else { None };
        let Some(answer) = answer else {
            page.next_cursor = last.map(page::encode);
            break;
        };
        let has_answered = answer.is_ok() && catalog.state.node(node).is_some();
        let listed = answer.unwrap_or_else(|problem| {
            let has_data = with_data.contains(node);
            page.unanswered.push(UnansweredNode {
                node: node.to_string(),
                reason: problem.detail,
                has_data,
            });
            Vec::new()
        });
        let is_listed: BTreeSet<_> = listed.iter().map(|one| (&one.name, one.process)).collect();
        let mut recorded = catalog.recorded(node);
        recorded.retain(|one| !is_listed.contains(&(&one.name, one.process)));
        found.extend(recorded.into_iter().map(|one| (one, node.clone(), has_answered)));
        found.extend(listed.into_iter().map(|one| (one, node.clone(), false)));
        last = Some(node);
    }
    drop((answers, with_data));
    let rows = move || {
        let state = &*catalog.state;
        let read = Permission::new(Verb::Read, AccessKind::Job);
        let visible = |job: &JobId| caller.may(read, Some(&job.project));
        let mut shown = BTreeSet::new();
        let rows = found.into_iter().filter_map(|(volume, node, is_absent)| {
            let project =
                catalog.project_of(&volume, &caller).filter(|it| wanted(&volume.name, it))?;
            let (id, copy) = copy_of(&volume, &node);
            let known = state.volumes().get(&id).and_then(|one| one.copies.get(&copy));
            if is_absent && known.is_some_and(|known| known.twin_removed_at.is_some()) {
                // It was just removed through another agent of the same engine.
                return None;
            }
            let mut row = catalog.row(volume, &node, &project, &caller)?;
            match &mut row.record {
                Some(record)
                    if is_absent
                        && (record.disposable || record.status == VolumeCopyState::New) =>
                {
                    return None;
                }
                // Before the leader has noticed.
                Some(record) if is_absent => record.status = VolumeCopyState::Missing,
                _ => {}
            }
            if let Some(record) = &mut row.record {
                let reader = HistoryReader { project: &project, visible: &visible };
                add_history(record, state, &id, &copy, reader);
                if shown.insert(id.clone()) {
                    record.former_copies = former_copies(state, &id, reader);
                }
            }
            Some(row)
        });
        rows.collect()
    };
    page.items = blocking(&context, rows).await?;
    Ok(Json(page))
}
