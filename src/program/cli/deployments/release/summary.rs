//! Words what a release has left running, after the wait for it.

use super::{command, headline, name_of, title};
use crate::common::output::format::{job_name, printable};
use crate::common::output::note;
use crate::view::deployments::release::{
    ReleaseJobRow, ReleaseJobState, ReleaseRow, ReleaseState, RemovalState,
};

/// Says how to find out what becomes of a release that is not waited for.
pub(crate) fn note_unfinished(project: &str, number: u64) {
    note(&format!(
        "{} continues; see: {}",
        title(project, number),
        command("status", project, number)
    ));
}

/// The state of a release, which of its jobs run it, its removals, and the way back. `success` takes
/// the place of the state for one that has succeeded.
pub(crate) fn summary(row: &ReleaseRow, success: &str) -> String {
    let head =
        if success.is_empty() { headline(row) } else { format!("{} {success}", name_of(row)) };
    let mut lines = vec![head];
    lines.extend(row.remains.iter().map(|text| printable(text)));
    let is_undo = row.undoes.is_some() || row.returns_to.is_some();
    let may_undo = !is_undo && !row.undoing && row.undone_by.is_none() && success.is_empty();
    if may_undo {
        for label in [NEW, OLD, BOTH, CHANGED, NEITHER] {
            let jobs = row.jobs.iter().filter(|job| label_of(job) == label);
            let names = Vec::from_iter(jobs.map(|job| job.job.as_str())).join(", ");
            if !names.is_empty() {
                lines.push(format!("{label}: {}", printable(&names)));
            }
        }
    }
    for job in row.jobs.iter().filter(|job| job.deferred) {
        let name = job_name(&row.project, &job.job);
        lines.push(printable(&format!("{name} has not returned to its earlier version")));
    }
    if row.removals.iter().any(|removal| removal.state == RemovalState::Pending) {
        let waiting = row.jobs.iter().filter(|job| job.state == ReleaseJobState::Deploying);
        for job in waiting.filter(|job| !job.deferred && !job.message.is_empty()) {
            lines.push(printable(&format!(
                "{}: {}",
                job_name(&row.project, &job.job),
                job.message
            )));
        }
    }
    for removal in &row.removals {
        let name = job_name(&row.project, &removal.job);
        // The stop is only ordered; the replicas take their time.
        let line = match removal.message.strip_prefix("stopped") {
            Some(cause) => format!("{name} is stopping{cause}"),
            None => format!("{name}: {}", removal.message),
        };
        lines.push(printable(&line));
    }
    if let Some(why) = &row.undo_refusal
        && !row.message.contains(why)
    {
        lines.push(format!("not undone: {}", printable(why)));
    }
    if may_undo {
        if matches!(row.state, ReleaseState::Blocked | ReleaseState::Failed) {
            lines.extend(row.no_undo.iter().map(|why| format!("not undone, because {why}")));
        }
        lines.push(format!("to undo it: {}", command("undo", &row.project, row.number)));
    } else if row.undone_by.is_none() && row.state != ReleaseState::Succeeded {
        lines.push(format!("see: {}", command("status", &row.project, row.number)));
        let again =
            row.returns_to.map(|to| ("undo --to", to)).or(row.undoes.map(|it| ("undo", it)));
        if let (Some((verb, number)), ReleaseState::Failed) = (again, &row.state) {
            lines.push(format!("to try again: {}", command(verb, &row.project, number)));
        }
    }
    lines.join("\n  ")
}

const NEW: &str = "on the new release";
const OLD: &str = "on the old release";
const BOTH: &str = "on both releases";
const CHANGED: &str = "changed since";
const NEITHER: &str = "not up";

fn label_of(job: &ReleaseJobRow) -> &'static str {
    match (job.healthy_new, job.healthy_other) {
        _ if job.state == ReleaseJobState::Up => NEW,
        _ if job.state == ReleaseJobState::Redefined => CHANGED,
        // A batch job is only up once it has completed.
        _ if job.r#type.as_deref() == Some("batch") => NEITHER,
        (0, 0) => NEITHER,
        (0, _) => OLD,
        (_, 0) => NEW,
        _ => BOTH,
    }
}
