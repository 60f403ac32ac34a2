//! `POST /v1/progress`: the outcome of a write.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use tokio::time::{Instant, sleep_until};

use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{JsonBody, Params};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::limits::PROGRESS_WAIT_MAX_MS;
use crate::model::time::Millis;
use crate::query::progress::ProgressReader;
use crate::server::ProxyReach;
use crate::view::deployments::progress::{Progress, ProgressQuery, WaitOutcome};
use crate::view::jobs::follow::Follow;

pub(crate) const ROUTES: &[Route] = &[route!(read_progress, Read, Job, Body).traffic()];

/// The shortest pause between two evaluations. It grows with the time that one takes.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest, since reports of proxies and the passing of time change no state. Internal.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// The outcome of a write: whether its jobs are up, have stopped, or need an operator. The body is
/// the `follow` of the write's response. Changes nothing; repeat it while the outcome is `waiting`.
#[utoipa::path(
    post, path = "/v1/progress", tag = "deployments", params(ProgressQuery),
    request_body = Follow,
    responses((status = 200, body = Progress)),
)]
pub(super) async fn read_progress(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProgressQuery>,
    JsonBody(follow): JsonBody<Follow>,
) -> Result<Indexed<Progress>, ProblemResponse> {
    let wait = query.wait.as_deref().map(str::parse::<Millis>).transpose();
    let wait =
        wait.map_err(|why| Problem::bad_request(format!("wait: {why}")))?.unwrap_or_default();
    let max = Millis(PROGRESS_WAIT_MAX_MS);
    if wait > max {
        return Err(Problem::bad_request(format!("wait: must be at most {max}")).into());
    }
    let deadline = Instant::now() + wait.as_duration();
    let follow = Arc::new(follow);
    let mut views = context.consensus.views();
    let mut view = context.newest().await?;
    loop {
        let began = Instant::now();
        let state = view.state.clone();
        let caller = caller.clone();
        let follow = follow.clone();
        let proxies = context.proxies.clone();
        let now = context.consensus.state_time();
        let progress = blocking(&context, move || {
            let reach = ProxyReach::new(&proxies, &state, now);
            ProgressReader::new(&state, now, &caller, reach).progress(&follow)
        });
        let progress = progress.await??;
        let now = Instant::now();
        if progress.outcome != WaitOutcome::Waiting
            || now >= deadline
            || context.stop.is_cancelled()
        {
            return Ok(Indexed(view.applied_index, progress));
        }
        sleep_until(deadline.min(now + PAUSE_MIN.max(4 * (now - began)))).await;
        let index = view.applied_index;
        let changed = async { views.wait_for(|view| view.applied_index > index).await.map(drop) };
        let _ = tokio::time::timeout_at(deadline.min(now + PAUSE_MAX), changed).await;
        view = views.borrow().clone();
    }
}
