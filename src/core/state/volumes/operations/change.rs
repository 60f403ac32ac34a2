//! The commands that start operations, and take them to their end.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::checks::conflict;
use super::fence::is_in_move;
use super::record::{
    OperationFault, OperationKind, OperationOrder, OperationPhase, OperationProgress,
    OperationRecord, OperationResult, OperationSource, OperationVolume, OperationVolumeStatus,
};
use crate::limits::{MESSAGE_BYTES_MAX, UNREAD_PATH_BYTES_MAX, UNREAD_PATHS_KEPT};
use crate::model::name::NodeName;
use crate::model::values::work;
use crate::model::volumes::volume::VolumeEvent;
use crate::state::allocations::truncate;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::volumes::{CopyId, VolumeChange};
use crate::state::{ApplyContext, Command, Event, Rejected, Reply, State};

/// A change of the records of operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationChange {
    /// Starts all or none. The reply has their IDs.
    Start(Vec<OperationOrder>),
    Cancel {
        id: u64,
    },
    Step {
        id: u64,
        attempt: u64,
        step: OperationStep,
    },
}

/// What a server has done or found. A number is the place of a volume in the order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationStep {
    /// The next attempt begins.
    Attempt,
    Progress(OperationProgress),
    /// The agent is about to get what it needs to change a volume.
    Begin(usize),
    /// No attempt has changed a volume, and none still can.
    Unchanged(usize),
    /// The agent has written or removed a volume. The last one ends the operation.
    Written(usize, Box<OperationResult>),
    /// The attempt has ended, and another follows.
    Interrupt(String),
    /// The operation has failed.
    Stop(String),
    /// Like `Stop`, for an error that the agent has answered.
    Fail(OperationFault, String),
    /// The agent is known to have stopped.
    End,
}

impl OperationStep {
    /// As a step of an operation in its current attempt.
    pub fn of(self, one: &OperationRecord) -> OperationChange {
        OperationChange::Step { id: one.id, attempt: one.attempt, step: self }
    }
}

impl From<OperationChange> for Command {
    fn from(change: OperationChange) -> Self {
        VolumeChange::Operation(change).into()
    }
}

impl OperationChange {
    /// The work of checking or recording each of its volumes.
    pub(in crate::volumes) fn work(&self, state: &State) -> u64 {
        let table = &state.volumes;
        let of_part = |node: &NodeName, part: &OperationVolume| {
            let volume = table.get(&part.id());
            let rows = volume.map_or(0, |one| one.copies.len() + one.users.len());
            let has_copy = volume.is_some_and(|one| one.on(node).next().is_some());
            let allocs =
                if has_copy { state.alloc_ids_on(node).map(|ids| ids.len()) } else { None };
            let inactive = if part.anonymous.is_some() { table.inactive.len() } else { 0 };
            let lookups = (rows + table.moves.len()) as u64;
            let scans = (allocs.unwrap_or(0) + inactive) as u64;
            work::of(part) + 2 * cost::ALLOCATION + lookups * cost::LOOKUP + scans * cost::SCAN
        };
        let of_order = |order: &OperationOrder| -> u64 {
            order.volumes.iter().map(|part| of_part(&order.node, part)).sum()
        };
        match self {
            Self::Start(orders) => {
                let kept = table.operations.all.len() as u64 * cost::LOOKUP;
                kept + orders.iter().map(of_order).sum::<u64>()
            }
            Self::Cancel { id } | Self::Step { id, .. } => {
                table.operation(*id).map_or(0, |one| of_order(&one.order))
            }
        }
    }
}

impl ApplyContext<'_> {
    pub(in crate::volumes) fn change_operation(
        &mut self,
        change: &OperationChange,
    ) -> Result<Reply, Rejected> {
        match change {
            OperationChange::Start(orders) => return self.start_operations(orders),
            OperationChange::Cancel { id } => {
                let mut one = self.require_operation(*id)?;
                if one.phase == OperationPhase::Done {
                    let kind = one.order.kind;
                    return Err(conflict(format!("{kind} {id} is done, and can't be cancelled")));
                }
                if one.phase == OperationPhase::Running {
                    one.is_cancelled = true;
                    one.error = None;
                }
                if one.phase.is_open() {
                    self.stop_operation(one);
                }
            }
            OperationChange::Step { id, attempt, step } => {
                let one = self.require_operation(*id)?;
                if one.attempt != *attempt || !one.phase.is_open() {
                    let kind = one.order.kind;
                    return Err(conflict(format!("this attempt of {kind} {id} has ended")));
                }
                self.advance_operation(one, step)?;
            }
        }
        Ok(Reply::Done)
    }

    fn require_operation(&self, id: u64) -> Result<OperationRecord, Rejected> {
        let known = self.state.volumes.operation(id);
        known.cloned().ok_or_else(|| Rejected::not_found("operation", id))
    }

    fn start_operations(&mut self, orders: &[OperationOrder]) -> Result<Reply, Rejected> {
        self.state.check_operations(orders)?;
        let projects = BTreeSet::from_iter(orders.iter().map(|order| &order.project));
        self.state.volumes.operations.evict(&Vec::from_iter(projects), self.stamp.at);
        let mut ids = Vec::new();
        for order in orders {
            for part in &order.volumes {
                // Their agent would start them as soon as the copy is there, before it is recorded.
                let (id, copy) = CopyId::parse(&part.volume, &order.node);
                if self.state.volumes.get(&id).is_some_and(|one| one.copies.contains_key(&copy)) {
                    self.stop_holders(&id, &copy);
                }
                self.rule_out_undos(&|one| is_in_move(&one.order, &one.members, &order.node, part));
                if order.kind == OperationKind::Recovery
                    && part.replaces.is_none()
                    && part.anonymous.is_none()
                {
                    self.record_unrecovered(order, part);
                }
            }
            let mut order = order.clone();
            let is_upload = order.kind == OperationKind::Upload;
            for part in &mut order.volumes {
                // Servers of an earlier release would store the order without it.
                if let Some(OperationSource::Snapshot(from)) = &mut part.source
                    && !self.state.has(Rule::DataStamps)
                {
                    from.item.stamp = None;
                }
            }
            self.state.volumes.operations.last += 1;
            let one = OperationRecord {
                id: self.state.volumes.operations.last,
                order,
                phase: OperationPhase::Running,
                attempt: u64::from(is_upload),
                progress: OperationProgress::default(),
                error: None,
                fault: None,
                is_cancelled: false,
                started_at: self.stamp.at,
                changed_at: self.stamp.at,
            };
            ids.push(one.id);
            self.announce_operation(one, VolumeEvent::OperationStarted);
        }
        Ok(Reply::Operations { ids })
    }

    fn advance_operation(
        &mut self,
        mut one: OperationRecord,
        step: &OperationStep,
    ) -> Result<(), Rejected> {
        let is_running = one.phase == OperationPhase::Running;
        let status = |place: &usize| one.order.volumes.get(*place).map(|part| &part.status);
        let is_waiting = |place| status(place) == Some(&OperationVolumeStatus::Waiting);
        let has_begun = |place| status(place) == Some(&OperationVolumeStatus::Begun);
        let is_in_turn = match step {
            OperationStep::Begin(place) => is_running && (is_waiting(place) || has_begun(place)),
            OperationStep::Unchanged(place) => is_waiting(place) || has_begun(place),
            OperationStep::Written(place, _) => has_begun(place),
            OperationStep::Progress(_) => is_running,
            OperationStep::End => !is_running,
            OperationStep::Attempt
            | OperationStep::Interrupt(_)
            | OperationStep::Stop(_)
            | OperationStep::Fail(..) => true,
        };
        if !is_in_turn {
            let kind = one.order.kind;
            let why = if is_running { "is at another step" } else { "is being stopped" };
            return Err(conflict(format!("{kind} {} {why}", one.id)));
        }
        one.changed_at = self.stamp.at;
        match step {
            OperationStep::Attempt => one.attempt += 1,
            OperationStep::Progress(progress) => {
                one.progress = *progress;
                one.error = None;
            }
            OperationStep::Begin(place) => {
                if let Some(alloc) = self.state.operation_holder(&one) {
                    return Err(conflict(format!("allocation {} has not ended", alloc.id)));
                }
                one.order.volumes[*place].status = OperationVolumeStatus::Begun;
            }
            OperationStep::Unchanged(place) => {
                one.order.volumes[*place].status = OperationVolumeStatus::Waiting;
            }
            OperationStep::Written(place, result) => {
                self.state.check_result(&one.order, &one.order.volumes[*place], result)?;
                one.order.volumes[*place].status =
                    OperationVolumeStatus::Written(Box::new(bounded(result)));
                if one.order.volumes.iter().all(|part| part.result().is_some()) {
                    self.finish_operation(one);
                    return Ok(());
                }
            }
            // The reason for the stop matters more than what delays it.
            OperationStep::Interrupt(_) | OperationStep::Stop(_) | OperationStep::Fail(..)
                if !is_running => {}
            OperationStep::Interrupt(why) => one.error = Some(truncate(why, MESSAGE_BYTES_MAX)),
            OperationStep::Stop(why) | OperationStep::Fail(_, why) => {
                if let OperationStep::Fail(fault, _) = step {
                    one.fault = Some(*fault);
                }
                one.error = Some(truncate(why, MESSAGE_BYTES_MAX));
                self.stop_operation(one);
                return Ok(());
            }
            OperationStep::End => {
                self.fail_operation(one);
                return Ok(());
            }
        }
        self.state.volumes.operations.put(one);
        Ok(())
    }

    fn stop_operation(&mut self, mut one: OperationRecord) {
        // One that was stopping already may lack steps, which a recovery of the cluster has lost.
        let is_idle = one.phase == OperationPhase::Running
            && one.order.volumes.iter().all(|part| part.status != OperationVolumeStatus::Begun);
        // A restored snapshot may lack the node, which then can't be removed.
        if is_idle || self.state.node(&one.order.node).is_none() {
            return self.fail_operation(one);
        }
        one.phase = OperationPhase::Stopping;
        one.changed_at = self.stamp.at;
        self.state.volumes.operations.put(one);
    }

    fn finish_operation(&mut self, mut one: OperationRecord) {
        let order = &one.order;
        // A lost copy may have returned, with newer data.
        match order.volumes.iter().try_for_each(|part| self.state.check_recoverable(part)) {
            // The volume is gone, but its node may still have some of its files.
            Ok(())
                if order.kind == OperationKind::Removal
                    && one.fault == Some(OperationFault::Failed) =>
            {
                self.record_results(order);
                self.end_operation(one, OperationPhase::Failed, VolumeEvent::OperationFailed);
            }
            Ok(()) => {
                self.record_results(order);
                one.error = None;
                one.fault = None;
                self.end_operation(one, OperationPhase::Done, VolumeEvent::OperationDone);
            }
            Err(refusal) => {
                one.error = Some(refusal.message);
                self.fail_operation(one);
            }
        }
    }

    fn fail_operation(&mut self, one: OperationRecord) {
        self.doubt_results(&one.order);
        if one.is_cancelled {
            self.end_operation(one, OperationPhase::Cancelled, VolumeEvent::OperationCancelled);
        } else {
            self.end_operation(one, OperationPhase::Failed, VolumeEvent::OperationFailed);
        }
    }

    fn end_operation(&mut self, mut one: OperationRecord, phase: OperationPhase, why: VolumeEvent) {
        one.phase = phase;
        one.changed_at = self.stamp.at;
        self.state.volumes.changed = self.stamp.index;
        self.announce_operation(one, why);
    }

    fn announce_operation(&mut self, one: OperationRecord, change: VolumeEvent) {
        let OperationOrder { project, node, volumes, .. } = &one.order;
        let name = volumes.first().map(|part| part.volume.name.clone()).unwrap_or_default();
        let project = Some(project.clone());
        self.emit(Event::VolumeChanged { project, name, node: node.clone(), change });
        self.state.volumes.operations.put(one);
    }

    /// Ends the operations of a node that was removed, and stops those that read from it.
    pub(crate) fn leave_operations(&mut self, node: &NodeName) {
        let why = format!("node {node} was removed");
        let table = &mut self.state.volumes;
        self.work.add_each(table.operations.open.len(), cost::ROW);
        let needs_node = |one: &OperationRecord| {
            let mut sources = one.order.volumes.iter().filter_map(OperationVolume::source_copy);
            one.order.node == *node || sources.any(|(from, _)| from == node)
        };
        table.operations.stop(&needs_node, &why);
        let own = table.open_operations().filter(|one| one.order.node == *node);
        for one in Vec::from_iter(own.cloned()) {
            self.fail_operation(one);
        }
    }

    /// Stops the operations of a node that has registered with another data directory.
    pub(crate) fn doubt_operations(&mut self, node: &NodeName) {
        let why = format!("node {node} has registered with another data directory");
        let table = &mut self.state.volumes.operations;
        self.work.add_each(table.open.len(), cost::ROW);
        table.disown(&|one| one.order.node == *node, &why);
    }
}

fn bounded(result: &OperationResult) -> OperationResult {
    let unread = result.unread.iter().take(UNREAD_PATHS_KEPT);
    OperationResult {
        found: result.found.clone(),
        unread: unread.map(|path| truncate(path, UNREAD_PATH_BYTES_MAX)).collect(),
        unread_count: result.unread_count.max(result.unread.len() as u64),
    }
}
