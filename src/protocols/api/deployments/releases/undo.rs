//! `POST /v1/releases/{number}/undo`: reverses what a release has changed.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::{Extension, Json};
use serde_json::json;

use super::{needs_some, not_found};
use crate::api::volumes::sizes::with_sizes;
use crate::configuration::value_changes::may_read;
use crate::control::admission::{check_identity, check_pinned_images, check_rollback};
use crate::control::{Caller, Context, Problem, project, work_queues};
use crate::http::extract::{IdempotencyKey, OptionalJsonBody, Params, PathParam};
use crate::http::reply::ProblemResponse;
use crate::http::routes::{Route, route};
use crate::jobs::withdrawals;
use crate::model::access::{Kind, Permission, Verb};
use crate::model::deployments::release::{Release, ReleaseId};
use crate::model::name::{JobId, JobName};
use crate::model::time::Timestamp;
use crate::model::values::work::WorkMeter;
use crate::query::admission::check_return;
use crate::query::sources::source;
use crate::query::volumes::submission::of_redeployment;
use crate::state::deployments::releases::{ReleaseChange, Undo, UndoPlan};
use crate::state::{Rejected, Reply, State as ClusterState};
use crate::view::deployments::release::{UndoReply, UndoRequest, UndoReturn};
use crate::view::jobs::follow::{Follow, FollowedRelease};
use crate::view::query::{ProjectWrite, WriteHeaders};

pub(crate) const ROUTES: &[Route] = &[route!(undo_release, Control, Job, Body)];

const NOTE: &str = "data and secrets stay as they are: no migration is run or reversed";

/// Undoes a release, as a new one: the jobs that it has changed or stopped return to their earlier
/// versions, and those that it has added stop last. No batch job runs; data and secrets stay as they
/// are. With `to`, the application returns to this release instead.
#[utoipa::path(
    post, path = "/v1/releases/{number}/undo", tag = "releases",
    params(("number" = u64, Path, description = "The release's number"), ProjectWrite, WriteHeaders),
    request_body(content = UndoRequest, description = "Optional"),
    responses((status = 200, body = UndoReply)),
)]
pub(super) async fn undo_release(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(number): PathParam<u64>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    OptionalJsonBody(ask): OptionalJsonBody<UndoRequest>,
) -> Result<Json<UndoReply>, ProblemResponse> {
    let id = ReleaseId { project: project(query.project.as_deref())?, number };
    let dry_run = ask.dry_run.then_some(true);
    let key_of_number = if ask.to { "returns_to" } else { "undoes" };
    caller
        .audit
        .describe(json!({ "project": id.project, key_of_number: number, "dry_run": dry_run }));
    needs_some(&caller, Verb::Control, &id.project)?;
    let except: Result<BTreeSet<_>, _> =
        ask.except.iter().map(|name| name.parse::<JobName>()).collect();
    let except = except.map_err(|error| Problem::invalid(format!("except: {error}")))?;
    let state = context.newest().await?.state;
    let named = state.releases().get(&id).ok_or_else(|| not_found(&id))?;
    let undo = if ask.to {
        // A refusal may name any of its jobs.
        check_control(&caller, named, named.members.keys().collect(), &except)?;
        state.return_to(&id, &except, &WorkMeter::unlimited())
    } else {
        state.undo_of(&id)
    };
    let undo = undo.map_err(|why| Problem::from(Rejected::from(why)))?;
    let undone = &undo.changes;
    let preview = {
        let caller = caller.clone();
        let state = state.clone();
        let undo = undo.clone();
        let except = except.clone();
        let accepts_empty = ask.accept_empty;
        let now = context.consensus.state_time();
        let timeout = ("the plan", "try again when the server is less busy");
        work_queues::read(&context.work.dry_runs, timeout, move |_| {
            check_permissions(&caller, &state, &undo.changes, &except)?;
            let plan = state.preview_undo(&undo, &except).map_err(Rejected::from);
            if let Ok(plan) = &plan {
                check_return(&state, &plan.specs(), accepts_empty)?;
            }
            Ok(plan.map(|plan| describe(&caller, &state, now, &undo, &plan)))
        })
        .await
    };
    let preview = match preview {
        Ok(preview) => preview,
        Err(refusal) => return Err(with_sizes(&context, &state, refusal).await.into()),
    };
    for planned in preview.as_ref().map(|preview| preview.returns.as_slice()).unwrap_or_default() {
        if let Ok(name) = planned.job.parse::<JobName>() {
            check_pinned_images(&context, &state, &id.job(&name), planned.to).await?;
        }
    }
    if ask.dry_run {
        return Ok(Json(preview.map_err(Problem::from)?));
    }
    // Apply decides: a retry gets its first reply, although nothing is left to undo by now.
    let mut reply = preview.unwrap_or_else(|_| empty_reply(&undo));
    let by = caller.name().to_owned();
    let change = if ask.to {
        ReleaseChange::Return { release: id, except, by }
    } else {
        ReleaseChange::Undo { release: id, except, by }
    };
    let Reply::Release(applied) = context.propose(&caller, key, change.into()).await?.reply else {
        return Err(Problem::internal("unexpected reply from the state machine (bug)").into());
    };
    // The undo is applied, so that the request must not look refused.
    let state = context.newest().await.map_or(state, |view| view.state);
    reply.release = applied.releases.first().map(|release| release.number);
    let followed = |number| FollowedRelease { project: reply.project.clone(), number };
    reply.follow.releases = Vec::from_iter(reply.release.map(followed));
    let mut versions =
        Vec::from_iter(applied.jobs.iter().map(|one| (one.job.clone(), Some(one.version))));
    if let Some(record) = applied.releases.first().and_then(|id| state.releases().get(id)) {
        reply.stops = record.removes.keys().map(ToString::to_string).collect();
        for name in record.deferred.keys() {
            versions.push((record.id.job(name), None));
            reply.warnings.push(format!(
                "job {name} has not returned yet: it keeps its routes until the jobs that get them \
                 are up"
            ));
        }
    }
    for (id, version) in versions {
        let Some(to) = undone.before(&id.name) else { continue };
        let job = id.name.to_string();
        if let Some(planned) = reply.returns.iter_mut().find(|planned| planned.job == job) {
            planned.version = version;
        } else if let Some(known) = state.job(&id) {
            let kind = known.spec_of(to).kind.as_str().to_owned();
            reply.returns.push(UndoReturn { job, r#type: kind, to, version });
        }
    }
    Ok(Json(reply))
}

/// Checks that the caller controls these jobs of a release.
fn check_control(
    caller: &Caller,
    release: &Release,
    names: Vec<&JobName>,
    except: &BTreeSet<JobName>,
) -> Result<(), Problem> {
    let project = Some(&release.id.project);
    let control = Permission::new(Verb::Control, Kind::Job);
    let may_know = |name: &JobName| {
        may_read(caller, &release.id.job(name))
            || caller.may_on(control, project, Some(name.as_str()))
    };
    if !names.iter().any(|name| may_know(name)) && !caller.may(control, project) {
        return Err(not_found(&release.id));
    }
    for name in names.into_iter().filter(|name| !except.contains(*name)) {
        caller.needs_on(control, project, may_know(name).then(|| name.as_str()))?;
    }
    Ok(())
}

/// Checks each job that the undo may change, whatever happens until it is applied.
fn check_permissions(
    caller: &Caller,
    state: &ClusterState,
    release: &Release,
    except: &BTreeSet<JobName>,
) -> Result<(), Problem> {
    let project = Some(&release.id.project);
    // A refusal of the undo may name any of these, also one that was purged.
    check_control(caller, release, release.names().collect(), except)?;
    if caller.token()?.is_none() {
        return Ok(());
    }
    for (id, to) in release.undo_scope(except) {
        let checked = match to {
            Some(version) => check_identity(caller, state, &id).and_then(|()| {
                let target = state.job(&id).and_then(|job| job.version(version));
                target.map_or(Ok(()), |target| check_rollback(caller, state, &target.spec))
            }),
            None if release.jobs.contains_key(&id.name) => {
                let write = Permission::new(Verb::Write, Kind::Job);
                caller.needs_on(write, project, Some(id.name.as_str()))
            }
            None => Ok(()),
        };
        checked.map_err(|problem| {
            let verb = if to.is_some() { "rolls back" } else { "stops" };
            Problem { detail: format!("the undo {verb} job {id}: {}", problem.detail), ..problem }
        })?;
    }
    Ok(())
}

fn empty_reply(undo: &Undo) -> UndoReply {
    let id = &undo.changes.id;
    UndoReply {
        project: id.project.to_string(),
        undoes: undo.undoes().unwrap_or(id.number),
        release: None,
        returns: Vec::new(),
        stops: Vec::new(),
        unchanged: Vec::new(),
        warnings: Vec::new(),
        note: NOTE.to_owned(),
        follow: Follow::default(),
    }
}

fn describe(
    caller: &Caller,
    state: &ClusterState,
    now: Timestamp,
    undo: &Undo,
    plan: &UndoPlan,
) -> UndoReply {
    let names = |jobs: &[JobId]| Vec::from_iter(jobs.iter().map(|job| job.name.to_string()));
    let mut reply = UndoReply {
        stops: names(&plan.stops),
        unchanged: names(&plan.unchanged),
        ..empty_reply(undo)
    };
    let upgraded = state.upgraded_services(&undo.changes);
    for target in &plan.returns {
        let job = &target.job;
        let to = target.to;
        reply.returns.push(UndoReturn {
            job: job.name.to_string(),
            r#type: target.spec.kind.as_str().to_owned(),
            to,
            version: None,
        });
        let is_running = state.job(job).is_some_and(|known| !known.stopped);
        if is_running && state.live_release(job).is_some() && state.release_of(job).is_none() {
            reply
                .warnings
                .push(format!("job {job} was changed outside releases, and loses that change"));
        }
        let starts = state.job(job).is_some_and(|known| known.stopped && !known.is_batch());
        if starts && undo.returns_to.is_some() {
            reply.warnings.push(format!(
                "job {job} is stopped, and starts again; to keep it stopped, add --except {}",
                job.name
            ));
        }
        if upgraded.contains(&job.name) {
            reply.warnings.push(format!(
                "job {job} returns to an image that may no longer read its data; to keep it as it \
                 is, add --except {}",
                job.name
            ));
        }
        if let Some(secret) = &target.changed_secret {
            reply.warnings.push(format!(
                "job {job}: secret {secret} has changed since version {to}, which gets the current \
                 value"
            ));
        }
        let of_volumes = of_redeployment(state, &target.spec);
        reply.warnings.extend(of_volumes.iter().map(|text| format!("job {job}: {text}")));
    }
    let changed = plan.returns.iter().map(|target| &target.job).chain(&plan.stops);
    reply.warnings.extend(changed.filter_map(|job| Some(source::of_job(state, now, job)?.warning)));
    reply.warnings.extend(withdrawals::warnings(caller, &plan.withdrawn));
    reply
}
