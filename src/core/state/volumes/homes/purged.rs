//! What a purge does to the anonymous volumes of a job: those with data stay, for the next job of
//! that name or until `orch volume rm`, and agents remove the others. Its host paths are remembered
//! too, until `orch volume reset`.
//!
//! Agents remove one only if a purge is recorded here. That a job is missing is no reason: it may
//! have expired, or an older snapshot may have been restored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::index_on;
use crate::format::Rule;
use crate::limits::PURGES_KEPT;
use crate::machine::cost;
use crate::machine::table::Table;
use crate::model::jobs::allocation::Allocation;
use crate::model::jobs::job::{JobKind, JobSpec, VolumeSource};
use crate::model::name::{AllocId, JobId, NodeName, ProjectName};
use crate::model::volumes::data::{DataHome, DataMount, is_system_path};
use crate::volumes::AnonymousMount;
use crate::{ApplyContext, Job, State};

/// The last purge of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PurgedData {
    /// The last allocation of that time.
    up_to: AllocId,
    /// The paths of the anonymous volumes that were disposable.
    disposable: BTreeSet<String>,
    /// The mounts with data, by replica, until a job has them again.
    homes: BTreeMap<u32, DataHome>,
    /// They are a system job's, whose indices name no replica.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_per_node: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PurgedDataTable {
    all: OrdMap<JobId, PurgedData>,
}

impl Table for PurgedDataTable {
    type Row = (JobId, PurgedData);

    fn rows(&self) -> impl Iterator<Item = Self::Row> {
        self.all.iter().map(|(id, purged)| (id.clone(), purged.clone()))
    }

    fn put_row(&mut self, (id, purged): Self::Row) {
        self.all.insert(id, purged);
    }
}

/// What an agent does with an anonymous volume that a purge covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurgedVolume {
    Remove,
    /// A task may write its first file when it stops, so only the agent can tell.
    RemoveUnlessWritten,
}

impl State {
    /// The allocation of a job up to which anonymous volumes were purged with their data.
    pub fn purged_up_to(&self, job: &JobId) -> Option<AllocId> {
        self.purges.get(job).copied()
    }

    /// Whether a replica is placed for the first time since its job was purged.
    pub(crate) fn follows_purge(&self, job: &JobId, previous: Option<AllocId>) -> bool {
        self.purged_data.all.get(job).is_some_and(|purged| previous <= Some(purged.up_to))
    }

    /// The fate of the volume that was made for an allocation; none if no purge covers it. `target`
    /// is its path in the container, which an agent of 0.5.0 leaves empty.
    pub fn purged_volume(&self, id: &JobId, alloc: AllocId, target: &str) -> Option<PurgedVolume> {
        if self.purged_up_to(id) >= Some(alloc) {
            return Some(PurgedVolume::Remove);
        }
        let purged = self.purged_data.all.get(id).filter(|purged| purged.up_to >= alloc)?;
        let mut tasks = self.job(id).into_iter().flat_map(|job| &job.spec().tasks);
        // A new job of that name may have taken it as data.
        let is_disposable =
            purged.disposable.contains(target) && !tasks.any(|task| task.keeps_anonymous(target));
        let has_no_data = is_disposable || (!target.is_empty() && is_system_path(target));
        Some(if has_no_data { PurgedVolume::Remove } else { PurgedVolume::RemoveUnlessWritten })
    }

    /// The replicas of purged jobs that have left data outside of named volumes.
    pub fn purged_homes(&self) -> impl Iterator<Item = (&JobId, u32, &DataHome)> {
        let all = self.purged_data.all.iter().flat_map(|(id, purged)| {
            purged.homes.iter().map(move |(index, home)| (id, *index, home))
        });
        all.filter(|(_, _, home)| self.node(&home.node).is_some())
    }

    /// Whether a purged job has left data in a mount on a node.
    pub(super) fn has_purged(&self, id: &JobId, node: &NodeName, mount: &DataMount) -> bool {
        let homes = self.purged_data.all.get(id).into_iter().flat_map(|it| it.homes.values());
        let mut here = homes.filter(|home| home.node == *node && self.node(node).is_some());
        here.any(|home| home.mounts.iter().any(|(_, own)| own == mount))
    }

    /// Their mounts on a node.
    pub fn purged_data_on<'s>(
        &'s self,
        node: &'s NodeName,
    ) -> impl Iterator<Item = (&'s JobId, u32, &'s DataMount)> {
        let here = self.purged_homes().filter(move |(_, _, home)| home.node == *node);
        here.flat_map(|(id, index, home)| home.mounts.iter().map(move |(_, it)| (id, index, it)))
    }
}

impl Job {
    /// Whether agents may have made anonymous volumes for it that outlast their containers.
    fn may_leave_anonymous(&self) -> bool {
        let mut pins = self.images.values().flat_map(|pins| pins.all());
        let is_declared = pins.any(|pin| !pin.config.volumes.is_empty());
        let mut specs = self.versions.iter().map(|known| &known.spec);
        !self.volume_nodes.is_empty()
            || specs.any(|spec| spec.is_compose() || (is_declared && spec.passes_on_anonymous()))
    }

    fn disposable_targets(&self) -> BTreeSet<String> {
        let each = self.spec().tasks.iter().flat_map(|task| {
            let mounts = task.volumes.iter();
            mounts.filter(|mount| mount.source == VolumeSource::Own && task.is_disposable(mount))
        });
        each.map(|mount| mount.target.trim_end_matches('/').to_owned()).collect()
    }
}

impl ApplyContext<'_> {
    /// Records a purge, so that agents remove the anonymous volumes of a job that have no data.
    pub(crate) fn purge_volumes(&mut self, id: &JobId) {
        let Ok(job) = self.require_job(id) else { return };
        if !self.state.has(Rule::DataStamps) {
            if self.state.has(Rule::AnonymousVolumes)
                && job.versions.iter().any(|known| known.spec.is_compose())
            {
                self.purge_with_data(id);
            }
            return;
        }
        if !job.may_leave_anonymous() && job.data_homes.is_empty() {
            return self.clear_anonymous(id);
        }
        let all = &mut self.state.purged_data.all;
        let mut homes = all.remove(id).map(|earlier| earlier.homes).unwrap_or_default();
        let disposable = job.disposable_targets();
        self.work.add_each(job.data_homes.len(), cost::ROW);
        for (index, mut home) in job.data_homes.clone() {
            home.mounts.retain(|(_, mount)| match mount {
                DataMount::Anonymous(at) => !disposable.contains(at),
                DataMount::HostPath(_) => job.spec().all_tasks().any(|it| it.keeps_data(mount)),
            });
            if !home.mounts.is_empty() {
                homes.insert(index, home);
            }
        }
        let up_to = AllocId(self.state.next_alloc);
        let is_per_node = job.is_per_node();
        all.insert(id.clone(), PurgedData { up_to, disposable, homes, is_per_node });
        if all.len() > PURGES_KEPT {
            self.work.add_each(all.len(), cost::SCAN);
            let without_data = all.iter().filter(|(_, purged)| purged.homes.is_empty());
            let oldest = without_data.min_by_key(|(_, purged)| purged.up_to);
            oldest.map(|(id, _)| id.clone()).and_then(|id| all.remove(&id));
        }
        self.clear_anonymous(id);
    }

    /// Adds what a task has written between the purge of its job and its end.
    pub(super) fn record_purged_data(&mut self, alloc: &Allocation) {
        let Some(purged) = self.state.purged_data.all.get_mut(&alloc.job) else { return };
        self.work.add_each(1 + purged.homes.len(), cost::SCAN);
        let node = &alloc.node;
        let index = if purged.is_per_node { index_on(&purged.homes, node) } else { alloc.index };
        for (name, task) in alloc.tasks.iter() {
            for mount in task.data.iter().flatten() {
                if matches!(mount, DataMount::Anonymous(at) if !purged.disposable.contains(at)) {
                    let new = || DataHome { node: node.clone(), mounts: BTreeSet::new() };
                    let home = purged.homes.entry(index).or_insert_with(new);
                    if home.node == *node {
                        home.mounts.insert((name.clone(), mount.clone()));
                    }
                }
            }
        }
    }

    /// Has the anonymous volumes of a preview removed, also those with data.
    pub(crate) fn purge_all_anonymous(&mut self, project: &ProjectName) {
        if !self.state.has(Rule::DataStamps) {
            return;
        }
        let purged = self.state.purged_data.all.keys().inspect(|_| self.work.add(cost::SCAN));
        let purged = purged.filter(|id| id.project == *project);
        // The purge of the project's jobs may not have come to all of them yet.
        let jobs = self
            .state
            .jobs_of(project)
            .filter(|(_, job)| job.may_leave_anonymous() || !job.data_homes.is_empty());
        for id in BTreeSet::from_iter(purged.chain(jobs.map(|(id, _)| id)).cloned()) {
            self.state.purged_data.all.remove(&id);
            self.purge_with_data(&id);
        }
    }

    fn purge_with_data(&mut self, id: &JobId) {
        self.clear_anonymous(id);
        let purges = &mut self.state.purges;
        purges.insert(id.clone(), AllocId(self.state.next_alloc));
        if purges.len() > PURGES_KEPT {
            self.work.add_each(purges.len(), cost::SCAN);
            let oldest = purges.iter().min_by_key(|(_, alloc)| **alloc).map(|(id, _)| id.clone());
            oldest.and_then(|id| purges.remove(&id));
        }
    }

    fn clear_anonymous(&mut self, id: &JobId) {
        let Ok(mut job) = self.require_job(id) else { return };
        if !job.may_leave_anonymous() && job.data_homes.is_empty() {
            return;
        }
        self.work.add(cost::JOB);
        self.discard_anonymous(id);
        (job.volume_nodes, job.volumes_left_on, job.data_homes) = Default::default();
        self.state.put_job(id.clone(), Arc::new(job));
    }

    /// Gives a job that begins with `spec` the data which a purged one of its name has left.
    pub(crate) fn resume_purged_data(&mut self, job: &mut Job, spec: &JobSpec) {
        let id = spec.id();
        let Some(purged) = self.state.purged_data.all.get(&id) else { return };
        if purged.is_per_node != (spec.kind == JobKind::System) {
            return;
        }
        self.work.add_each(purged.homes.len(), cost::ROW);
        let passes_on = spec.is_long_running() && spec.passes_on_anonymous();
        let is_per_node = purged.is_per_node;
        for (index, home) in purged.homes.clone() {
            let has_anonymous = home.mounts(spec).any(DataMount::is_anonymous);
            let is_resumed = if has_anonymous {
                passes_on
            } else {
                // A purge and a constraint are the way to follow a host path that was copied by hand.
                home.mounts(spec).next().is_some() && !self.state.excludes_node(spec, &home.node)
            };
            if is_resumed && let Some(purged) = self.state.purged_data.all.get_mut(&id) {
                purged.homes.remove(&index);
                if has_anonymous && !is_per_node {
                    job.volume_nodes.insert(index, home.node.clone());
                }
                job.data_homes.insert(index, home);
            }
        }
    }

    /// Forgets that purged jobs had data in a host path, and returns whether any had.
    pub(super) fn release_purged_path(&mut self, node: &NodeName, path: &str) -> bool {
        let mount = DataMount::HostPath(path.to_owned());
        let all = self.state.purged_data_on(node).inspect(|_| self.work.add(cost::SCAN));
        let own = all.filter(|(_, _, own)| **own == mount);
        let replicas = Vec::from_iter(own.map(|(id, index, _)| (id.clone(), index)));
        for (id, index) in &replicas {
            let Some(purged) = self.state.purged_data.all.get_mut(id) else { continue };
            if let Some(home) = purged.homes.get_mut(index) {
                home.mounts.retain(|(_, own)| *own != mount);
            }
            purged.homes.retain(|_, home| !home.mounts.is_empty());
        }
        !replicas.is_empty()
    }

    /// An operator has removed an anonymous volume from a node.
    pub(in crate::volumes) fn forget_anonymous_data(
        &mut self,
        own: &AnonymousMount,
        node: &NodeName,
    ) {
        let removed = DataMount::Anonymous(own.path.clone());
        // Returns whether the home has no data left.
        let remove = |home: &mut DataHome| {
            home.mounts.retain(|(_, mount)| home.node != *node || *mount != removed);
            home.mounts.is_empty()
        };
        if let Some(purged) = self.state.purged_data.all.get_mut(&own.job) {
            let index = if purged.is_per_node { index_on(&purged.homes, node) } else { own.index };
            if purged.homes.get_mut(&index).is_some_and(remove) {
                purged.homes.remove(&index);
            }
        }
        let Ok(mut job) = self.require_job(&own.job) else { return };
        let index = if job.is_per_node() { index_on(&job.data_homes, node) } else { own.index };
        if let Some(mut home) = job.data_homes.get(&index).cloned() {
            remove(&mut home);
            job.set_data_home(index, home);
            self.work.add(cost::JOB);
            self.state.put_job(own.job.clone(), Arc::new(job));
        }
    }
}
