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
use crate::agent::tasks::launch_spec::TaskKey;
use crate::agent::tasks::runtime::RuntimeError;
use crate::agent::volumes::writer_probe::{CopyContents, MountedDirectory};
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::writers::{CopyDirectory, DatabaseKind};

/// The interval of scans while a start depends on them.
const SHORT_INTERVAL: Millis = Millis::from_secs(2);
const LONG_INTERVAL: Millis = Millis::from_secs(60);

/// A scan that has finished.
#[derive(Debug)]
pub(super) struct FinishedScan {
    pub(super) began_at: Timestamp,
    finished_at: Timestamp,
    pub(super) result: Result<CopyContents, RuntimeError>,
}

/// What is known of a directory.
#[derive(Debug, Default)]
pub(super) struct DirectoryScan {
    /// When the scan in flight began.
    in_flight_since: Option<Timestamp>,
    last: Option<FinishedScan>,
    /// Whether the last scan that succeeded has found a database.
    has_database: bool,
}

impl DirectoryScan {
    pub(super) fn shift_clock(&mut self, by: i64) {
        self.in_flight_since = self.in_flight_since.map(|at| at.shifted(by));
        if let Some(last) = &mut self.last {
            last.began_at = last.began_at.shifted(by);
            last.finished_at = last.finished_at.shifted(by);
        }
    }
}

fn runtime_of(directory: &CopyDirectory) -> &'static str {
    if directory.volume.is_process { "process" } else { "docker" }
}

impl MountWriter<'_> {
    /// The time between the scan that has ended at `last` and the next; none if it needs none.
    fn scan_interval(&self, last: Timestamp) -> Option<Millis> {
        let is_starting = self.task.op == Some(Op::Start) && self.task.state.error_kind.is_none();
        if !self.can_hold() || !(self.task.running() || is_starting) {
            return None;
        }
        let age = self.task.started_at().map_or(0, |at| last.since(at).0);
        Some(Millis((age / 2).clamp(SHORT_INTERVAL.0, LONG_INTERVAL.0)))
    }
}

impl AllocReconciler {
    /// The last scan of a directory, unless it began before that time and so may have missed a database.
    pub(super) fn scan_since(
        &self,
        directory: &CopyDirectory,
        since: Timestamp,
    ) -> Option<&FinishedScan> {
        self.scans.get(directory)?.last.as_ref().filter(|last| last.began_at >= since)
    }

    /// When each directory has to be scanned next, except for those whose scan is in flight.
    pub(super) fn next_scans(&self, now: Timestamp) -> BTreeMap<CopyDirectory, Timestamp> {
        let last = |directory: &CopyDirectory| {
            self.scans.get(directory)?.last.as_ref().map(|scan| scan.finished_at)
        };
        let mut next: BTreeMap<CopyDirectory, Timestamp> = BTreeMap::new();
        let mut add = |directory: &CopyDirectory, interval: Millis| {
            let at = last(directory).map_or(now, |at| at + interval);
            let known = next.entry(directory.clone()).or_insert(at);
            *known = at.min(*known);
        };
        for alloc in self.allocs.values().filter(|alloc| alloc.outcome.is_none()) {
            for writer in alloc.writers() {
                let directory = &writer.mount.directory;
                if let Some(interval) = writer.scan_interval(last(directory).unwrap_or(now)) {
                    add(directory, interval);
                }
            }
            let Some(wait) = &alloc.writer.wait else { continue };
            match wait.conflict {
                WriterConflict::Earlier | WriterConflict::Stray | WriterConflict::Exclusive => {}
                WriterConflict::Database(_) => add(&wait.directory, LONG_INTERVAL),
                WriterConflict::Unscanned => add(&wait.directory, Millis(0)),
                WriterConflict::Unreadable(_) | WriterConflict::NewCopy => {
                    add(&wait.directory, SHORT_INTERVAL)
                }
            }
        }
        next.retain(|directory, _| {
            self.up.contains(runtime_of(directory))
                && self.scans.get(directory).is_none_or(|scan| scan.in_flight_since.is_none())
        });
        next
    }

    /// Starts the scans that are due.
    pub(super) fn start_scans(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        for (directory, _) in self.next_scans(now).into_iter().filter(|(_, at)| *at <= now) {
            let mounted = self.mounted(&directory);
            self.scans.entry(directory.clone()).or_default().in_flight_since = Some(now);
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
        let Some(began_at) = scan.in_flight_since.take() else { return };
        let contents = result.as_ref().ok().copied();
        scan.last = Some(FinishedScan { began_at, finished_at: now, result });
        let database = match contents {
            None => return,
            Some(CopyContents::Database(kind)) => Some(kind),
            Some(_) => None,
        };
        let had_database = std::mem::replace(&mut scan.has_database, database.is_some());
        if !had_database && database.is_some() {
            self.on_database_found(directory, now);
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
        self.scans.retain(|directory, scan| {
            scan.in_flight_since.is_some() || mounted.contains(directory)
        });
    }
}
