//! `GET /v1/volumes`: asks the agents of one page of nodes.

use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use futures::StreamExt as _;
use tokio::sync::Semaphore;

use super::catalog::VolumeCatalog;
use crate::api::{files, page};
use crate::control::agents::check_release;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{ListScope, Params};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::limits::NODE_VOLUMES_MAX;
use crate::model::name::{NodeName, ProjectName};
use crate::model::node::{Node, NodeState};
use crate::rpc::v1::session_frame::Frame;
use crate::rpc::v1::session_request::Kind;
use crate::rpc::v1::{EngineVolume, SessionRequest, VolumeRequest};
use crate::server::SessionChannels;
use crate::state::State as ClusterState;
use crate::view::volume::{ListVolumes, UnansweredNode, VolumePage, matches_name};

pub(crate) const ROUTES: &[Route] = &[route!(list_volumes, Read, Job, List)];

const NODES_PER_PAGE: usize = 256;
/// Nodes that one request queries at a time.
const NODES_IN_FLIGHT: usize = 64;
/// Limits the queries of all requests, so that lists leave sessions for logs and commands.
static IN_FLIGHT: Semaphore = Semaphore::const_new(256);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn node_named<'s>(state: &'s ClusterState, name: &str) -> Result<&'s Node, Problem> {
    let node = name.parse().ok().and_then(|name| state.node(&name));
    Ok(node.ok_or_else(|| Problem::not_found("node", name))?)
}

/// Whether its agent has reached an engine since its start.
fn has_engine(node: &Node) -> bool {
    node.runtimes.contains("docker") || node.attributes.contains_key("docker.version")
}

/// Opens a session, and returns it with its first frame.
pub(super) async fn open(
    context: &Context,
    node: &Node,
    request: VolumeRequest,
) -> Result<(SessionChannels, Frame), Problem> {
    let name = &node.name;
    if node.state == NodeState::Lost || !has_engine(node) {
        let why = if has_engine(node) { "is lost" } else { "has no Docker engine" };
        return Err(Problem::conflict(format!("node {name} {why}; see: orch node status {name}")));
    }
    check_release(node, "orch volume")?;
    let kind = Some(Kind::Volume(request));
    let request = SessionRequest { node: name.to_string(), kind, ..SessionRequest::default() };
    let mut session = context.agents.open_session(request).await?;
    let first = files::next(&mut session).await?;
    Ok((session, first))
}

pub(super) fn unexpected() -> Problem {
    Problem::from_agent("failed", "unexpected response from the agent".to_owned())
}

/// The volume of a node with this name; all if it is empty.
pub(super) async fn on_node(
    context: &Context,
    node: &Node,
    name: &str,
    sizes: bool,
) -> Result<Vec<EngineVolume>, Problem> {
    let _permit = IN_FLIGHT.acquire().await;
    let request = VolumeRequest { name: name.to_owned(), sizes, ..VolumeRequest::default() };
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, open(context, node, request)).await;
    let timed_out =
        |_| Problem::from_agent("unreachable", format!("timed out waiting for node {}", node.name));
    match answer.map_err(timed_out)?? {
        (_, Frame::Volumes(list)) => Ok(list.volumes),
        _ => Err(unexpected()),
    }
}

/// Lists the volumes of the cluster's projects, by node.
#[utoipa::path(
    get, path = "/v1/volumes", tag = "volumes", params(ListVolumes),
    responses((status = 200, body = VolumePage)),
)]
pub(crate) async fn list_volumes(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    ListScope(listed): ListScope,
    Params(query): Params<ListVolumes>,
) -> Result<Json<VolumePage>, ProblemResponse> {
    let after = page::parse_request::<NodeName>(None, query.cursor.as_deref())?.after;
    let catalog = VolumeCatalog::read(&context).await?;
    let only = query.node.as_ref().map(|name| node_named(&catalog.state, name)).transpose()?;
    let wanted = move |name: &str, project: &ProjectName| {
        listed.includes(project)
            && query.name.as_ref().is_none_or(|typed| matches_name(name, project.as_str(), typed))
    };
    let with_data = catalog.nodes_with(&wanted);
    let nodes = catalog.state.nodes().filter(|node| Some(&node.name) > after.as_ref());
    let nodes = nodes.filter(|node| match only {
        Some(only) => only.name == node.name,
        None => has_engine(node) || with_data.contains(&node.name),
    });
    let nodes: Vec<_> = nodes.cloned().collect();
    let requests: Vec<_> = nodes
        .iter()
        .take(NODES_PER_PAGE)
        .map(|node| on_node(&context, node, "", query.sizes))
        .collect();
    let mut answers = futures::stream::iter(requests).buffered(NODES_IN_FLIGHT);
    let (mut page, mut found, mut last) = (VolumePage::default(), Vec::new(), None);
    for node in &nodes {
        let answer = if found.len() < NODE_VOLUMES_MAX { answers.next().await } else { None };
        match answer {
            Some(Ok(volumes)) => found.extend(volumes.into_iter().map(|one| (one, node.clone()))),
            Some(Err(problem)) => page.unanswered.push(UnansweredNode {
                node: node.name.to_string(),
                reason: problem.detail,
                has_data: with_data.contains(&node.name),
            }),
            None => {
                page.next_cursor = last.map(page::encode);
                break;
            }
        }
        last = Some(&node.name);
    }
    drop((answers, with_data));
    let rows = move || {
        let rows = found.into_iter().filter_map(|(volume, node)| {
            let project =
                catalog.project_of(&volume, &caller).filter(|it| wanted(&volume.name, it))?;
            catalog.row(volume, &node.name, &project, &caller)
        });
        rows.collect()
    };
    page.items = blocking(&context, rows).await?;
    Ok(Json(page))
}
