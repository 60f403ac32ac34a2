//! Responses that all listeners share: problem details, and values with their index.

use axum::Json;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

use crate::control::Problem;

/// A [`Problem`] as a response: the error of handlers and extractors.
#[derive(Debug)]
pub struct ProblemResponse(pub Problem);

impl<E: Into<Problem>> From<E> for ProblemResponse {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for ProblemResponse {
    fn into_response(self) -> Response {
        let Self(problem) = self;
        let body = serde_json::to_vec(&problem.details()).unwrap_or_default();
        let mut response = (
            problem.status,
            [(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"))],
            body,
        )
            .into_response();
        let reason = FailureReason { code: problem.code, detail: problem.detail };
        response.extensions_mut().insert(reason);
        if let Some(seconds) = problem.retry_after {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if problem.status == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

/// Why a request failed; in the extensions of its response.
#[derive(Debug, Clone)]
pub struct FailureReason {
    pub code: &'static str,
    pub detail: String,
}

/// How fresh a response is: the index of the last log entry in the state it was read from.
pub const INDEX_HEADER: HeaderName = HeaderName::from_static("orch-index");

/// A response with the header `Orch-Index`.
#[derive(Debug)]
pub struct Indexed<T>(pub u64, pub T);

impl<T: Serialize> IntoResponse for Indexed<T> {
    fn into_response(self) -> Response {
        ([(INDEX_HEADER, HeaderValue::from(self.0))], Json(self.1)).into_response()
    }
}
