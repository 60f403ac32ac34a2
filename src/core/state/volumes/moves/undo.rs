//! What follows a switch if the jobs don't come up on the new node.
//!
//! While no task has started on the new copies, they equal the old ones, and the move can be undone
//! without a loss. Ended allocations expire, so the move itself records the first sign of a start,
//! and a lost allocation counts as one. After that only an operator can go back, and the old copies
//! are kept until each service has been ready.

use std::collections::BTreeSet;

use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::jobs::allocation::{AllocStatus, Allocation, StopReason};
use crate::model::jobs::job::{TaskSpec, VolumeSource};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::nodes::node::NodeState;
use crate::model::reason::Reason;
use crate::model::time::{Millis, Timestamp};
use crate::model::volumes::moves::{
    InactiveCopy, InactiveStatus, MoveOrder, MovePhase, MoveUndo, VolumeMove,
};
use crate::model::volumes::volume::VolumeEvent;
use crate::state::allocations::truncate;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::volumes::{CopyEnd, CopyId};
use crate::state::{ApplyContext, State};

/// The shortest time for which a replica has to be ready. Without a check, even a task that exits
/// at once is ready for a moment.
pub const STABLE_MIN: Millis = Millis::from_secs(1);

fn has_new_copy(one: &VolumeMove, alloc: &Allocation) -> bool {
    let mut own = alloc.grant.volumes.iter().map(|grant| grant.id.copy(grant.number));
    own.any(|named| one.copies.iter().any(|copy| copy.target == named))
}

impl State {
    /// The allocations on the new node that mount a new copy, or are those of moved replicas.
    pub fn arrived_allocs<'s>(
        &'s self,
        one: &'s VolumeMove,
    ) -> impl Iterator<Item = &'s Allocation> {
        self.allocs_on(&one.order.to).map(|alloc| &**alloc).filter(move |alloc| {
            one.members.replicas.contains(&(alloc.job.clone(), self.slot_of(alloc)))
                || has_new_copy(one, alloc)
        })
    }

    /// Whether a task of an allocation has started on a new copy, or may have.
    fn may_have_used(&self, one: &VolumeMove, alloc: &Allocation) -> bool {
        let mut owners = one.copies.iter().filter_map(|copy| copy.replica.as_ref());
        let has_anonymous = owners.any(|(job, index)| *job == alloc.job && *index == alloc.index);
        if alloc.node != one.order.to || !(has_anonymous || has_new_copy(one, alloc)) {
            return false;
        }
        let has_started = |task: &TaskSpec| {
            let mut sources = task.volumes.iter().map(|mount| &mount.source);
            let has_volume =
                has_anonymous || sources.any(|source| matches!(source, VolumeSource::Named(_)));
            // An agent that has missed the start of a task still reports its exit.
            let known = alloc.tasks.get(&task.name);
            has_volume && known.is_some_and(|it| it.started_at.is_some() || it.exit_code.is_some())
        };
        matches!(alloc.status, AllocStatus::Lost | AllocStatus::Running | AllocStatus::Complete)
            || self.spec_of(alloc).is_none_or(|spec| spec.tasks.iter().any(has_started))
    }

    /// Whether a move is undone if a start fails now.
    pub fn can_undo(&self, one: &VolumeMove) -> bool {
        let MoveOrder { from, to, .. } = &one.order;
        let is_ready =
            |name: &NodeName| self.node(name).is_some_and(|node| node.state == NodeState::Ready);
        one.undo.is_open()
            && is_ready(from)
            && is_ready(to)
            && self.node(from).is_some_and(|node| node.drain.is_none())
            && one.copies.iter().all(|copy| {
                let old = self.volumes.outdated_copy(from, &copy.source);
                old.is_some_and(|(old, _)| old.identity == copy.source_identity)
                    && self.volumes.moves().all(|other| !other.reads(to, &copy.target))
            })
    }

    /// Whether an undo no longer waits: its allocations have ended, or it can't go on.
    pub fn is_undo_due(&self, one: &VolumeMove) -> bool {
        one.undo == MoveUndo::Stopping
            && (!self.can_undo(one) || self.arrived_allocs(one).all(|alloc| alloc.ended()))
    }

    /// Whether a job has moved, and no task is known to have started on the new copies yet. A task
    /// without an allocation must not start then, since an undo would not know of its writes.
    pub fn awaits_first_start(&self, job: &JobId) -> bool {
        self.stopping_moves().any(|one| one.undo.is_open() && one.members.jobs().contains(job))
    }

    /// The services that a move still waits for, and whose moved replicas are ready for long enough.
    pub fn recovered_jobs(&self, one: &VolumeMove, now: Timestamp) -> BTreeSet<JobId> {
        if one.unready.is_empty() {
            return BTreeSet::new();
        }
        let mut ready = BTreeSet::new();
        let mut others = BTreeSet::new();
        for (id, index, spec) in self.expected_services(&one.members) {
            let is_stable = self.live_in(id, index).any(|alloc| {
                alloc.available()
                    && alloc.node == one.order.to
                    && alloc.ready_since + spec.update.min_healthy.max(STABLE_MIN) <= now
            });
            let set = if is_stable { &mut ready } else { &mut others };
            set.insert(id);
        }
        let recovered = ready.difference(&others).copied();
        recovered.filter(|id| one.unready.contains(*id)).cloned().collect()
    }

    /// The move that keeps an outdated copy from expiring, since a service has not been ready on
    /// the copy that has replaced it.
    pub fn move_keeping(&self, old: &InactiveCopy) -> Option<&VolumeMove> {
        let InactiveStatus::Outdated { node, volume, current, is_partial: false, .. } = &old.status
        else {
            return None;
        };
        // A move back keeps the identity of its target, so that only the last move counts.
        let last = self.volumes.moves().rfind(|one| {
            one.phase == MovePhase::Switched
                && one.order.to == *node
                && one
                    .copies
                    .iter()
                    .any(|it| it.target == *volume && it.target_identity == *current)
        });
        last.filter(|one| !one.unready.is_empty())
    }

    /// Whether a move keeps one of its old copies from expiring.
    pub fn keeps_old_copy(&self, one: &VolumeMove) -> bool {
        !one.unready.is_empty()
            && one.copies.iter().any(|copy| {
                let old = self.volumes.inactive_copy(&one.order.from, &copy.source);
                old.and_then(|old| self.move_keeping(old)).is_some_and(|it| it.id == one.id)
            })
    }

    /// Begins to follow the services of a move at its switch.
    pub(super) fn await_services(&self, one: &mut VolumeMove) {
        if !self.has(Rule::UndoneMoves) {
            return;
        }
        one.unready = self.expected_services(&one.members).map(|(id, ..)| id.clone()).collect();
        if !one.unready.is_empty() {
            one.undo = MoveUndo::Possible;
        }
    }
}

impl ApplyContext<'_> {
    /// Follows an allocation that has reported, or is lost.
    pub(crate) fn record_arrival(&mut self, alloc: &Allocation) {
        let state = &*self.state;
        let used = state.stopping_moves().filter(|one| one.undo.is_open());
        let used = used.filter(|one| state.may_have_used(one, alloc));
        for one in Vec::from_iter(used.cloned()) {
            self.rule_out_undo(one);
        }
    }

    /// Leaves the jobs of these moves on the new copies, which may differ from the old ones now.
    pub(in crate::volumes) fn rule_out_undos(&mut self, which: &dyn Fn(&VolumeMove) -> bool) {
        let open = self.state.stopping_moves().filter(|one| one.undo.is_open() && which(one));
        for one in Vec::from_iter(open.cloned()) {
            self.rule_out_undo(one);
        }
    }

    fn rule_out_undo(&mut self, mut one: VolumeMove) {
        self.work.add(cost::JOB);
        if std::mem::take(&mut one.undo) == MoveUndo::Stopping {
            // The event lets the stopped replicas start again, and they may still become ready.
            one.error = None;
            self.announce_move(one, VolumeEvent::Moved);
        } else {
            self.state.volumes.put_move(one);
        }
    }

    /// Stops the replicas on the new node. Only their last reports show that none has started.
    pub(super) fn begin_undo(&mut self, mut one: VolumeMove, why: &str) {
        self.count_arrivals(&one);
        let cause = Reason::VolumeMoving { to: one.order.from.as_str().into() };
        for alloc in Vec::from_iter(self.state.arrived_allocs(&one).map(|alloc| alloc.id)) {
            self.request_stop_with_message(alloc, StopReason::Moved, &cause);
        }
        one.undo = MoveUndo::Stopping;
        one.error = Some(truncate(why, MESSAGE_BYTES_MAX));
        self.announce_move(one, VolumeEvent::MoveStopping);
    }

    pub(super) fn end_undo(&mut self, mut one: VolumeMove) {
        self.count_arrivals(&one);
        if !self.state.can_undo(&one) {
            return self.rule_out_undo(one);
        }
        self.switch_back(&one);
        one.undo = MoveUndo::Done;
        one.unready.clear();
        let why = one.error.take();
        self.enter_phase(one, MovePhase::Failed, why.as_deref());
    }

    fn count_arrivals(&self, one: &VolumeMove) {
        let allocs = self.state.allocs_on(&one.order.to).count();
        let links =
            one.copies.len() * (self.state.volumes.moves.len() + one.members.replicas.len());
        self.work.add_each(allocs + links, 4 * cost::LOOKUP);
    }

    /// Makes the old copies the current ones. The new ones stay as outdated copies, so that another
    /// attempt only sends what has changed.
    fn switch_back(&mut self, one: &VolumeMove) {
        let MoveOrder { project, from, to, .. } = &one.order;
        for copy in &one.copies {
            let old = self.state.volumes.inactive_copy(from, &copy.source).cloned();
            let Some(mut left) = old else { continue };
            left.identity = copy.target_identity.clone();
            left.replica = copy.replica.clone().zip(Some(AllocId(self.state.next_alloc)));
            if let InactiveStatus::Outdated { since, .. } = &mut left.status {
                *since = self.stamp.at;
            }
            self.work.add(cost::ROW);
            if copy.replica.is_some() {
                self.state.volumes.inactive.remove(&(from.clone(), copy.source.clone()));
            } else {
                self.reactivate_copy(from, &copy.source, project);
                let (id, old) = CopyId::parse(&copy.source, from);
                let (_, new) = CopyId::parse(&copy.target, to);
                left.stamp = self.state.volumes.copy_mut(&id, &new).and_then(|it| it.stamp.clone());
                let end = CopyEnd::Outdated { to: from.clone(), agent_id: None };
                self.remember_copy(&id, &new, end);
                if let Some(volume) = self.state.volumes.get_mut(&id) {
                    volume.reassign(&new, &old, |_| true);
                }
                self.state.volumes.remove_copy(&id, &new);
            }
            self.state.volumes.inactive.insert((to.clone(), copy.target.clone()), left);
        }
        let table = &mut self.state.volumes;
        self.work.add_each(table.inactive.len(), cost::LOOKUP);
        // All outdated copies that depend on a new copy now depend on its old one.
        for (key, mut known) in table.inactive.clone() {
            if let InactiveStatus::Outdated { node, volume, current, .. } = &mut known.status
                && *node == *to
                && let Some(copy) = one
                    .copies
                    .iter()
                    .find(|it| it.target == *volume && it.target_identity == *current)
            {
                *node = from.clone();
                *volume = copy.source.clone();
                *current = copy.source_identity.clone();
                table.inactive.insert(key, known);
            }
        }
        table.changed = self.stamp.index;
        self.move_dropped_volumes(one, to, from);
        for job in one.members.jobs() {
            let has_moved = |index: u32| one.members.replicas.contains(&(job.clone(), index));
            self.redirect_replicas(job, from, &has_moved);
        }
    }
}
