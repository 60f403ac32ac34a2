//! Tracks the assignments that an agent has received, and computes the next changes to send. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use super::encoder::AssignmentEncoder;
use crate::limits::ORDERS_BYTES;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, StopReason};
use crate::model::jobs::job::{JobKind, UpdateStrategy};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::rpc::v1;
use crate::state::State;
use crate::state::machine::codec::{self, CodecError};
use crate::state::machine::query::prefetch;

/// The last order that an agent received for an allocation, with its generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastSentOrder {
    /// Assigned to run; whether as a canary, and how many anonymous volumes have to be there.
    Run(u64, bool, usize),
    /// Ordered to stop.
    Stop(u64),
    /// Ended; the agent keeps its logs until it has to delete them.
    Ended,
}

impl LastSentOrder {
    fn of(state: &State, alloc: &Allocation) -> LastSentOrder {
        match alloc.desired {
            _ if alloc.ended() => LastSentOrder::Ended,
            Desired::Run => {
                let anonymous = state.expected_anonymous(alloc).count();
                LastSentOrder::Run(alloc.grant.generation, state.is_canary(alloc), anonymous)
            }
            Desired::Stop(_) => LastSentOrder::Stop(alloc.grant.generation),
        }
    }
}

/// The orders that one agent has received since its stream began.
#[derive(Debug, Default)]
pub(crate) struct SentAssignments {
    last_sent: BTreeMap<AllocId, LastSentOrder>,
    /// Whether attempts at steps get their span.
    traces: bool,
}

impl SentAssignments {
    pub(crate) fn new(traces: bool) -> Self {
        Self { traces, ..Self::default() }
    }

    /// Starts the tracking: returns everything in the state for the node, in chunks of limited
    /// size. Assignments whose hashes are `known` to the agent are only named.
    ///
    /// # Errors
    /// If an assignment can't be encoded; the tracking can't be used then.
    pub(crate) fn sync(
        &mut self,
        state: &State,
        node: &NodeName,
        known: BTreeSet<u64>,
        encoder: &mut AssignmentEncoder,
    ) -> Result<Vec<v1::Sync>, CodecError> {
        self.last_sent.clear();
        let mut pieces = OrderChunks { known, ..OrderChunks::default() };
        for alloc in prefetch(state.allocs_on(node)) {
            self.update(state, alloc, encoder, &mut pieces)?;
            // Adopted containers may run without labels of orch.
            if alloc.status == AllocStatus::Lost
                && let Some(assignment) = adopted_assignment(state, alloc)?
            {
                pieces.stop(alloc.id, alloc.grant.generation, assignment, false);
            }
        }
        let ended =
            self.last_sent.iter().filter(|(_, last_sent)| **last_sent == LastSentOrder::Ended);
        let ended: Vec<u64> = ended.map(|(id, _)| id.0).collect();
        let mut kept = std::mem::take(&mut pieces.kept);
        let pieces = pieces.finish();
        let count = pieces.len().max(1);
        let mut pieces = pieces.into_iter();
        let syncs = (1..=count).map(|number| {
            let piece = pieces.next().unwrap_or_default();
            let last = number == count;
            v1::Sync {
                run: piece.run,
                stop: piece.stop,
                ended: if last { ended.clone() } else { Vec::new() },
                more: !last,
                kept: std::mem::take(&mut kept),
            }
        });
        Ok(syncs.collect())
    }

    /// The changes of these allocations of the node, in chunks of limited size; none if the agent
    /// has them all.
    ///
    /// # Errors
    /// Like [`SentAssignments::sync`].
    pub(crate) fn changes(
        &mut self,
        state: &State,
        mut ids: Vec<AllocId>,
        encoder: &mut AssignmentEncoder,
    ) -> Result<Vec<v1::Orders>, CodecError> {
        ids.sort_unstable();
        ids.dedup();
        let mut pieces = OrderChunks::default();
        for id in ids {
            if let Some(alloc) = state.alloc(id) {
                self.update(state, alloc, encoder, &mut pieces)?;
            } else if self.last_sent.remove(&id).is_some() {
                pieces.forget(id);
            }
        }
        Ok(pieces.finish())
    }

    /// The allocations that have changed, for when events were missed. None if one has ended or is
    /// gone: a restore may be the cause, and then only a sync makes the agent stop it.
    pub(crate) fn find_changed(&self, state: &State, node: &NodeName) -> Option<Vec<AllocId>> {
        let mut changed = Vec::new();
        let mut found = 0;
        for alloc in prefetch(state.allocs_on(node)) {
            let sent = self.last_sent.get(&alloc.id);
            found += usize::from(sent.is_some());
            if sent != Some(&LastSentOrder::of(state, alloc)) {
                if alloc.ended() {
                    return None;
                }
                changed.push(alloc.id);
            }
        }
        (found == self.last_sent.len()).then_some(changed)
    }

    fn update(
        &mut self,
        state: &State,
        alloc: &Allocation,
        encoder: &mut AssignmentEncoder,
        pieces: &mut OrderChunks,
    ) -> Result<(), CodecError> {
        let order = LastSentOrder::of(state, alloc);
        let is_sent = self.last_sent.insert(alloc.id, order) == Some(order);
        if (is_sent || alloc.ended()) && awaits_no_replacement(state, alloc) {
            pieces.stop(alloc.id, alloc.grant.generation, Vec::new(), false);
        }
        if is_sent {
            return Ok(());
        }
        match order {
            LastSentOrder::Run(..) => {
                let Some(mut assignment) = state.assignment(alloc) else { return Ok(()) };
                if self.traces
                    && let Some(attempt) = &mut assignment.grant.attempt
                {
                    Arc::make_mut(attempt).span = state.attempt_span(alloc);
                }
                pieces.run(encoder.encode(&assignment)?);
            }
            LastSentOrder::Stop(generation) => {
                let assignment = adopted_assignment(state, alloc)?.unwrap_or_default();
                pieces.stop(alloc.id, generation, assignment, job_continues(state, alloc));
            }
            LastSentOrder::Ended => {}
        }
        Ok(())
    }
}

/// Whether any version of a job is deployed with canaries.
pub(crate) fn has_canaries(state: &State, id: &JobId) -> bool {
    let mut versions = state.job(id).into_iter().flat_map(|job| &job.versions);
    versions.any(|one| matches!(one.spec.update.strategy, UpdateStrategy::Canary { .. }))
}

/// Whether the job of an allocation that is being stopped keeps running, and so keeps its volumes.
fn job_continues(state: &State, alloc: &Allocation) -> bool {
    alloc.desired != Desired::Stop(StopReason::JobStopped) && !has_stopped(state, &alloc.job)
}

/// Whether a job is meant to run no replica.
pub(crate) fn has_stopped(state: &State, id: &JobId) -> bool {
    state
        .job(id)
        .is_none_or(|job| !job.active() || matches!(job.kind(), JobKind::Service { replicas: 0 }))
}

/// Whether the agent may keep the volumes of an allocation for a replacement that will not come,
/// since the job has stopped after the allocation. A further stop order ends that.
pub(crate) fn awaits_no_replacement(state: &State, alloc: &Allocation) -> bool {
    alloc.grant.volumes.iter().any(|grant| grant.writes)
        && alloc.status != AllocStatus::Lost
        && alloc.desired != Desired::Run
        && alloc.desired != Desired::Stop(StopReason::JobStopped)
        && has_stopped(state, &alloc.job)
}

/// The assignment of an allocation that was adopted.
fn adopted_assignment(state: &State, alloc: &Allocation) -> Result<Option<Vec<u8>>, CodecError> {
    let assignment = Some(alloc).filter(|alloc| !alloc.grant.adopted.is_empty());
    let assignment = assignment.and_then(|alloc| state.assignment(alloc));
    assignment.map(|assignment| codec::to_bytes(&assignment)).transpose()
}

/// Splits orders into messages of limited size.
#[derive(Debug, Default)]
struct OrderChunks {
    full: Vec<v1::Orders>,
    open: v1::Orders,
    open_bytes: usize,
    /// Hashes of the assignments that the agent has, and of those that were left out for that.
    known: BTreeSet<u64>,
    kept: Vec<u64>,
}

impl OrderChunks {
    /// The approximate size of an order without an assignment, in bytes.
    const SMALL: usize = 24;

    fn open(&mut self, bytes: usize) -> &mut v1::Orders {
        if self.open_bytes > 0 && self.open_bytes + bytes > ORDERS_BYTES {
            self.full.push(std::mem::take(&mut self.open));
            self.open_bytes = 0;
        }
        self.open_bytes += bytes;
        &mut self.open
    }

    fn run(&mut self, assignment: Vec<u8>) {
        if !self.known.is_empty()
            && let Some(hash) = self.known.take(&xxh3_64(&assignment))
        {
            return self.kept.push(hash);
        }
        self.open(assignment.len() + Self::SMALL).run.push(assignment.into());
    }

    fn stop(&mut self, id: AllocId, generation: u64, assignment: Vec<u8>, job_continues: bool) {
        let assignment = assignment.into();
        let order = v1::StopOrder { alloc: id.0, generation, assignment, job_continues };
        self.open(order.assignment.len() + Self::SMALL).stop.push(order);
    }

    fn forget(&mut self, id: AllocId) {
        self.open(Self::SMALL).forget.push(id.0);
    }

    fn finish(mut self) -> Vec<v1::Orders> {
        if self.open_bytes > 0 {
            self.full.push(self.open);
        }
        self.full
    }
}

#[cfg(test)]
mod tests;
