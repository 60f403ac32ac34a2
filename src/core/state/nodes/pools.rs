//! Pools of nodes. A decision changes the pool and its nodes in one command, so that no leader finds
//! a drain without its pool, and it is checked again, since stopping a host can't be undone.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::limits::{POOL_NODES_MAX, POOLS_MAX};
use crate::machine::cost;
use crate::machine::table::{Change, CounterJump, Table};
use crate::model::access::KeyId;
use crate::model::name::{JobId, NodeName, PoolName};
use crate::model::nodes::node::NodeState;
use crate::model::nodes::pool::{Pool, PoolEvent, PoolProvider, PoolSpec, PoolStatus};
use crate::model::time::TimeShift;
use crate::model::values::raw_bytes::RawBytes;
use crate::model::values::work;
use crate::{ApplyContext, Command, Event, Rejected, RejectedCode, Reply, State};

/// A change of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PoolChange {
    /// Adds a pool, or replaces its settings.
    Put(PoolSpec),
    /// Removes a pool; its nodes stay.
    Remove(PoolName),
    /// The planner's decision.
    Decide(PoolName, Box<PoolDecision>),
    /// The provider was called with a revision; with the error, if that failed.
    Record(PoolName, u64, Option<String>),
    /// Replaces a sealed URL, if it is unchanged.
    Reseal(PoolName, RawBytes, RawBytes),
}

/// The next status of a pool. Drains and removals of nodes follow from the difference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolDecision {
    /// The [`Pool::index`] that it is based on.
    pub if_index: u64,
    pub status: PoolStatus,
    pub events: Vec<(PoolEvent, String)>,
}

impl From<PoolChange> for Command {
    fn from(change: PoolChange) -> Self {
        Self::ChangePools(Box::new(change))
    }
}

impl Change for PoolChange {
    fn name(&self) -> &'static str {
        "change_pools"
    }

    fn base_work(&self, _: &State) -> u64 {
        work::of(self) + 4 * POOL_NODES_MAX as u64 * cost::LOOKUP
    }

    fn apply(&self, context: &mut ApplyContext<'_>) -> Result<Reply, Rejected> {
        let mut pool = match self {
            Self::Put(spec) => context.pool_with_spec(spec)?,
            Self::Remove(name) => {
                if let Some(node) = context.require_pool(name)?.status.draining {
                    context.cancel_pool_drain(&node)?;
                }
                context.state.pools.0.remove(name);
                context.emit_pool(name, PoolEvent::Removed, String::new());
                return Ok(Reply::Done);
            }
            Self::Decide(name, decision) => context.decide_pool(name, decision)?,
            Self::Record(name, revision, error) => {
                context.record_pool_call(name, *revision, error.clone())?
            }
            Self::Reseal(name, from, to) => {
                let Ok(mut pool) = context.require_pool(name) else { return Ok(Reply::Done) };
                if let PoolProvider::Webhook { sealed, .. } = &mut pool.spec.provider
                    && *sealed == *from
                {
                    *sealed = to.clone();
                }
                pool
            }
        };
        pool.index = context.stamp.index;
        context.state.pools.put_row(Arc::new(pool));
        Ok(Reply::Done)
    }
}

/// The table of pools.
#[derive(Debug, Clone, Default)]
pub struct PoolTable(OrdMap<PoolName, Arc<Pool>>);

impl PoolTable {
    pub fn get(&self, name: &PoolName) -> Option<&Arc<Pool>> {
        self.0.get(name)
    }

    /// All pools, by name.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.0.values()
    }

    /// Whether a provider is asked to stop a node.
    pub fn is_stopping(&self, node: &NodeName) -> bool {
        self.all().any(|pool| pool.status.stopping.contains_key(node))
    }

    fn change_each(&mut self, change: impl Fn(&mut Pool)) {
        for known in self.clone().all() {
            let mut pool = Pool::clone(known);
            change(&mut pool);
            self.put_row(Arc::new(pool));
        }
    }
}

impl Table for PoolTable {
    type Row = Arc<Pool>;

    fn rows(&self) -> impl Iterator<Item = Arc<Pool>> {
        self.all().cloned()
    }

    fn put_row(&mut self, row: Arc<Pool>) {
        self.0.insert(row.spec.name.clone(), row);
    }

    fn shift_times(&mut self, by: &TimeShift) {
        self.change_each(|pool| {
            let status = &mut pool.status;
            let requests = status.booting.values_mut().chain(status.stopping.values_mut());
            let times = requests.filter_map(|request| request.accepted_at.as_mut());
            for at in times.chain(status.unneeded.values_mut()).chain(&mut status.demand_since) {
                *at = by.apply(*at);
            }
        });
    }

    fn needed_keys(&self) -> Vec<KeyId> {
        self.all().filter_map(|pool| pool.spec.sealed_by()).collect()
    }

    /// The provider may have been asked for more hosts since, which the known size would delete.
    fn recover(&mut self, jump: CounterJump) {
        self.change_each(|pool| {
            pool.paused = true;
            pool.accepted += jump.small;
            pool.status.revision += jump.small;
            pool.status.unneeded.clear();
            pool.index = jump.index;
        });
    }

    /// Hosts are not restored with the state, so what their provider was asked for stays.
    fn merge_current(&mut self, now: &State, from_other_cluster: bool) {
        self.change_each(|pool| {
            let current = if from_other_cluster { None } else { now.pools.get(&pool.spec.name) };
            pool.paused = current.is_none_or(|current| current.paused);
            if let Some(current) = current {
                let draining = pool.status.draining.take();
                pool.status = PoolStatus { draining, ..current.status.clone() };
                pool.accepted = current.accepted;
            }
            pool.status.unneeded.clear();
            pool.index = now.stamp().index;
        });
    }
}

impl State {
    /// The pools of nodes.
    pub fn pools(&self) -> &PoolTable {
        &self.pools
    }

    /// The nodes with data of replicas that has no record, each with one of the jobs.
    pub fn nodes_with_data(&self) -> BTreeMap<&NodeName, &JobId> {
        let mut found = BTreeMap::new();
        for (id, job) in self.jobs() {
            if !job.homes.is_empty() && self.keeps_homes(job.spec()) {
                for node in job.homes.values() {
                    found.insert(node, id);
                }
            }
            let reported = self.data_homes(job).map(|(_, home)| &home.node);
            for node in job.volume_nodes.values().chain(reported) {
                found.insert(node, id);
            }
        }
        found.extend(self.system_data().map(|(node, id, _)| (node, id)));
        found.extend(self.purged_homes().map(|(id, _, home)| (&home.node, id)));
        found
    }
}

fn conflict(message: String) -> Rejected {
    Rejected::new(RejectedCode::Conflict, message)
}

impl ApplyContext<'_> {
    fn emit_pool(&mut self, name: &PoolName, change: PoolEvent, message: String) {
        self.emit(Event::PoolChanged { name: name.to_string(), change, message });
    }

    fn require_pool(&self, name: &PoolName) -> Result<Pool, Rejected> {
        let known = self.state.pools.get(name).ok_or_else(|| Rejected::not_found("pool", name))?;
        Ok(Pool::clone(known))
    }

    fn pool_with_spec(&mut self, spec: &PoolSpec) -> Result<Pool, Rejected> {
        for other in self.state.pools.all() {
            let PoolSpec { name, class, .. } = &other.spec;
            if (*name == spec.name) != (*class == spec.class) {
                return Err(conflict(format!(
                    "pool {name} has class {class}; remove it first: orch pool rm {name}"
                )));
            }
        }
        let known = self.require_pool(&spec.name).ok();
        if known.is_none() && self.state.pools.0.len() >= POOLS_MAX {
            let message = format!("more than {POOLS_MAX} pools; remove one: orch pool rm NAME");
            return Err(Rejected::new(RejectedCode::TooLarge, message));
        }
        let message = format!("{} to {} nodes of class {}", spec.min, spec.max, spec.class);
        self.emit_pool(&spec.name, PoolEvent::Written, message);
        let (status, accepted) = known.map(|pool| (pool.status, pool.accepted)).unwrap_or_default();
        let spec = spec.clone();
        Ok(Pool { spec, status, accepted, index: 0, failures: 0, error: None, paused: false })
    }

    /// A drain with a deadline is an operator's, and continues.
    fn cancel_pool_drain(&mut self, name: &NodeName) -> Result<(), Rejected> {
        let drain = self.state.node(name).and_then(|node| node.drain.as_ref());
        if drain.is_some_and(|drain| drain.deadline.is_none()) {
            self.set_eligibility(name, true)?;
        }
        Ok(())
    }

    fn decide_pool(&mut self, name: &PoolName, decision: &PoolDecision) -> Result<Pool, Rejected> {
        let pool = self.require_pool(name)?;
        let old = &pool.status;
        let new = &decision.status;
        let drained = if new.draining == old.draining { None } else { new.draining.as_ref() };
        let stopped = new.stopping.keys().filter(|node| !old.stopping.contains_key(*node));
        let stopped: Vec<_> = stopped.filter_map(|node| self.state.node(node).cloned()).collect();
        let mut is_current = pool.index == decision.if_index
            && drained.is_none_or(|node| self.state.node(node).is_some_and(|n| n.is_schedulable()));
        for node in &stopped {
            let rows =
                self.state.jobs().map(|(_, job)| 1 + job.homes.len() + job.volume_nodes.len());
            let rows = rows.sum::<usize>() + self.state.allocs_on(&node.name).count();
            self.work.add_each(rows, cost::LOOKUP);
            is_current &= (node.state != NodeState::Ready || node.drain.is_some())
                && self.state.allocs_on(&node.name).all(|alloc| alloc.ended())
                && !self.state.nodes_with_data().contains_key(&node.name)
                && self.state.volume_on(&node.name).is_none()
                && (node.state != NodeState::Ready
                    || self.state.volumes.inactive_volume_on(&node.name).is_none())
                && !self.state.volumes().awaited().contains(&node.name);
        }
        if !is_current {
            return Err(conflict(format!("pool {name} or its nodes have changed since")));
        }
        for (change, message) in &decision.events {
            self.emit_pool(name, *change, message.clone());
        }
        if let Some(node) = &old.draining
            && new.draining != old.draining
            && !new.stopping.contains_key(node)
        {
            self.cancel_pool_drain(node)?;
        }
        // A lost node must get no work if it reconnects before its host stops.
        let lost = stopped.iter().filter(|node| node.drain.is_none()).map(|node| &node.name);
        for node in lost.chain(drained) {
            self.drain_node(node, None, false)?;
        }
        for node in old.stopping.keys().filter(|node| !new.stopping.contains_key(*node)) {
            if self.state.node(node).is_some_and(|n| n.state != NodeState::Ready && !n.eligible) {
                self.remove_node(node)?;
            }
        }
        Ok(Pool { status: new.clone(), ..pool })
    }

    fn record_pool_call(
        &mut self,
        name: &PoolName,
        revision: u64,
        error: Option<String>,
    ) -> Result<Pool, Rejected> {
        let mut pool = self.require_pool(name)?;
        let status = &mut pool.status;
        if revision <= pool.accepted || revision > status.revision {
            return Ok(pool);
        }
        if let Some(error) = &error {
            if pool.failures == 0 {
                self.emit_pool(name, PoolEvent::Failed, error.clone());
            }
            pool.failures = pool.failures.saturating_add(1);
            // Each attempt is a new version of a provider's job.
            status.revision += 1;
        } else {
            (pool.accepted, pool.failures) = (revision, 0);
            let requests = status.booting.values_mut().chain(status.stopping.values_mut());
            for request in requests.filter(|request| request.revision <= revision) {
                request.accepted_at.get_or_insert(self.stamp.at);
            }
        }
        Ok(Pool { error, ..pool })
    }
}
