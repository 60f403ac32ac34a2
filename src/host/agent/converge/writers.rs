//! Keeps a task from starting on a copy of a volume that it must not share with its present writer.
//!
//! - No writer starts while a job that was stopped, or the same replica's earlier allocation, may
//!   still write to the copy.
//! - A database, or a copy with `writers: exclusive`, has one holder among the services: the
//!   allocation that writes to it, or else the last one that did, while that is about to restart or
//!   to be replaced. A batch job that runs the command of a service counts as one beside it.
//! - Any other batch job gets a service's database read-only, or as a process waits for its end.
//!
//! The holder follows from the recorded tasks, so a restart of the agent changes nothing. An
//! allocation gets all its copies or none, so that two never wait for each other. `scans` finds the
//! databases, and `sharing` decides about services that run side by side by then. Start at
//! `AllocReconciler::update_wait`.

use super::alloc::Alloc;
use super::machine::AllocReconciler;
use super::task::{Op, Task};
use super::writer_wait::{WriterConflict, WriterWait};
use crate::agent::volumes::writer_probe::CopyContents;
use crate::model::jobs::allocation::Grant;
use crate::model::jobs::job::JobKind;
use crate::model::name::AllocId;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::writers::{WriteMount, WriterPolicy};

/// How long the first service on an empty copy has it alone, since it may be creating a database.
const CREATION_TIME: Millis = Millis::from_secs(10);
/// How long an ended allocation keeps a copy for its replacement. The agent does not learn that the
/// job is stopped meanwhile.
const REPLACEMENT_TIME: Millis = Millis::from_secs(60);

/// The state of an allocation as a writer, which does not survive a restart of the agent.
#[derive(Debug, Clone, Default)]
pub(super) struct WriterState {
    pub(super) wait: Option<WriterWait>,
    /// Its tasks are being stopped, since a copy that another service writes to has got a database.
    pub(super) is_yielding: bool,
    /// When it was placed, the cluster knew of no earlier start on one of its copies.
    has_new_copy: bool,
}

impl WriterState {
    pub(super) fn new(grant: &Grant) -> Self {
        let has_new_copy =
            grant.volumes.is_empty() || grant.volumes.iter().any(|copy| copy.expected.is_none());
        Self { has_new_copy, ..Self::default() }
    }

    pub(super) fn shift_clock(&mut self, by: i64) {
        if let Some(wait) = &mut self.wait {
            wait.since = wait.since.shifted(by);
            wait.checked_at = wait.checked_at.shifted(by);
        }
    }
}

/// A mount for writing, with its task.
pub(super) struct MountWriter<'a> {
    pub(super) alloc: &'a Alloc,
    pub(super) task: &'a Task,
    pub(super) mount: WriteMount<'a>,
}

impl MountWriter<'_> {
    /// Whether the task runs, is being started or stopped, or is in an unknown state.
    pub(super) fn may_write(&self) -> bool {
        self.alloc.outcome.is_none() && !self.task.is_down() && self.task.op != Some(Op::Remove)
    }

    /// Whether the mount is one of those whose copy can have a holder.
    pub(super) fn can_hold(&self) -> bool {
        self.alloc.assignment.spec.is_long_running() && !self.mount.has_driver
    }

    pub(super) fn is_same_job(&self, other: &MountWriter<'_>) -> bool {
        self.alloc.is_same_job(other.alloc)
    }

    pub(super) fn is_same_replica(&self, other: &MountWriter<'_>) -> bool {
        let own = &self.alloc.assignment;
        self.is_same_job(other)
            && (own.index == other.alloc.assignment.index || own.spec.kind == JobKind::System)
    }

    /// Within a job, the version that starts decides, as it does for the servers.
    pub(super) fn policy_beside(&self, other: &MountWriter<'_>) -> WriterPolicy {
        let own = self.mount.policy;
        if self.is_same_job(other) { own } else { own.max(other.mount.policy) }
    }

    /// Whether the two must not share a database.
    pub(super) fn competes_with(&self, other: &MountWriter<'_>) -> bool {
        let may_share = match self.policy_beside(other) {
            WriterPolicy::One => self.is_paired_with(other),
            WriterPolicy::Many => true,
            WriterPolicy::Exclusive => false,
        };
        let are_servers = (self.can_hold() && other.can_hold())
            || self.is_run_as_batch_by(other)
            || other.is_run_as_batch_by(self);
        are_servers && !may_share
    }

    /// Whether a batch job runs the command of this service, and so is a server too. A dump or a
    /// migration has another command.
    fn is_run_as_batch_by(&self, other: &MountWriter<'_>) -> bool {
        self.can_hold()
            && matches!(other.alloc.assignment.spec.kind, JobKind::Batch { .. })
            && self.mount.task.has_same_command(other.mount.task)
    }

    /// Whether this is a batch job's process, which can't get the database of that service read-only
    /// as a container does.
    fn lacks_read_only_mount(&self, other: &MountWriter<'_>) -> bool {
        let own = &self.alloc.assignment;
        self.mount.directory.volume.is_process
            && self.alloc.is_batch()
            && own.grant.mesos_task.is_none()
            && other.can_hold()
            && self.policy_beside(other) != WriterPolicy::Many
    }

    /// Whether the other task has to end before this one starts, whatever is in the copy.
    fn follows(&self, other: &MountWriter<'_>) -> bool {
        let is_allowed = self.mount.policy == WriterPolicy::Many
            && self.policy_beside(other) == WriterPolicy::Many;
        if is_allowed || !other.may_write() {
            return false;
        }
        let spec = &self.alloc.assignment.spec;
        let is_same_replica = self.is_same_replica(other);
        let may_overlap = spec.asks_for_overlap() || other.alloc.assignment.spec.asks_for_overlap();
        if is_same_replica && !may_overlap {
            // The steps of a run have the same number, and may run at the same time.
            return spec.is_long_running() || !other.alloc.should_run();
        }
        let is_stopped = other.alloc.gone || (other.alloc.stop && !other.alloc.job_continues);
        // A task that has run beside the other one restarts without delay.
        let times = self.task.state.finished_at.zip(other.task.started_at());
        let has_shared = times.is_some_and(|(own_end, other_start)| other_start < own_end);
        is_stopped && !has_shared && (is_same_replica || !self.mount.has_driver)
    }

    /// Whether the task was in its first start at that time, or had only just begun and had passed no
    /// check.
    pub(super) fn is_new(&self, at: Timestamp) -> bool {
        let state = &self.task.state;
        let mut checks = state.liveness.iter().chain(&state.readiness);
        if state.restarts > 0 || checks.any(|check| check.passing && check.since <= at) {
            return false;
        }
        match state.started_at {
            // A start may lie far ahead, after the clock was set back.
            Some(start) => at < start + CREATION_TIME && start < at + CREATION_TIME,
            None => self.task.op == Some(Op::Start),
        }
    }
}

impl Alloc {
    pub(super) fn writers(&self) -> Vec<MountWriter<'_>> {
        let mounts = self.assignment.spec.write_mounts(None).into_iter();
        let writers = mounts.filter_map(|mount| {
            Some(MountWriter { alloc: self, task: self.tasks.get(&mount.task.name)?, mount })
        });
        writers.collect()
    }

    fn is_same_job(&self, other: &Self) -> bool {
        let own = &self.assignment.spec;
        let other = &other.assignment.spec;
        own.project == other.project && own.name == other.name
    }

    /// When it last started a task, unless it has left its copies to another service since. Of the
    /// allocations that don't run, the one with the latest time has had them last.
    fn last_start(&self) -> Option<Timestamp> {
        if self.has_yielded {
            return None;
        }
        self.tasks.values().filter_map(Task::started_at).max()
    }
}

impl AllocReconciler {
    /// Decides whether an allocation has to wait for another writer. `is_held`: it starts no task now
    /// for another reason. It has to be called right before the decisions of its tasks, so that it
    /// sees the starts of all other allocations.
    pub(super) fn update_wait(&mut self, id: AllocId, is_held: bool, now: Timestamp) {
        let Some(alloc) = self.allocs.get(&id) else { return };
        let is_yielding = alloc.writer.is_yielding && !alloc.is_down();
        let is_due = |task: &Task| {
            self.up.contains(task.runtime) && task.is_down() && !task.done && now >= task.next_start
        };
        let starts =
            !is_held && !is_yielding && alloc.should_run() && alloc.tasks.values().any(is_due);
        let wait = if starts { self.find_wait(alloc, now) } else { None };
        let is_admitted = starts && wait.is_none();
        let has_yielded = !is_admitted
            && (alloc.has_yielded || wait.as_ref().is_some_and(|wait| wait.has_running_holder));
        let Some(alloc) = self.allocs.get_mut(&id) else { return };
        if std::mem::replace(&mut alloc.has_yielded, has_yielded) != has_yielded {
            self.dirty.insert(id);
        }
        alloc.writer.is_yielding = is_yielding;
        alloc.writer.wait = wait;
    }

    /// Marks the allocations whose wait is over.
    pub(super) fn release_writers(&mut self, now: Timestamp) {
        let released = self.allocs.iter().filter(|(_, alloc)| {
            alloc.writer.wait.is_some() && self.find_wait(alloc, now).is_none()
        });
        let released: Vec<AllocId> = released.map(|(id, _)| *id).collect();
        self.touched.extend(released);
    }

    fn find_wait(&self, alloc: &Alloc, now: Timestamp) -> Option<WriterWait> {
        let since = alloc.writer.wait.as_ref().map_or(now, |wait| wait.since);
        // A task that writes already is no reason to hold back the others of its allocation.
        let mut writers = alloc.writers();
        writers.retain(|own| !own.may_write() && !own.task.done);
        writers.iter().find_map(|own| self.wait_of(own, since, now))
    }

    fn wait_of(
        &self,
        own: &MountWriter<'_>,
        since: Timestamp,
        now: Timestamp,
    ) -> Option<WriterWait> {
        let mut others = self.sharers(own);
        if let Some(other) = others.iter().find(|other| own.follows(other)) {
            return Some(WriterWait::new(own, other, WriterConflict::Earlier, since, now));
        }
        // The volumes of a stray task are unknown, but an allocation that has run had them already.
        if own.mount.policy != WriterPolicy::Many
            && own.task.started_at().is_none()
            && let Some(stray) = self.running_stray(own.task.runtime)
        {
            return Some(WriterWait::for_stray(own, stray, since, now));
        }
        let has_ended = |other: &MountWriter<'_>| {
            other.can_hold() && other.alloc.outcome.is_some() && other.task.started_at().is_some()
        };
        // An earlier service has left the directory empty, so its replacement will too.
        let stays_empty = !own.alloc.writer.has_new_copy && others.iter().any(has_ended);
        others.retain(|other| {
            (own.competes_with(other) || own.lacks_read_only_mount(other))
                && self.holds(other, own.alloc, now)
        });
        others.iter().find_map(|other| {
            let directory = own.mount.directory.shared_with(&other.mount.directory)?;
            let competes = own.competes_with(other);
            let conflict = match self.scan_since(directory, since) {
                _ if competes && own.policy_beside(other) == WriterPolicy::Exclusive => {
                    WriterConflict::Exclusive
                }
                None => WriterConflict::Unscanned,
                Some(scan) => {
                    let are_new = competes && others.iter().all(|one| one.is_new(scan.began_at));
                    match &scan.result {
                        Ok(CopyContents::Database(kind)) => WriterConflict::Database(*kind),
                        Ok(CopyContents::Empty) if are_new && !stays_empty => {
                            WriterConflict::NewCopy
                        }
                        Ok(CopyContents::Unlisted)
                            if are_new && other.alloc.writer.has_new_copy =>
                        {
                            WriterConflict::NewCopy
                        }
                        Ok(_) => return None,
                        // The agent may need a container that does not exist yet.
                        Err(_) if are_new => WriterConflict::NewCopy,
                        Err(error) => WriterConflict::Unreadable(error.to_string()),
                    }
                }
            };
            Some(WriterWait::new(own, other, conflict, since, now))
        })
    }

    /// The mounts of other allocations that have files in common with this one.
    pub(super) fn sharers(&self, own: &MountWriter<'_>) -> Vec<MountWriter<'_>> {
        let others = self.allocs.iter().filter(|(id, _)| **id != own.alloc.assignment.id);
        let mut writers: Vec<_> = others.flat_map(|(_, alloc)| alloc.writers()).collect();
        writers.retain(|other| own.mount.directory.shared_with(&other.mount.directory).is_some());
        writers
    }

    /// Whether another writer has its copy, or goes before an allocation that wants it.
    fn holds(&self, other: &MountWriter<'_>, waiting: &Alloc, now: Timestamp) -> bool {
        if other.may_write() {
            return true;
        }
        let holder = other.alloc;
        let restarts = (holder.should_run() || holder.only_cut_off()) && !other.task.done;
        holder.last_start() > waiting.last_start()
            && (restarts || (!holder.is_same_job(waiting) && self.awaits_replacement(holder, now)))
    }

    /// Whether an allocation was stopped for an update, or has failed, and its job has started no
    /// other since. Without a server, no replacement can come, and so the time does not count.
    fn awaits_replacement(&self, alloc: &Alloc, now: Timestamp) -> bool {
        let is_replaced = if alloc.stop { alloc.job_continues } else { alloc.failing.is_some() };
        let is_recent = alloc.outcome.is_none()
            || alloc.unheard_since.is_some()
            || now < alloc.ended_at + REPLACEMENT_TIME;
        let is_successor =
            |other: &Alloc| other.is_same_job(alloc) && other.last_start() > alloc.last_start();
        is_replaced && is_recent && !alloc.gone && !self.allocs.values().any(is_successor)
    }
}
