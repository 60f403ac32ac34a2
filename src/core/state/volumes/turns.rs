//! Keeps a database with its writer when the writer gets another copy.
//!
//! An agent only knows the writers of its own copies, so on another node the replica that starts first
//! would get the database. The record of a volume therefore has the holders of each copy: the replicas
//! of services that wrote to it last. Any other writer is placed only after they have started again,
//! and holders that ran side by side may do so on the next copy too.

use std::collections::BTreeMap;

use super::binding::{Replica, VolumeWait, job_in_words};
use super::table::{CopyId, WriterTurn};
use crate::model::jobs::allocation::{
    AllocStatus, Allocation, Desired, ReportKind, StopReason, TaskPhase,
};
use crate::model::jobs::job::{JobKind, JobSpec};
use crate::model::name::JobId;
use crate::model::runs::workflow::StepAction;
use crate::model::volumes::volume::{VolumeId, VolumeUse};
use crate::model::volumes::writers::{WriteMount, WriterPolicy};
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

/// A holder of a copy with which another replica must not share a database.
struct CopyHolder<'s> {
    job: &'s JobId,
    slot: u32,
    /// The copy that it has now.
    copy: &'s CopyId,
    turn: &'s WriterTurn,
    /// The copy is known to have a database, or one of the two has `writers: exclusive`.
    is_sole: bool,
}

impl CopyHolder<'_> {
    fn is_replica_of(&self, alloc: &Allocation) -> bool {
        alloc.job == *self.job && alloc.index == self.slot
    }
}

fn is_moved(alloc: &Allocation) -> bool {
    alloc.desired == Desired::Stop(StopReason::Moved)
}

/// Whether an allocation runs a task, and its replica is meant to go on.
fn is_writing(alloc: &Allocation) -> bool {
    let runs = alloc.status == AllocStatus::Running
        || alloc.tasks.values().any(|task| task.phase == TaskPhase::Running);
    runs && (alloc.is_active() || is_moved(alloc))
}

impl State {
    /// The job of a replica of a service, if that replica should run.
    fn active_service(&self, id: &JobId, slot: u32) -> Option<&Job> {
        let job = &**self.job(id)?;
        let is_service = matches!(job.spec().kind, JobKind::Service { .. });
        (is_service && job.active() && slot < job.replicas()).then_some(job)
    }

    /// The mounts of a job for writing, with the names that the records have.
    pub(crate) fn recorded_write_mounts<'j>(&self, spec: &'j JobSpec) -> Vec<WriteMount<'j>> {
        spec.write_mounts(self.isolated_as(&spec.id()).map(|_| &spec.project))
    }

    /// Whether a job allows no other writer on a volume.
    fn has_database_in(&self, id: &JobId, volume: &VolumeId) -> bool {
        let Some(job) = self.job(id) else { return false };
        let named = self.recorded_write_mounts(job.spec());
        let plain = job.spec().write_mounts(None);
        let mut mounts = named.iter().zip(&plain);
        mounts.any(|(named, plain)| named.directory.volume == *volume && job.has_one_writer(plain))
    }

    /// The policy between a job and a service on a volume; none if they may share even a database.
    fn policy_between(
        &self,
        spec: &JobSpec,
        service: &JobSpec,
        id: &VolumeId,
    ) -> Option<WriterPolicy> {
        let others = self.recorded_write_mounts(service);
        let mut strictest: Option<WriterPolicy> = None;
        for own in self.recorded_write_mounts(spec) {
            for other in others.iter().filter(|other| other.directory.volume == *id) {
                let policy = own.policy.max(other.policy);
                if policy != WriterPolicy::Many
                    && own.directory.shared_with(&other.directory).is_some()
                    && (spec.is_long_running() || own.task.has_same_command(other.task))
                {
                    strictest = strictest.max(Some(policy));
                }
            }
        }
        strictest
    }

    fn turn_of(&self, job: &JobId, slot: u32, id: &VolumeId) -> Option<&WriterTurn> {
        let user = self.volumes.get(id)?.users.get(job)?;
        if user.replicas.contains_key(&slot) { user.turns.get(&slot) } else { None }
    }

    /// The other holders of a copy that compete with a replica; those of all copies without `copy`.
    fn competing_holders(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        copy: Option<&CopyId>,
    ) -> Vec<CopyHolder<'_>> {
        let mut holders = Vec::new();
        let Some(volume) = self.volumes.get(id) else { return holders };
        for (job, user) in volume.users.iter().filter(|(_, user)| !user.turns.is_empty()) {
            let policy = match self.job(job) {
                Some(known) => self.policy_between(replica.spec, known.spec(), id),
                None => Some(WriterPolicy::One),
            };
            let Some(policy) = policy else { continue };
            for (slot, turn) in &user.turns {
                let Some(held) = user.replicas.get(slot) else { continue };
                let is_own = job == replica.job && *slot == replica.slot;
                if !is_own && copy.is_none_or(|copy| copy == held) {
                    let is_sole = turn.has_database || policy == WriterPolicy::Exclusive;
                    holders.push(CopyHolder { job, slot: *slot, copy: held, turn, is_sole });
                }
            }
        }
        holders
    }

    /// The holders that should run, and go before a replica that is none itself.
    fn holders_before(
        &self,
        replica: Replica<'_>,
        mount: &VolumeUse,
        copy: Option<&CopyId>,
    ) -> Vec<CopyHolder<'_>> {
        if self.turn_of(replica.job, replica.slot, &mount.id).is_some()
            || !self.is_binding(replica, mount)
        {
            return Vec::new();
        }
        let mut holders = self.competing_holders(replica, &mount.id, copy);
        holders.retain(|holder| {
            self.active_service(holder.job, holder.slot).is_some()
                && !(mount.is_per_replica && holder.job == replica.job)
        });
        holders
    }

    /// The holders of the databases in all volumes of a replica that go before it.
    fn sole_holders_before(&self, job: &JobId, slot: u32) -> Vec<CopyHolder<'_>> {
        let mut holders = Vec::new();
        let Some(known) = self.job(job) else { return holders };
        let replica = Replica { job, spec: known.spec(), slot };
        for mount in self.volume_uses(replica.spec) {
            let user = self.volumes.get(&mount.id).and_then(|volume| volume.users.get(job));
            let copy = user.and_then(|user| user.replicas.get(&slot));
            holders.extend(self.holders_before(replica, &mount, copy));
        }
        holders.retain(|holder| holder.is_sole);
        holders
    }

    /// The member of its last move that keeps a replica from a database. A job that this move has
    /// counted on has none, so that the move fails if that job has lost its database on the way.
    pub(super) fn awaited_writer(&self, id: &JobId, index: u32) -> Option<&(JobId, u32)> {
        let holders = self.sole_holders_before(id, index);
        let member = (id.clone(), index);
        let one = self.volumes.moves().rfind(|one| one.members.replicas.contains(&member))?;
        let mut holders =
            holders.iter().filter(|holder| holder.job == id || !one.unready.contains(id));
        holders.find_map(|holder| one.members.replicas.get(&(holder.job.clone(), holder.slot)))
    }

    /// Whether a job writes to a volume that has holders, whose start may let it be placed.
    pub fn may_await_writer(&self, spec: &JobSpec) -> bool {
        let uses = self.volume_uses(spec);
        let written = uses.iter().filter(|mount| mount.writes);
        let mut volumes = written.filter_map(|mount| self.volumes.get(&mount.id));
        volumes.any(|volume| volume.users.values().any(|user| !user.turns.is_empty()))
    }

    /// Why a replica is not placed before a holder has started. `bound` are its own copies.
    pub(super) fn writer_wait(
        &self,
        replica: Replica<'_>,
        bound: &[(VolumeId, &CopyId)],
    ) -> Option<VolumeWait> {
        self.volume_uses(replica.spec).iter().find_map(|mount| {
            let copy = bound.iter().find(|(id, _)| *id == mount.id).map(|(_, copy)| *copy);
            let holders = self.holders_before(replica, mount, copy);
            let holder = holders
                .iter()
                .find(|one| self.waits_for(replica, &mount.id, one, copy.is_some()))?;
            Some(VolumeWait::WriterFirst {
                volume: mount.id.copy_name(holder.copy.number),
                job: job_in_words(holder.job, &replica.job.project),
            })
        })
    }

    /// Whether a replica is a step whose script will replace the command of its task.
    fn runs_script(&self, replica: Replica<'_>) -> bool {
        let Some(job) = self.job(replica.job) else { return false };
        let mut steps = job.spec().workflow.iter().flat_map(|workflow| &workflow.steps);
        steps.any(|step| match &step.action {
            StepAction::Task(task) => task.run.is_some() && *task.spec == *replica.spec,
            _ => false,
        })
    }

    /// Without `is_bound`, the replica may get the holder's copy or another.
    fn waits_for(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        holder: &CopyHolder<'_>,
        is_bound: bool,
    ) -> bool {
        let node = &holder.copy.node;
        let member = (holder.job.clone(), holder.slot);
        let mut moves = self.volumes.stopping.iter().filter_map(|id| self.volumes.get_move(*id));
        let is_moving = moves.any(|one| one.members.replicas.contains(&member));
        // The copy may have a database that its old agent has not reported.
        let may_be_sole = holder.is_sole || (is_moving && replica.spec.is_long_running());
        let may_get_copy = || {
            self.volumes.get(id).is_some_and(|volume| self.is_at_hand(volume, holder.copy))
                && !self.excludes_node(replica.spec, node)
                && (is_moving || holder.job != replica.job)
        };
        if !may_be_sole || !(is_bound || may_get_copy()) || self.runs_script(replica) {
            return false;
        }
        // The agent keeps the order once the holder has started, or both are placed.
        let mut placed = self.holders(id, holder.copy).filter(|alloc| alloc.is_active());
        let is_decided = placed.any(|alloc| {
            (holder.is_replica_of(alloc) && alloc.began_at.is_some())
                || (alloc.job == *replica.job && alloc.index == replica.slot)
        });
        if is_decided {
            return false;
        }
        let newest = self.newest_of(holder.job).find(|alloc| alloc.index == holder.slot);
        let has_given_up = newest
            .is_some_and(|alloc| alloc.gave_up && alloc.node == *node && alloc.began_at.is_some());
        // The waits must form no cycle.
        let needs_waiter = self
            .job(holder.job)
            .is_some_and(|job| job.spec().needs().any(|other| other == replica.job));
        !has_given_up
            && !needs_waiter
            && self.sole_holders_before(holder.job, holder.slot).is_empty()
    }

    /// The other services beside which a replica has run on the copy that it had before this one.
    pub(super) fn former_sharers(
        &self,
        replica: Replica<'_>,
        id: &VolumeId,
        copy: &CopyId,
    ) -> Vec<JobId> {
        let own = self.turn_of(replica.job, replica.slot, id);
        let Some(own) = own.filter(|own| own.copy != *copy) else { return Vec::new() };
        let mut holders = self.competing_holders(replica, id, Some(copy));
        holders.retain(|holder| {
            holder.job != replica.job
                && holder.turn.copy == own.copy
                && self.active_service(holder.job, holder.slot).is_some()
        });
        holders.dedup_by(|one, other| one.job == other.job);
        holders.iter().map(|holder| holder.job.clone()).collect()
    }

    /// The turns on a copy that a report shows; none for a replica that has lost its turn.
    fn reported_turns(
        &self,
        before: &Allocation,
        alloc: &Allocation,
        spec: &JobSpec,
        id: &VolumeId,
        copy: &CopyId,
    ) -> BTreeMap<(JobId, u32), Option<WriterTurn>> {
        let replica = Replica::new(&alloc.job, spec, alloc.index);
        let own_key = (alloc.job.clone(), alloc.index);
        let own = self.turn_of(&alloc.job, alloc.index, id);
        let turn = |job: &JobId| {
            Some(WriterTurn { copy: copy.clone(), has_database: self.has_database_in(job, id) })
        };
        let writers = Vec::from_iter(self.holders(id, copy).filter(|other| {
            other.id != alloc.id
                && is_writing(other)
                && other.grant_of(id).is_some_and(|grant| grant.writes)
                && self.active_service(&other.job, other.index).is_some()
        }));
        let is_waiting = alloc.message.report_kind() == Some(ReportKind::WaitingForJob);
        let has_started = alloc.is_active() && alloc.started_at() > before.started_at();
        // A replica that has run since before format 5 may send its first report when a move stops it.
        let has_left = is_moved(alloc) && is_writing(before);
        let mut turns = BTreeMap::new();
        if is_writing(alloc) || has_left || (has_started && !is_waiting) {
            let former = own.map(|own| &own.copy);
            if former != Some(copy) {
                // It takes the copy from the holders that it has not run beside, and that don't run.
                for holder in self.competing_holders(replica, id, Some(copy)) {
                    if former != Some(&holder.turn.copy)
                        && !writers.iter().any(|other| holder.is_replica_of(other))
                    {
                        turns.insert((holder.job.clone(), holder.slot), None);
                    }
                }
            }
            turns.insert(own_key, turn(&alloc.job));
        } else if own.is_some() {
            let end = alloc.tasks.values().filter_map(|task| task.finished_at).max();
            let has_taken_over = |other: &&Allocation| {
                let is_later = end.is_some() && other.started_at() >= end;
                let theirs = self.job(&other.job).map(|job| job.spec());
                (is_waiting || is_later)
                    && theirs.is_some_and(|it| self.policy_between(spec, it, id).is_some())
            };
            let is_replaced =
                writers.iter().any(|other| other.job == alloc.job && other.index == alloc.index);
            if !is_replaced && writers.iter().any(has_taken_over) {
                turns.insert(own_key, None);
            }
        }
        for other in writers {
            if self.turn_of(&other.job, other.index, id).is_none() {
                turns.insert((other.job.clone(), other.index), turn(&other.job));
            }
        }
        turns
    }
}

impl ApplyContext<'_> {
    /// Records the holders of the copies that an allocation of a service writes to.
    pub(crate) fn record_turns(&mut self, before: &Allocation, alloc: &Allocation, spec: &JobSpec) {
        if alloc.grant.volumes.is_empty()
            || !matches!(spec.kind, JobKind::Service { .. })
            || !self.state.has(Rule::SingleWriters)
        {
            return;
        }
        self.count_volumes(spec, &alloc.node);
        for grant in alloc.grant.volumes.iter().filter(|grant| grant.writes) {
            let copy = CopyId { node: alloc.node.clone(), number: grant.number };
            let turns = self.state.reported_turns(before, alloc, spec, &grant.id, &copy);
            self.work.add_each(turns.len(), cost::LOOKUP);
            for ((job, slot), turn) in turns {
                if self.state.turn_of(&job, slot, &grant.id) == turn.as_ref() {
                    continue;
                }
                let volume = self.state.volumes.get_mut(&grant.id);
                let Some(user) = volume.and_then(|it| it.users.get_mut(&job)) else { continue };
                match turn {
                    Some(turn) => user.turns.insert(slot, turn),
                    None => user.turns.remove(&slot),
                };
            }
        }
    }
}
