//! What the listeners for the APIs of Marathon, Mesos and Chronos share: their layers, the checks
//! of a request, and the form of an error.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tower_http::catch_panic::CatchPanicLayer;

use crate::control::caller::https_required;
use crate::control::{Caller, Context, Problem};
use crate::http::audit::{self, Recording, RecordingRule};
use crate::http::listener::ApiConnectionInfo;
use crate::http::origin::Origins;
use crate::http::refusals::{self, ErrorFormat};
use crate::http::reply::ProblemResponse;
use crate::http::{credentials, request_metrics, traces};
use crate::model::access::Role;

/// Returns the caller of a request that a protocol identifies without its `Authorization` header.
pub type CallerRule = Arc<dyn Fn(&Request) -> Option<Caller> + Send + Sync>;

/// The settings of the layers around a protocol's routes.
pub struct CompatLayers {
    /// The role of a caller without a token.
    pub anonymous: Option<Role>,
    pub recording: RecordingRule,
    pub known_caller: Option<CallerRule>,
    pub error_format: ErrorFormat,
}

impl CompatLayers {
    /// Layers that identify each caller by its header, audit everything but reads, and write errors
    /// as JSON.
    pub fn new(anonymous: Option<Role>) -> Self {
        Self {
            anonymous,
            recording: Arc::new(Recording::writes),
            known_caller: None,
            error_format: json_error,
        }
    }

    /// Adds the layers. A request is traced, measured, identified and audited, in this order, and
    /// then passes the protocol's own layers, which `add_own` adds. These see a handler's panic as
    /// a response. A refusal is confirmed before it is audited.
    pub fn wrap(
        self,
        routes: Router,
        context: &Context,
        add_own: impl FnOnce(Router) -> Router,
    ) -> Router {
        let Self { anonymous, recording, known_caller, error_format } = self;
        let routes = routes.layer(CatchPanicLayer::custom(request_metrics::after_panic));
        let router = add_own(routes)
            .layer(from_fn_with_state((context.clone(), error_format), confirm_refusal))
            .layer(from_fn_with_state((context.clone(), recording), audit::record))
            .layer(from_fn_with_state((context.clone(), anonymous, known_caller), identify))
            .layer(from_fn_with_state(context.clone(), request_metrics::measure));
        traces::with_spans(router, context)
    }
}

async fn confirm_refusal(
    State((context, format)): State<(Context, ErrorFormat)>,
    request: Request,
    next: Next,
) -> Response {
    refusals::run(&context, format, request, next).await
}

async fn identify(
    State((context, anonymous, known_caller)): State<(Context, Option<Role>, Option<CallerRule>)>,
    mut request: Request,
    next: Next,
) -> Response {
    let known = known_caller.and_then(|rule| rule(&request));
    if let Some(caller) = known {
        request.extensions_mut().insert(caller);
        return next.run(request).await;
    }
    credentials::identify_marathon_client(State((context, anonymous)), request, next).await
}

/// What a port requires of a request before it asks for a token.
#[derive(Debug)]
pub struct PortRequirements {
    needs_tls: bool,
    origins: Origins,
}

impl PortRequirements {
    pub fn new(context: &Context, needs_tls: bool) -> Self {
        Self { needs_tls, origins: Origins::new(context).under_any_name() }
    }

    /// Refuses a request that exceeds a rate limit, lacks TLS, or comes from another origin.
    pub fn check(&self, caller: &Caller, request: &Request) -> Result<(), Problem> {
        caller.limited.clone().map_or(Ok(()), Err)?;
        if self.needs_tls && !is_tls(request) {
            return Err(https_required("port"));
        }
        self.origins.check(request.headers(), request.uri(), is_tls(request))
    }
}

/// Whether a request arrived on an encrypted connection.
pub fn is_tls(request: &Request) -> bool {
    request.extensions().get::<ApiConnectionInfo>().is_some_and(|info| info.tls)
}

/// An error as JSON with a `message`, like those of Marathon and Chronos.
pub fn json_error(problem: Problem) -> Response {
    let body = json!({ "message": problem.detail }).to_string();
    error_with_body(problem, "application/json", body)
}

/// An error with a protocol's own body. It asks for basic authentication, since some clients send
/// their password only after that challenge.
pub fn error_with_body(problem: Problem, content_type: &'static str, body: String) -> Response {
    let (mut parts, _) = ProblemResponse(problem).into_response().into_parts();
    parts.headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    if let Some(scheme) = parts.headers.get_mut(WWW_AUTHENTICATE) {
        *scheme = HeaderValue::from_static("Basic realm=\"orch\"");
    }
    Response::from_parts(parts, body.into())
}
