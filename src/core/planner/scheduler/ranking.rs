//! Finds the best of all nodes for each of a job's replicas, in O(nodes + replicas * log nodes).
//!
//! One scan gives each node an upper bound of its score, in a tournament tree for each group. Only
//! the winner is checked against all rules; if it scores less, the tree is corrected. Afterwards
//! only the nodes that the pass has changed are scored again.

use super::fleet::{Fleet, FleetJobView};
use super::gpus::{GpuScorer, has_devices};
use super::group_index::{GroupIndex, GroupWinner};
use super::node_table::NodeIndex;
use super::score::NodeRank;
use super::{PlacementRequest, score};

/// The score of a node that can't take the replica.
const REFUSED: f64 = f64::NEG_INFINITY;

/// From this number of groups, an index is faster than a look at each.
const INDEX_THRESHOLD: usize = 32;

/// Upper bounds of the scores of a job's nodes.
pub(super) struct NodeRanking {
    /// By group.
    trees: Vec<TournamentTree>,
    /// How many of the fleet's changes are included.
    seen: usize,
    /// Valid while no group loses a replica.
    pub(super) index: Option<GroupIndex>,
}

/// Element `i` is the larger of `2i` and `2i + 1`; the second half has the scores.
struct TournamentTree(Vec<f64>);

impl TournamentTree {
    fn new(scores: impl ExactSizeIterator<Item = f64>) -> Self {
        let half = scores.len().next_power_of_two();
        let mut tree = vec![REFUSED; 2 * half];
        tree[half..].iter_mut().zip(scores).for_each(|(leaf, score)| *leaf = score);
        for level in (1..=half.ilog2()).rev() {
            let (upper, lower) = tree.split_at_mut(1 << level);
            for (winner, pair) in upper[1 << (level - 1)..].iter_mut().zip(lower.as_chunks::<2>().0)
            {
                *winner = pair[0].max(pair[1]);
            }
        }
        Self(tree)
    }

    fn top(&self) -> f64 {
        self.0[1]
    }

    /// The first position with the top score.
    fn winner(&self) -> usize {
        let half = self.0.len() / 2;
        let mut at = 1;
        while at < half {
            at = 2 * at + usize::from(self.0[2 * at] < self.0[2 * at + 1]);
        }
        at - half
    }

    fn group_winner(&self, job: &FleetJobView<'_>, group: usize) -> Option<GroupWinner> {
        let group = &job.suitable.groups[group];
        (self.top() > REFUSED).then(|| GroupWinner {
            alike: job.spread.alike(group.nodes[0]),
            preference: group.preference,
            score: self.top(),
            node: group.nodes[self.winner()],
        })
    }

    fn set(&mut self, position: usize, mut score: f64) {
        let mut at = self.0.len() / 2 + position;
        while at > 0 && self.0[at] != score {
            self.0[at] = score;
            score = score.max(self.0[at ^ 1]);
            at /= 2;
        }
    }
}

impl<'s> Fleet<'s> {
    /// The node with the best score; of equal ones the first by name.
    pub(super) fn best_node(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
    ) -> Option<NodeIndex> {
        // With several subjects, each placement would change a large part of the index.
        let is_indexed = job.suitable.groups.len() >= INDEX_THRESHOLD
            && job.searches.ranking.is_some()
            && request.spec.placement.spread.len() == 1
            && request.replaced().is_none();
        let mut ranking = self.current_ranking(job, request);
        let best = if is_indexed {
            self.search_index(job, request, &mut ranking)
        } else {
            ranking.index = None;
            self.search_groups(job, request, &mut ranking)
        };
        job.searches.ranking = Some(ranking);
        best
    }

    fn search_index(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        ranking: &mut NodeRanking,
    ) -> Option<NodeIndex> {
        let NodeRanking { trees, index, .. } = ranking;
        let index = index.get_or_insert_with(|| {
            let mut index = GroupIndex::new(trees.len());
            for (group, tree) in trees.iter().enumerate() {
                index.set(group, tree.group_winner(job, group));
            }
            index
        });
        loop {
            let (group, winner) = index.best()?;
            let tree = &mut trees[group];
            if winner.alike == job.spread.alike(winner.node) {
                let exact = self.exact_score(job, request, winner.node);
                if exact >= winner.score {
                    return Some(winner.node);
                }
                tree.set(tree.winner(), exact);
            }
            index.set(group, tree.group_winner(job, group));
        }
    }

    fn search_groups(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        ranking: &mut NodeRanking,
    ) -> Option<NodeIndex> {
        let mut best: Option<(NodeRank, NodeIndex)> = None;
        for (number, tree) in ranking.trees.iter_mut().enumerate() {
            let group = &job.suitable.groups[number];
            let alike = job.spread.alike(group.nodes[0]);
            let preference = group.preference;
            let rank = |score| NodeRank::new(alike, preference, score);
            while tree.top() > REFUSED && best.is_none_or(|(top, _)| rank(tree.top()) >= top) {
                let position = tree.winner();
                let total = rank(tree.top());
                let at = job.suitable.groups[number].nodes[position];
                if best.is_some_and(|(top, known)| total == top && known < at) {
                    break;
                }
                let exact = self.exact_score(job, request, at);
                if exact >= tree.top() {
                    best = Some((total, at));
                    break;
                }
                tree.set(position, exact);
            }
        }
        best.map(|(_, at)| at)
    }

    fn current_ranking(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
    ) -> NodeRanking {
        let seen = self.changes.len();
        if let Some(mut ranking) = job.searches.ranking.take() {
            for change in ranking.seen..seen {
                let at = self.changes[change];
                if let Some((group, position)) = job.suitable.positions[at] {
                    let bound = self.fit_bound(job, request, at)
                        + job.spread.apart_score(job.spread.count_on(at));
                    let group = group as usize;
                    ranking.trees[group].set(position as usize, bound);
                    if let Some(index) = &mut ranking.index {
                        index.set(group, ranking.trees[group].group_winner(job, group));
                    }
                }
            }
            return NodeRanking { seen, ..ranking };
        }
        let suitable = job.suitable.clone();
        let trees = suitable.groups.iter().map(|group| {
            TournamentTree::new(group.nodes.iter().map(|at| {
                let fit = self.fit_bound(job, request, *at);
                match job.spread.count_on(*at) {
                    0 => fit,
                    count => fit + job.spread.apart_score(count),
                }
            }))
        });
        NodeRanking { trees: trees.collect(), seen, index: None }
    }

    /// At least the score for how well the replica fills a node. This is the loop over all nodes.
    #[inline(always)]
    fn fit_bound(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        at: NodeIndex,
    ) -> f64 {
        let load = &self.view.loads[at];
        let size = &job.spread.size;
        if !load.has(size) || !job.spread.other_jobs_allow(at) {
            REFUSED
        } else if size.gpu > 0 || size.gpu_milli > 0 {
            self.gpu_fit(job, request, at)
        } else if load.gpus > 0 && size.memory > 0 {
            1.0 - score::GPU_NODE_PENALTY
        } else {
            load.fit(size)
        }
    }

    fn gpu_fit(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        at: NodeIndex,
    ) -> f64 {
        if !has_devices(self.view.loads[at].gpus, &self.view.uses[at].gpus, job.spread.size) {
            return REFUSED;
        }
        let scorer = job
            .searches
            .gpus
            .get_or_insert_with(|| GpuScorer::new(self.state, &mut self.view, request.spec));
        scorer.choose(&self.view, at).score
    }

    fn exact_score(
        &mut self,
        job: &mut FleetJobView<'s>,
        request: &PlacementRequest<'s>,
        at: NodeIndex,
    ) -> f64 {
        if self.refusal(job, request, at).is_some() {
            return REFUSED;
        }
        let size = job.spread.size;
        let mut exact =
            if self.view.loads[at].gpus > 0 && size.gpu_devices() == 0 && size.memory > 0 {
                self.gpu_fit(job, request, at) - score::GPU_NODE_PENALTY
            } else {
                self.fit_bound(job, request, at)
            };
        exact += job.spread.apart_score(job.spread.count_on(at));
        let node = &self.view.nodes[at];
        if !job.spread.fits_together(node, self.view.loads[at].free) {
            exact -= score::GROUP_MISFIT_PENALTY * job.spread.penalty_factor();
        }
        if request.is_penalized(&node.name) {
            exact -= score::PREVIOUS_NODE_PENALTY * job.spread.penalty_factor();
        }
        exact
    }
}
