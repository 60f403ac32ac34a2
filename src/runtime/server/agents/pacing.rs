//! The nodes that wait for orders, in turn and at a limited rate. Pure.
//!
//! A message costs much more than an order in it, and so do the report and the acknowledgement that
//! follow. Below the rate nothing waits; above it, the orders of a node share a message.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::model::name::NodeName;

/// The time that one message takes from the budget.
const MESSAGE_INTERVAL: Duration = Duration::from_micros(500);
/// The budget after a quiet while.
const BURST: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DispatchQueue {
    nodes: VecDeque<NodeName>,
    /// When the budget is full again.
    refilled_at: Option<Instant>,
}

impl DispatchQueue {
    pub(super) fn push(&mut self, node: NodeName) {
        self.nodes.push_back(node);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// The next node, unless the budget is used up.
    pub(super) fn pop(&mut self, now: Instant) -> Option<NodeName> {
        if self.refilled_at.is_some_and(|at| at >= now + BURST) {
            return None;
        }
        self.nodes.pop_front()
    }

    /// Counts a message.
    pub(super) fn charge(&mut self, now: Instant) {
        self.refilled_at = Some(self.refilled_at.map_or(now, |at| at.max(now)) + MESSAGE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_sent_at_once_and_the_rest_at_the_rate() {
        let mut queue = DispatchQueue::default();
        let start = Instant::now();
        for _ in 0..5000 {
            queue.push("n1".parse().unwrap());
        }
        let sent = [0, 100, 60_000].map(|millis| {
            let now = start + Duration::from_millis(millis);
            let mut sent = 0;
            while queue.pop(now).is_some() {
                queue.charge(now);
                sent += 1;
            }
            sent
        });
        assert_eq!(sent, [2000, 200, 2000]);
    }
}
