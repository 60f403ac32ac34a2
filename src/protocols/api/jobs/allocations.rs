//! `/v1/allocations`: lists allocations and shows one.

use axum::Extension;
use axum::extract::State;

use crate::control::{Caller, Context, Problem, ProjectScope, blocking};
use crate::http::extract::{ListScope, Params, PathParam};
use crate::http::reply::{Indexed, ProblemResponse};
use crate::http::routes::{Route, route};
use crate::model::name::{AllocId, JobId, JobName, NodeName};
use crate::query::access::values::redactor_for;
use crate::query::allocations::allocation::{
    AllocationEntry, AllocationKey, RowBuilder, entries, status,
};
use crate::state::State as ClusterState;
use crate::transport::page;
use crate::view::Page;
use crate::view::jobs::allocation::{AllocationRow, AllocationStatus};
use crate::view::query::{ListAllocations, Read};

pub(crate) const ROUTES: &[Route] =
    &[route!(list_allocations, Read, Job, List), route!(read_allocation, Read, Job, Allocation)];

struct AllocationFilter {
    projects: ProjectScope,
    job: Option<JobName>,
    node: Option<NodeName>,
    all: bool,
}

/// Allocations and unplaced replicas, by job and replica number.
#[utoipa::path(
    get, path = "/v1/allocations", tag = "allocations", params(ListAllocations),
    responses((status = 200, body = Page<AllocationRow>)),
)]
pub(super) async fn list_allocations(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Params(query): Params<ListAllocations>,
    ListScope(listed): ListScope,
) -> Result<Indexed<Page<AllocationRow>>, ProblemResponse> {
    let redactor = redactor_for(&caller);
    let ask: page::PageRequest<AllocationKey> =
        page::parse_request(query.limit, query.cursor.as_deref())?;
    let parsed =
        |what: &str, error: &dyn std::fmt::Display| Problem::invalid(format!("?{what}=: {error}"));
    let job = query.job.as_deref().map(str::parse::<JobName>).transpose();
    let node = query.node.as_deref().map(str::parse::<NodeName>).transpose();
    let filter = AllocationFilter {
        projects: listed.of_job(query.job.as_ref())?,
        job: job.map_err(|error| parsed("job", &error))?,
        node: node.map_err(|error| parsed("node", &error))?,
        all: query.all,
    };
    let view = context.view(query.consistency).await?;
    blocking(&context, move || {
        let state = &view.state;
        if let Some(name) = &filter.job {
            let id = JobId { project: filter.projects.single()?, name: name.clone() };
            state.job(&id).ok_or_else(|| Problem::not_found("job", &id))?;
        }
        if let Some(node) = &filter.node {
            state.node(node).ok_or_else(|| Problem::not_found("node", node))?;
        }
        // One more than requested, to see whether there is another page.
        let found = find(state, &filter, ask.after.as_ref(), ask.limit + 1);
        let mut rows = RowBuilder::new(state, &redactor);
        let keyed = found.iter().filter_map(|entry| Some((entry.key.clone(), rows.row(entry)?)));
        Ok(Indexed(view.applied_index, page::page(ask.limit, keyed)))
    })
    .await?
}

/// At most `max` entries after `after`.
fn find(
    state: &ClusterState,
    filter: &AllocationFilter,
    after: Option<&AllocationKey>,
    max: usize,
) -> Vec<AllocationEntry> {
    let wanted = |id: &JobId| {
        filter.projects.includes(&id.project)
            && filter.job.as_ref().is_none_or(|job| id.name == *job)
    };
    let mut found = Vec::new();
    if let Some(node) = &filter.node {
        let mut entries: Vec<AllocationEntry> = state
            .allocs_on(node)
            .filter(|alloc| wanted(&alloc.job) && (filter.all || !alloc.ended()))
            .map(|alloc| AllocationEntry::placed(alloc))
            .filter(|entry| after.is_none_or(|after| entry.key > *after))
            .collect();
        entries.sort_by(|left, right| left.key.cmp(&right.key));
        entries.truncate(max);
        return entries;
    }
    let first = after.map(|after| &after.job);
    let jobs = state.jobs().skip_while(|(id, _)| first.is_some_and(|first| *id < first));
    for (id, job) in jobs.filter(|(id, _)| wanted(id)) {
        let behind = entries(state, id, job, filter.all)
            .into_iter()
            .filter(|entry| after.is_none_or(|after| entry.key > *after));
        found.extend(behind.take(max - found.len()));
        if found.len() >= max {
            break;
        }
    }
    found
}

/// Details of an allocation, with its history.
#[utoipa::path(
    get, path = "/v1/allocations/{id}", tag = "allocations",
    params(("id" = String, Path, description = "Allocation ID, for example a17"), Read),
    responses((status = 200, body = AllocationStatus)),
)]
pub(super) async fn read_allocation(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    PathParam(id): PathParam<AllocId>,
    Params(query): Params<Read>,
) -> Result<Indexed<AllocationStatus>, ProblemResponse> {
    let view = context.view(query.consistency).await?;
    let known = view.state.alloc(id).ok_or_else(|| Problem::not_found("allocation", id))?;
    Ok(Indexed(view.applied_index, status(&view.state, known, &redactor_for(&caller))))
}
