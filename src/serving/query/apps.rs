//! The ids that jobs have as Marathon's apps.

use std::collections::BTreeMap;

use orch_marathon::api::id;

use crate::model::job::JobKind;
use crate::model::name::JobId;
use crate::state::{Job, State};

/// The ids of services and system jobs.
#[derive(Debug)]
pub struct AppIds<'s> {
    /// By id.
    pub jobs: BTreeMap<String, JobId>,
    /// The inverse of `jobs`.
    pub ids: BTreeMap<&'s JobId, String>,
}

/// Among jobs with the same id in their label, the first to
/// have it is the app, so that no job can take over another's id; the others are
/// `/PROJECT/JOB`, unless an app has that id.
pub fn app_ids(state: &State) -> AppIds<'_> {
    let runs_on = |job: &Job| matches!(job.spec().kind, JobKind::Service { .. } | JobKind::System);
    let mut all: Vec<_> = state.jobs().filter(|(_, job)| !job.purged && runs_on(job)).collect();
    all.sort_by_key(|(_, job)| job.labelled_at.unwrap_or(job.created_at));
    let mut jobs = BTreeMap::new();
    let mut ids = BTreeMap::new();
    let labelled = all.iter().filter_map(|(job_id, job)| {
        let label = state.app_id(job_id, job).filter(|label| id::check(label).is_ok())?;
        Some((*job_id, Some(label.clone())))
    });
    for (job, label) in labelled.chain(all.iter().map(|(job, _)| (*job, None))) {
        if ids.contains_key(job) {
            continue;
        }
        let id = label.unwrap_or_else(|| id::of_job(job));
        if !jobs.contains_key(&id) {
            jobs.insert(id.clone(), job.clone());
            ids.insert(job, id);
        }
    }
    AppIds { jobs, ids }
}
