//! The decisions of one pool: which nodes to request, to drain and to stop.

use std::collections::BTreeMap;

use super::health::mass_loss;
use super::trial::{Trial, is_system, work_on};
use crate::limits::MESSAGE_BYTES_MAX;
use crate::model::jobs::job::JobKind;
use crate::model::name::{JobId, NodeName};
use crate::model::nodes::node::{Node, NodeState};
use crate::model::nodes::pool::{
    Pool, PoolEvent, PoolProvider, PoolSpec, PoolStatus, ProviderRequest,
};
use crate::model::time::{Millis, Timestamp};
use crate::scheduler::refusal_when_empty;
use crate::state::nodes::pools::{PoolChange, PoolDecision};
use crate::state::{Command, State};

/// Nodes whose reasons to stay are named in the status.
const NAMED_NODES: usize = 3;
/// Nodes that are lost within this time may have the same cause.
const SAME_FAULT_MS: u64 = 60_000;

struct PoolPlanner<'s> {
    state: &'s State,
    spec: &'s PoolSpec,
    now: Timestamp,
    data: BTreeMap<&'s NodeName, &'s JobId>,
    status: PoolStatus,
    events: Vec<(PoolEvent, String)>,
}

/// The next change of a pool, if any.
pub fn decide(state: &State, pool: &Pool, now: Timestamp) -> Option<Command> {
    if pool.paused {
        return None;
    }
    let spec = &pool.spec;
    let status = pool.status.clone();
    let data = state.nodes_with_data();
    let mut planner = PoolPlanner { state, spec, now, data, status, events: Vec::new() };
    planner.follow_stops();
    planner.follow_members();
    planner.follow_boots();
    let halt = mass_loss(state, &planner.status);
    if halt.is_none() {
        planner.stop_lost();
    }
    let mut growth = planner.grow();
    growth.truncate(growth.floor_char_boundary(MESSAGE_BYTES_MAX));
    let shrinking =
        planner.shrink(halt.or_else(|| state.proxies().lost().next().map(|proxy| proxy.gap())));
    let mut status = PoolStatus { growth, shrinking, ..planner.status };
    if status.booting.is_empty() && status.demand_since.is_none() {
        status.not_joined = None;
    }
    (status != pool.status).then(|| {
        let decision = PoolDecision { if_index: pool.index, status, events: planner.events };
        PoolChange::Decide(spec.name.clone(), Box::new(decision)).into()
    })
}

impl<'s> PoolPlanner<'s> {
    fn trial(&self) -> Trial {
        Trial::new(self.state, self.now)
    }

    fn members(&self) -> Vec<&'s Node> {
        let state = self.state;
        self.status.members.iter().filter_map(|name| state.node(name)).map(|node| &**node).collect()
    }

    /// The nodes that count for `min`.
    fn available(&self) -> usize {
        let ready = self.members().iter().filter(|node| node.state == NodeState::Ready).count();
        ready + self.status.booting.len()
    }

    fn is_connected(&self, name: &NodeName) -> bool {
        self.state.node(name).is_some_and(|node| node.state == NodeState::Ready)
    }

    fn is_overdue(&self, request: ProviderRequest) -> bool {
        request.accepted_at.is_some_and(|at| self.elapsed(at) >= self.spec.boot_timeout)
    }

    /// The time since `at`, without the gaps in cluster time that don't count yet.
    fn elapsed(&self, at: Timestamp) -> Millis {
        self.now.since(self.state.postponed(at, self.now))
    }

    /// Makes the provider's call pending. The outbox only notices that with an event.
    fn call_provider(&mut self, event: PoolEvent, message: String) -> ProviderRequest {
        self.events.push((event, message));
        self.status.revision += 1;
        ProviderRequest { revision: self.status.revision, accepted_at: None }
    }

    fn stop(&mut self, node: &NodeName, event: PoolEvent, why: &str) {
        self.status.members.remove(node);
        self.status.booting.remove(node);
        let request = self.call_provider(event, format!("stopping {node}, which {why}"));
        self.status.stopping.insert(node.clone(), request);
    }

    /// Whose data is on a node.
    fn data_on(&self, node: &NodeName) -> Option<String> {
        let state = self.state;
        let job = self.data.get(node).copied().or_else(|| {
            let found = state.allocs_on(node).find(|alloc| {
                (!alloc.ended() || alloc.began_at.is_some())
                    && state
                        .spec_of(alloc)
                        .is_some_and(|spec| state.stays_with_data(&alloc.job, spec))
                    && !is_system(state, &alloc.job)
            });
            let of_system = || state.system_volumes_on(node).next().map(|(_, job)| job);
            found.map(|alloc| &alloc.job).or_else(of_system)
        });
        let is_awaited = state.volumes().awaited().contains(node);
        let is_ready = state.node(node).is_some_and(|node| node.state == NodeState::Ready);
        let moved = if is_ready { state.volumes().inactive_volume_on(node) } else { None };
        job.map(JobId::to_string)
            .or_else(|| state.volume_on(node).or(moved).map(|id| format!("volume {}", id.name)))
            .or_else(|| is_awaited.then(|| "volumes that it has not listed yet".to_owned()))
    }

    /// Ends the stops of nodes that are gone, which removes them: one at a time, to bound the work.
    fn follow_stops(&mut self) {
        let state = self.state;
        let mut has_removed = false;
        for (name, request) in self.status.stopping.clone() {
            let is_done = match state.node(&name) {
                // It may still join, and must get no work then.
                None => self.is_overdue(request),
                Some(node) if node.eligible => {
                    self.call_provider(PoolEvent::Cancelled, format!("{name} was made eligible"));
                    true
                }
                Some(node) if node.state != NodeState::Ready => {
                    request.accepted_at.is_some() && !std::mem::replace(&mut has_removed, true)
                }
                Some(_) => false,
            };
            if is_done {
                self.status.stopping.remove(&name);
                self.status.not_stopped.take_if(|known| *known == name);
            } else if self.is_overdue(request) && self.is_connected(&name) {
                self.stop(&name, PoolEvent::Overdue, "is still connected after the last request");
                self.status.not_stopped = Some(name);
            }
        }
    }

    fn follow_members(&mut self) {
        let spec = self.spec;
        let status = &mut self.status;
        let known = std::mem::take(&mut status.members);
        let prefix = format!("{}-", spec.name);
        for node in self.state.nodes().filter(|node| node.class == spec.class) {
            let name = &node.name;
            if status.stopping.contains_key(name) {
                continue;
            }
            status.members.insert(name.clone());
            let number = name.as_str().strip_prefix(&prefix).and_then(|n| n.parse::<u64>().ok());
            if status.booting.remove(name).is_some() {
                status.not_joined = None;
            } else if !known.contains(name) && number.is_none_or(|n| n > status.last_number) {
                // Its provider chooses the names itself.
                let oldest = status.booting.iter().min_by_key(|(_, request)| request.revision);
                if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
                    status.booting.remove(&oldest);
                }
                status.not_joined = None;
            }
        }
        let complete = self.members().into_iter().filter(|node| {
            node.state == NodeState::Ready
                && node.runtimes_since.is_none()
                && !node.runtimes.is_empty()
        });
        if let Some(newest) = complete.max_by_key(|node| node.registered_at) {
            self.status.template = Some(newest.spec.clone());
        }
    }

    /// Withdraws requests; `grow` then asks for others, if they are still needed.
    fn follow_boots(&mut self) {
        for (name, request) in self.status.booting.clone() {
            if self.state.node(&name).is_some() {
                // It has another class. Another request would only add more such nodes.
                if self.status.not_joined.is_none() {
                    let message = format!("{name} joined without --class {}", self.spec.class);
                    self.events.push((PoolEvent::Failed, message));
                    self.status.not_joined = Some(name);
                }
            } else if self.is_overdue(request) {
                let why = format!("did not join within {}", self.spec.boot_timeout);
                self.stop(&name, PoolEvent::Overdue, &why);
                self.status.not_joined = Some(name);
            } else if self.status.wanted() > self.spec.max {
                self.stop(&name, PoolEvent::Shrinking, "is beyond max");
            }
        }
    }

    /// Frees the share of `max` that a dead host has, unless an operator has set it aside.
    fn stop_lost(&mut self) {
        // After a partition, agents return one by one.
        let returned = self.state.nodes().filter(|node| node.state == NodeState::Ready);
        let returned = returned.filter_map(|node| Some((*node.losses.last()?, node.state_since)));
        let returned: Vec<_> =
            returned.filter(|(_, at)| self.elapsed(*at) < self.spec.boot_timeout).collect();
        let is_due = |lost_at: Timestamp| {
            let is_together =
                |other: Timestamp| other.ahead_of(lost_at).unsigned_abs() < SAME_FAULT_MS;
            self.elapsed(lost_at) >= self.spec.boot_timeout
                && !returned.iter().any(|(other, _)| is_together(*other))
        };
        let lost = self.members().into_iter().find(|node| {
            node.state != NodeState::Ready
                && node.eligible
                && is_due(node.state_since)
                && self.state.allocs_on(&node.name).all(|alloc| alloc.ended())
                && self.data_on(&node.name).is_none()
        });
        if let Some(node) = lost {
            let why = format!("was not connected for {}", self.spec.boot_timeout);
            self.stop(&node.name, PoolEvent::Shrinking, &why);
        }
    }

    /// Names for further nodes, and the last of their numbers.
    fn next_names(&self, count: usize) -> (Vec<NodeName>, u64) {
        let mut names = Vec::new();
        let mut number = self.status.last_number;
        while names.len() < count {
            number += 1;
            let Ok(name) = format!("{}-{number}", self.spec.name).parse::<NodeName>() else {
                break;
            };
            if self.state.node(&name).is_none() {
                names.push(name);
            }
        }
        (names, number)
    }

    fn request_nodes(&mut self, count: usize, why: &str) {
        let (names, last) = self.next_names(count);
        let from = self.status.wanted();
        let message = format!("from {from} to {} nodes: {why}", from + names.len());
        let request = self.call_provider(PoolEvent::Growing, message);
        self.status.last_number = last;
        for name in names {
            self.status.booting.insert(name, request);
        }
    }

    /// How many nodes `max` still allows. A host counts until it has stopped.
    fn allowed(&self) -> usize {
        let stopping = self.status.stopping.keys().filter(|name| self.is_connected(name)).count();
        self.spec.max.saturating_sub(self.status.wanted() + stopping)
    }

    /// The cluster once the booting nodes have joined. Pools that fail to deliver don't count.
    fn after_boots(&self) -> Trial {
        let others = self.state.pools().all().filter(|pool| {
            let is_failing = pool.paused || pool.failures > 1 || pool.status.not_joined.is_some();
            pool.spec.name != self.spec.name && !is_failing
        });
        let own = self.trial().with_booting(self.spec, &self.status);
        others.fold(own, |trial, pool| trial.with_booting(&pool.spec, &pool.status))
    }

    fn with_more(&self, base: &Trial, count: usize) -> Trial {
        base.clone().with_nodes(self.spec, &self.status, &self.next_names(count).0)
    }

    /// Returns why the pool grows, or does not.
    fn grow(&mut self) -> String {
        let PoolSpec { min, max, grow_after, .. } = *self.spec;
        let missing = min.saturating_sub(self.available()).min(self.allowed());
        if missing > 0 {
            self.request_nodes(missing, &format!("min is {min}"));
        }
        let since = self.status.demand_since.take().unwrap_or(self.now);
        let base = self.after_boots();
        let waiting = base.waiting();
        let booting = "waiting for the requested nodes to join".to_owned();
        if waiting == 0 {
            return if self.status.booting.is_empty() {
                "no work needs another node".into()
            } else {
                booting
            };
        }
        let with_one = self.with_more(&base, 1);
        // A gang may need several nodes at once.
        let is_gang = |id| self.state.job(&id).is_some_and(|job| job.spec().placement.gang);
        let helps_gang = || {
            base.unplaced().into_keys().any(is_gang)
                && self.with_more(&base, self.allowed().min(waiting)).waiting() < waiting
        };
        if with_one.waiting() >= waiting && !helps_gang() {
            let first = with_one.unplaced().pop_first();
            let why =
                first.map(|(job, one)| format!("{job} ({})", one.refusals)).unwrap_or_default();
            return format!("another node would not help {why}");
        }
        self.status.demand_since = Some(since);
        let limit = match self.status.template {
            Some(_) => self.allowed().min(waiting),
            None if self.status.booting.is_empty() => self.allowed().min(1),
            None => return booting,
        };
        if limit == 0 {
            return format!("work is waiting, but max is {max}");
        }
        // A draining node is taken back first.
        if self.now.since(since) < grow_after || self.status.draining.is_some() {
            return format!("work is waiting; nodes are requested after {grow_after}");
        }
        // Bisects for the fewest nodes that place as much as all allowed ones.
        let rest = self.with_more(&base, limit).waiting();
        let mut few = 0_usize;
        let mut enough = limit;
        while enough - few > 1 {
            let middle = few.midpoint(enough);
            if self.with_more(&base, middle).waiting() <= rest {
                enough = middle
            } else {
                few = middle
            }
        }
        let placed = waiting.saturating_sub(rest);
        self.request_nodes(
            enough,
            &format!("for {placed} of {waiting} unplaced replicas and steps"),
        );
        booting
    }

    /// Why the pool can't do without a node.
    fn reason_to_keep(&self, node: &Node) -> Option<String> {
        let state = self.state;
        let name = &node.name;
        if let Some(job) = self.data_on(name) {
            return Some(format!("{name} has data of {job}"));
        }
        if let PoolProvider::Job(id) = &self.spec.provider
            && let Some(job) = state.job(id)
            && !state.nodes().any(|other| {
                other.name != *name
                    && other.is_schedulable()
                    && refusal_when_empty(state, job.spec(), other).is_none()
            })
        {
            return Some(format!("the provider {id} could not run without {name}"));
        }
        let mut work = work_on(state, name);
        work.retain(|alloc| {
            // Steps and batch jobs end where they are; before a drain, they stand for the next ones.
            let kind = state.job(&alloc.job).map(|job| job.spec().kind);
            alloc.is_active()
                && (node.drain.is_none() || matches!(kind, Some(JobKind::Service { .. })))
                && !state.live_in(&alloc.job, alloc.index).any(|new| new.previous == Some(alloc.id))
        });
        let job = self.trial().immovable(name, &work)?;
        Some(format!("{job} on {name} fits on no other node"))
    }

    fn reason_to_cancel(&self, name: &NodeName) -> Option<String> {
        let node = if self.status.members.contains(name) { self.state.node(name) } else { None };
        let drain =
            node.and_then(|node| node.drain.as_ref()).filter(|drain| drain.deadline.is_none());
        let Some((node, drain)) = node.zip(drain) else {
            return Some("an operator has changed the node".into());
        };
        let waiting = self.trial().waiting();
        let undo = Command::SetEligibility { node: name.clone(), eligible: true };
        let is_busy = self.state.allocs_on(name).any(|alloc| !alloc.ended());
        if node.state == NodeState::Lost {
            Some("it is lost, and its work may still run".into())
        } else if self.status.demand_since.is_some()
            || (waiting > 0 && self.trial().after(undo).waiting() < waiting)
        {
            Some("work is waiting".into())
        } else if self.available() <= self.spec.min {
            Some(format!("min is {}", self.spec.min))
        } else if is_busy && self.now.since(drain.since) >= self.spec.drain_timeout {
            Some(format!("its work did not end or move within {}", self.spec.drain_timeout))
        } else {
            self.reason_to_keep(node)
        }
    }

    /// Returns why the pool shrinks, or does not. `gap` is what is unknown about the cluster.
    fn shrink(&mut self, gap: Option<String>) -> String {
        if let Some(name) = self.status.draining.take() {
            if let Some(why) = gap.clone().or_else(|| self.reason_to_cancel(&name)) {
                let message = format!("keeping {name}: {why}");
                self.events.push((PoolEvent::Cancelled, message.clone()));
                return message;
            }
            if let Some(alloc) = self.state.allocs_on(&name).find(|alloc| !alloc.ended()) {
                let message = format!("draining {name}; waiting for {}", alloc.job);
                self.status.draining = Some(name);
                return message;
            }
            self.stop(&name, PoolEvent::Shrinking, "is drained");
        }
        let before = std::mem::take(&mut self.status.unneeded);
        if let Some(gap) = gap {
            return gap;
        }
        if self.available() <= self.spec.min {
            return format!("min is {}", self.spec.min);
        }
        if self.status.demand_since.is_some() || !self.status.booting.is_empty() {
            return "more nodes are needed".into();
        }
        let after = self.spec.shrink_after;
        let mut kept = Vec::new();
        let mut due = Vec::new();
        for node in self.members() {
            if !node.is_schedulable() {
                kept.push(format!("{} is not connected or not eligible", node.name));
            } else if let Some(why) = self.reason_to_keep(node) {
                kept.push(why);
            } else {
                let since = before.get(&node.name).copied().unwrap_or(self.now);
                self.status.unneeded.insert(node.name.clone(), since);
                due.extend((self.elapsed(since) >= after).then_some(node));
            }
        }
        // The one with the least work, then the newest.
        let rank = |node: &&Node| {
            (work_on(self.state, &node.name).len(), self.now.since(node.registered_at))
        };
        if let Some(node) = due.into_iter().min_by_key(rank) {
            let name = &node.name;
            self.events.push((PoolEvent::Draining, format!("{name} was not needed for {after}")));
            self.status.unneeded.remove(name);
            self.status.draining = Some(name.clone());
            return format!("draining {name}");
        }
        if let Some(name) = self.status.unneeded.keys().next() {
            return format!("{name} is drained once it was not needed for {after}");
        }
        if kept.len() > NAMED_NODES {
            let more = kept.split_off(NAMED_NODES).len();
            kept.push(format!("{more} more"));
        }
        kept.join("; ")
    }
}
