//! The listener of Chronos' API: its routes, authentication and errors.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Extension, Router};
use futures::future::BoxFuture;
use percent_encoding::percent_decode_str;
use serde_json::json;
use tower_http::catch_panic::CatchPanicLayer;

use super::catalog::ChronosCall;
use super::{changes, reads};
use crate::control::caller::{https_required, unauthenticated};
use crate::control::{Caller, Context, Problem};
use crate::http::audit::{self, Recording, RecordingRule};
use crate::http::extract::pairs_of;
use crate::http::listener::{ApiConnectionInfo, IdlePolicy, listen};
use crate::http::origin::Origins;
use crate::http::reply::ProblemResponse;
use crate::http::{credentials, request_metrics};
use crate::model::chronos::ChronosConfig;
use crate::net::Listener;

/// State shared by all requests.
struct ChronosListener {
    context: Context,
    config: ChronosConfig,
    origins: Origins,
}

/// Serves Chronos' API until `context.stop`.
pub fn start(
    listener: Listener,
    context: Context,
    config: ChronosConfig,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let origins = Origins::new(&context).under_any_name();
        let rule: RecordingRule = Arc::new(Recording::writes);
        let router = Router::new()
            .route("/ping", get(async || "pong\n"))
            .route("/scheduler/{*path}", any(handle))
            .route("/v1/scheduler/{*path}", any(handle))
            .fallback(handle)
            .layer(CatchPanicLayer::custom(request_metrics::after_panic))
            .layer(from_fn_with_state((context.clone(), rule), audit::record))
            .layer(from_fn_with_state(
                (context.clone(), config.anonymous),
                credentials::identify_marathon_client,
            ))
            .layer(from_fn_with_state(context.clone(), request_metrics::measure))
            .with_state(Arc::new(ChronosListener { context: context.clone(), config, origins }));
        let router = crate::http::traces::with_spans(router, &context);
        listen(listener, context, router, IdlePolicy::Close).await;
    })
}

async fn handle(
    State(shared): State<Arc<ChronosListener>>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> Response {
    if let Err(problem) = shared.check(&caller, &request) {
        return error_response(problem);
    }
    caller.audit.mark_allowed();
    let call = ChronosCall { context: shared.context.clone(), caller };
    dispatch(&call, request).await.unwrap_or_else(error_response)
}

async fn dispatch(call: &ChronosCall, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let query = pairs_of(&parts.uri)?;
    let path = percent_decode_str(parts.uri.path()).decode_utf8_lossy();
    let route = path.strip_prefix("/v1").unwrap_or(&path).strip_prefix("/scheduler/");
    let route: Vec<&str> = route.unwrap_or_default().split_terminator('/').collect();
    let name = route.last().copied().unwrap_or_default().to_owned();
    match (parts.method.as_str(), route.as_slice()) {
        ("GET", ["jobs"]) => call.read(|all| Ok(reads::list(all))).await,
        ("GET", ["jobs", "search"]) => call.read(move |all| reads::search(all, &query)).await,
        ("GET", ["jobs", "summary"]) => call.read(|all| Ok(reads::summary(all))).await,
        ("GET", ["graph", "csv"]) => call.read(|all| Ok(reads::graph(all))).await,
        ("GET", ["stats", _]) => call.read(move |all| reads::ranking(all, &name)).await,
        ("GET", ["job", "stat", _]) => call.read(move |all| reads::statistics(all, &name)).await,
        ("GET", ["job", _]) => call.read(move |all| reads::job(all, &name)).await,
        (method @ ("POST" | "PUT"), ["iso8601" | "dependency"]) => {
            changes::put(call, body, name == "iso8601", method == "PUT").await
        }
        ("PUT", ["job", _]) => changes::start(call, name, &query).await,
        ("DELETE", ["job", _]) => changes::delete(call, name).await,
        ("DELETE", ["task", "kill", _]) => changes::kill(call, name).await,
        (method, _) => {
            let detail =
                format!("{method} {path} is not supported; see the routes: orch help cron");
            Err(Problem::new(StatusCode::NOT_FOUND, "not_found", detail))
        }
    }
}

impl ChronosListener {
    fn check(&self, caller: &Caller, request: &Request) -> Result<(), Problem> {
        let tls = request.extensions().get::<ApiConnectionInfo>().is_some_and(|info| info.tls);
        caller.limited.clone().map_or(Ok(()), Err)?;
        if self.config.tls && !tls {
            return Err(https_required("port"));
        }
        self.origins.check(request.headers(), request.uri(), tls)?;
        match caller.token() {
            Err(_) if caller.is_anonymous() => Err(unauthenticated(
                "API token missing; send one as the password of basic authentication, or start \
                 the servers with --chronos-anonymous ROLE",
            )),
            other => other.map(drop),
        }
    }
}

/// An error as JSON with a `message`. Some clients send their password only after a challenge.
fn error_response(problem: Problem) -> Response {
    let body = json!({ "message": problem.detail }).to_string();
    let (mut parts, _) = ProblemResponse(problem).into_response().into_parts();
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(scheme) = parts.headers.get_mut(WWW_AUTHENTICATE) {
        *scheme = HeaderValue::from_static("Basic realm=\"orch\"");
    }
    Response::from_parts(parts, body.into())
}
