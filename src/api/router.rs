//! All routes and the middleware in front of them.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use tower_http::catch_panic::CatchPanicLayer;
use utoipa::OpenApi;
use utoipa::openapi::{Content, Paths, Ref, ResponseBuilder};
use utoipa_axum::router::OpenApiRouter;

use super::context::Context;
use super::error::Problem;
use super::permissions::Requirements;
use super::view::allocation::{ExecControl, TerminalSize};
use super::view::live::{
    ImportsView, JobView, JobsView, LiveMessage, MapView, NodeView, NodesView, Overview,
    ProjectView, ProjectsView, RunView, RunsView, ViewName,
};
use super::view::query::ConsistencyChoice;
use super::{RESOURCES, audit, guard};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "orch",
        description = "Jobs, deployments, allocations, nodes, servers, projects, policies, variables, secrets, znodes, events, roles and tokens of an orch cluster. \
        Reads are linearizable unless ?consistency=stale and return the header Orch-Index; \
        writes take the header Idempotency-Key; errors are problem details (RFC 9457). \
        Requests have an API token in the header Authorization: Bearer TOKEN, unless the servers \
        run with --insecure.",
        license(name = "Apache-2.0")
    ),
    components(schemas(
        ConsistencyChoice,
        ExecControl,
        TerminalSize,
        LiveMessage,
        ViewName,
        Overview,
        JobsView,
        JobView,
        NodesView,
        NodeView,
        MapView,
        ImportsView,
        RunsView,
        RunView,
        ProjectsView,
        ProjectView
    ))
)]
struct ApiDoc;

/// All routes, registered in one place so that the OpenAPI document is complete.
fn routes() -> (OpenApiRouter<Context>, Requirements) {
    let mut router = OpenApiRouter::with_openapi(ApiDoc::openapi());
    let mut requirements = Requirements::default();
    for route in RESOURCES.iter().copied().flatten().copied().flatten() {
        let handler = (route.handler)();
        requirements.add(&handler.1, route);
        router = router.routes(handler);
    }
    (router, requirements)
}

/// The OpenAPI document of all routes.
pub fn openapi() -> utoipa::openapi::OpenApi {
    let mut document = routes().0.into_openapi();
    add_problem_responses(&mut document.paths);
    // OpenAPI has another syntax for a parameter that matches the rest of the path.
    let paths = std::mem::take(&mut document.paths.paths);
    document.paths.paths =
        paths.into_iter().map(|(path, item)| (path.replace("{*", "{"), item)).collect();
    document
}

/// Declares problem details as the response to a refused request.
fn add_problem_responses(paths: &mut Paths) {
    let body = Content::new(Some(Ref::from_schema_name("ProblemDetails")));
    let response = ResponseBuilder::new().content("application/problem+json", body).build();
    for (path, item) in &mut paths.paths {
        // Prometheus' API has errors of its own, and the others take no input.
        if path.starts_with("/prometheus/")
            || ["/", "/healthz", "/readyz", "/v1/openapi.json"].contains(&path.as_str())
        {
            continue;
        }
        let operations =
            [&mut item.get, &mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
        for operation in operations.into_iter().flatten() {
            operation.responses.responses.insert("4XX".to_owned(), response.clone().into());
        }
    }
}

/// Built only once: generating the descriptions is slow, and tests start many servers.
static ROUTES: LazyLock<(Router<Context>, Requirements)> = LazyLock::new(|| {
    let (router, requirements) = routes();
    (router.into(), requirements)
});

pub(super) fn requirements() -> &'static Requirements {
    &ROUTES.1
}

/// The HTTP service of the API.
pub fn router(context: Context) -> Router {
    let origins = Arc::new(guard::Origins::new(&context));
    ROUTES
        .0
        .clone()
        .fallback(unknown_route)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(CatchPanicLayer::custom(guard::after_panic))
        .layer(from_fn_with_state((context.clone(), origins), guard::check))
        .layer(from_fn_with_state(context.clone(), audit::record))
        .layer(from_fn_with_state(context.clone(), guard::identify))
        .layer(from_fn_with_state(context.clone(), guard::measure))
        .with_state(context)
}

async fn unknown_route(
    State(context): State<Context>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Response {
    let kind = headers.get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        // A server or an agent that was given the wrong port.
        let join = context.consensus.me().rpc_addr;
        let why = format!("this is the API port; servers and agents use {join}");
        return tonic::Status::unimplemented(why).into_http();
    }
    Problem::new(
        StatusCode::NOT_FOUND,
        "unknown_route",
        format!("unknown route {method} {}; see /v1/openapi.json", uri.path()),
    )
    .into_response()
}

async fn method_not_allowed(method: Method, uri: Uri) -> impl IntoResponse {
    Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method_not_allowed",
        format!("{} does not support {method}; see /v1/openapi.json", uri.path()),
    )
}
