//! All routes of Marathon's API. Ids contain slashes, and the suffix after an id selects the
//! operation, so paths are parsed from their end.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use orch_marathon::api::id;
use serde_json::json;

use super::call::MarathonCall;
use super::reply::{MarathonError, MarathonResult, json};
use super::shared::MarathonListener;
use super::{apps, deployments, events, groups, info, pods, queue, tasks};
use crate::control::Caller;

/// Whether a path was one of Marathon's web pages.
pub(super) fn is_console(path: &str) -> bool {
    path == "/" || id::is_within(path, "/ui")
}

pub(super) async fn dispatch(
    State(listener): State<Arc<MarathonListener>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> MarathonResult {
    let method = request.method().clone();
    let method = if method == "HEAD" { "GET" } else { method.as_str() };
    let call = MarathonCall::new(listener, caller, request).await?;
    let path = call.path.clone();
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    if call.is_dry_run() && method != "GET" && !segments.starts_with(&["v2", "groups"]) {
        return Err(MarathonError::bad_request(
            "dryRun is for /v2/groups only; nothing was changed",
        ));
    }
    match (method, segments.as_slice()) {
        ("GET", [] | ["ui", ..]) => Ok(info::console(&call)),
        ("GET", ["ping"]) => Ok(ping(&call)),
        ("GET", ["metrics"]) => info::metrics(call, false).await,
        ("GET", ["metrics", "prometheus"]) => info::metrics(call, true).await,
        (_, ["v2", "apps", rest @ ..]) => route_apps(call, method, rest).await,
        (_, ["v2", "groups", rest @ ..]) => route_groups(call, method, rest).await,
        (_, ["v2", "pods" | "pods::status", ..]) => {
            let rest = segments[1..].join("/");
            route_pods(call, method, &rest["pods".len()..]).await
        }
        ("GET", ["v2", "tasks"]) => tasks::list(call).await,
        ("POST", ["v2", "tasks", "delete"]) => tasks::kill_named(call).await,
        ("GET", ["v2", "deployments"]) => deployments::list(call).await,
        ("DELETE", ["v2", "deployments", id]) => deployments::cancel(call, (*id).to_owned()).await,
        ("GET", ["v2", "queue"]) => queue::list(call).await,
        ("DELETE", ["v2", "queue", id @ .., "delay"]) => queue::reset(call, joined(id)).await,
        ("GET", ["v2", "events"]) => events::stream(call).await,
        ("GET", ["v2", "info"]) => Ok(info::info(&call)),
        ("GET", ["v2", "leader"]) => info::leader(&call),
        ("DELETE", ["v2", "leader"]) => info::abdicate(call).await,
        ("GET", ["v2", "plugins"]) => Ok(json(&json!({ "plugins": [] }))),
        (_, ["v2", "eventSubscriptions"]) => Err(MarathonError::not_found(
            "event subscriptions were removed in Marathon 1.5; read /v2/events instead",
        )),
        (_, ["v2", "tasks" | "deployments" | "queue" | "events" | "info" | "leader"]) => {
            Err(MarathonError::method_not_allowed())
        }
        _ => Err(MarathonError::not_found(format!("URI not found: {path}"))),
    }
}

fn ping(call: &MarathonCall) -> Response {
    let body = if call.wants_json() { json(&"pong") } else { "pong".into_response() };
    ([(header::CACHE_CONTROL, "no-store")], body).into_response()
}

fn joined(segments: &[&str]) -> String {
    id::absolute(&segments.join("/"), id::ROOT)
}

async fn route_apps(call: MarathonCall, method: &str, path: &[&str]) -> MarathonResult {
    let owned = |text: &&str| Some((*text).to_owned());
    match (method, path) {
        ("GET", []) => apps::list(call).await,
        ("POST", []) => apps::create(call).await,
        ("PUT" | "PATCH", []) => apps::update_all(call, method == "PUT").await,
        ("GET", [group @ .., "*"]) => apps::list_in(call, joined(group)).await,
        ("GET", [group @ .., "*", "tasks"]) => tasks::list_in(call, joined(group)).await,
        ("POST", [id @ .., "restart"]) => apps::restart(call, joined(id)).await,
        ("GET", [id @ .., "tasks"]) => tasks::of_app(call, joined(id)).await,
        ("DELETE", [id @ .., "tasks"]) => tasks::kill_of_app(call, joined(id), None).await,
        ("DELETE", [id @ .., "tasks", task]) if task.contains('.') => {
            tasks::kill_of_app(call, joined(id), owned(task)).await
        }
        ("GET", [id @ .., "versions"]) => apps::versions(call, joined(id)).await,
        ("GET", [id @ .., "versions", version]) if version.contains(':') => {
            apps::version(call, joined(id), (*version).to_owned()).await
        }
        ("GET", id) => apps::read(call, joined(id)).await,
        ("PUT" | "PATCH", id) => apps::update(call, joined(id), method == "PUT").await,
        ("DELETE", id @ [_, ..]) => apps::delete(call, joined(id)).await,
        _ => Err(MarathonError::method_not_allowed()),
    }
}

async fn route_groups(call: MarathonCall, method: &str, path: &[&str]) -> MarathonResult {
    match (method, path) {
        ("GET", [id @ .., "versions"]) => groups::versions(call, joined(id)).await,
        ("GET", [id @ .., "versions", version]) => {
            groups::version(call, joined(id), (*version).to_owned()).await
        }
        ("PUT", [id @ .., "versions", version]) => {
            groups::roll_back(call, joined(id), (*version).to_owned()).await
        }
        ("GET", [id @ .., "apps"]) => groups::apps(call, joined(id)).await,
        ("GET", id) => groups::read(call, joined(id)).await,
        ("POST", id) => groups::create(call, joined(id)).await,
        ("PUT", id) => groups::update(call, joined(id)).await,
        ("PATCH", id) => groups::patch(call, joined(id)).await,
        ("DELETE", id) => groups::delete(call, joined(id)).await,
        _ => Err(MarathonError::method_not_allowed()),
    }
}

async fn route_pods(call: MarathonCall, method: &str, path: &str) -> MarathonResult {
    let (id, rest) = path.split_once("::").unwrap_or((path, ""));
    let id = Some(id::absolute(id, id::ROOT)).filter(|id| id != id::ROOT);
    let (what, one) =
        rest.split_once('/').map_or((rest, None), |(what, one)| (what, Some(one.to_owned())));
    match (method, id, what, one) {
        ("GET", id, "", _) => pods::read(call, id, false).await,
        ("GET", id, "status", None) => pods::read(call, id, true).await,
        ("POST", None, "", _) => pods::put(call, None).await,
        ("PUT", id @ Some(_), "", _) => pods::put(call, id).await,
        ("DELETE", Some(id), "", _) => pods::delete(call, id).await,
        ("GET", Some(id), "versions", version) => pods::versions(call, id, version).await,
        ("DELETE", Some(id), "instances", one) => pods::kill(call, id, one).await,
        (_, _, "" | "status" | "versions" | "instances", _) => {
            Err(MarathonError::method_not_allowed())
        }
        _ => Err(MarathonError::not_found(format!("URI not found: {}", call.path))),
    }
}
