//! `/v1/nodes`: lists nodes, shows one, and changes eligibility, drains, removes and revokes it.
//!
//! The folder also has `pools`. May use `transport` and `alerts`.

pub(crate) mod pools;

use axum::Extension;
use axum::extract::State;
use axum::http::StatusCode;

use super::transport::page;
use super::view::Page;
use super::view::nodes::node::{
    DrainRequest, EligibilityRequest, HOST_MAY_RUN, NodeRow, NodeStatus, RemoveNode,
};
use super::view::query::{List, Read, WriteHeaders};
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{IdempotencyKey, JsonBody, NoParams, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::access::{MemberId, MemberRole};
use crate::model::name::NodeName;
use crate::model::time::Millis;
use crate::query::access::values::redactor_for;
use crate::query::nodes::node;
use crate::query::volumes::held::removal_risk;
use crate::state::Command;
use crate::state::access::AccessChange;
use crate::state::volumes::MoveChange;

pub(crate) const ROUTES: &[Route] = &[
    route!(list_nodes, Read, Node, Cluster),
    route!(read_node, Read, Node, Cluster),
    route!(set_eligibility, Write, Node, Cluster),
    route!(drain_node, Write, Node, Cluster),
    route!(revoke_node, Write, Token, Cluster),
    route!(remove_node, Write, Node, Cluster),
];

/// Nodes, by name.
#[utoipa::path(
    get, path = "/v1/nodes", tag = "nodes", params(List),
    responses((status = 200, body = Page<NodeRow>)),
)]
pub(super) async fn list_nodes(
    State(context): State<Context>,
    Params(query): Params<List>,
) -> Result<Indexed<Page<NodeRow>>, ProblemResponse> {
    let ask: page::PageRequest<NodeName> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    let usage = context.agents.usage(None).await.unwrap_or_default();
    let now = context.clock.now();
    Ok(blocking(&context, move || {
        let rows = view
            .state
            .nodes()
            .filter(|known| ask.after.as_ref().is_none_or(|after| known.name > *after))
            .map(|known| {
                (known.name.clone(), node::row_with_heartbeat(&view.state, known, &usage, now))
            });
        Indexed(view.applied_index, page::page(ask.limit, rows))
    })
    .await?)
}

/// Details of a node.
#[utoipa::path(
    get, path = "/v1/nodes/{name}", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), Read),
    responses((status = 200, body = NodeStatus)),
)]
pub(super) async fn read_node(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<NodeName>,
    Params(query): Params<Read>,
) -> Result<Indexed<NodeStatus>, ProblemResponse> {
    let view = context.view(query.consistency).await?;
    let known = view.state.node(&name).ok_or_else(|| Problem::not_found("node", &name))?;
    let usage = context.agents.usage(Some(&name)).await.unwrap_or_default();
    let now = context.clock.now();
    Ok(Indexed(
        view.applied_index,
        node::status(&view.state, known, &usage, now, &redactor_for(&caller)),
    ))
}

/// Sets whether a node is eligible for new work.
#[utoipa::path(
    post, path = "/v1/nodes/{name}/eligibility", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), WriteHeaders),
    request_body = EligibilityRequest,
    responses((status = 200, body = NodeRow)),
)]
pub(super) async fn set_eligibility(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(node): PathParam<NodeName>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(ask): JsonBody<EligibilityRequest>,
) -> Result<Indexed<NodeRow>, ProblemResponse> {
    let command = Command::SetEligibility { node: node.clone(), eligible: ask.eligible };
    context.propose(&caller, key, command).await?;
    Ok(after_change(&context, &node).await?)
}

/// Drains a node: moves its work and its volumes to other nodes, and places no new work on it.
#[utoipa::path(
    post, path = "/v1/nodes/{name}/drain", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), WriteHeaders),
    request_body = DrainRequest,
    responses((status = 200, body = NodeRow)),
)]
pub(super) async fn drain_node(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(node): PathParam<NodeName>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
    JsonBody(ask): JsonBody<DrainRequest>,
) -> Result<Indexed<NodeRow>, ProblemResponse> {
    let deadline = ask.deadline.as_deref().map(str::parse::<Millis>).transpose();
    let deadline = deadline.map_err(|error| Problem::invalid(format!("deadline: {error}")))?;
    let command = if ask.move_volumes.unwrap_or(true) {
        MoveChange::Drain { node: node.clone(), deadline }.into()
    } else {
        Command::DrainNode { node: node.clone(), deadline }
    };
    context.propose(&caller, key, command).await?;
    Ok(after_change(&context, &node).await?)
}

/// Revokes a node's certificate, at once: its agent is disconnected and can't connect again without a
/// new join token, and its work counts as lost.
#[utoipa::path(
    post, path = "/v1/nodes/{name}/revoke", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), WriteHeaders),
    responses((status = 204)),
)]
pub(super) async fn revoke_node(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(node): PathParam<NodeName>,
    Params(NoParams {}): Params<NoParams>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<StatusCode, ProblemResponse> {
    context.require_secure(&caller)?;
    let member = MemberId { role: MemberRole::Agent, name: node.to_string() };
    context.change_access(&caller, key, AccessChange::Revoke { member }).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn after_change(context: &Context, name: &NodeName) -> Result<Indexed<NodeRow>, Problem> {
    let view = context.newest().await?;
    let known = view.state.node(name).ok_or_else(|| Problem::not_found("node", name))?;
    Ok(Indexed(view.applied_index, node::row(&view.state, known)))
}

/// Removes a node that is not connected.
#[utoipa::path(
    delete, path = "/v1/nodes/{name}", tag = "nodes",
    params(("name" = String, Path, description = "The node's name"), RemoveNode, WriteHeaders),
    responses((status = 204)),
)]
pub(super) async fn remove_node(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(node): PathParam<NodeName>,
    Params(RemoveNode { switched_off }): Params<RemoveNode>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<StatusCode, ProblemResponse> {
    if !switched_off && let Some(risk) = removal_risk(&context.newest().await?.state, &node) {
        let remedy = "switch the host off, then add --switched-off (switched_off in the API)";
        let problem = Problem::conflict(format!("{risk}; {remedy}"));
        return Err(Problem { reason_code: Some(HOST_MAY_RUN), ..problem }.into());
    }
    context.propose(&caller, key, Command::RemoveNode { node }).await?;
    Ok(StatusCode::NO_CONTENT)
}
