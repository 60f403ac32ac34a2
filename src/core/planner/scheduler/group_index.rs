//! Orders many groups of nodes, so that a placement need not look at each. Groups with the same
//! number of replicas and the same preference keep their order as the job grows.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

use super::node_table::NodeIndex;
use super::score::NodeRank;

/// The best node of a group, when the group was last looked at.
#[derive(Clone, Copy)]
pub(super) struct GroupWinner {
    pub(super) alike: u128,
    pub(super) preference: f64,
    pub(super) score: f64,
    pub(super) node: NodeIndex,
}

/// Score, node and group; the best is the smallest.
type Rank = (Reverse<u64>, NodeIndex, usize);

impl GroupWinner {
    fn class(&self) -> (u128, u64) {
        (self.alike, self.preference.to_bits())
    }

    fn rank(&self, group: usize) -> Rank {
        let bits = self.score.to_bits();
        let ordered = if self.score < 0.0 { !bits } else { bits | (1 << 63) };
        (Reverse(ordered), self.node, group)
    }
}

pub(super) struct GroupIndex {
    winners: Vec<Option<GroupWinner>>,
    classes: BTreeMap<(u128, u64), BTreeSet<Rank>>,
}

impl GroupIndex {
    pub(super) fn new(groups: usize) -> Self {
        Self { winners: vec![None; groups], classes: BTreeMap::new() }
    }

    pub(super) fn set(&mut self, group: usize, winner: Option<GroupWinner>) {
        if let Some(before) = std::mem::replace(&mut self.winners[group], winner)
            && let Some(class) = self.classes.get_mut(&before.class())
        {
            class.remove(&before.rank(group));
            if class.is_empty() {
                self.classes.remove(&before.class());
            }
        }
        if let Some(winner) = winner {
            self.classes.entry(winner.class()).or_default().insert(winner.rank(group));
        }
    }

    /// The group with the highest rank; of equal ones that with the first node.
    pub(super) fn best(&self) -> Option<(usize, GroupWinner)> {
        let total = |one: &GroupWinner| NodeRank::new(one.alike, one.preference, one.score);
        let firsts = self.classes.values().filter_map(|class| {
            let group = class.first()?.2;
            Some((group, self.winners[group]?))
        });
        firsts.max_by(|(_, one), (_, other)| {
            total(one)
                .partial_cmp(&total(other))
                .unwrap_or(Ordering::Equal)
                .then(other.node.cmp(&one.node))
        })
    }
}
