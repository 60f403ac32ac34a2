//! `/v1/releases`: submits several job files as one release, and shows releases.
//!
//! The handlers check the permission for each job, so that a rule with a pattern of names can follow
//! its own releases, and learns of no other job.

mod compose;
mod undo;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};

pub(crate) use self::undo::ROUTES as UNDO_ROUTES;
use crate::configuration::value_changes::may_read;
use crate::control::{Caller, Context, Problem, blocking, only_project, project};
use crate::http::extract::{IdempotencyKey, LargeJsonBody, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::jobfile::compose::pasted::PastedFile;
use crate::jobs::plan::plan_submission;
use crate::jobs::submit::first_writes::FirstWrites;
use crate::jobs::submit::{JobFileBody, JobSubmission, submit};
use crate::limits::{RELEASE_FILES_BYTES_MAX, RELEASE_JOBS_MAX};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::deployments::release::ReleaseId;
use crate::model::images::image::normalized;
use crate::model::images::pushed::{BlobDigest, PushedImage};
use crate::model::name::{JobId, ProjectName};
use crate::model::values::checkout::Checkout;
use crate::query::access::values::redactor_for;
use crate::query::deployments::release;
use crate::state::Rejected;
use crate::state::deployments::releases::UndoRefusal;
use crate::state::machine::codec;
use crate::transport::page;
use crate::view::Page;
use crate::view::deployments::release::{ListReleases, ReleasePlan, ReleaseRequest, ReleaseRow};
use crate::view::jobs::job::SubmitReply;
use crate::view::query::{PlanReleaseQuery, ProjectRead, ProjectWrite, WriteHeaders};

pub(crate) const ROUTES: &[Route] = &[
    route!(submit_release, Write, Job, Body),
    route!(plan_release, Read, Job, Body),
    route!(list_releases, Read, Job, Body),
    route!(read_release, Read, Job, Body),
];

/// Submits the jobs of several files, all or none, as one release in each of their projects. The jobs
/// of `removes` stop when the others are up. A single job that is no Compose service makes a
/// release only with `removes` or `atomic`.
#[utoipa::path(
    post, path = "/v1/releases", tag = "releases", params(ProjectWrite, WriteHeaders),
    request_body = ReleaseRequest,
    responses((status = 200, body = SubmitReply)),
)]
pub(super) async fn submit_release(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ProjectWrite>,
    IdempotencyKey(key): IdempotencyKey,
    LargeJsonBody(ask, bytes): LargeJsonBody<ReleaseRequest>,
) -> Result<Json<SubmitReply>, ProblemResponse> {
    let submission =
        read_request(&context, &caller, ask, bytes, project(query.project.as_deref())?).await?;
    Ok(Json(submit(&context, &caller, key, submission).await?))
}

/// Plans a release: returns what submitting it would change, and changes nothing.
#[utoipa::path(
    post, path = "/v1/plan/release", tag = "releases", params(PlanReleaseQuery),
    request_body = ReleaseRequest,
    responses((status = 200, body = ReleasePlan)),
)]
pub(crate) async fn plan_release(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<PlanReleaseQuery>,
    LargeJsonBody(ask, bytes): LargeJsonBody<ReleaseRequest>,
) -> Result<Response, ProblemResponse> {
    let submission =
        read_request(&context, &caller, ask, bytes, project(query.project.as_deref())?).await?;
    let plan =
        plan_submission(&context, &caller, submission, query.consistency, query.show_passwords)
            .await?;
    Ok(blocking(&context, move || plan.into_response()).await?)
}

/// Parses all files; `project` applies to the jobs that name none.
async fn read_request(
    context: &Context,
    caller: &Caller,
    ask: ReleaseRequest,
    bytes: usize,
    project: ProjectName,
) -> Result<JobSubmission, Problem> {
    if ask.files.is_empty() {
        return Err(Problem::invalid("files is empty; add a job file, or stop jobs one by one"));
    }
    let ReleaseRequest { atomic, pull, if_version, accept_empty, .. } = ask;
    let mut all = JobSubmission {
        atomic,
        pull,
        if_version,
        accept_empty,
        bytes,
        ..JobSubmission::new(context)
    };
    let checkout = ask.commit.as_ref().map(Checkout::try_from).transpose();
    let checkout = checkout.map_err(|why| Problem::invalid(why.to_string()))?;
    all.checkout = if all.is_whole { checkout } else { None };
    let built_from = all.checkout.clone().map(Arc::new);
    all.first =
        FirstWrites::prepare(context, caller, ask.secrets, ask.images, built_from, bytes).await?;
    all.pushed.extend(all.first.pushed());
    for (name, digests) in ask.pushed {
        let invalid = |why: String| Problem::invalid(format!("pushed: image {name}: {why}"));
        if digests.is_empty() {
            return Err(invalid("has no digest; give those that its push has returned".into()));
        }
        let mut image = PushedImage::default();
        for (platform, digest) in digests {
            let digest = digest.parse::<BlobDigest>().map_err(|why| invalid(why.to_string()))?;
            image.0.insert(platform, digest);
        }
        all.pushed.insert(normalized(&name), image);
    }
    let mut stored_bytes = 0;
    for file in ask.files {
        let in_file = |problem: Problem| Problem {
            detail: format!("{}: {}", file.name, problem.detail),
            ..problem
        };
        let (jobs, ignored) = match compose::read(context, &file).await.map_err(in_file)? {
            Some(PastedFile { application, missing }) => {
                all.missing.extend(missing);
                all.atomic = all.atomic.or(application.atomic);
                let mut notes = vec![application.notes];
                notes.resize(application.jobs.len(), Vec::new());
                (application.jobs, notes)
            }
            None => {
                let body = JobFileBody::of_text(file.text, file.content_type.as_deref());
                let jobs = body
                    .map_err(in_file)?
                    .translated_jobs(context, project.clone())
                    .await
                    .map_err(in_file)?;
                let ignored = vec![Vec::new(); jobs.len()];
                (jobs, ignored)
            }
        };
        // Aliases make the jobs of a file much larger than its text.
        stored_bytes += codec::to_bytes(&jobs).map_or(0, |encoded| encoded.len());
        all.jobs.extend(jobs);
        all.ignored.extend(ignored);
        if all.jobs.len() + ask.removes.len() > RELEASE_JOBS_MAX
            || stored_bytes > RELEASE_FILES_BYTES_MAX
        {
            return Err(Problem::too_large(format!(
                "one request takes at most {RELEASE_JOBS_MAX} jobs, of {RELEASE_FILES_BYTES_MAX} \
                 bytes together; submit the files separately"
            )));
        }
    }
    let mut defined = BTreeSet::new();
    for job in &all.jobs {
        if let Some(id) = defined.replace(job.id()) {
            let detail = format!("job {id} is defined twice; remove one definition");
            return Err(Problem::invalid(detail));
        }
    }
    for text in &ask.removes {
        let id = text.parse::<JobId>();
        let id = id.map_err(|error| Problem::invalid(format!("removes: {error}")))?;
        if defined.contains(&id) {
            let detail = format!("job {id} is both defined and removed; choose one");
            return Err(Problem::invalid(detail));
        }
        all.removes.insert(id);
    }
    if all.if_version.is_some() && all.is_release() {
        return Err(Problem::invalid("if_version: requires one job, without removes and atomic"));
    }
    Ok(all)
}

/// Refuses a caller that has the permission for no job of a project.
fn needs_some(caller: &Caller, verb: Verb, project: &ProjectName) -> Result<(), Problem> {
    let permission = Permission::new(verb, Kind::Job);
    if caller.may_some(permission, Some(project)) {
        return Ok(());
    }
    caller.needs(permission, Some(project))
}

/// Also the error for a release of which the caller may see no job.
fn not_found(id: &ReleaseId) -> Problem {
    Rejected::from(UndoRefusal::NotFound(id.clone())).into()
}

/// Releases, by project and newest first. Only the last few of each project are kept.
#[utoipa::path(
    get, path = "/v1/releases", tag = "releases", params(ListReleases),
    responses((status = 200, body = Page<ReleaseRow>)),
)]
pub(super) async fn list_releases(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListReleases>,
) -> Result<Indexed<Page<ReleaseRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let ask: page::PageRequest<ReleaseId> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let own = caller.token()?.and_then(|token| token.project.clone());
    let named = only_project(query.project.as_deref())?;
    if let Some(project) = &named {
        needs_some(&caller, Verb::Read, project)?;
    }
    let only = named.or(own);
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    Ok(blocking(&context, move || {
        let state = &view.state;
        let position = |id: &ReleaseId| (id.project.clone(), Reverse(id.number));
        let after = ask.after.as_ref().map(position);
        let mut listed: Vec<_> = state
            .releases()
            .all()
            .filter(|one| only.as_ref().is_none_or(|only| one.id.project == *only))
            .filter(|one| after.as_ref().is_none_or(|after| position(&one.id) > *after))
            .filter(|one| !query.live || state.is_live(one))
            .collect();
        listed.sort_by_cached_key(|one| position(&one.id));
        let rows = listed.into_iter().filter_map(|one| {
            let row = release::row(state, now, one, &|job| may_read(&caller, job), &redactor)?;
            Some((one.id.clone(), row))
        });
        let page = page::page(ask.limit, rows);
        Indexed(view.applied_index, page)
    })
    .await?)
}

/// A release: where each of its jobs stands, what it waits for, and the jobs that leave with it.
#[utoipa::path(
    get, path = "/v1/releases/{number}", tag = "releases",
    params(("number" = u64, Path, description = "The release's number"), ProjectRead),
    responses((status = 200, body = ReleaseRow)),
)]
pub(super) async fn read_release(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(number): PathParam<u64>,
    Params(query): Params<ProjectRead>,
) -> Result<Indexed<ReleaseRow>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let id = ReleaseId { project: project(query.project.as_deref())?, number };
    needs_some(&caller, Verb::Read, &id.project)?;
    let view = context.view(query.consistency).await?;
    let index = view.applied_index;
    let now = context.clock.now();
    let wanted = id.clone();
    let row = blocking(&context, move || {
        let known = view.state.releases().get(&wanted)?;
        release::row(&view.state, now, known, &|job| may_read(&caller, job), &redactor)
    });
    Ok(Indexed(index, row.await?.ok_or_else(|| not_found(&id))?))
}
