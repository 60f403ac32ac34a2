//! Shows and ends what restores have paused.

use axum::extract::State;
use axum::{Extension, Json};

use crate::control::{Caller, Context};
use crate::http::extract::{IdempotencyKey, NoParams, Params};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::query::servers::restore_pause::status;
use crate::state::Command;
use crate::view::query::{ResumeRestore, WriteHeaders};
use crate::view::servers::restore_pause::RestorePauseStatus;

pub(crate) const ROUTES: &[Route] =
    &[route!(read_restore_pause, Token), route!(resume_restore, Write, Snapshot, Cluster)];

/// Shows what restores have paused. Names only the objects of projects whose jobs the caller may
/// read.
#[utoipa::path(
    get, path = "/v1/snapshot/pause", tag = "snapshot",
    responses((status = 200, body = RestorePauseStatus)),
)]
pub(super) async fn read_restore_pause(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(NoParams {}): Params<NoParams>,
) -> Result<Json<RestorePauseStatus>, ProblemResponse> {
    // Without a leader, it matters most that receivers are paused.
    let state = context.consensus.views().borrow().state.clone();
    let read = Permission::new(Verb::Read, Kind::Job);
    Ok(Json(status(&state, &|project| caller.may(read, project))))
}

/// Resumes all that restores have paused, ends a rehearsal, and returns what was paused. Like a
/// restore, it needs all permissions.
#[utoipa::path(
    post, path = "/v1/snapshot/resume", tag = "snapshot", params(ResumeRestore, WriteHeaders),
    responses((status = 200, body = RestorePauseStatus)),
)]
pub(super) async fn resume_restore(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ResumeRestore>,
    IdempotencyKey(key): IdempotencyKey,
) -> Result<Json<RestorePauseStatus>, ProblemResponse> {
    caller.needs_all("resuming after a restore includes")?;
    let state = context.newest().await?.state;
    let paused = status(&state, &|_| true);
    let (paused, command) = if query.services {
        (paused.only_services(), Command::ResumeServices)
    } else {
        (paused, Command::ResumeRestore)
    };
    if !paused.is_empty() {
        context.propose(&caller, key, command).await?;
    }
    Ok(Json(paused))
}
