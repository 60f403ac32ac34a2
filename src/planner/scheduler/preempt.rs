//! Preemption: makes capacity for an unplaced replica. Prefers capacity that is being freed anyway,
//! else takes back what others have borrowed of a guarantee, else stops the fewest allocations of lower
//! priority.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use super::fleet::{Fleet, free_gpus, refusal_now};
use super::ports::choose_ports;
use super::score::Crowd;
use super::victims::{Search, Verdict};
use super::{Ask, Refusal, Refusals, refusal};
use crate::limits::PREEMPTIONS_PER_PASS_MAX;
use crate::model::allocation::{Allocation, StopReason};
use crate::model::job::{JobKind, JobSpec};
use crate::model::name::{AllocId, JobId, NodeName};
use crate::model::node::Node;
use crate::model::time::Timestamp;
use crate::state::projects::Hindrance;
use crate::state::{NodeUse, State};

/// Maximum number of nodes that are compared when borrowed capacity is taken back. Internal.
const RECLAIM_NODES_MAX: usize = 16;

/// Where a replica will have enough capacity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Room {
    /// The node.
    pub(crate) node: NodeName,
    /// The allocations to stop; none if enough capacity is being freed already.
    pub(crate) victims: Vec<AllocId>,
}

impl Room {
    /// The reason shown to users meanwhile.
    pub(crate) fn refusals(&self) -> Refusals {
        Refusals::only(Refusal::BeingFreed { node: self.node.clone() })
    }
}

/// Data that a pass keeps; created when needed.
#[derive(Default)]
pub(super) struct Books<'s> {
    lowest_priority: Option<u8>,
    /// Allocations that are being stopped, by node.
    leaving: Option<BTreeMap<&'s NodeName, Vec<&'s Allocation>>>,
    /// Allocations that this pass preempts.
    victims: BTreeSet<AllocId>,
    preemptions: usize,
    /// Jobs with allocations: the lowest priority first, then the one with the youngest.
    weakest: Option<Rc<[&'s JobId]>>,
}

fn weakest(state: &State) -> Rc<[&JobId]> {
    let ranked = state.jobs().filter_map(|(id, job)| {
        Some((job.spec().priority, Reverse(state.newest_of(id).next()?.id), id))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(.., id)| id).collect()
}

fn on_the_way_out(alloc: &Allocation) -> bool {
    !alloc.ended() && !alloc.wanted()
}

fn leaving(state: &State) -> BTreeMap<&NodeName, Vec<&Allocation>> {
    let mut leaving: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alloc in state.allocs().filter(|alloc| on_the_way_out(alloc)) {
        leaving.entry(&alloc.node).or_default().push(&**alloc);
    }
    leaving
}

/// The node on which enough capacity for `ask` is being freed by other jobs. The job's own
/// allocations don't count, since they may have been preempted themselves.
pub(super) fn being_freed(state: &State, ask: &Ask<'_>, crowd: &Crowd<'_>) -> Option<NodeName> {
    for (name, allocs) in leaving(state) {
        let node = state.node(name)?;
        let mut used = state.node_use(name);
        allocs.iter().filter(|alloc| alloc.job != *ask.id).for_each(|alloc| used.release(alloc));
        if refusal_now(state, ask, node, &used, crowd).is_none() {
            return Some(name.clone());
        }
    }
    None
}

impl<'s> Fleet<'s> {
    /// Finds capacity for a replica that can't be placed now, and reserves it during this pass.
    pub(crate) fn make_room(&mut self, ask: &Ask<'s>) -> Option<Room> {
        let state = self.state;
        let limited = match self.accounts.hindrance(ask) {
            Some(Hindrance::State(..)) => return None,
            Some(Hindrance::Quota { .. }) => self.within_quota(ask, &[]).map(|_| true)?,
            None => false,
        };
        let view = self.view(ask);
        let left = ask.predecessor().filter(|previous| view.crowd.leave(state, previous));
        let free = limited.then(|| self.find(ask).ok()).flatten();
        let free = free.map(|node| Room { node: node.name.clone(), victims: Vec::new() });
        let room = free.or_else(|| self.freed(ask)).or_else(|| self.preempt(ask));
        let room = room.and_then(|mut room| {
            if limited {
                room.victims.extend(self.within_quota(ask, &room.victims)?);
            }
            Some(room)
        });
        match &room {
            Some(room) => self.promise(ask, room)?,
            None => left.into_iter().for_each(|left| self.view(ask).crowd.stay(state, left)),
        }
        room
    }

    /// What else has to stop, so that the maximum of its project allows a replica.
    fn within_quota(&mut self, ask: &Ask<'s>, chosen: &[AllocId]) -> Option<Vec<AllocId>> {
        let victims =
            self.accounts.in_the_way(ask, chosen, |id| self.books.victims.contains(&id))?;
        (victims.is_empty() || self.may_preempt(ask)).then_some(victims)
    }

    /// Reserves a room during this pass.
    fn promise(&mut self, ask: &Ask<'s>, room: &Room) -> Option<()> {
        let state = self.state;
        let node = state.node(&room.node)?;
        self.view(ask).crowd.add(node);
        let victims = room.victims.iter().filter_map(|id| state.alloc(*id));
        let victims: Vec<&Allocation> = victims.map(|alloc| &**alloc).collect();
        for alloc in &victims {
            let mut used = self.later_use(&alloc.node);
            used.release(alloc);
            self.later.insert(&alloc.node, used);
        }
        let mut used = self.later_use(&node.name);
        used.resources = used.resources.plus(ask.spec.reserved());
        used.gpus.extend(free_gpus(ask, node, &used));
        if let Ok(ports) = choose_ports(ask, node, &used) {
            let ports = ports.iter().zip(ask.spec.ports());
            used.ports.extend(ports.map(|(number, port)| (*number, port.protocol)));
        }
        self.later.insert(&node.name, used);
        self.accounts.promise(ask, &victims);
        self.books.victims.extend(room.victims.iter().copied());
        self.books.preemptions += usize::from(!room.victims.is_empty());
        Some(())
    }

    /// Keeps a node for a replica that is overdue since `due`: one where it fits once the runs have
    /// ended that began before that. Others only get what it will not need.
    pub(crate) fn keep(&mut self, ask: &Ask<'s>, due: Timestamp) -> Option<NodeName> {
        let state = self.state;
        if self.accounts.hindrance(ask).is_some() {
            return None;
        }
        let ends = |alloc: &&Arc<Allocation>| {
            let is_run = |spec: &Arc<JobSpec>| matches!(spec.kind, JobKind::Batch { .. });
            alloc.wanted() && alloc.created_at < due && state.spec_of(alloc).is_some_and(is_run)
        };
        let mut best: Option<(usize, &'s Node, NodeUse)> = None;
        for node in self.nodes_for(ask) {
            let mut then = self.later_use(&node.name);
            let runs = state.allocs_on(&node.name).filter(ends);
            let runs = runs.filter(|alloc| !self.books.victims.contains(&alloc.id));
            let count = runs.inspect(|alloc| then.release(alloc)).count();
            if best.as_ref().is_none_or(|(fewest, ..)| count < *fewest)
                && self.fits(ask, node, &then)
            {
                best = Some((count, node, then));
            }
        }
        let (_, node, then) = best?;
        let mut used = self.later_use(&node.name);
        let then = then.resources.plus(ask.spec.reserved());
        // The larger of both, in each resource.
        used.resources = used.resources.plus(then.minus(used.resources));
        self.later.insert(&node.name, used);
        Some(node.name.clone())
    }

    /// The reserved resources of a node after all allocations that are being stopped have ended.
    fn later_use(&mut self, name: &NodeName) -> NodeUse {
        if let Some(later) = self.later.get(name) {
            return later.clone();
        }
        let state = self.state;
        let mut used = match self.uses.get(name) {
            Some(used) => used.clone(),
            None => state.node_use(name),
        };
        let leaving = self.books.leaving.get_or_insert_with(|| leaving(state));
        leaving.get(name).into_iter().flatten().for_each(|alloc| used.release(alloc));
        used
    }

    /// The nodes to examine: all that match the job, or the only possible one.
    fn nodes_for(&self, ask: &Ask<'s>) -> Vec<&'s Node> {
        if let Some(only) = ask.node.or_else(|| ask.home(self.state)) {
            let node = self.state.node(only).map(|node| &**node);
            return node
                .filter(|node| refusal::before(self.state, ask, node).is_none())
                .into_iter()
                .collect();
        }
        let view = self.jobs.get(&ask.alike());
        let groups = view.into_iter().flat_map(|view| &self.suitable[view.suitable].groups);
        let mut nodes: Vec<_> = groups.flat_map(|group| group.nodes.iter().copied()).collect();
        nodes.sort_by_key(|node| &node.name);
        nodes
    }

    fn freed(&mut self, ask: &Ask<'s>) -> Option<Room> {
        let state = self.state;
        let leaving = self.books.leaving.get_or_insert_with(|| leaving(state));
        if leaving.is_empty() && self.later.is_empty() {
            return None;
        }
        for node in self.nodes_for(ask) {
            let known = self.later.contains_key(&node.name)
                || self.books.leaving.as_ref().is_some_and(|known| known.contains_key(&node.name));
            if !known {
                continue;
            }
            let used = self.later_use(&node.name);
            if self.fits(ask, node, &used) {
                return Some(Room { node: node.name.clone(), victims: Vec::new() });
            }
        }
        None
    }

    fn fits(&self, ask: &Ask<'s>, node: &Node, used: &NodeUse) -> bool {
        self.jobs
            .get(&ask.alike())
            .is_some_and(|view| refusal_now(self.state, ask, node, used, &view.crowd).is_none())
    }

    fn may_preempt(&self, ask: &Ask<'s>) -> bool {
        // Moves that only improve placement preempt nothing.
        let optional = ask
            .predecessor()
            .and_then(|previous| previous.moving.as_ref())
            .filter(|moving| !moving.is_over(ask.now))
            .is_some_and(|moving| matches!(moving.reason, StopReason::Rebalanced));
        !optional && self.books.preemptions < PREEMPTIONS_PER_PASS_MAX
    }

    fn preempt(&mut self, ask: &Ask<'s>) -> Option<Room> {
        self.may_preempt(ask).then(|| self.reclaim(ask).or_else(|| self.outrank(ask))).flatten()
    }

    /// The nodes on which a replica fits without the allocations that it outranks.
    fn chances(&mut self, ask: &Ask<'s>) -> Vec<(&'s Node, Search)> {
        let (state, mut chances) = (self.state, Vec::new());
        for node in self.nodes_for(ask) {
            let weaker: Vec<_> = state
                .allocs_on(&node.name)
                .filter(|alloc| alloc.wanted() && !self.books.victims.contains(&alloc.id))
                .map(|alloc| (state.priority_of(alloc), &**alloc))
                .filter(|(priority, alloc)| {
                    *priority < ask.spec.priority && self.accounts.outranks(ask, alloc)
                })
                .collect();
            if weaker.is_empty() {
                continue;
            }
            let used = self.later_use(&node.name);
            let mut empty = used.clone();
            weaker.iter().for_each(|(_, alloc)| empty.release(alloc));
            if self.fits(ask, node, &empty) {
                chances.push((node, Search::new(ask, node, &used, &weaker)));
            }
        }
        chances
    }

    /// Takes back for a guarantee what other projects have borrowed: the least important and youngest.
    fn reclaim(&mut self, ask: &Ask<'s>) -> Option<Room> {
        if !self.accounts.has_claim(ask) {
            return None;
        }
        let state = self.state;
        let mut left: BTreeMap<_, _> =
            self.nodes_for(ask).into_iter().map(|node| (&node.name, node)).collect();
        let jobs = self.books.weakest.get_or_insert_with(|| weakest(state)).clone();
        let mut verdicts = Vec::new();
        for alloc in jobs.iter().flat_map(|id| state.newest_of(id)) {
            if left.is_empty() || verdicts.len() == RECLAIM_NODES_MAX {
                break;
            }
            if left.contains_key(&alloc.node)
                && self.may_reclaim(ask, alloc)
                && let Some(node) = left.remove(&alloc.node)
            {
                verdicts.extend(self.reclaim_on(ask, node).map(|verdict| (verdict, node)));
            }
        }
        let (verdict, node) = verdicts.into_iter().min_by(|(one, _), (other, _)| {
            (&one.priorities, Reverse(&one.victims))
                .cmp(&(&other.priorities, Reverse(&other.victims)))
        })?;
        Some(Room { node: node.name.clone(), victims: verdict.victims })
    }

    fn may_reclaim(&mut self, ask: &Ask<'s>, alloc: &'s Allocation) -> bool {
        let theirs = &alloc.job.project;
        alloc.wanted()
            && !self.books.victims.contains(&alloc.id)
            && *theirs != ask.id.project
            && self.accounts.cover(theirs).is_borrowed(alloc.id)
    }

    /// What has to be taken back on a node. Asks no further projects once that is enough.
    fn reclaim_on(&mut self, ask: &Ask<'s>, node: &'s Node) -> Option<Verdict> {
        let state = self.state;
        let all = state.allocs_on(&node.name).map(|alloc| (state.priority_of(alloc), &**alloc));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable_by_key(|(priority, alloc)| (*priority, Reverse(alloc.id)));
        let used = self.later_use(&node.name);
        let (mut then, mut borrowed) = (used.clone(), Vec::new());
        for (priority, alloc) in all {
            if self.may_reclaim(ask, alloc) {
                then.release(alloc);
                borrowed.push((priority, alloc));
                if self.fits(ask, node, &then) {
                    return Some(Search::new(ask, node, &used, &borrowed).greedy());
                }
            }
        }
        None
    }

    /// Preempts the fewest allocations of lower priority.
    fn outrank(&mut self, ask: &Ask<'s>) -> Option<Room> {
        let (state, priority) = (self.state, ask.spec.priority);
        let all = || state.jobs().map(|(_, job)| job.spec().priority).min().unwrap_or(u8::MAX);
        if *self.books.lowest_priority.get_or_insert_with(all) >= priority {
            return None;
        }
        let chances = self.chances(ask);
        let chances = chances.into_iter().map(|(node, search)| (search.at_least(), node, search));
        let mut chances: Vec<_> = chances.collect();
        chances.sort_by_key(|(at_least, node, _)| (*at_least, &node.name));
        let mut best: Option<(Verdict, &'s Node)> = None;
        for (at_least, node, search) in chances {
            let most = best.as_ref().map_or(usize::MAX, |(known, _)| known.victims.len());
            if at_least > most {
                break;
            }
            if let Some(found) = search.run(most)
                && best.as_ref().is_none_or(|(known, _)| found.key() < known.key())
            {
                best = Some((found, node));
            }
        }
        let (verdict, node) = best?;
        Some(Room { node: node.name.clone(), victims: verdict.victims })
    }
}
