//! Lists runs and schedules, and shows one run with its steps and its ledger.

use axum::Extension;
use axum::extract::State;

use crate::api::transport::page;
use crate::api::view::Page;
use crate::api::view::query::{ListRuns, ProjectRead};
use crate::api::view::runs::run::{Ledger, RunRow, RunStatus, ScheduleRow};
use crate::control::{Caller, Context, Problem, ProjectScope, blocking, project};
use crate::http::extract::{ListScope, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::name::{JobId, JobName};
use crate::model::runs::run::RunId;
use crate::query::access::values::redactor_for;
use crate::query::runs::run;
use crate::state::runs::Run;

pub(crate) const ROUTES: &[Route] = &[
    route!(list_runs, Read, Job, List),
    route!(read_run, Read, Job, Project),
    route!(read_ledger, Read, Job, Project),
    route!(list_schedules, Read, Job, List),
];

/// Which runs or schedules are listed.
struct RunFilter {
    projects: ProjectScope,
    job: Option<JobName>,
}

impl RunFilter {
    fn new(query: &ListRuns, listed: ProjectScope) -> Result<Self, Problem> {
        let job = query.job.as_deref().map(str::parse::<JobName>).transpose();
        let job = job.map_err(|error| Problem::invalid(format!("?job=: {error}")))?;
        Ok(Self { projects: listed.of_job(job.as_ref())?, job })
    }

    fn matches(&self, id: &JobId) -> bool {
        self.projects.includes(&id.project) && self.job.as_ref().is_none_or(|job| id.name == *job)
    }
}

/// Runs, newest first. Ended ones expire.
#[utoipa::path(
    get, path = "/v1/runs", tag = "runs", params(ListRuns),
    responses((status = 200, body = Page<RunRow>)),
)]
pub(super) async fn list_runs(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListRuns>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<RunRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    // The time of the last one, and its ID.
    let ask: page::PageRequest<(u64, RunId)> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let filter = RunFilter::new(&query, listed)?;
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    blocking(&context, move || {
        let state = &view.state;
        if let Some(name) = &filter.job {
            let id = JobId { project: filter.projects.single()?, name: name.clone() };
            state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
        }
        let key = |run: &Run| (run.created_at.0, run.id.clone());
        let all = state.runs().all().filter(|run| filter.matches(&run.id.job));
        let all = all.filter(|run| !query.active || run.active());
        let mut found: Vec<_> =
            all.filter(|run| ask.after.as_ref().is_none_or(|after| key(run) < *after)).collect();
        found.sort_by_key(|run| std::cmp::Reverse(key(run)));
        let rows =
            found.into_iter().map(|known| (key(known), run::row(state, now, known, &redactor)));
        Ok(Indexed(view.applied_index, page::page(ask.limit, rows)))
    })
    .await?
}

/// A run with its steps: their state, and what each waits for.
#[utoipa::path(
    get, path = "/v1/runs/{id}", tag = "runs",
    params(("id" = String, Path, description = "The run, for example release.12"), ProjectRead),
    responses((status = 200, body = RunStatus)),
)]
pub(super) async fn read_run(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<RunId>,
    Params(query): Params<ProjectRead>,
) -> Result<Indexed<RunStatus>, ProblemResponse> {
    let id = in_project(id, query.project.as_deref())?;
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    blocking(&context, move || {
        let known = view.state.runs().get(&id).ok_or_else(|| Problem::not_found("run", &id))?;
        Ok(Indexed(
            view.applied_index,
            run::status(&view.state, now, known, &redactor_for(&caller)),
        ))
    })
    .await?
}

/// Everything that has happened to a run. Each entry has the hash of all before it, so that those of
/// several servers can be compared by the last one.
#[utoipa::path(
    get, path = "/v1/runs/{id}/ledger", tag = "runs",
    params(("id" = String, Path, description = "The run, for example release.12"), ProjectRead),
    responses((status = 200, body = Ledger)),
)]
pub(super) async fn read_ledger(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<RunId>,
    Params(query): Params<ProjectRead>,
) -> Result<Indexed<Ledger>, ProblemResponse> {
    let id = in_project(id, query.project.as_deref())?;
    let view = context.view(query.consistency).await?;
    let server = context.consensus.me().name.to_string();
    blocking(&context, move || {
        let known = view.state.runs().get(&id).ok_or_else(|| Problem::not_found("run", &id))?;
        Ok(Indexed(view.applied_index, run::ledger(known, server, &redactor_for(&caller))))
    })
    .await?
}

/// When workflows run next.
#[utoipa::path(
    get, path = "/v1/schedules", tag = "runs", params(ListRuns),
    responses((status = 200, body = Page<ScheduleRow>)),
)]
pub(super) async fn list_schedules(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListRuns>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<ScheduleRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let ask: page::PageRequest<(JobId, u16)> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let filter = RunFilter::new(&query, listed)?;
    let view = context.view(query.consistency).await?;
    let now = context.clock.now();
    Ok(blocking(&context, move || {
        let jobs = view.state.jobs().filter(|(id, _)| filter.matches(id));
        let rows = jobs.flat_map(|(id, job)| {
            let rows =
                run::schedules(&view.state, now, id, job, &redactor).into_iter().zip(0_u16..);
            rows.map(|(row, index)| ((id.clone(), index), row)).collect::<Vec<_>>()
        });
        let rows = rows.filter(|(key, _)| ask.after.as_ref().is_none_or(|after| key > after));
        Indexed(view.applied_index, page::page(ask.limit, rows))
    })
    .await?)
}

/// The run of the parameter `project`.
pub(super) fn in_project(mut id: RunId, text: Option<&str>) -> Result<RunId, Problem> {
    id.job.project = project(text)?;
    Ok(id)
}
