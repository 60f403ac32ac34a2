//! Lists projects, and shows one.

use axum::Extension;
use axum::extract::State;

use crate::api::transport::page;
use crate::control::{Caller, Context, Problem, blocking};
use crate::http::extract::{Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::access::{Kind, Permission, Verb};
use crate::model::name::ProjectName;
use crate::query::access::values::redactor_for;
use crate::query::projects::project;
use crate::view::Page;
use crate::view::projects::project::{ProjectRow, ProjectStatus};
use crate::view::query::{List, Read};

pub(crate) const ROUTES: &[Route] =
    &[route!(list_projects, Read, Project, Body), route!(read_project, Read, Project, Named)];

/// The projects that the caller may see, by name.
#[utoipa::path(
    get, path = "/v1/projects", tag = "projects", params(List),
    responses((status = 200, body = Page<ProjectRow>)),
)]
pub(super) async fn list_projects(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<List>,
) -> Result<Indexed<Page<ProjectRow>>, ProblemResponse> {
    let ask: page::PageRequest<ProjectName> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let view = context.view(query.consistency).await?;
    Ok(blocking(&context, move || {
        let state = &*view.state;
        let capacity = view.state.capacity();
        let rows = state
            .projects()
            .all()
            .filter(|one| ask.after.as_ref().is_none_or(|after| one.name > *after))
            .filter(|one| caller.may(Permission::new(Verb::Read, Kind::Project), Some(&one.name)))
            .map(|one| (one.name.clone(), project::row(state, one, capacity)));
        Indexed(view.applied_index, page::page(ask.limit, rows))
    })
    .await?)
}

/// A project with its quota, and with the jobs that wait and why.
#[utoipa::path(
    get, path = "/v1/projects/{name}", tag = "projects",
    params(("name" = String, Path, description = "The project's name"), Read),
    responses((status = 200, body = ProjectStatus)),
)]
pub(super) async fn read_project(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(name): PathParam<ProjectName>,
    Params(query): Params<Read>,
) -> Result<Indexed<ProjectStatus>, ProblemResponse> {
    let view = context.view(query.consistency).await?;
    let now = context.consensus.state_time();
    blocking(&context, move || {
        let status = project::status(&view.state, now, &name, &redactor_for(&caller));
        Ok(Indexed(view.applied_index, status.ok_or_else(|| Problem::not_found("project", name))?))
    })
    .await?
}
