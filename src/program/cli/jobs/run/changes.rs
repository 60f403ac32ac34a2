//! Says what a submission has changed, before the wait for it.

use std::collections::{BTreeMap, BTreeSet};

use crate::common::output::format::{job_name, printable};
use crate::common::output::{note, warn};
use crate::jobs::plan::new_volume_line;
use crate::view::jobs::job::{FieldChange, SubmitReply};

/// Changes that are named in the line.
const CHANGES_SHOWN: usize = 12;

/// Prints the warnings and the changes, and returns the warnings.
pub(super) fn print(reply: &SubmitReply) -> BTreeSet<String> {
    let of_images = reply.images.iter().flat_map(|image| &image.warnings);
    let mut warned = BTreeSet::new();
    for text in of_images.chain(reply.jobs.iter().flat_map(|job| &job.warnings)) {
        if warned.insert(text.clone()) {
            warn(text);
        }
    }
    for job in &reply.jobs {
        for name in &job.new_volumes {
            note(&format!("{}: {}", job_name(&job.project, &job.job), new_volume_line(name)));
        }
    }
    if let Some(line) = line(reply) {
        note(&printable(&line));
    }
    for name in &reply.stopped {
        note(&format!("{} is stopping: not in the file", printable(name)));
    }
    warned
}

/// A change in a few words, without any value but a number of replicas.
fn words(change: &FieldChange) -> String {
    let FieldChange { field, before, after } = change;
    if let ("replicas", Some(before), Some(after)) = (field.as_str(), before, after) {
        return format!("replicas {before} -> {after}");
    }
    if field == "image" || field.starts_with("image ") {
        return "the image".to_owned();
    }
    let Some(name) = field.strip_prefix("environment.") else {
        return match field.split_once('.') {
            // The others have the user's names next.
            Some((key, _)) if !["tasks", "steps", "config"].contains(&key) => key.to_owned(),
            _ => field.clone(),
        };
    };
    match (before, after) {
        (None, _) => format!("+{name}"),
        (_, None) => format!("-{name}"),
        (_, Some(after)) if after == "" => format!("{name} is now empty"),
        _ => name.to_owned(),
    }
}

/// For example `release 8 changes: the image; SMTP_HOST (web, worker)`.
fn line(reply: &SubmitReply) -> Option<String> {
    let changed = Vec::from_iter(reply.jobs.iter().filter(|job| job.changed));
    let mut jobs_of = BTreeMap::<String, BTreeSet<&str>>::new();
    for job in &changed {
        // The first pin of a new job is no change.
        let images = job.image_changes.iter().filter(|change| change.before.is_some());
        for change in images.chain(&job.changes) {
            jobs_of.entry(words(change)).or_default().insert(&job.job);
        }
    }
    let of_jobs = jobs_of.into_iter().map(|(what, jobs)| {
        if jobs.len() == changed.len() {
            what
        } else {
            format!("{what} ({})", Vec::from_iter(jobs).join(", "))
        }
    });
    let secrets = reply.secrets.iter().map(|name| format!("secret {name}"));
    let mut all = Vec::from_iter(secrets.chain(of_jobs));
    let more = all.split_off(all.len().min(CHANGES_SHOWN)).len();
    all.extend((more > 0).then(|| format!("and {more} more")));
    let subject = match (reply.releases.iter().find(|release| release.created), &changed[..]) {
        (Some(release), _) => format!("release {} ", release.number),
        (None, [job]) => format!("{} version {} ", job_name(&job.project, &job.job), job.version),
        (None, _) => String::new(),
    };
    (!all.is_empty()).then(|| format!("{subject}changes: {}", all.join("; ")))
}
