//! Keeps the writer of a database ahead of the replicas that wait for it.
//!
//! An agent only knows the writers of its own copies. On another node, the replica that starts first
//! would get the database, so one that has been waiting is placed there after the writer's start.

use std::sync::Arc;

use super::binding::{Replica, VolumeWait, job_in_words};
use super::table::CopyId;
use crate::model::allocation::{AllocStatus, Allocation, ReportKind};
use crate::model::job::JobKind;
use crate::model::name::JobId;
use crate::model::volume::VolumeId;
use crate::state::format::Rule;
use crate::state::{ApplyContext, Job, State, cost};

fn is_waiting(alloc: &Allocation) -> bool {
    alloc.message.report_kind() == Some(ReportKind::WaitingForJob)
}

impl State {
    fn active_service(&self, id: &JobId) -> Option<&Job> {
        let job = &**self.job(id)?;
        (job.active() && matches!(job.spec().kind, JobKind::Service { .. })).then_some(job)
    }

    /// The replica that this one waits for, if that should still run. It never waits itself, so that
    /// the waits form no cycle.
    pub(super) fn awaited_writer(&self, id: &JobId, index: u32) -> Option<&(JobId, u32)> {
        let awaited = self.job(id)?.awaited_writers.get(&index)?;
        let (writer, slot) = awaited;
        let job = self.active_service(writer)?;
        (*slot < job.replicas() && !job.awaited_writers.contains_key(slot)).then_some(awaited)
    }

    /// Why a replica is not placed on one of its copies before the writer that it has waited for.
    pub(super) fn writer_wait(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        copy: &CopyId,
    ) -> Option<VolumeWait> {
        let (writer, slot) = self.awaited_writer(replica.job, replica.slot)?;
        let spec = self.job(writer)?.spec();
        let user = self.volumes.get(id)?.users.get(writer)?;
        let competes = [replica.spec, &**spec].into_iter().all(|one| {
            let uses = self.volume_uses(one);
            uses.iter().any(|mount| mount.id == *id && mount.writes && !mount.has_many_writers)
        });
        if !competes || user.replicas.get(slot) != Some(copy) {
            return None;
        }
        // The agent keeps the order once the writer has started, or both are placed.
        let is_decided = self.holders(id, copy).filter(|alloc| alloc.is_active()).any(|alloc| {
            (alloc.job == *writer && alloc.index == *slot && alloc.began_at.is_some())
                || (alloc.job == *replica.job && alloc.index == replica.slot)
        });
        let needs_waiter = spec.needs().any(|other| other == replica.job);
        let newest = self.newest_of(writer).find(|alloc| alloc.index == *slot);
        let has_given_up = newest.is_some_and(|alloc| alloc.gave_up);
        let member = (writer.clone(), *slot);
        let last_move = self.volumes.moves().rfind(|one| one.members.replicas.contains(&member));
        let is_late = last_move.is_some_and(|one| {
            !one.is_active() && *one.data_node() == copy.node && one.unready.contains(writer)
        });
        if is_decided || needs_waiter || has_given_up || is_late {
            return None;
        }
        let job = job_in_words(writer, &replica.job.project);
        Some(VolumeWait::WriterFirst { volume: id.copy_name(copy.number), job })
    }

    /// Whether a service allows no other writer on a volume.
    fn has_database_in(&self, id: &JobId, volume: &VolumeId) -> bool {
        let Some(job) = self.active_service(id) else { return false };
        let named = job.spec().write_mounts(self.isolated_as(id).map(|_| &id.project));
        let plain = job.spec().write_mounts(None);
        let mut mounts = named.iter().zip(&plain);
        mounts.any(|(named, plain)| named.directory.volume == *volume && job.has_one_writer(plain))
    }

    /// The replica of a service that keeps a waiting allocation from its copies.
    fn writer_before(&self, alloc: &Allocation) -> Option<(JobId, u32)> {
        let mut others = Vec::new();
        for grant in alloc.grant.volumes.iter().filter(|grant| grant.writes) {
            let copy = CopyId { node: alloc.node.clone(), number: grant.number };
            for other in self.holders(&grant.id, &copy) {
                let has_database = self.has_database_in(&other.job, &grant.id);
                // Without a database, the allocation only waits for a dependency or for an end.
                if (has_database || self.has_database_in(&alloc.job, &grant.id))
                    && other.grant_of(&grant.id).is_some_and(|own| own.writes)
                    && other.is_active()
                    && !is_waiting(other)
                    && (other.job != alloc.job || other.index != alloc.index)
                    && self.active_service(&other.job).is_some()
                {
                    others.push(((other.began_at.is_some(), has_database), other));
                }
            }
        }
        let writer = others.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, other)| other)?;
        Some((writer.job.clone(), writer.index))
    }
}

impl ApplyContext<'_> {
    /// Records the writer that an allocation waits for, until its replica tries to start a task.
    pub(crate) fn record_awaited_writer(&mut self, before: &Allocation, alloc: &Allocation) {
        if alloc.grant.volumes.is_empty() || !self.state.has(Rule::SingleWriters) {
            return;
        }
        let Some(known) = self.state.active_service(&alloc.job) else { return };
        let has_tried = alloc.status == AllocStatus::Running
            || alloc.started_at() > before.started_at()
            || alloc.tasks.values().any(|task| task.error_kind == Some(ReportKind::NotStarted));
        let writer = if is_waiting(alloc) {
            let allocs = self.state.allocs_on(&alloc.node).count();
            self.work.add_each(allocs * alloc.grant.volumes.len(), cost::LOOKUP);
            let Some(writer) = self.state.writer_before(alloc) else { return };
            Some(writer)
        } else if has_tried {
            None
        } else {
            return;
        };
        if known.awaited_writers.get(&alloc.index) == writer.as_ref() {
            return;
        }
        let mut job = known.clone();
        match writer {
            Some(writer) => job.awaited_writers.insert(alloc.index, writer),
            None => job.awaited_writers.remove(&alloc.index),
        };
        self.work.add(cost::JOB);
        self.state.put_job(alloc.job.clone(), Arc::new(job));
    }
}
