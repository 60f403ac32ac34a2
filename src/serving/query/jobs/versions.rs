//! Converts the versions of a job to the API's JSON type, each with its changes.

use crate::model::jobs::job::JobSpec;
use crate::query::access::diff;
use crate::query::access::values::ReportRedactor;
use crate::query::deployments::deployment;
use crate::query::images::image;
use crate::state::{Job, JobChange, State};
use crate::view::jobs::job::{JobVersionRow, VersionDeployment};

/// A job's versions, newest first.
pub fn versions(
    state: &State,
    job: &Job,
    show_passwords: bool,
    redactor: &ReportRedactor,
) -> Vec<JobVersionRow> {
    let changes =
        |before: &JobSpec, after: &JobSpec| diff::of_jobs(Some(before), after, show_passwords);
    let deployment = |version: u64| {
        let mut known = state.deployments_of(job).rev();
        known.find(|known| known.version == version)
    };
    let target = state.rollback_target(job, None).map(|target| target.version);
    let mut before = None;
    let mut rows: Vec<_> = job
        .versions
        .iter()
        .map(|version| JobVersionRow {
            version: version.version,
            at: version.at.into(),
            change: change_name(version.change).to_owned(),
            current: version.version == job.current().version,
            was_healthy: version.was_healthy,
            is_rollback_target: target == Some(version.version),
            rollback_warnings: crate::deployments::release::rollback_warnings(state, job, version),
            commit: version.commit.as_deref().map(Into::into),
            same_as: (version.runs_as != version.version).then_some(version.runs_as),
            deployment: deployment(version.version).map(|known| VersionDeployment {
                id: known.id.to_string(),
                status: known.status.into(),
                reason: deployment::sentence(known, &known.reason, redactor),
            }),
            changes: before
                .replace(&version.spec)
                .map_or_else(Vec::new, |before| changes(before, &version.spec)),
            images: image::pinned(job, version.version),
        })
        .collect();
    rows.reverse();
    rows
}

/// The name of a change, for JSON.
pub fn change_name(change: JobChange) -> &'static str {
    match change {
        JobChange::Created => "created",
        JobChange::Updated => "updated",
        JobChange::Scaled => "scaled",
        JobChange::Stopped => "stopped",
        JobChange::Completed => "completed",
        JobChange::Failed => "failed",
        JobChange::Purged => "purged",
        JobChange::Reverted => "reverted",
        JobChange::RolledBack => "rolled back",
        JobChange::Restarted => "restarted",
        JobChange::Configured => "configured",
        JobChange::SecretChanged => "secret changed",
        JobChange::ImageChanged => "image changed",
        JobChange::DependencyChanged => "dependency changed",
        JobChange::Resized => "resized",
        JobChange::Subscribed => "subscribed",
        JobChange::Disconnected => "disconnected",
    }
}
