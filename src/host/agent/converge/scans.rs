//! Schedules the searches for databases in the directories that services write to, and keeps their
//! results for `writers` and for reports.
//!
//! A database mostly appears soon after a start, so the interval grows with the age of a task.

use std::collections::{BTreeMap, BTreeSet};

use super::event::Action;
use super::machine::AllocReconciler;
use super::task::Op;
use super::writer_wait::WriterConflict;
use super::writers::MountWriter;
use crate::agent::launch_spec::TaskKey;
use crate::agent::runtime::RuntimeError;
use crate::agent::writer_probe::{CopyContents, MountedDirectory};
use crate::model::time::{Millis, Timestamp};
use crate::model::writers::{CopyDirectory, DatabaseKind};

/// The interval of scans while a start depends on them.
const SHORT_INTERVAL: Millis = Millis::from_secs(2);
const LONG_INTERVAL: Millis = Millis::from_secs(60);

/// What is known of a directory.
#[derive(Debug, Default)]
pub(super) struct DirectoryScan {
    is_in_flight: bool,
    finished_at: Option<Timestamp>,
    /// What the last scan that succeeded has found.
    pub(super) database: Option<DatabaseKind>,
    /// Why the last scan has failed.
    pub(super) error: Option<String>,
    /// When the directory was last empty, or may have been.
    pub(super) empty_at: Option<Timestamp>,
}

impl DirectoryScan {
    /// Whether a start that has been due since that time can rely on the result.
    pub(super) fn is_recent_at(&self, due_since: Timestamp) -> bool {
        self.finished_at.is_some_and(|at| due_since < at + SHORT_INTERVAL)
    }

    pub(super) fn shift_clock(&mut self, by: i64) {
        self.finished_at = self.finished_at.map(|at| at.shifted(by));
        self.empty_at = self.empty_at.map(|at| at.shifted(by));
    }
}

fn runtime_of(directory: &CopyDirectory) -> &'static str {
    if directory.volume.is_process { "process" } else { "docker" }
}

impl MountWriter<'_> {
    /// The time between the scan that has ended at `last` and the next; none if it needs none.
    fn scan_interval(&self, last: Timestamp, now: Timestamp) -> Option<Millis> {
        let is_starting = self.task.op == Some(Op::Start) && self.task.state.error_kind.is_none();
        if !self.can_hold() || !(self.task.running() || is_starting) {
            return None;
        }
        if self.alloc.writer.is_on_trial(now) {
            return Some(SHORT_INTERVAL);
        }
        let age = self.task.started_at().map_or(0, |at| last.since(at).0);
        Some(Millis((age / 2).clamp(SHORT_INTERVAL.0, LONG_INTERVAL.0)))
    }
}

impl AllocReconciler {
    /// When each directory has to be scanned next, except for those whose scan is in flight.
    pub(super) fn next_scans(&self, now: Timestamp) -> BTreeMap<CopyDirectory, Timestamp> {
        let last = |directory: &CopyDirectory| self.scans.get(directory)?.finished_at;
        let mut next: BTreeMap<CopyDirectory, Timestamp> = BTreeMap::new();
        let mut add = |directory: &CopyDirectory, interval: Millis| {
            let at = last(directory).map_or(now, |at| at + interval);
            let known = next.entry(directory.clone()).or_insert(at);
            *known = at.min(*known);
        };
        for alloc in self.allocs.values().filter(|alloc| alloc.outcome.is_none()) {
            for writer in alloc.writers() {
                let directory = &writer.mount.directory;
                if let Some(interval) = writer.scan_interval(last(directory).unwrap_or(now), now) {
                    add(directory, interval);
                }
            }
            let Some(wait) = &alloc.writer.wait else { continue };
            match wait.conflict {
                WriterConflict::Earlier | WriterConflict::Stray | WriterConflict::Exclusive => {}
                WriterConflict::Database(_) => add(&wait.directory, LONG_INTERVAL),
                WriterConflict::Unscanned
                | WriterConflict::Unreadable(_)
                | WriterConflict::NewCopy => add(&wait.directory, SHORT_INTERVAL),
            }
        }
        next.retain(|directory, _| {
            self.up.contains(runtime_of(directory))
                && self.scans.get(directory).is_none_or(|scan| !scan.is_in_flight)
        });
        next
    }

    /// Starts the scans that are due.
    pub(super) fn start_scans(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        for (directory, _) in self.next_scans(now).into_iter().filter(|(_, at)| *at <= now) {
            let mounted = self.mounted(&directory);
            self.scans.entry(directory.clone()).or_default().is_in_flight = true;
            actions.push(Action::Scan { runtime: runtime_of(&directory), directory, mounted });
        }
    }

    /// A container that has the directory: one that runs, or else the one that ran last.
    fn mounted(&self, directory: &CopyDirectory) -> Option<MountedDirectory> {
        let all = self.allocs.values().flat_map(|alloc| alloc.writers());
        let with_container = all.filter(|writer| {
            writer.task.handle.is_some() && writer.mount.directory.contains(directory)
        });
        let writer = with_container
            .max_by_key(|writer| (writer.task.running(), writer.task.started_at()))?;
        let below = directory.subpath.strip_prefix(&writer.mount.directory.subpath).ok()?;
        Some(MountedDirectory {
            handle: writer.task.handle.clone()?,
            target: writer.mount.target.into(),
            below: below.to_owned(),
        })
    }

    pub(super) fn on_scanned(
        &mut self,
        now: Timestamp,
        directory: &CopyDirectory,
        result: Result<CopyContents, RuntimeError>,
    ) {
        let waiting = self.allocs.iter().filter(|(_, alloc)| alloc.writer.wait.is_some());
        self.touched.extend(waiting.map(|(id, _)| *id));
        let Some(scan) = self.scans.get_mut(directory) else { return };
        scan.is_in_flight = false;
        scan.finished_at = Some(now);
        scan.error = result.as_ref().err().map(ToString::to_string);
        let database = match result {
            Err(_) => return,
            Ok(CopyContents::Database(kind)) => Some(kind),
            Ok(CopyContents::Files) => None,
            Ok(CopyContents::Empty | CopyContents::Unlisted) => {
                scan.empty_at = Some(now);
                None
            }
        };
        let before = std::mem::replace(&mut scan.database, database);
        if before.is_none() && database.is_some() {
            self.stop_later_writers(directory, now);
        }
        self.report_database(directory, database);
    }

    /// Puts the result of a scan into the reports of the services that mount the directory.
    fn report_database(&mut self, directory: &CopyDirectory, database: Option<DatabaseKind>) {
        let mut changed = Vec::new();
        for (id, alloc) in self.allocs.iter().filter(|(_, alloc)| alloc.outcome.is_none()) {
            for writer in alloc.writers() {
                let position = writer.mount.position;
                if writer.can_hold()
                    && writer.mount.directory == *directory
                    && writer.task.state.databases.get(&position).copied() != database
                {
                    let task = writer.mount.task.name.clone();
                    changed.push((TaskKey { alloc: *id, task }, position));
                }
            }
        }
        for (key, position) in changed {
            self.update_task(&key, |task, _| match database {
                Some(kind) => task.state.databases.insert(position, kind),
                None => task.state.databases.remove(&position),
            });
        }
    }

    /// Drops what is known of the directories that no allocation mounts any more.
    pub(super) fn expire_scans(&mut self) {
        let writers = self.allocs.values().flat_map(|alloc| alloc.writers());
        let mounted: BTreeSet<_> = writers.map(|writer| writer.mount.directory).collect();
        self.scans.retain(|directory, scan| scan.is_in_flight || mounted.contains(directory));
    }
}
