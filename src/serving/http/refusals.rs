//! Replaces a response 401, 403 or 404 by 503 unless `control/refusal` confirms it.

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;

use crate::control::{Caller, Context, Problem, refusal};
use crate::http::reply::FailureReason;

/// Writes an error in the form of a protocol.
pub type ErrorFormat = fn(Problem) -> Response;

/// Runs a request, and confirms its refusal. The audit layer has to be outside of this, so that a
/// row has the status that the client gets.
pub async fn run(context: &Context, format: ErrorFormat, request: Request, next: Next) -> Response {
    let caller =
        request.extensions().get::<Caller>().filter(|caller| caller.depends_on_state()).cloned();
    let response = next.run(request).await;
    let code = response.extensions().get::<FailureReason>().map(|reason| reason.code);
    if let Some(caller) = caller
        && let Some(code) = code
        && let Err(problem) = refusal::confirm(context, &caller, code).await
    {
        return format(problem);
    }
    response
}
