//! Tracks the assignments that an agent has received, and computes the next changes to send. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::limits::ORDERS_BYTES;
use crate::model::allocation::{AllocStatus, Allocation, Desired};
use crate::model::name::{AllocId, NodeName};
use crate::rpc::v1;
use crate::state::State;
use crate::state::codec::{self, CodecError};

/// The last order that an agent received for an allocation, with its generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastSentOrder {
    /// Assigned to run.
    Run(u64),
    /// Ordered to stop.
    Stop(u64),
    /// Ended; the agent keeps its logs until it has to delete them.
    Ended,
}

impl LastSentOrder {
    fn of(alloc: &Allocation) -> LastSentOrder {
        match alloc.desired {
            _ if alloc.ended() => LastSentOrder::Ended,
            Desired::Run => LastSentOrder::Run(alloc.grant.generation),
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
    /// size.
    ///
    /// # Errors
    /// If an assignment can't be encoded; the tracking can't be used then.
    pub(crate) fn sync(
        &mut self,
        state: &State,
        node: &NodeName,
    ) -> Result<Vec<v1::Sync>, CodecError> {
        self.last_sent.clear();
        let mut pieces = OrderChunks::default();
        self.collect_changes(state, node, &mut pieces)?;
        for alloc in state.allocs_on(node).filter(|alloc| alloc.status == AllocStatus::Lost) {
            // Adopted containers may run without labels of orch.
            if let Some(assignment) = adopted_assignment(state, alloc)? {
                pieces.stop(alloc.id, alloc.grant.generation, assignment);
            }
        }
        let ended =
            self.last_sent.iter().filter(|(_, last_sent)| **last_sent == LastSentOrder::Ended);
        let ended: Vec<u64> = ended.map(|(id, _)| id.0).collect();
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
            }
        });
        Ok(syncs.collect())
    }

    /// The changes for the node since the last call, in chunks of limited size; none if nothing has
    /// changed.
    ///
    /// # Errors
    /// Like [`SentAssignments::sync`].
    pub(crate) fn changes(
        &mut self,
        state: &State,
        node: &NodeName,
    ) -> Result<Vec<v1::Orders>, CodecError> {
        let mut pieces = OrderChunks::default();
        self.collect_changes(state, node, &mut pieces)?;
        Ok(pieces.finish())
    }

    fn collect_changes(
        &mut self,
        state: &State,
        node: &NodeName,
        pieces: &mut OrderChunks,
    ) -> Result<(), CodecError> {
        let now: BTreeMap<AllocId, LastSentOrder> =
            state.allocs_on(node).map(|alloc| (alloc.id, LastSentOrder::of(alloc))).collect();
        let differs =
            |id: &AllocId, last_sent: &LastSentOrder| self.last_sent.get(id) != Some(last_sent);
        if now.iter().any(|(id, last_sent)| {
            matches!(last_sent, LastSentOrder::Run(_)) && differs(id, last_sent)
        }) {
            for mut assignment in state.assignments(node) {
                let last_sent = LastSentOrder::Run(assignment.grant.generation);
                if differs(&assignment.id, &last_sent) {
                    if self.traces
                        && let Some(attempt) = &mut assignment.grant.attempt
                    {
                        Arc::make_mut(attempt).span =
                            state.alloc(assignment.id).and_then(|alloc| state.attempt_span(alloc));
                    }
                    pieces.run(codec::to_bytes(&assignment)?);
                }
            }
        }
        for alloc in state.allocs_on(node) {
            let last_sent = LastSentOrder::of(alloc);
            if let LastSentOrder::Stop(generation) = last_sent
                && differs(&alloc.id, &last_sent)
            {
                let assignment = adopted_assignment(state, alloc)?.unwrap_or_default();
                pieces.stop(alloc.id, generation, assignment);
            }
        }
        for id in self.last_sent.keys().filter(|id| !now.contains_key(id)) {
            pieces.forget(*id);
        }
        self.last_sent = now;
        Ok(())
    }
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
        self.open(assignment.len() + Self::SMALL).run.push(assignment.into());
    }

    fn stop(&mut self, id: AllocId, generation: u64, assignment: Vec<u8>) {
        let order = v1::StopOrder { alloc: id.0, generation, assignment: assignment.into() };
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
