//! Records metrics of every request, and turns panics into responses.

use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio::time::Instant;

use crate::control::{Context, Problem};
use crate::http::reply::ProblemResponse;

/// Counts requests by method, route and status.
pub async fn measure(State(context): State<Context>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let method = method_label(request.method());
    let begin = Instant::now();
    let response = next.run(request).await;
    let route = route.as_ref().map_or("unknown", MatchedPath::as_str);
    let status = response.status();
    let millis = begin.elapsed().as_millis();
    // Load balancers poll /readyz all the time.
    if status.is_server_error() && route != "/readyz" {
        tracing::info!(method, route, status = status.as_u16(), millis, "request failed");
    } else {
        tracing::debug!(method, route, status = status.as_u16(), millis, "request");
    }
    context.metrics.api_request_seconds.observe(begin.elapsed().as_secs_f64());
    context.metrics.api_requests.with_label_values(&[method, route, status.as_str()]).inc();
    response
}

/// Limits the values of the metric's label; clients can send any method name.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::DELETE => "DELETE",
        _ => "other",
    }
}

/// The response after a panic.
pub fn after_panic(panic: Box<dyn std::any::Any + Send>) -> Response {
    let what = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message");
    tracing::error!(what, "internal error while handling a request (bug)");
    ProblemResponse(Problem::internal("internal error; see the server's log")).into_response()
}
