//! All routes and the middleware in front of them.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use tower_http::catch_panic::CatchPanicLayer;
use utoipa_axum::PathItemExt;

use super::context::Context;
use super::error::Problem;
use super::permissions::{Requirements, Route};
use super::{RESOURCES, audit, guard, traces};

pub(super) fn all_routes() -> impl Iterator<Item = &'static Route> {
    RESOURCES.iter().copied().flatten().copied().flatten()
}

/// Built only once, since tests start many servers.
static ROUTES: LazyLock<(Router<Context>, Requirements)> = LazyLock::new(|| {
    let (mut router, mut requirements) = (Router::new(), Requirements::default());
    for route in all_routes() {
        for method in (route.methods)() {
            let (path, method) = ((route.path)(), method.to_method_filter());
            router = router.route(&path, (route.handler)(method));
            requirements.add(path, method, route);
        }
    }
    (router, requirements)
});

pub(super) fn requirements() -> &'static Requirements {
    &ROUTES.1
}

/// The HTTP service of the API.
pub fn router(context: Context) -> Router {
    let origins = Arc::new(guard::Origins::new(&context));
    let router = ROUTES
        .0
        .clone()
        .fallback(unknown_route)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(CatchPanicLayer::custom(guard::after_panic))
        .layer(from_fn_with_state((context.clone(), origins), guard::check))
        .layer(from_fn_with_state(context.clone(), audit::record))
        .layer(from_fn_with_state(context.clone(), guard::identify))
        .layer(from_fn_with_state(context.clone(), guard::measure))
        .with_state(context.clone());
    traces::with_spans(router, &context)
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
