//! Reads for planners and the API.

use std::sync::Arc;

use imbl::OrdSet;

use crate::access::AccessTable;
use crate::proxies::certificates::CertificateTable;

use crate::model::configuration::variable::{Layer, Variable, VariableKey, VariablePath};
use crate::model::jobs::allocation::{AllocStatus, Allocation, Assignment, Desired};
use crate::model::jobs::container::MESOS_SANDBOX;
use crate::model::jobs::job::{JobSpec, Protocol, TaskSpec};
use crate::model::name::{AllocId, JobId, NodeName, ProjectName, ServerName};
use crate::model::nodes::gpu::GpuUse;
use crate::model::nodes::node::{Node, NodeState};
use crate::model::projects::ownership::NameKind;
use crate::model::projects::project::isolated;
use crate::model::time::Timestamp;
use crate::model::values::resources::Resources;
use crate::snapshots::snapshot;
use crate::zk::{ZkImport, ZnodeTree};
use crate::{EventRecord, Job, Stamp, State};

/// The reserved resources of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeUse {
    /// The sum of all allocations that have not ended.
    pub resources: Resources,
    /// Their number.
    pub allocations: u32,
    /// Their host ports.
    pub ports: OrdSet<(u16, Protocol)>,
    /// The GPUs in use.
    pub gpus: GpuUse,
    /// The number of those that reserve no memory.
    pub unreserved: u32,
}

impl NodeUse {
    /// Adds an allocation.
    pub fn reserve(&mut self, alloc: &Allocation) {
        self.allocations += 1;
        self.resources = self.resources.plus(alloc.reserved);
        self.unreserved += u32::from(alloc.reserved.memory == 0);
        self.ports.extend(alloc.reserved_ports.iter().copied());
        self.gpus.reserve(&alloc.grant.gpus, alloc.reserved);
    }

    /// Removes an allocation.
    pub fn release(&mut self, alloc: &Allocation) {
        self.allocations = self.allocations.saturating_sub(1);
        self.resources = self.resources.minus(alloc.reserved);
        self.unreserved = self.unreserved.saturating_sub(u32::from(alloc.reserved.memory == 0));
        for port in &alloc.reserved_ports {
            self.ports.remove(port);
        }
        self.gpus.release(&alloc.grant.gpus, alloc.reserved);
    }
}

/// Some of the requested events are no longer kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "events up to {oldest} are no longer kept; the oldest that can be resumed after is {oldest}"
)]
pub struct EventsGone {
    /// The smallest index after which a stream can resume.
    pub oldest: u64,
}

impl State {
    /// Authorities, members and tokens.
    pub fn access(&self) -> &AccessTable {
        &self.access
    }

    /// The certificates of services.
    pub fn certificates(&self) -> &CertificateTable {
        &self.certificates
    }

    /// The tree of ZooKeeper clients.
    pub fn zk(&self) -> &ZnodeTree {
        &self.zk
    }

    /// Imports from ZooKeeper, by name.
    pub fn zk_imports(&self) -> impl Iterator<Item = (&str, &Arc<ZkImport>)> {
        self.zk_imports.iter().map(|(name, import)| (name.as_str(), import))
    }

    /// An import.
    pub fn zk_import(&self, name: &str) -> Option<&Arc<ZkImport>> {
        self.zk_imports.get(name)
    }

    /// The ID of the cluster; 0 before its first command.
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// The log position of this state.
    pub fn stamp(&self) -> Stamp {
        self.last
    }

    /// Whether anything changed since `earlier` that does not only concern ZooKeeper clients: there
    /// are new events, an import made progress, a source or a receiver's queue has changed, or the
    /// backlog has another length.
    pub fn has_cluster_changes_since(&self, earlier: &Self) -> bool {
        self.next_event != earlier.next_event
            || !self.zk_imports.ptr_eq(&earlier.zk_imports)
            || !self.notifications.queues.ptr_eq(&earlier.notifications.queues)
            || !self.sources.is_same(&earlier.sources)
            || self.restore_pause != earlier.restore_pause
            || self.topics.revision() != earlier.topics.revision()
            || self.backlog.len() != earlier.backlog.len()
    }

    /// The index of the last event; 0 before the first.
    pub fn last_event(&self) -> u64 {
        self.next_event
    }

    /// Events after `index`, oldest first.
    ///
    /// # Errors
    /// [`EventsGone`] if some of them are no longer kept.
    pub fn events_after(&self, index: u64) -> Result<Vec<Arc<EventRecord>>, EventsGone> {
        // After a restore there may be a gap in the numbers, so the position is searched, not
        // computed.
        let oldest = self.last_expired_event(None);
        if index < oldest {
            return Err(EventsGone { oldest });
        }
        let behind = match self.events.binary_search_by_key(&index, |record| record.index) {
            Ok(place) => place + 1,
            Err(place) => place,
        };
        // By index, since iterating from the front would visit all events at every change.
        let places = behind..self.events.len();
        Ok(places.filter_map(|place| self.events.get(place)).cloned().collect())
    }

    /// A job.
    pub fn job(&self, id: &JobId) -> Option<&Arc<Job>> {
        self.jobs.get(id)
    }

    /// All jobs, by ID.
    pub fn jobs(&self) -> impl Iterator<Item = (&JobId, &Arc<Job>)> {
        self.jobs.iter()
    }

    /// Jobs after `after`, for pages.
    pub fn jobs_after<'s>(
        &'s self,
        after: Option<&'s JobId>,
    ) -> impl Iterator<Item = (&'s JobId, &'s Arc<Job>)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let from = after.map_or(Unbounded, |after| Excluded(after.clone()));
        self.jobs.range((from, Unbounded))
    }

    /// Jobs from `from` on.
    pub fn jobs_from<'s>(
        &'s self,
        from: &JobId,
    ) -> impl Iterator<Item = (&'s JobId, &'s Arc<Job>)> + use<'s> {
        self.jobs.range(from.clone()..)
    }

    /// Whether a reply to an idempotent request from before `before` is still kept.
    pub fn has_replies_before(&self, before: Timestamp) -> bool {
        self.replies.rows().next().is_some_and(|(_, reply)| reply.at < before)
    }

    /// A node.
    pub fn node(&self, name: &NodeName) -> Option<&Arc<Node>> {
        self.nodes.get(name)
    }

    /// All nodes, by name.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// The number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The nodes that have a drain, by name.
    pub fn draining_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.draining.iter().filter_map(|name| self.nodes.get(name))
    }

    /// Whether replicas may have to leave a node: it has a drain, has lost a runtime, or is reserved
    /// for a project.
    pub fn is_restricted(&self, node: &NodeName) -> bool {
        self.draining.contains(node)
            || self.degraded.contains(node)
            || self.projects.is_reserved(node)
    }

    /// Whether there is such a node.
    pub fn has_restricted_nodes(&self) -> bool {
        !(self.draining.is_empty() && self.degraded.is_empty() && self.projects.owners.is_empty())
    }

    /// The number of allocations, including ended ones.
    pub fn alloc_count(&self) -> usize {
        self.allocs.len()
    }

    /// The number of a job's allocations that have not ended.
    pub fn live_count(&self, job: &JobId) -> usize {
        self.job_allocs.get(job).map_or(0, |row| row.live.len())
    }

    /// The number of those that are not ready, or are being moved or stopped.
    pub fn unsteady_count(&self, job: &JobId) -> usize {
        self.job_allocs.get(job).map_or(0, |row| row.unsteady)
    }

    /// Whether a node is known, and lost.
    pub fn is_node_lost(&self, name: &NodeName) -> bool {
        self.node(name).is_some_and(|node| node.state == NodeState::Lost)
    }

    /// Whether an allocation and its node are lost. An allocation of an earlier loss counts too,
    /// because the node may have been lost again before its agent had stopped it.
    pub fn may_run_on_lost_node(&self, alloc: &Allocation) -> bool {
        alloc.status == AllocStatus::Lost && self.is_node_lost(&alloc.node)
    }

    /// An allocation.
    pub fn alloc(&self, id: AllocId) -> Option<&Arc<Allocation>> {
        self.allocs.get(&id)
    }

    /// All allocations, by ID.
    pub fn allocs(&self) -> impl Iterator<Item = &Arc<Allocation>> {
        self.allocs.values()
    }

    /// A job's allocations, oldest first, including ended ones.
    pub fn allocs_of(&self, job: &JobId) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        let ids = self.alloc_ids_of(job);
        ids.into_iter().flatten().filter_map(|id| self.allocs.get(id))
    }

    /// The same, newest first.
    pub fn newest_of(&self, job: &JobId) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        let ids = self.alloc_ids_of(job).map(|ids| ids.iter().rev());
        ids.into_iter().flatten().filter_map(|id| self.allocs.get(id))
    }

    /// A job's allocations that have not ended, by replica number.
    pub fn live_of(&self, job: &JobId) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        self.live_keys(job).filter_map(|(_, id, _)| self.allocs.get(&id))
    }

    /// Replica number, ID and version of each of those. Reads none of them.
    pub fn live_keys(&self, job: &JobId) -> impl Iterator<Item = (u32, AllocId, u64)> + use<'_> {
        self.job_allocs.get(job).into_iter().flat_map(|row| &row.live).copied()
    }

    /// A job's allocations that have ended, or are being moved or stopped; oldest first.
    pub fn leaving_of(&self, job: &JobId) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        let ids = self.job_allocs.get(job).into_iter().flat_map(|row| &row.leaving);
        ids.filter_map(|id| self.allocs.get(id))
    }

    /// Whether each of a service's replicas has one allocation of the current version that is ready
    /// and stays, and there is no other. Reads none of them.
    pub fn is_steady(&self, id: &JobId, job: &Job) -> bool {
        let live = self.live_keys(id);
        let current = live.map(|(index, _, version)| job.runs_current(version).then_some(index));
        self.unsteady_count(id) == 0 && current.eq((0..job.replicas()).map(Some))
    }

    /// Those of one replica.
    pub fn live_in(
        &self,
        job: &JobId,
        index: u32,
    ) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        let mut ids = Vec::new();
        // New replicas usually have higher numbers than all others.
        if let Some(live) = self.job_allocs.get(job).map(|row| &row.live)
            && live.last().is_some_and(|last| last.0 >= index)
        {
            ids.extend(live.iter_from((index, AllocId(0), 0)).take_while(|one| one.0 == index));
        }
        ids.into_iter().filter_map(|(_, id, _): &(u32, AllocId, u64)| self.allocs.get(id))
    }

    /// A node's allocations, oldest first, including ended ones.
    pub fn allocs_on(&self, node: &NodeName) -> impl Iterator<Item = &Arc<Allocation>> + use<'_> {
        let ids = self.alloc_ids_on(node);
        ids.into_iter().flatten().filter_map(|id| self.allocs.get(id))
    }

    /// The newest allocation of a replica: the one that has not ended, otherwise the last one.
    pub fn replica(&self, job: &JobId, index: u32) -> Option<&Arc<Allocation>> {
        self.allocs_of(job)
            .filter(|alloc| alloc.index == index)
            .max_by_key(|alloc| (!alloc.ended(), alloc.id))
    }

    /// The reserved resources of a node.
    pub fn node_use(&self, node: &NodeName) -> NodeUse {
        self.node_allocs.get(node).map(|row| row.used.clone()).unwrap_or_default()
    }

    /// The assignments of a node's agent, by allocation.
    pub fn assignments(&self, node: &NodeName) -> Vec<Assignment> {
        let wanted = self.allocs_on(node).filter(|alloc| alloc.is_active());
        wanted.filter_map(|alloc| self.assignment(alloc)).collect()
    }

    /// An allocation as its agent receives it; none if the job no longer exists.
    pub fn assignment(&self, alloc: &Allocation) -> Option<Assignment> {
        let spec = match &alloc.own_spec {
            Some(own) => own,
            None => self.jobs.get(&alloc.job)?.policies_of(alloc.version),
        };
        let mut spec = match alloc.grant.isolated_as {
            Some(user) => Arc::new(isolated((**spec).clone(), user)),
            None => spec.clone(),
        };
        self.add_working_dirs(alloc, &mut spec);
        for (task, target) in alloc.grant.volumes.iter().flat_map(|grant| &grant.read_only) {
            Arc::make_mut(&mut spec).make_read_only(task, target);
        }
        let mut owners = self.labelled_names(&spec);
        for grant in alloc.grant.volumes.iter().filter(|grant| grant.number > 0) {
            Arc::make_mut(&mut spec).tasks.iter_mut().for_each(|task| alloc.name_copies(task));
            let own = owners
                .iter_mut()
                .filter(|(name, _)| name.kind == NameKind::Volume && name.text == grant.id.name);
            own.for_each(|(name, _)| name.text = grant.id.copy_name(grant.number));
        }
        Some(Assignment {
            id: alloc.id,
            version: alloc.version,
            index: alloc.index,
            grant: self.marked_grant(alloc),
            is_canary: self.is_canary(alloc),
            expected: self.expected_data(alloc),
            owners,
            spec,
        })
    }

    /// Adds the sandbox to apps that were stored without it: changing their jobs instead would
    /// restart their tasks.
    fn add_working_dirs(&self, alloc: &Allocation, spec: &mut Arc<JobSpec>) {
        let lacks_dir = |task: &TaskSpec| {
            task.is_from_marathon()
                && task.image().is_some()
                && task.options.default_working_dir.is_none()
        };
        let declared = || self.jobs.get(&alloc.job)?.version(alloc.version)?.marathon.as_ref();
        if spec.tasks.iter().any(lacks_dir)
            && declared().is_some_and(|app| app.uses_mesos_runtime())
        {
            for task in Arc::make_mut(spec).tasks.iter_mut().filter(|task| lacks_dir(task)) {
                task.options.default_working_dir = Some(MESOS_SANDBOX.to_owned());
            }
        }
    }

    /// The stop orders for a node's agent, with their generation: for allocations that have not
    /// ended yet.
    pub fn stops(&self, node: &NodeName) -> Vec<(AllocId, u64)> {
        self.allocs_on(node)
            .filter(|alloc| !alloc.ended() && matches!(alloc.desired, Desired::Stop(_)))
            .map(|alloc| (alloc.id, alloc.grant.generation))
            .collect()
    }

    /// A variable of a project.
    pub fn variable(&self, project: &ProjectName, path: &VariablePath) -> Option<&Arc<Variable>> {
        self.variables.get(&(Layer::Project(project.clone()), path.clone()))
    }

    /// All variables, by layer and path.
    pub fn variables(&self) -> impl Iterator<Item = (&VariableKey, &Arc<Variable>)> {
        self.variables.all()
    }

    /// The name of a retired server.
    pub fn retired_server(&self, id: u64) -> Option<&ServerName> {
        self.retired_servers.get(&id)
    }

    /// The checksum of the whole state: equal on all servers that have applied the same log.
    pub fn checksum(&self) -> u64 {
        let mut hasher = HashWriter(xxhash_rust::xxh3::Xxh3::new());
        // The hasher accepts every byte, and encoding can't fail.
        match snapshot::write_for_checksum(self, &mut hasher) {
            Ok(()) => hasher.0.digest(),
            Err(_) => 0,
        }
    }
}

/// Brings allocations into the CPU's cache. In a large cluster each read misses it several times, and
/// only short loops let those misses overlap.
pub fn prefetch<'s>(allocs: impl Iterator<Item = &'s Arc<Allocation>>) -> Vec<&'s Allocation> {
    let allocs: Vec<&Allocation> = allocs.map(|alloc| &**alloc).collect();
    for one in &allocs {
        std::hint::black_box((
            one.id,
            one.status,
            one.previous,
            one.grant.generation,
            one.notes.len(),
            one.reserved.memory,
        ));
    }
    allocs
}

struct HashWriter(xxhash_rust::xxh3::Xxh3);

impl std::io::Write for HashWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
