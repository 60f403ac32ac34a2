//! Rebalancing: proposes moves that improve placement. Spreads replicas more evenly, separates
//! them, moves them to preferred nodes, and empties nodes whose work fits on fuller ones.
//!
//! Never moves back and forth: every move improves a total score over all jobs (spread first, then
//! preferences, then the number of nodes in use), which has an upper bound.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::gpus::tightest_devices;
use super::unresolved::UnresolvedNodes;
use super::{refusal, score};
use crate::limits::REBALANCE_MOVES_MAX;
use crate::model::jobs::allocation::{Allocation, StopReason};
use crate::model::jobs::job::{JobKind, JobSpec, VolumeSource};
use crate::model::jobs::placement::AvoidRule;
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::nodes::node::Node;
use crate::model::time::Timestamp;
use crate::state::{AllocMove, Job, NodeUse, State};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveProposal {
    pub alloc: AllocId,
    pub job: JobId,
    /// Its replica number.
    pub index: u32,
    /// Its current node.
    pub from: NodeName,
    /// Its new node.
    pub to: NodeName,
    /// The reason.
    pub why: String,
}

impl From<&MoveProposal> for AllocMove {
    fn from(proposal: &MoveProposal) -> Self {
        Self {
            alloc: proposal.alloc,
            reason: StopReason::Rebalanced,
            to: Some(proposal.to.clone()),
        }
    }
}

/// The minimum gain of a move that spreads nothing more evenly, in thousandths. Separating two
/// replicas gains 6000, all of a job's preferences together 4000.
const GAIN_MIN: i64 = 3000;
/// Maximum number of nodes that are examined for emptying. Internal.
const EMPTYING_NODES_MAX: usize = 32;

/// The best moves, at most `max_moves`. Only healthy replicas of services are moved, without local
/// data, and of jobs without an active deployment or other changes.
pub fn propose(state: &State, now: Timestamp, max_moves: u32) -> Vec<MoveProposal> {
    let mut rebalance = RebalanceState::new(state, max_moves.min(REBALANCE_MOVES_MAX) as usize);
    // One job at a time, since each team refers to all nodes.
    for (id, job) in state.jobs() {
        if !rebalance.has_moves_left() {
            break;
        }
        let Some(mut job_replicas) = JobReplicas::new(state, now, id, job) else { continue };
        while rebalance.has_moves_left()
            && let Some(found) = job_replicas.best_move(&rebalance)
        {
            let why = job_replicas.move_reason(found);
            rebalance.apply_move(&mut job_replicas, found, why);
        }
    }
    rebalance.empty_nodes(now);
    rebalance.moves
}

/// The placement of everything, including the moves so far.
#[derive(Clone)]
struct RebalanceState<'s> {
    state: &'s State,
    /// Reserved resources while moved replicas run twice: everything has to fit.
    during: BTreeMap<&'s NodeName, NodeUse>,
    /// Reserved resources after the moves.
    after: BTreeMap<&'s NodeName, NodeUse>,
    /// The number of allocations on each node after the moves, without system jobs.
    alloc_counts: BTreeMap<&'s NodeName, usize>,
    moves: Vec<MoveProposal>,
    max_moves: usize,
}

/// The replicas of a job.
struct JobReplicas<'s> {
    id: &'s JobId,
    spec: &'s JobSpec,
    members: Vec<MovableReplica<'s>>,
    /// The nodes that match the job.
    candidates: Vec<CandidateNode<'s>>,
    /// For each subject to spread over, the number of replicas per value.
    spread: Vec<BTreeMap<Option<&'s str>, i64>>,
}

#[derive(Clone, Copy)]
struct MovableReplica<'s> {
    alloc: &'s Allocation,
    candidate: usize,
}

struct CandidateNode<'s> {
    node: &'s Node,
    values: Vec<Option<&'s str>>,
    /// The score of the preferences in thousandths.
    preference: i64,
    members: i64,
    /// Whether `placement.avoid` forbids further replicas.
    is_avoided: bool,
}

/// The gain of a move: first for spread, then for everything else.
type Gain = (i64, i64);

#[derive(Clone, Copy)]
struct CandidateMove {
    member: usize,
    to: usize,
    gain: Gain,
}

/// Whether a task can write to a path of its host. Another host would not have those files.
fn writes_to_host(spec: &JobSpec) -> bool {
    let mut mounts = spec.tasks.iter().flat_map(|task| &task.volumes);
    mounts.any(|mount| matches!(mount.source, VolumeSource::Path(_)) && !mount.read_only)
}

/// Whether replicas of the job may be moved now.
fn is_movable(state: &State, now: Timestamp, id: &JobId, job: &Job) -> bool {
    let spec = job.spec();
    let service = matches!(spec.kind, JobKind::Service { .. });
    let deploys = state.latest_deployment(job).is_some_and(|latest| latest.active());
    let calm = |alloc: &Arc<Allocation>| {
        let settled = now.since(alloc.ready_since) >= spec.update.min_healthy;
        alloc.available() && settled && !alloc.is_moving(now) && job.runs_current(alloc.version)
    };
    job.active()
        && service
        && !state.stays_with_data(id, spec)
        && !writes_to_host(spec)
        && job.volume_nodes.is_empty()
        && state.data_homes(job).next().is_none()
        && spec.placement.together.is_none()
        && !spec.placement.limits_values()
        && !deploys
        && state.live_of(id).count() as u32 == job.replicas()
        && state.live_of(id).all(calm)
        && !state.live_of(id).any(|alloc| state.may_have_anonymous(alloc))
}

impl<'s> JobReplicas<'s> {
    /// None if the job may not be moved now.
    fn new(state: &'s State, now: Timestamp, id: &'s JobId, job: &'s Job) -> Option<Self> {
        let spec = &**job.spec();
        if !is_movable(state, now, id, job) {
            return None;
        }
        let mut sites: Vec<CandidateNode<'s>> = Vec::new();
        let avoided = state.avoided_nodes(id);
        let unaddressed = state.nodes().filter(|node| node.unaddressed_name().is_some());
        let unresolved =
            UnresolvedNodes::new(state, &Vec::from_iter(unaddressed.cloned()), id, spec);
        let mut site_of = BTreeMap::new();
        for node in state.nodes() {
            if refusal::static_job_refusal(state, spec, node).is_some() {
                continue;
            }
            let values = spec.placement.spread.iter().map(|subject| subject.of(node)).collect();
            let preference = (score::preference(spec, node) * 1000.0).round() as i64;
            site_of.insert(&node.name, sites.len());
            let is_avoided = avoided.conflict(node).is_some() || unresolved.is_closed(&node.name);
            sites.push(CandidateNode { node, values, preference, members: 0, is_avoided });
        }
        let mut members = Vec::new();
        let mut spread = vec![BTreeMap::new(); spec.placement.spread.len()];
        for alloc in state.live_of(id) {
            let site = *site_of.get(&alloc.node)?;
            for (values, counts) in sites[site].values.iter().zip(&mut spread) {
                *counts.entry(*values).or_default() += 1;
            }
            sites[site].members += 1;
            members.push(MovableReplica { alloc, candidate: site });
        }
        (!members.is_empty()).then_some(Self { id, spec, members, candidates: sites, spread })
    }

    fn count(&self, subject: usize, value: Option<&str>) -> i64 {
        self.spread[subject].get(&value).copied().unwrap_or(0)
    }

    /// The first subject whose spread a move changes, and by how much it gets better.
    fn spread_gain(
        &self,
        from: &CandidateNode<'s>,
        to: &CandidateNode<'s>,
    ) -> Option<(usize, i64)> {
        let subjects = (0..self.spread.len()).filter(|at| from.values[*at] != to.values[*at]);
        let gain = |at| self.count(at, from.values[at]) - self.count(at, to.values[at]) - 1;
        subjects.map(|at| (at, gain(at))).find(|(_, gain)| *gain != 0)
    }

    fn gain(&self, from: usize, to: usize) -> Gain {
        let from = &self.candidates[from];
        let to = &self.candidates[to];
        let even = self.spread_gain(from, to).map_or(0, |(_, gain)| gain);
        let apart = from.members - to.members - 1;
        (even, 6000 * apart + 4 * (to.preference - from.preference))
    }

    /// Whether any move can have a gain.
    fn can_improve(&self) -> bool {
        let uneven = |(subject, counts): (usize, &BTreeMap<Option<&str>, i64>)| {
            let upper = counts.values().max().copied().unwrap_or(0);
            let least =
                self.candidates.iter().map(|site| self.count(subject, site.values[subject])).min();
            upper - least.unwrap_or(0) > 1
        };
        self.spread.iter().enumerate().any(uneven)
            || self.candidates.iter().any(|site| site.members > 1)
            || !self.spec.placement.prefer.is_empty()
    }

    /// The move with the highest gain that fits.
    fn best_move(&self, rebalance: &RebalanceState<'s>) -> Option<CandidateMove> {
        if !self.can_improve() {
            return None;
        }
        let mut best: Option<(CandidateMove, u64)> = None;
        let mut seen = None;
        for (member, known) in self.members.iter().enumerate().rev() {
            // Replicas on the same node are equivalent.
            if seen.replace(known.candidate) == Some(known.candidate)
                || rebalance.has_moved(known.alloc.id)
            {
                continue;
            }
            for to in 0..self.candidates.len() {
                let gain = self.gain(known.candidate, to);
                let worth = gain.0 > 0 || (gain.0 == 0 && gain.1 >= GAIN_MIN);
                let key = |found: &CandidateMove, share: u64| (found.gain, share);
                let share = rebalance.share(self.candidates[to].node);
                let found = CandidateMove { member, to, gain };
                let better = best
                    .as_ref()
                    .is_none_or(|(old, old_share)| key(&found, share) > key(old, *old_share));
                if to != known.candidate && worth && better && rebalance.fits(self, to) {
                    best = Some((found, share));
                }
            }
        }
        best.map(|(found, _)| found)
    }

    fn move_reason(&self, found: CandidateMove) -> String {
        let from = &self.candidates[self.members[found.member].candidate];
        let to = &self.candidates[found.to];
        let named = |value: Option<&str>| value.unwrap_or("(none)").to_owned();
        if let Some((at, 1..)) = self.spread_gain(from, to) {
            let many = from.values[at];
            let few = to.values[at];
            return format!(
                "{} {} has {} of the replicas, {} has {}",
                self.spec.placement.spread[at],
                named(many),
                self.count(at, many),
                named(few),
                self.count(at, few),
            );
        }
        if from.members > to.members + 1 {
            let many = from.members;
            let few = to.members;
            return format!(
                "{} has {many} of the replicas, {} has {few}",
                from.node.name, to.node.name
            );
        }
        format!("{} matches more of the job's preferences", to.node.name)
    }

    fn move_member(&mut self, member: usize, to: usize) {
        let from = std::mem::replace(&mut self.members[member].candidate, to);
        for (subject, counts) in self.spread.iter_mut().enumerate() {
            *counts.entry(self.candidates[from].values[subject]).or_default() -= 1;
            *counts.entry(self.candidates[to].values[subject]).or_default() += 1;
        }
        self.candidates[from].members -= 1;
        self.candidates[to].members += 1;
    }
}

impl<'s> RebalanceState<'s> {
    fn new(state: &'s State, upper: usize) -> Self {
        let uses: BTreeMap<_, _> =
            state.nodes().map(|node| (&node.name, state.node_use(&node.name))).collect();
        let mut work: BTreeMap<&NodeName, usize> = BTreeMap::new();
        for alloc in state.allocs().filter(|alloc| !alloc.ended()) {
            let system =
                state.job(&alloc.job).is_some_and(|job| job.spec().kind == JobKind::System);
            *work.entry(&alloc.node).or_default() += usize::from(!system);
        }
        Self {
            state,
            during: uses.clone(),
            after: uses,
            alloc_counts: work,
            moves: Vec::new(),
            max_moves: upper,
        }
    }

    fn has_moves_left(&self) -> bool {
        self.moves.len() < self.max_moves
    }

    /// A moved replica is not moved again, since its resources are only free when the move is
    /// complete.
    fn has_moved(&self, alloc: AllocId) -> bool {
        self.moves.iter().any(|known| known.alloc == alloc)
    }

    /// The usage of a node after the moves, in thousandths of its memory and CPU together.
    fn share(&self, node: &Node) -> u64 {
        let used = self.after.get(&node.name).map(|used| used.resources).unwrap_or_default();
        let part = |used: u64, all: u64| used.saturating_mul(1000) / all.max(1);
        let all = node.resources;
        part(used.cpu_milli, all.cpu_milli) + part(used.memory, all.memory)
    }

    /// Whether another replica fits, in addition to all present and arriving ones.
    fn fits(&self, job_replicas: &JobReplicas<'s>, to: usize) -> bool {
        let site = &job_replicas.candidates[to];
        if job_replicas
            .spec
            .placement
            .max_per_node
            .is_some_and(|upper| site.members >= i64::from(upper))
        {
            return false;
        }
        let Some(used) = self.during.get(&site.node.name) else { return false };
        let (first, last) = site.node.port_range;
        let range = usize::from(last.saturating_sub(first)) + 1;
        let taken = |host: u16, protocol| used.ports.contains(&(host, protocol));
        let meets = |rule: &AvoidRule| {
            let moved = self.moves.iter().filter(|known| known.job == rule.job);
            moved.filter_map(|known| self.state.node(&known.to)).any(|other| {
                other.name == site.node.name
                    || rule.by.of(other).is_some_and(|value| rule.by.of(site.node) == Some(value))
            })
        };
        refusal::lacking(site.node, used, job_replicas.spec.reserved()).is_none()
            && !site.is_avoided
            && !self.state.avoid_rules(job_replicas.id).any(meets)
            && used.ports.len() + job_replicas.spec.ports().count() <= range
            && !job_replicas
                .spec
                .ports()
                .any(|p| p.host.is_some_and(|host| taken(host, p.protocol)))
    }

    fn apply_move(
        &mut self,
        job_replicas: &mut JobReplicas<'s>,
        found: CandidateMove,
        why: String,
    ) {
        let member = job_replicas.members[found.member];
        let from = job_replicas.candidates[member.candidate].node;
        let to = job_replicas.candidates[found.to].node;
        for uses in [&mut self.during, &mut self.after] {
            let used = uses.entry(&to.name).or_default();
            used.resources = used.resources.plus(member.alloc.reserved);
            let gpus = tightest_devices(to.resources.gpu, &used.gpus, member.alloc.reserved);
            used.gpus.reserve(&gpus, member.alloc.reserved);
            let fixed =
                job_replicas.spec.ports().filter_map(|port| Some((port.host?, port.protocol)));
            used.ports.extend(fixed);
        }
        self.after.entry(&from.name).or_default().release(member.alloc);
        *self.alloc_counts.entry(&to.name).or_default() += 1;
        let left = self.alloc_counts.entry(&from.name).or_default();
        *left = left.saturating_sub(1);
        job_replicas.move_member(found.member, found.to);
        self.moves.push(MoveProposal {
            alloc: member.alloc.id,
            job: job_replicas.id.clone(),
            index: member.alloc.index,
            from: from.name.clone(),
            to: to.name.clone(),
            why,
        });
    }

    /// Empties nodes whose replicas fit on fuller ones, starting with the least used.
    fn empty_nodes(&mut self, now: Timestamp) {
        let work = |rebalance: &Self, node: &Node| {
            rebalance.alloc_counts.get(&node.name).copied().unwrap_or(0)
        };
        let mut nodes: Vec<&'s Node> = self
            .state
            .nodes()
            .map(|node| &**node)
            .filter(|node| (1..=self.max_moves).contains(&work(self, node)))
            .collect();
        nodes.sort_by_key(|node| (work(self, node), self.share(node), &node.name));
        let mut tries = 0;
        for node in nodes {
            let moves_left = self.max_moves - self.moves.len();
            if moves_left == 0 || tries == EMPTYING_NODES_MAX {
                return;
            }
            if work(self, node) > moves_left {
                continue;
            }
            let Some(mut all_replicas) = self.movable_jobs(now, node) else { continue };
            let all = all_replicas.iter().enumerate().flat_map(|(at, job_replicas)| {
                let here = job_replicas.members.iter().enumerate();
                here.filter(|(_, known)| known.alloc.node == node.name).map(move |(i, _)| (at, i))
            });
            let all = all.collect();
            tries += 1;
            self.empty(node, all, &mut all_replicas);
        }
    }

    /// The jobs on a node, if all its replicas can be moved.
    fn movable_jobs(&self, now: Timestamp, node: &'s Node) -> Option<Vec<JobReplicas<'s>>> {
        let live = self.state.allocs_on(&node.name).filter(|alloc| !alloc.ended());
        let system = |job: &Job| job.spec().kind == JobKind::System;
        let work = live.filter(|alloc| !self.state.job(&alloc.job).is_some_and(|job| system(job)));
        let work: Vec<_> = work.collect();
        // A replica that is already being moved is no longer where the team assumes.
        let busy = self.moves.iter().any(|known| work.iter().any(|alloc| alloc.job == known.job));
        if busy || self.alloc_counts.get(&node.name).copied() != Some(work.len()) {
            return None;
        }
        let jobs: BTreeSet<&JobId> = work.iter().map(|alloc| &alloc.job).collect();
        let jobs: Option<Vec<_>> =
            jobs.into_iter().map(|id| self.state.jobs_from(id).next()).collect();
        let jobs =
            jobs.filter(|jobs| jobs.iter().all(|(id, job)| is_movable(self.state, now, id, job)));
        jobs?.into_iter().map(|(id, job)| JobReplicas::new(self.state, now, id, job)).collect()
    }

    /// Moves all replicas of a node to fuller ones, or none.
    fn empty(
        &mut self,
        node: &'s Node,
        all: Vec<(usize, usize)>,
        all_replicas: &mut [JobReplicas<'s>],
    ) {
        let before = self.clone();
        let count = all.len();
        let share = self.share(node);
        let by_size = |(job_replicas, member): &(usize, usize)| {
            let reserved = all_replicas[*job_replicas].members[*member].alloc.reserved;
            Reverse((reserved.memory, reserved.cpu_milli))
        };
        let mut all = all;
        all.sort_by_key(by_size);
        for (at, member) in all {
            let job_replicas = &mut all_replicas[at];
            let from = job_replicas.members[member].candidate;
            let to = (0..job_replicas.candidates.len())
                .filter(|to| *to != from)
                .filter(|to| {
                    let name = &job_replicas.candidates[*to].node.name;
                    let fuller = before.share(job_replicas.candidates[*to].node) >= share;
                    fuller && before.alloc_counts.get(name).is_some_and(|work| *work > 0)
                })
                .filter(|to| job_replicas.gain(from, *to) >= (0, 0) && self.fits(job_replicas, *to))
                .max_by_key(|to| {
                    let node = job_replicas.candidates[*to].node;
                    (job_replicas.gain(from, *to), self.share(node), Reverse(&node.name))
                });
            let Some(to) = to else {
                *self = before;
                return;
            };
            let what = if count == 1 { "its only replica fits" } else { "all its replicas fit" };
            let why = format!("{} can be emptied: {what} on fuller nodes", node.name);
            let gain = job_replicas.gain(from, to);
            self.apply_move(job_replicas, CandidateMove { member, to, gain }, why);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::tests::{World, service, spread};
    use super::*;
    use crate::model::values::resources::Resources;
    use crate::state::Command;

    fn moved(world: &mut World, moves: &[MoveProposal]) {
        let moves_command = Command::MoveAllocs { moves: moves.iter().map(Into::into).collect() };
        world.apply(moves_command);
        for proposal in moves {
            let node = world.succeed(&proposal.job.to_string(), proposal.index);
            assert_eq!(node, proposal.to, "it fits where it was to go");
        }
    }

    fn settled(world: &mut World) {
        let jobs: Vec<_> = world.state.jobs().map(|(_, job)| job.deployments.clone()).collect();
        for deployment in jobs.into_iter().flatten() {
            world.apply(Command::CompleteDeployment { deployment });
        }
    }

    #[test]
    fn what_came_back_gets_its_share_again() {
        let mut world = World::new(&[4000, 4000, 4000]);
        world.state_of("n2", crate::model::nodes::node::NodeState::Lost);
        world.submit(&spread(service("web", 6, 200, 50)));
        for index in 0..6 {
            world.place("web", index, None).unwrap();
        }
        settled(&mut world);
        assert_eq!(propose(&world.state, world.now, 10), []);
        world.state_of("n2", crate::model::nodes::node::NodeState::Ready);
        let first = propose(&world.state, world.now, 1);
        assert_eq!(first.len(), 1);
        assert_eq!(first[0].why, "attr.zone b has 3 of the replicas, c has 0");
        let moves = propose(&world.state, world.now, 10);
        assert_eq!(moves.len(), 2, "{moves:?}");
        moved(&mut world, &moves);
        assert_eq!(world.zones("web").into_values().collect::<Vec<_>>(), [2, 2, 2]);
        assert_eq!(propose(&world.state, world.now, 10), []);
    }

    #[test]
    fn a_node_is_left_empty_whose_work_fits_elsewhere() {
        let mut world = World::new(&[4000, 4000, 4000]);
        for (name, node, cpu) in [("a", 0, 2000), ("b", 1, 500), ("c", 2, 1500)] {
            let mut spec = service(name, 1, cpu, 50);
            spec.placement.require = vec![format!("node.name == n{node}").parse().unwrap()];
            world.submit(&spec);
            world.place(name, 0, None).unwrap();
            // Now it may go where it likes.
            spec.placement.require.clear();
            world.submit(&spec);
            world.succeed_in_place(name, 0);
        }
        settled(&mut world);
        let moves = propose(&world.state, world.now, 10);
        assert_eq!(moves.len(), 2, "{moves:?}");
        assert_eq!(moves[0].why, "n1 can be emptied: its only replica fits on fuller nodes");
        assert!(moves.iter().all(|known| known.to.as_str() == "n0"));
        moved(&mut world, &moves);
        assert_eq!(propose(&world.state, world.now, 10), []);
    }

    #[test]
    fn what_is_busy_or_has_data_stays() {
        let mut world = World::new(&[4000, 4000]);
        world.state_of("n1", crate::model::nodes::node::NodeState::Lost);
        world.submit(&super::super::tests::with_data(service("db", 2, 200, 50)));
        world.submit(&service("web", 2, 200, 50));
        for job in ["db", "web"] {
            world.place(job, 0, None).unwrap();
            world.place(job, 1, None).unwrap();
        }
        world.state_of("n1", crate::model::nodes::node::NodeState::Ready);
        assert_eq!(propose(&world.state, world.now, 10), [], "deployments are under way");
        settled(&mut world);
        let moves = propose(&world.state, world.now, 10);
        assert_eq!(moves.iter().map(|known| known.job.to_string()).collect::<Vec<_>>(), ["web"]);
        assert_eq!(moves[0].why, "n0 has 2 of the replicas, n1 has 0");
        let request = Command::MoveAllocs { moves: moves.iter().map(Into::into).collect() };
        world.apply(request);
        assert_eq!(propose(&world.state, world.now, 10), [], "it is on its way");
    }

    #[derive(Debug, Clone)]
    struct Wish {
        replicas: u32,
        cpu: u64,
        spread: bool,
        prefers: Option<bool>,
        upper: Option<u32>,
    }

    fn wish() -> impl Strategy<Value = Wish> {
        let prefers = prop::option::weighted(0.3, any::<bool>());
        (1..5_u32, 1..6_u64, any::<bool>(), prefers, prop::option::weighted(0.2, 1..3_u32))
            .prop_map(|(replicas, cpu, spread, prefers, upper)| Wish {
                replicas,
                cpu: cpu * 100,
                spread,
                prefers,
                upper,
            })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        /// Whatever nodes were away when the jobs were placed: it ends, nothing goes back to where
        /// it came from, no node is overfull on the way, and never more moves than asked for.
        #[test]
        fn it_ends_without_to_and_fro(
            wishes in prop::collection::vec(wish(), 1..5),
            away in prop::collection::btree_set(0..5_usize, 1..4),
            upper in 1..12_u32,
        ) {
            let mut world = World::new(&[2000; 5]);
            for node in &away {
                world.state_of(&format!("n{node}"), crate::model::nodes::node::NodeState::Lost);
            }
            for (i, wish) in wishes.iter().enumerate() {
                let mut spec = service(&format!("j{i}"), wish.replicas, wish.cpu, 50);
                if wish.spread {
                    spec = spread(spec);
                }
                spec.placement.max_per_node = wish.upper;
                spec.placement.prefer.extend(wish.prefers.map(|zone| crate::model::jobs::job::Preference {
                    rule: if zone { "attr.zone == a" } else { "node.name == n4" }.parse().unwrap(),
                    weight: 60,
                }));
                world.submit(&spec);
                for index in 0..wish.replicas {
                    let _ = world.place(&format!("j{i}"), index, None);
                }
            }
            for node in &away {
                world.state_of(&format!("n{node}"), crate::model::nodes::node::NodeState::Ready);
            }
            settled(&mut world);
            let mut left: std::collections::BTreeSet<(String, u32, NodeName)> = Default::default();
            let mut rounds = 0;
            loop {
                let moves = propose(&world.state, world.now, upper);
                prop_assert!(moves.len() <= upper as usize);
                if moves.is_empty() {
                    break;
                }
                rounds += 1;
                prop_assert!(rounds < 50, "it does not end: {moves:?}");
                for known in &moves {
                    let place = |node: &NodeName| (known.job.to_string(), known.index, node.clone());
                    prop_assert!(!left.contains(&place(&known.to)), "back again: {known:?}");
                    left.insert(place(&known.from));
                }
                moved(&mut world, &moves);
                for node in world.state.nodes() {
                    let used: Resources = world.state.node_use(&node.name).resources;
                    prop_assert_eq!(node.resources.lacks(used), None);
                }
            }
        }
    }
}
