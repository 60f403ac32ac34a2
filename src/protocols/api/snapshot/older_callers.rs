//! Keeps a save or a restore from silently doing something else than an older caller expects.
//!
//! Up to release 0.3.0, a restore replaces topics. That release's command line is refused where this
//! matters. A script for its REST API sends the same request as one for a later release, so it only
//! gets a warning in the response.

use crate::control::Problem;
use crate::http::older_program::OlderProgram;
use crate::model::name::ProjectName;
use crate::state::format::Rule;
use crate::state::topics::{Subscription, Topic};
use crate::state::{RestoreOptions, State};

/// The number of topics that a message names.
const TOPICS_SHOWN: usize = 10;

/// Refuses a program that would delete the snapshot as unreadable, since the download would still
/// count as a backup. Later ones keep a whole file, so their backups have to continue.
pub(super) fn check_save(program: Option<OlderProgram>, state: &State) -> Result<(), Problem> {
    let format = state.format();
    let Some(program) = program.filter(|program| program.format() < format) else { return Ok(()) };
    if program == OlderProgram::UpTo020 {
        return Err(Problem::conflict(format!(
            "{program} can't save a snapshot of format {format}; install the servers' release on \
             this host"
        )));
    }
    tracing::warn!(
        %program,
        format,
        "a snapshot is saved by a program that can verify only its checksum, and can't inspect it; \
         install the servers' release on that host"
    );
    Ok(())
}

/// Checks a restore that keeps the topics of `now`, and returns the warnings for its response.
pub(super) fn check_kept_topics(
    program: Option<OlderProgram>,
    now: &State,
    saved: &State,
    options: &RestoreOptions,
) -> Result<Vec<String>, Problem> {
    let only = options.project.as_ref().or(saved.only_project());
    let changed = now.topics().all().filter(|topic| {
        only.is_none_or(|only| topic.id.project == *only)
            && saved.topics().get(&topic.id).is_none_or(|then| !is_unchanged(topic, then, only))
    });
    let mut names: Vec<String> = changed.map(|topic| topic.id.to_string()).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let more = names.split_off(names.len().min(TOPICS_SHOWN)).len();
    if more > 0 {
        names.push(format!("and {more} more"));
    }
    let names = names.join(", ");
    match program {
        Some(program) if !Rule::RestoresKeepTopics.applies_at(program.format()) => {
            Err(Problem::conflict(format!(
                "topics have changed since the snapshot ({names}), and {program} can't choose \
                 whether to replace them; nothing was restored; use orch of the servers' release, \
                 which keeps them unless you add --replace-topics"
            )))
        }
        _ => Ok(vec![format!(
            "topics have changed since the snapshot, and were not restored ({names}); to return \
             them to it, repeat the restore with ?replace_topics=true"
        )]),
    }
}

/// Whether a topic has the settings, messages and subscriptions that were saved. The restore of
/// `only` one project does not cover the subscriptions of others.
fn is_unchanged(now: &Topic, saved: &Topic, only: Option<&ProjectName>) -> bool {
    let messages =
        |topic: &Topic| Vec::from_iter(topic.messages_from(0).map(|one| (one.seq, one.at)));
    let subscriptions = |topic: &Topic| {
        let is_covered = |one: &&Subscription| only.is_none_or(|only| one.id.project == *only);
        Vec::from_iter(topic.subscriptions().filter(is_covered).map(|one| {
            let progress = [one.delivered, one.acked, one.dead(), topic.backlog_of(one)];
            (one.id.clone(), one.spec.clone(), progress)
        }))
    };
    now.spec == saved.spec
        && now.last_seq == saved.last_seq
        && subscriptions(now) == subscriptions(saved)
        && messages(now) == messages(saved)
}
