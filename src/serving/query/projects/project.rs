//! Converts projects to the API's JSON types: their reservations and waiting jobs.

use std::cmp::Reverse;

use crate::limits::API_PAGE_ROWS_MAX;
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::{JobId, ProjectName};
use crate::model::projects::project::Project;
use crate::model::projects::quota::Measure;
use crate::model::time::Timestamp;
use crate::model::values::resources::Resources;
use crate::planner::scheduler::share;
use crate::query::access::values::ReportRedactor;
use crate::query::allocations::unplaced;
use crate::query::jobs::job;
use crate::query::projects::ownership;
use crate::state::{Job, State};
use crate::view::projects::project::{ProjectRow, ProjectStatus, QuotaRow, WaitingJob};
use crate::view::reason::Render;

/// Maximum number of waiting jobs that are explained, which is expensive. Internal.
const EXPLAINED_MAX: usize = 50;

/// A warning if the default of its project limits a job with `disk: unlimited`.
pub(crate) fn limited_disk(state: &State, spec: &JobSpec) -> Option<String> {
    let project = &spec.project;
    let default = state.projects().get(project)?.settings.defaults.get(Measure::Disk)?;
    spec.has_unlimited_disk().then(|| {
        format!(
            "job {}: limits.disk: unlimited has no effect, since project {project} has the default \
             disk={}; a task is stopped above the larger of that and its resources.disk",
            spec.id(),
            Measure::Disk.format_amount(default)
        )
    })
}

/// The jobs with replicas or steps that are not placed, with their number.
fn waiting<'s>(
    state: &'s State,
    name: &ProjectName,
) -> impl Iterator<Item = (&'s JobId, &'s Job, u32)> {
    state.jobs_of(name).filter(|(_, job)| job.active()).filter_map(|(id, known)| {
        let count = match known.spec().kind {
            JobKind::Workflow => state.runs().ready(id).map(|(.., cells)| cells.count()).sum(),
            _ => job::missing(state, id, known).len(),
        };
        (count > 0).then_some((id, &**known, count as u32))
    })
}

/// A project as a row, in a cluster of this capacity.
pub fn row(state: &State, project: &Project, capacity: Resources) -> ProjectRow {
    let name = &project.name;
    let settings = &project.settings;
    let cover = state.coverage(name, capacity);
    let borrowed = state.projects().held(name).resources.minus(cover.covered_from(0));
    let quota = Measure::ALL.iter().map(|measure| {
        let number = |amount| measure.number(amount);
        let row = QuotaRow {
            reserved: state.reserved_number(name, *measure),
            borrowed: Measure::NODE_RESOURCES
                .contains(measure)
                .then(|| measure.number_in(borrowed)),
            guaranteed: settings.guaranteed.get(*measure).map(number),
            guaranteed_now: cover.guarantee.get(*measure).map(number),
            max: settings.max.get(*measure).map(number),
        };
        (measure.to_string(), row)
    });
    let shrunk = (cover.guarantee != settings.guaranteed)
        .then(|| format!("nodes are missing: its guarantee is {} for now", cover.guarantee));
    let defaults =
        settings.defaults.amounts().map(|(one, amount)| (one.to_string(), one.number(amount)));
    ProjectRow {
        name: name.to_string(),
        state: project.state.into(),
        state_since: project.state_since.into(),
        description: settings.description.clone(),
        labels: settings.labels.clone(),
        members: settings
            .members
            .iter()
            .map(|(who, role)| (who.to_string(), role.to_string()))
            .collect(),
        max_priority: settings.max_priority.unwrap_or(100),
        defaults: defaults.collect(),
        nodes: settings.nodes.iter().map(ToString::to_string).collect(),
        exclusive: settings.exclusive,
        isolate: settings.isolate,
        own_ids: settings.own_ids,
        weight: settings.weight,
        share: share(state, name, capacity),
        quota: quota.collect(),
        waiting: waiting(state, name).map(|(.., count)| count).sum(),
        message: state.over_quota(name).map(|why| why.sentence()).or(shrunk).unwrap_or_default(),
        created_at: project.created_at.into(),
        created_by: project.created_by.clone(),
    }
}

/// The status of a project.
pub fn status(
    state: &State,
    now: Timestamp,
    name: &ProjectName,
    redactor: &ReportRedactor,
) -> Option<ProjectStatus> {
    let row = row(state, state.projects().get(name)?, state.capacity());
    let mut jobs: Vec<_> = waiting(state, name).collect();
    jobs.sort_by_key(|(_, job, _)| (Reverse(job.spec().priority), job.current().at));
    let one = |(id, known, replicas): (&JobId, &Job, u32)| WaitingJob {
        job: id.name.to_string(),
        replicas,
        priority: known.spec().priority,
        since: known.current().at.into(),
        reason: match known.spec().kind {
            JobKind::Workflow => job::sentence(state, now, id, known, redactor),
            _ => unplaced::why_waiting(state, now, known),
        },
    };
    let (names, more_names) = ownership::names(state, name);
    let exceptions = state.jobs_of(name).flat_map(|(id, _)| ownership::exceptions(state, id));
    let limited = state.budgets().limited_projects().find(|id| id.project() == name);
    Some(ProjectStatus {
        row,
        budget: limited.map(|id| super::budget::row(state, now, &id)),
        names,
        more_names,
        exceptions: exceptions.take(API_PAGE_ROWS_MAX).collect(),
        waiting_jobs: jobs.into_iter().take(EXPLAINED_MAX).map(one).collect(),
        policies: state.rules().applying_to(name).map(|policy| policy.name.to_string()).collect(),
    })
}
