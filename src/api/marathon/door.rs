//! The listener of Marathon's API, and what every request passes: who sends it, and from which page.

use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::HeaderName;
use axum::http::header::RETRY_AFTER;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use tokio_util::task::AbortOnDropHandle;
use tower_http::catch_panic::CatchPanicLayer;

use super::reply::Failure;
use super::route;
use crate::api::audit;
use crate::api::context::Context;
use crate::api::error::Problem;
use crate::api::guard::{self, Caller, Origins, https_required};
use crate::api::serve::{Arrival, listen};
use crate::limits::MARATHON_ID_BYTES_MAX;
use crate::model::marathon::{Anonymous, Config};
use crate::model::time::{Millis, Timestamp};
use crate::net::Listener;
use crate::state::Command;
use crate::state::format::SECOND;
use crate::state::marathon::MarathonChange;

const LEADER: HeaderName = HeaderName::from_static("x-marathon-leader");
/// Requests without a token from one address are recorded this often.
const NOTED_EVERY: Millis = Millis::from_secs(600);
/// And those from all addresses at most this often, since anybody can send them.
const NOTES_APART: Millis = Millis(250);
/// Delay after the address of this server could not be recorded.
const ANNOUNCE_AGAIN: Millis = Millis::from_secs(1);

/// What all requests share.
#[derive(Debug)]
pub(super) struct Door {
    pub(super) context: Context,
    pub(super) config: Config,
    /// Where others reach it.
    pub(super) address: String,
    /// Changes are drafted one at a time, since each is refused if another came in between.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Changes with a body that is not small take this turn first.
    pub(super) large_turn: tokio::sync::Mutex<()>,
    origins: Origins,
    noted_at: Mutex<Timestamp>,
}

/// Serves Marathon's API until `context.stop`.
pub async fn serve_marathon(listener: Listener, context: Context, config: Config) {
    let api = context.consensus.me().api_addr;
    let host = api.rsplit_once(':').map_or(api.as_str(), |(host, _)| host);
    let address = match config.addr.ip().is_unspecified() {
        true => format!("{host}:{}", config.addr.port()),
        false => config.addr.to_string(),
    };
    let door = Arc::new(Door {
        context: context.clone(),
        config,
        address,
        turn: tokio::sync::Mutex::default(),
        large_turn: tokio::sync::Mutex::default(),
        origins: Origins::new(&context).under_any_name(),
        noted_at: Mutex::default(),
    });
    let _announcing = AbortOnDropHandle::new(tokio::spawn(announce(door.clone())));
    let router = Router::new()
        .route("/v2/{*path}", any(route::answer))
        .fallback(route::answer)
        .layer(CatchPanicLayer::custom(guard::after_panic))
        .layer(from_fn_with_state(door.clone(), admit))
        .layer(from_fn_with_state(context.clone(), audit::record))
        .layer(from_fn_with_state((context.clone(), config.anonymous), guard::identify_old_client))
        .layer(from_fn_with_state(context.clone(), guard::measure))
        .with_state(door);
    listen(listener, context, router).await;
}

/// Records this server's address, which others name while it leads.
async fn announce(door: Arc<Door>) {
    let (consensus, address) = (&door.context.consensus, &door.address);
    let server = consensus.me().name;
    loop {
        if let Ok(view) = door.context.newest().await
            && view.state.format() >= SECOND
        {
            let serve = MarathonChange::Serve { server: server.clone(), address: address.clone() };
            let is_known = view.state.marathon().address(&server) == Some(address);
            if is_known || consensus.propose(Command::from(serve).into()).await.is_ok() {
                return;
            }
        }
        tokio::time::sleep(ANNOUNCE_AGAIN.as_duration()).await;
    }
}

async fn admit(
    State(door): State<Arc<Door>>,
    caller: Caller,
    request: Request,
    next: Next,
) -> Response {
    // Load balancers ask whether it is there.
    if request.uri().path() != "/ping" {
        let checked = door.check(&caller, &request);
        if let Some(note) = door.note(&caller, &request) {
            let context = door.context.clone();
            // The answer does not wait for the cluster, which may have no leader.
            tokio::spawn(
                async move { context.consensus.propose(Command::from(note).into()).await },
            );
        }
        if let Err(problem) = checked {
            let retry = problem.retry_after.map(|seconds| (RETRY_AFTER, seconds.into()));
            let mut response = Failure::from(problem).into_response();
            response.headers_mut().extend(retry);
            return response;
        }
    }
    audit::allowed();
    let scheme = if door.config.tls { "https" } else { "http" };
    let leader = door.leader().and_then(|leader| format!("{scheme}://{leader}").parse().ok());
    let mut response = next.run(request).await;
    response.headers_mut().extend(leader.map(|leader| (LEADER, leader)));
    response
}

impl Door {
    /// Where the leader offers this API; if it does not, this server, since any of them answers.
    pub(super) fn leader(&self) -> Option<String> {
        let consensus = &self.context.consensus;
        let leader = consensus.leadership().borrow().leader.clone()?;
        let state = consensus.views().borrow().state.clone();
        Some(state.marathon().address(&leader.name).unwrap_or(&self.address).to_owned())
    }

    fn check(&self, caller: &Caller, request: &Request) -> Result<(), Problem> {
        let tls = request.extensions().get::<Arrival>().is_some_and(|arrival| arrival.tls);
        caller.limited.clone().map_or(Ok(()), Err)?;
        if self.config.tls && !tls {
            return Err(https_required("port"));
        }
        self.origins.check(request.headers(), request.uri(), tls)?;
        // They lead to the console, which asks for a token itself.
        if route::is_console(request.uri().path()) {
            return Ok(());
        }
        caller.token().map(drop).map_err(|problem| match caller.is_anonymous() {
            true => Problem {
                detail: "API token missing; send one as the password of basic authentication, or \
                         start the servers with --marathon-anonymous ROLE"
                    .to_owned(),
                ..problem
            },
            false => problem,
        })
    }

    /// What to record of a request without a token, unless that is known.
    fn note(&self, caller: &Caller, request: &Request) -> Option<MarathonChange> {
        if !caller.is_anonymous() || route::is_console(request.uri().path()) {
            return None;
        }
        let (from, role) = (caller.from.ip().to_canonical().to_string(), self.config.anonymous);
        let at = self.context.consensus.state_time();
        let is_known = self.context.consensus.views().borrow().state.marathon().anonymous().any(
            |(known, call)| *known == from && call.role == role && at.since(call.at) < NOTED_EVERY,
        );
        let mut last = self.noted_at.lock().unwrap_or_else(PoisonError::into_inner);
        if is_known || at.since(*last) < NOTES_APART {
            return None;
        }
        *last = at;
        let request = format!("{} {}", request.method(), request.uri().path());
        let request = request.chars().take(MARATHON_ID_BYTES_MAX).collect();
        Some(MarathonChange::Anonymous { from, call: Anonymous { at, request, role } })
    }
}
