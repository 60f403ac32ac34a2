//! The table of allocations, and its indexes.

use std::sync::Arc;

use imbl::OrdMap;

use crate::model::allocation::{AllocStatus, Allocation, Note};
use crate::model::name::{AllocId, JobId};
use crate::model::reason::Reason;
use crate::state::State;
use crate::state::chunk_set::ChunkSet;

impl State {
    /// Adds or updates an allocation in its table and all indexes.
    pub(crate) fn put_alloc(&mut self, alloc: Allocation) {
        let alloc = Arc::new(alloc);
        let before = self.allocs.insert(alloc.id, alloc.clone());
        if before.is_none() {
            update(&mut self.allocs_of_job, &alloc.job, |ids| ids.insert(alloc.id));
            update(&mut self.allocs_on_node, &alloc.node, |ids| ids.insert(alloc.id));
        }
        self.count_unsteady(before.as_deref(), Some(&alloc));
        self.count_complete(before.as_deref(), Some(&alloc));
        self.totals.update(before.as_deref(), Some(&alloc));
        let held = before.is_some_and(|before| !before.ended());
        if held == alloc.ended() {
            self.projects.count(&alloc, !held);
            update(&mut self.uses, &alloc.node, |used| {
                if held { used.release(&alloc) } else { used.reserve(&alloc) }
            });
            let place = (alloc.index, alloc.id, alloc.version);
            if held {
                remove_from(&mut self.live_of_job, &alloc.job, place)
            } else {
                update(&mut self.live_of_job, &alloc.job, |live| live.insert(place));
            }
        }
    }

    /// Adds an allocation of a snapshot, which shares long names with its job and node.
    pub(crate) fn load_alloc(&mut self, mut alloc: Allocation) {
        if let Some((id, _)) = self.jobs.get_key_value(&alloc.job) {
            alloc.job = id.clone();
        }
        if let Some((name, _)) = self.nodes.get_key_value(&alloc.node) {
            alloc.node = name.clone();
        }
        if let Some(Note { text: Reason::Placed { node }, .. }) = alloc.notes.first_mut()
            && *node == alloc.node
        {
            *node = alloc.node.clone();
        }
        self.put_alloc(alloc);
    }

    fn count_unsteady(&mut self, before: Option<&Allocation>, now: Option<&Allocation>) {
        let counts =
            |alloc: &&Allocation| !alloc.ended() && (!alloc.available() || alloc.moving.is_some());
        match (before.filter(counts), now.filter(counts)) {
            (None, Some(alloc)) => {
                update(&mut self.unsteady_of_job, &alloc.job, |count| *count += 1)
            }
            (Some(alloc), None) => match self.unsteady_of_job.get_mut(&alloc.job) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.unsteady_of_job.remove(&alloc.job)),
            },
            _ => {}
        }
    }

    fn count_complete(&mut self, before: Option<&Allocation>, now: Option<&Allocation>) {
        let counts = |alloc: &&Allocation| alloc.status == AllocStatus::Complete;
        match (before.filter(counts), now.filter(counts)) {
            (None, Some(alloc)) => *self.complete_of_job.entry(alloc.job.clone()).or_default() += 1,
            (Some(alloc), None) => match self.complete_of_job.get_mut(&alloc.job) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.complete_of_job.remove(&alloc.job)),
            },
            _ => {}
        }
    }

    /// The number of a job's ended allocations.
    pub fn ended_count(&self, job: &JobId) -> usize {
        let all = self.allocs_of_job.get(job).map_or(0, ChunkSet::len);
        all - self.live_count(job)
    }

    /// Gives every order a new generation, since after a restore, agents may have newer orders than
    /// the state.
    pub(crate) fn renew_orders(&mut self, generation: u64) {
        let live: Vec<_> = self.allocs.values().filter(|alloc| !alloc.ended()).cloned().collect();
        for alloc in live {
            let mut alloc = (*alloc).clone();
            alloc.grant.generation = generation;
            self.put_alloc(alloc);
        }
    }

    /// Removes an allocation from its table and all indexes.
    pub(crate) fn remove_alloc(&mut self, id: AllocId) {
        let Some(alloc) = self.allocs.remove(&id) else { return };
        self.frameworks.close_task(&alloc);
        remove_from(&mut self.allocs_of_job, &alloc.job, id);
        remove_from(&mut self.allocs_on_node, &alloc.node, id);
        self.count_unsteady(Some(&alloc), None);
        self.count_complete(Some(&alloc), None);
        self.totals.update(Some(&alloc), None);
        if !alloc.ended() {
            self.projects.count(&alloc, false);
            remove_from(&mut self.live_of_job, &alloc.job, (alloc.index, id, alloc.version));
            if let Some(used) = self.uses.get_mut(&alloc.node) {
                used.release(&alloc);
            }
        }
        if !self.allocs_on_node.contains_key(&alloc.node) {
            self.uses.remove(&alloc.node);
        }
    }
}

/// Changes an entry of an index, or a new one. `entry` alone would search twice for an existing one.
fn update<K: Ord + Clone, V: Clone + Default>(
    index: &mut OrdMap<K, V>,
    key: &K,
    change: impl FnOnce(&mut V),
) {
    match index.get_mut(key) {
        Some(value) => change(value),
        None => change(index.entry(key.clone()).or_default()),
    }
}

fn remove_from<K: Ord + Clone, V: Ord + Copy>(
    index: &mut OrdMap<K, ChunkSet<V>>,
    key: &K,
    value: V,
) {
    if let Some(values) = index.get_mut(key) {
        values.remove(&value);
        if values.is_empty() {
            index.remove(key);
        }
    }
}
