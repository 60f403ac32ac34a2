//! Why an allocation waits for another writer of its volume, and how its report words that.

use super::writers::MountWriter;
use crate::agent::tasks::launch_spec::TaskKey;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::writers::{CopyDirectory, DatabaseKind};

/// Interval at which a wait is decided again, since some end without an event.
const RECHECK_INTERVAL: Millis = Millis::from_secs(1);
/// A wait for a scan is reported only after this time, since most take milliseconds.
const SCAN_REPORT_DELAY: Millis = Millis::from_secs(5);

/// Why two tasks don't share a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WriterConflict {
    /// The other task has to end first, whatever is in the directory.
    Earlier,
    /// The other task belongs to no known allocation, and is being stopped.
    Stray,
    /// A mount has `writers: exclusive`.
    Exclusive,
    Database(DatabaseKind),
    /// No recent scan shows whether the directory has a database.
    Unscanned,
    /// The last scan has failed, with the reason.
    Unreadable(String),
    /// The directory was empty, and the other task may be creating a database.
    NewCopy,
}

/// The wait of an allocation for another writer.
#[derive(Debug, Clone)]
pub(super) struct WriterWait {
    pub(super) conflict: WriterConflict,
    /// The directory that both would write to.
    pub(super) directory: CopyDirectory,
    /// The message of its report; none as long as the wait is not worth one.
    pub(super) message: Option<String>,
    /// Another service runs on a copy that has one holder, and so goes first from now on.
    pub(super) has_running_holder: bool,
    pub(super) since: Timestamp,
    pub(super) checked_at: Timestamp,
}

impl WriterWait {
    pub(super) fn new(
        own: &MountWriter<'_>,
        other: &MountWriter<'_>,
        conflict: WriterConflict,
        since: Timestamp,
        now: Timestamp,
    ) -> Self {
        let directory = &own.mount.directory;
        let is_reported = conflict != WriterConflict::Unscanned || now >= since + SCAN_REPORT_DELAY;
        let has_one_holder =
            matches!(conflict, WriterConflict::Exclusive | WriterConflict::Database(_));
        Self {
            directory: directory.shared_with(&other.mount.directory).unwrap_or(directory).clone(),
            message: is_reported.then(|| message(own, other, &conflict)),
            has_running_holder: has_one_holder && other.task.running() && other.alloc.should_run(),
            conflict,
            since,
            checked_at: now,
        }
    }

    pub(super) fn for_stray(
        own: &MountWriter<'_>,
        stray: &TaskKey,
        since: Timestamp,
        now: Timestamp,
    ) -> Self {
        let directory = own.mount.directory.clone();
        let message = format!(
            "waiting for {} to end, which the cluster no longer knows, and which may write to volume {}",
            stray.alloc, directory.volume.name
        );
        Self {
            conflict: WriterConflict::Stray,
            directory,
            message: Some(message),
            has_running_holder: false,
            since,
            checked_at: now,
        }
    }

    pub(super) fn recheck_at(&self) -> Timestamp {
        self.checked_at + RECHECK_INTERVAL
    }
}

/// The other writer, for a reader that may not see the names in another project.
fn holder_in_words(own: &MountWriter<'_>, other: &MountWriter<'_>) -> String {
    let holder = &other.alloc.assignment;
    if holder.spec.project == own.alloc.assignment.spec.project {
        format!("{}.{} ({})", holder.spec.name, holder.index, holder.id)
    } else {
        format!("a job of project {}", holder.spec.project)
    }
}

fn message(own: &MountWriter<'_>, other: &MountWriter<'_>, conflict: &WriterConflict) -> String {
    let volume = &own.mount.directory.volume.name;
    let holder = holder_in_words(own, other);
    let ends = || format!("waiting for {holder} to end, which still writes to volume {volume}");
    let held = |what: &str, allow: &str| {
        if other.alloc.should_run() {
            let remedy = remedy(own, other);
            format!("volume {volume} has {what}, and {holder} is its writer; {remedy}; or {allow}")
        } else if other.may_write() {
            ends()
        } else {
            format!("volume {volume} has {what}, and is kept for the replacement of {holder}")
        }
    };
    let allow = if own.is_same_job(other) {
        "set writers: many if sharing is safe"
    } else {
        "set writers: many in either job if sharing is safe"
    };
    match conflict {
        WriterConflict::Earlier | WriterConflict::Stray => ends(),
        WriterConflict::Exclusive => held("writers: exclusive", "remove that key"),
        WriterConflict::Database(kind) => held(kind.in_words(), allow),
        WriterConflict::Unscanned => {
            format!("searching volume {volume} for a database, since {holder} writes to it")
        }
        WriterConflict::Unreadable(error) => format!(
            "volume {volume} may have a database of {holder}, and can't be searched ({error}); {allow}"
        ),
        WriterConflict::NewCopy => {
            format!(
                "waiting a few seconds, since {holder} may be creating a database in volume {volume}"
            )
        }
    }
}

fn remedy(own: &MountWriter<'_>, other: &MountWriter<'_>) -> String {
    let holder = &other.alloc.assignment.spec;
    let is_process = own.mount.directory.volume.is_process;
    let read_only = if is_process { "" } else { "; or mount the volume read-only" };
    if own.is_same_replica(other) {
        "update it with strategy: rolling and order: stop-first".to_owned()
    } else if own.is_same_job(other) {
        "give each replica its own copy with per_replica: true".to_owned()
    } else if holder.project == own.alloc.assignment.spec.project {
        format!("stop it first: orch stop {}{read_only}", holder.id())
    } else {
        format!("use another volume{read_only}")
    }
}
