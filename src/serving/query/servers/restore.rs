//! What a restore would lose or repeat: the difference between the state and a restored copy of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::model::time::Timestamp;
use crate::model::topics::topic::StoredMessage;
use crate::state::topics::Topic;
use crate::state::{Job, Rejected, RestoreOptions, State};
use crate::view::servers::snapshot::RestorePlan;

const NAMES_SHOWN: usize = 10;

/// The first names, and the number of the others; none without names.
pub(crate) fn first_names(items: impl Iterator<Item = impl Display>) -> Option<String> {
    let mut names: Vec<String> = items.map(|item| item.to_string()).collect();
    let more = names.split_off(names.len().min(NAMES_SHOWN)).len();
    let rest = if more > 0 { format!(", and {more} more") } else { String::new() };
    (!names.is_empty()).then(|| format!("{}{rest}", names.join(", ")))
}

fn sentence(what: &str, items: impl Iterator<Item = impl Display>) -> Option<String> {
    first_names(items).map(|names| format!("the restore {what}: {names}"))
}

/// A topic's name with the number of its messages that `other` lacks, if there are any.
fn missing_messages(topic: &Topic, other: &State) -> Option<String> {
    let other = other.topics().get(&topic.id);
    let has = |one: &StoredMessage| {
        other.and_then(|other| other.message(one.seq)).is_some_and(|it| it.at == one.at)
    };
    let count = topic.messages_from(0).filter(|one| !has(one)).count();
    (count > 0).then(|| format!("{count} of {}", topic.id))
}

fn job_warnings(before: &State, after: &State) -> [Option<String>; 4] {
    let jobs =
        before.jobs().filter(|(id, job)| !job.purged && after.job(id).is_none_or(|it| it.purged));
    let values: BTreeMap<_, _> = after.variables().map(|(key, one)| (key, &one.value)).collect();
    let variables = before.variables().filter(|(key, one)| values.get(key) != Some(&&one.value));
    let stopped = before.runs().active().filter(|run| after.runs().get(&run.id).is_none());
    let repeated = after
        .runs()
        .active()
        .filter(|run| before.runs().get(&run.id).is_some_and(|it| !it.active()));
    [
        sentence("removes jobs", jobs.map(|(id, _)| id)),
        sentence(
            "removes or changes variables",
            variables.map(|((layer, path), _)| format!("{} of {layer}", path.as_str())),
        ),
        sentence(
            "ends runs in progress, and does not start them again",
            stopped.map(|run| &run.id),
        ),
        sentence("repeats steps of runs that have ended", repeated.map(|run| &run.id)),
    ]
}

/// The jobs that return to an earlier version, and the volumes that they then lack.
fn version_warnings(before: &State, after: &State) -> Vec<String> {
    let mut changed = Vec::new();
    let mut returned = Vec::new();
    let mut volumes = Vec::new();
    for (id, saved) in after.jobs().filter(|(_, job)| !job.purged) {
        let Some(job) = before.job(id).filter(|job| !job.purged) else {
            // An empty cluster gets all jobs, as its operator expects.
            if before.jobs().next().is_some() {
                returned.push(id);
            }
            continue;
        };
        let images = |job: &Job| job.pushed_of(job.current().version);
        if job.spec() != saved.spec()
            || job.stopped != saved.stopped
            || images(job) != images(saved)
        {
            changed.push(id);
            let emptied = before.data_left_by(saved.spec()).into_iter();
            volumes.extend(emptied.map(|loss| loss.to_string()));
        }
        let names = |job: &Job| BTreeSet::from_iter(job.spec().named_volumes().map(str::to_owned));
        let now = names(job);
        let then = names(saved);
        if now != then {
            let list =
                |all: &BTreeSet<String>| first_names(all.iter()).unwrap_or("none".to_owned());
            volumes.push(format!(
                "the restore changes the volumes of job {id} from {} to {}",
                list(&now),
                list(&then)
            ));
        }
    }
    let jobs = [sentence("changes jobs", changed.iter()), sentence("adds jobs", returned.iter())];
    jobs.into_iter().flatten().chain(volumes).collect()
}

fn image_warnings(before: &State, after: &State) -> [Option<String>; 2] {
    let mut removed = Vec::new();
    let mut older = Vec::new();
    for (project, images) in before.pushed_images().projects() {
        let saved = after.pushed_images().project(project);
        for (name, known) in images.names.iter().filter(|(_, known)| !known.image.0.is_empty()) {
            match saved.and_then(|saved| saved.names.get(name)) {
                Some(then) if then.image == known.image => {}
                Some(_) => older.push(format!("{name} of {project}")),
                None => removed.push(format!("{name} of {project}")),
            }
        }
    }
    [
        sentence("removes pushed images", removed.iter()),
        sentence("returns the names of images to other builds", older.iter()),
    ]
}

fn topic_warnings(before: &State, after: &State) -> [Option<String>; 7] {
    let old = before.topics();
    let new = after.topics();
    let mut removed = Vec::new();
    let mut rewound = Vec::new();
    for topic in old.all() {
        for one in topic.subscriptions() {
            match new.get(&topic.id).and_then(|topic| topic.subscription(&one.id)) {
                None => removed.push(format!(
                    "{} of {} (backlog {})",
                    one.id,
                    topic.id,
                    topic.backlog_of(one)
                )),
                Some(then) if then.acked < one.acked || then.created_at != one.created_at => {
                    rewound.push(format!("{} of {}", one.id, topic.id));
                }
                Some(_) => {}
            }
        }
    }
    let mut returned = Vec::new();
    for (topic, known) in new.all().filter_map(|topic| Some((topic, old.get(&topic.id)?))) {
        for one in topic.subscriptions().filter(|one| known.subscription(&one.id).is_none()) {
            let backlog = topic.backlog_of(one);
            let stored = topic.count();
            returned.push(format!("{} of {} ({backlog} of {stored} messages)", one.id, topic.id));
        }
    }
    let projects = after.projects().all().map(|project| &project.name);
    let full = projects
        .filter(|name| after.topic_bytes_left(name).0 == 0 && before.topic_bytes_left(name).0 > 0);
    let gone = old.all().map(|topic| &topic.id).filter(|id| new.get(id).is_none());
    let added = new.all().map(|topic| &topic.id).filter(|id| old.get(id).is_none());
    [
        sentence("removes topics", gone),
        sentence("loses messages", old.all().filter_map(|topic| missing_messages(topic, after))),
        sentence("removes subscriptions", removed.iter()),
        sentence("delivers acknowledged messages again to", rewound.iter()),
        sentence(
            "starts subscriptions again, which get only so many of the stored messages",
            returned.iter(),
        ),
        sentence("brings back topics as they were saved; check their grants", added),
        sentence("leaves projects without quota for new messages", full),
    ]
}

/// Fails if the restore would be refused, except for missing keys and older volumes.
pub fn plan(
    before: &State,
    saved: &State,
    options: &RestoreOptions,
    now: Timestamp,
) -> Result<RestorePlan, Rejected> {
    let after = before.after_restore(saved, options, now)?;
    let only = options.project.as_ref().or(saved.only_project());
    let is_covered = |topic: &Topic| only.is_none_or(|only| topic.id.project == *only);
    let left_out = saved.topics().all().filter(|topic| {
        is_covered(topic)
            && after.topics().get(&topic.id).is_none_or(|it| it.created_at != topic.created_at)
    });
    let left_out = sentence(
        "leaves out the snapshot's messages where a newer topic has the name or the subjects",
        left_out.filter_map(|topic| missing_messages(topic, &after)),
    );
    let older = before.older_volumes_in(saved, options).map(|older| older.refusal());
    let all = job_warnings(before, &after).into_iter();
    let all = all.chain(version_warnings(before, &after).into_iter().chain(older).map(Some));
    let all = all.chain(image_warnings(before, &after)).chain(topic_warnings(before, &after));
    let kept = before.topics().all().filter(|topic| is_covered(topic) && !options.replace_topics);
    Ok(RestorePlan {
        warnings: all.flatten().chain(left_out).collect(),
        topics_kept: kept.count() as u64,
        paused: super::restore_pause::status(&after, &|_| true),
    })
}
