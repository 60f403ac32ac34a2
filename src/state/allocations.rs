//! Allocations: place, report, stop, expire.
//!
//! A replica with local data stays on the node where it first ran. One that never started has no
//! data, and can be placed elsewhere.
//!
//! An ended allocation never runs again, except on a lost node that reconnects. If it kept running
//! there and is healthy, it is kept and its replacement stops, since the older one has open client
//! connections; until that is known, both run. A flapping node is on probation, and gets back
//! nothing that was replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;

use super::availability::ServingCounts;
use super::backlog::FollowUp;
use super::bulk::{AllocAction, JobAction};
use super::chunk_set::ChunkSet;
use super::jobs::{Job, JobOutcome};
use super::{
    AllocChange, ApplyContext, Command, Event, Placement, Placements, Rejected, RejectedCode,
    Reply, State, cost,
};
use crate::limits::{
    ALLOCATION_NOTES_KEPT, EXIT_REASON_BYTES_MAX, MESSAGE_BYTES_MAX, OUTPUT_TAIL_BYTES_MAX,
    RUN_VALUES_BYTES_MAX,
};
use crate::model::allocation::{
    AllocReport, AllocStatus, Allocation, Desired, Grant, Health, Note, StopReason, TaskState,
};
use crate::model::deployment::DeploymentStatus;
use crate::model::job::{JobKind, JobSpec, Protocol};
use crate::model::name::{AllocId, JobId, NodeName, PortName};
use crate::model::node::Node;
use crate::model::reason::Reason;
use crate::model::resources::Resources;
use crate::model::small_map::SmallMap;
use crate::model::time::Timestamp;

/// Maximum number of a job's newest allocations that are searched for the last attempt at a
/// replacement. Internal.
const REPLACEMENT_SEARCH_MAX: usize = 256;

/// What an allocation reserves: resources, host ports, and those by name.
pub(super) type AllocReservation = (Resources, Box<[(u16, Protocol)]>, SmallMap<PortName, u16>);

impl State {
    /// Whether an allocation may be placed there now. A replica (of a system job: a node) must have
    /// no other allocation. If the job starts first, these may remain beside it: allocations that
    /// are being stopped, those of another version, and `previous`.
    pub fn is_slot_free(
        &self,
        id: &JobId,
        index: u32,
        node: &NodeName,
        version: u64,
        previous: Option<AllocId>,
    ) -> bool {
        self.jobs
            .get(id)
            .is_some_and(|job| self.is_slot_free_in((id, job), index, node, version, previous))
    }

    fn is_slot_free_in(
        &self,
        (id, job): (&JobId, &Job),
        index: u32,
        node: &NodeName,
        version: u64,
        previous: Option<AllocId>,
    ) -> bool {
        let may_remain = |alloc: &Arc<Allocation>| {
            let other = !job.runs_alike(alloc.version, version);
            job.allows_overlap() && (!alloc.is_active() || Some(alloc.id) == previous || other)
        };
        let on_node = || self.allocs_on(node).filter(|alloc| alloc.job == *id && !alloc.ended());
        self.live_in(id, index).all(may_remain)
            && (job.spec().kind != JobKind::System || on_node().all(may_remain))
    }

    /// Whether the capacity, ports and GPUs of a lost allocation are still free on its node, and in its
    /// project's quota.
    pub(super) fn fits_again(&self, alloc: &Allocation) -> bool {
        let Some(node) = self.nodes.get(&alloc.node) else { return false };
        let used = self.node_use(&alloc.node);
        let project = &alloc.job.project;
        node.resources.minus(used.resources).lacks(alloc.reserved).is_none()
            && self.exceeds_quota(project, self.projects.held(project), alloc.reserved).is_none()
            && !alloc.reserved_ports.iter().any(|port| used.ports.contains(port))
            && used.gpus.fits(&alloc.grant.gpus, alloc.reserved)
            && self.avoided_nodes(&alloc.job).conflict(node).is_none()
            && self.networks.is_leased_to(alloc)
    }

    /// Whether the job would still need this allocation if it ran.
    pub(super) fn is_still_needed(&self, alloc: &Allocation) -> bool {
        self.jobs.get(&alloc.job).is_some_and(|job| {
            let stays = self.latest_deployment(job).is_some_and(|latest| {
                latest.status != DeploymentStatus::Successful
                    && latest.from.is_some_and(|from| job.runs_alike(from, alloc.version))
            });
            job.active()
                && (stays || job.runs_current(alloc.version))
                && (job.spec().kind == JobKind::System || alloc.index < job.replicas())
        })
    }

    /// What an allocation reserves on a node: resources, host ports, and those by name; none if the
    /// node does not have all of it, or its project may not have it.
    pub(super) fn fits_on(
        &self,
        node: &Node,
        spec: &JobSpec,
        row: &Placement,
    ) -> Option<AllocReservation> {
        let reserved = spec.reserved();
        let mut used = self.node_use(&row.node);
        let project = &row.job.project;
        if node.resources.minus(used.resources).lacks(reserved).is_some()
            || self.placement_block(project, self.projects.held(project), reserved).is_some()
            || self.projects.exclusion(project, node).is_some()
            || row.ports.len() != spec.ports().count()
            || row.gpus.len() != reserved.gpu_devices() as usize
            || row.gpus.iter().any(|gpu| *gpu >= node.resources.gpu)
            || (spec.cluster_task().is_some() && self.networks.shortage(&row.node).is_some())
        {
            return None;
        }
        let mut ports = BTreeMap::new();
        let mut reserved_ports = Vec::with_capacity(row.ports.len());
        for (port, number) in spec.ports().zip(&row.ports) {
            if used.ports.insert((*number, port.protocol)).is_some() {
                return None;
            }
            ports.insert(port.name.clone(), *number);
            reserved_ports.push((*number, port.protocol));
        }
        let fits = used.gpus.fits(&row.gpus, reserved);
        fits.then(|| (reserved, reserved_ports.into(), ports.into()))
    }

    /// Adds or updates an allocation in its table and all indexes.
    pub(super) fn put_alloc(&mut self, alloc: Allocation) {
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
    pub(super) fn load_alloc(&mut self, mut alloc: Allocation) {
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

    /// The user of a project's new replicas, if it is isolated.
    pub(super) fn isolated_as(&self, job: &JobId) -> Option<u32> {
        self.projects.get(&job.project)?.isolated_as()
    }

    /// The successful runs of a batch job, which are not repeated.
    pub(super) fn complete_runs(&self, id: &JobId) -> BTreeSet<u32> {
        let job = self.jobs.get(id);
        let Some(job) = job.filter(|job| matches!(job.spec().kind, JobKind::Batch { .. })) else {
            return BTreeSet::new();
        };
        let complete = self.allocs_of(id).filter(|alloc| {
            alloc.status == AllocStatus::Complete && job.runs_current(alloc.version)
        });
        complete.map(|alloc| alloc.index).collect()
    }

    /// The number of a job's ended allocations.
    pub fn ended_count(&self, job: &JobId) -> usize {
        let all = self.allocs_of_job.get(job).map_or(0, ChunkSet::len);
        all - self.live_count(job)
    }

    /// Gives every order a new generation, since after a restore, agents may have newer orders than
    /// the state.
    pub(super) fn renew_orders(&mut self, generation: u64) {
        let live: Vec<_> = self.allocs.values().filter(|alloc| !alloc.ended()).cloned().collect();
        for alloc in live {
            let mut alloc = (*alloc).clone();
            alloc.grant.generation = generation;
            self.put_alloc(alloc);
        }
    }

    /// Removes an allocation from its table and all indexes.
    pub(super) fn remove_alloc(&mut self, id: AllocId) {
        let Some(alloc) = self.allocs.remove(&id) else { return };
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

impl ApplyContext<'_> {
    pub(super) fn place(&mut self, placements: &Placements) -> Result<Reply, Rejected> {
        if self.state.has_placement_rules(placements) {
            return Ok(self.place_with_rules(placements));
        }
        let (mut placed, mut refused) = (0, 0);
        for row in placements.rows() {
            // Rows that are too much for this entry are planned again.
            match (!self.must_pause()).then(|| self.place_one(row)).flatten() {
                Some(_) => placed += 1,
                None => refused += 1,
            }
        }
        Ok(Reply::Placed { placed, refused })
    }

    /// Checks a placement against the current state, since the plan may be older; returns the
    /// allocation if it was created.
    pub(super) fn place_one(&mut self, row: Placement) -> Option<AllocId> {
        self.work.add_each(1 + row.ports.len(), cost::LOOKUP);
        if let Some(cell) = row.step {
            return self.place_step(row, cell);
        }
        let job = self.state.jobs.get(&row.job)?.clone();
        let node = self.state.nodes.get(&row.node)?.clone();
        let current = job.current();
        let latest = self.state.latest_deployment(&job);
        let back = latest.and_then(|latest| latest.from);
        // A replacement runs the same version as the allocation that it replaces.
        let stands_in = || {
            let previous = self.state.allocs.get(&row.previous?)?;
            let alike = job.runs_alike(previous.version, row.version);
            Some(previous.is_active() && previous.job == row.job && alike)
        };
        let planned = row.version == current.version
            || Some(row.version) == back
            || stands_in() == Some(true);
        if !planned || !job.active() || !node.is_schedulable() {
            return None;
        }
        self.count_placement(&row.job, job.spec(), &row.node);
        if !self.state.is_slot_free_in(
            (&row.job, &job),
            row.index,
            &row.node,
            row.version,
            row.previous,
        ) {
            return None;
        }
        let version = job.version(row.version)?;
        let spec = &version.spec;
        let has_home = spec.has_local_data() && spec.kind != JobKind::System;
        let home = job.homes.get(&row.index).filter(|_| has_home);
        if home.is_some_and(|home| *home != row.node) {
            return None;
        }
        let group = self.state.group_node(&row.job, spec);
        if home.is_none() && group.is_some_and(|node| *node != row.node) {
            return None;
        }
        let (reserved, reserved_ports, ports) = self.state.fits_on(&node, spec, &row)?;
        let previous = row.previous.and_then(|id| self.state.allocs.get(&id)).cloned();
        let at = self.stamp.at;
        let batch = matches!(spec.kind, JobKind::Batch { .. });
        // If the previous allocation keeps running, the last attempt to replace it counts.
        let tried = previous.as_ref().filter(|previous| previous.is_active());
        let tried = tried.and_then(|previous| self.last_replacement(previous));
        // Failures are consecutive if they happened within the policy's time window.
        let in_a_row = tried.as_ref().or(previous.as_ref()).filter(|previous| {
            let same = job.version(previous.version).map(|known| known.runs_as);
            let failed = previous.status == AllocStatus::Failed;
            // A deployment resets the number of failures.
            let recent = latest.is_none_or(|latest| previous.changed_at >= latest.started_at)
                && !job.is_delay_reset(previous);
            (failed || (batch && previous.failures > 0)) && recent && same == Some(version.runs_as)
        });
        let failing_since = in_a_row
            .and_then(|previous| previous.failing_since)
            .filter(|since| batch || at.since(*since) <= spec.reschedule.within);
        let failures = match (in_a_row, failing_since) {
            (None, _) => 0,
            (Some(_), None) => 1,
            // A batch run that was moved keeps its number of attempts.
            (Some(previous), Some(_)) => {
                previous.failures + u32::from(previous.status == AllocStatus::Failed)
            }
        };
        self.state.next_alloc += 1;
        let id = AllocId(self.state.next_alloc);
        let address = self.state.networks.lease(spec, &row.node, id);
        self.work.add_each(usize::from(address.is_some()), cost::JOB);
        let alloc = Allocation {
            id,
            job: row.job.clone(),
            version: row.version,
            index: row.index,
            node: node.name.clone(),
            grant: Grant {
                ports,
                gpus: row.gpus,
                generation: self.stamp.index,
                isolated_as: self.state.isolated_as(&row.job),
                images: self.state.image_choices(&job, row.version, &row.node),
                purged_up_to: self.state.purged_up_to(&row.job),
                address,
                ..Grant::default()
            },
            reserved,
            reserved_ports,
            own_spec: None,
            desired: Desired::Run,
            status: AllocStatus::Pending,
            health: Health::Unknown,
            ready: false,
            tasks: Default::default(),
            message: Reason::NONE,
            previous: row.previous,
            failures,
            failing_since: failing_since.or(in_a_row.map(|_| at)),
            gave_up: false,
            moving: None,
            disconnected_at: None,
            created_at: at,
            changed_at: at,
            began_at: None,
            health_since: at,
            ready_since: at,
            notes: vec![self.note(Reason::Placed { node: node.name.clone() })],
        };
        self.state.put_alloc(alloc);
        self.emit_alloc(id, AllocChange::Placed, &Reason::NONE);
        if let Some(failed) = previous.filter(|previous| previous.status == AllocStatus::Failed) {
            self.record_reschedule(&failed);
        }
        Some(id)
    }

    /// Counts the work of checking a placement, beyond that of its allocation.
    pub(super) fn count_placement(&self, id: &JobId, spec: &JobSpec, node: &NodeName) {
        let state = &*self.state;
        let on_node =
            (spec.kind == JobKind::System).then(|| state.allocs_on_node.get(node)).flatten();
        let group = spec.placement.together.iter().flat_map(|name| state.group(&id.project, name));
        let in_group = group.map(|(id, _)| 1 + state.live_count(id));
        self.work
            .add_each(on_node.map_or(0, ChunkSet::len) + in_group.sum::<usize>(), cost::LOOKUP);
        self.work.add_each(spec.tasks.iter().map(|task| 1 + task.volumes.len()).sum(), cost::SCAN);
        let rules = state.projects.get(&id.project).map(|project| project.settings.nodes.len());
        self.work.add_each(rules.unwrap_or(0), cost::LOOKUP);
    }

    /// Sends new orders for the job's running allocations, since something has changed that needs
    /// no restart; with `all`, also for those of older versions.
    pub(super) fn resend_orders(&mut self, id: &JobId, why: &Reason, all: bool) {
        self.each_alloc(&self.live_ids(id), &AllocAction::Renew { why: why.clone(), all });
    }

    /// The last attempt to replace a running allocation, if it has ended.
    fn last_replacement(&self, alloc: &Allocation) -> Option<Arc<Allocation>> {
        self.state
            .newest_of(&alloc.job)
            .take(REPLACEMENT_SEARCH_MAX)
            .inspect(|_| self.work.add(cost::SCAN))
            .take_while(|other| other.id > alloc.id)
            .find(|other| other.index == alloc.index && !other.was_rejected())
            .filter(|other| other.ended())
            .cloned()
    }

    /// Records where a replica has its data. One that never ran has none.
    fn record_home(&mut self, alloc: &Allocation) {
        let Some(job) = self.state.jobs.get(&alloc.job) else { return };
        let spec = job.spec_of(alloc.version);
        let has_home = spec.has_local_data() && spec.kind != JobKind::System;
        // An allocation that is being stopped has no say: its replacement may already run
        // elsewhere.
        if has_home && alloc.desired == Desired::Run && !job.homes.contains_key(&alloc.index) {
            self.work.add(cost::JOB);
            let mut job = (**job).clone();
            job.homes.insert(alloc.index, alloc.node.clone());
            self.state.put_job(alloc.job.clone(), Arc::new(job));
        }
    }

    pub(super) fn stop_allocs(
        &mut self,
        stops: &[(AllocId, StopReason)],
    ) -> Result<Reply, Rejected> {
        let mut serving = ServingCounts::default();
        let rest = |stops| FollowUp::Rows(Box::new(Command::StopAllocs { stops }));
        self.for_each_bounded(stops, rest, |change, (id, reason)| {
            let Some(alloc) = change.state.allocs.get(id) else { return };
            if !change.state.breaks_availability(alloc, *reason, change.stamp.at, &mut serving) {
                change.request_stop(*id, *reason);
            }
        });
        // Counted last, or a large job would get one stop an entry.
        serving.jobs().for_each(|job| self.count_allocs_of(job));
        Ok(Reply::Done)
    }

    pub(super) fn request_stop(&mut self, id: AllocId, reason: StopReason) {
        self.request_stop_with_message(id, reason, &reason.into());
    }

    pub(super) fn request_stop_with_message(
        &mut self,
        id: AllocId,
        reason: StopReason,
        why: &Reason,
    ) {
        let Some(known) = self.state.allocs.get(&id) else { return };
        if !known.is_active() {
            return;
        }
        let mut alloc = (**known).clone();
        alloc.desired = Desired::Stop(reason);
        alloc.grant.generation = self.stamp.index;
        self.add_note(&mut alloc, Reason::Stopping { cause: why.clone().into() });
        self.state.put_alloc(alloc);
        self.emit_alloc(id, AllocChange::Stopping, why);
    }

    pub(super) fn set_alloc_status(&mut self, id: AllocId, status: AllocStatus, message: &Reason) {
        let Some(known) = self.state.allocs.get(&id) else { return };
        let mut alloc = (**known).clone();
        let at = self.stamp.at;
        alloc.status = status;
        alloc.message = self.state.stored_reason(message.clone());
        alloc.changed_at = at;
        alloc.disconnected_at = None;
        if alloc.ready {
            alloc.ready = false;
            alloc.ready_since = at;
        }
        if alloc.health != Health::Unknown {
            alloc.health = Health::Unknown;
            alloc.health_since = at;
        }
        if status == AllocStatus::Pending {
            // Its agent may have an older order to stop it.
            alloc.grant.generation = self.stamp.index;
        }
        self.add_note(&mut alloc, Reason::StatusSet { status, cause: message.clone().into() });
        if status == AllocStatus::Lost {
            // It may have started without a report.
            self.record_home(&alloc);
        }
        self.state.put_alloc(alloc);
        self.emit_alloc(id, AllocChange::Status, message);
        if status.ended() {
            self.update_batch_outcome(id);
        }
    }

    pub(super) fn report_allocs(
        &mut self,
        node: &NodeName,
        agent_id: u64,
        reports: &[AllocReport],
    ) -> Result<Reply, Rejected> {
        match self.state.nodes.get(node) {
            None => return Err(Rejected::not_found("node", node)),
            Some(known) if known.agent_id != agent_id => {
                let message = format!("node {node} has registered with another agent since");
                return Err(Rejected::new(RejectedCode::Conflict, message));
            }
            Some(_) => {}
        }
        self.work.add_each(reports.len(), cost::ROW);
        for report in reports {
            self.report_alloc(node, report);
        }
        Ok(Reply::Done)
    }

    fn report_alloc(&mut self, node: &NodeName, report: &AllocReport) {
        let Some(known) = self.state.allocs.get(&report.id) else { return };
        let stale = known.ended() || known.node != *node;
        let nonsense = matches!(report.status, AllocStatus::Pending | AllocStatus::Lost);
        // The agent acted on an older order, and will report again for the newer one.
        let outdated = report.generation < known.grant.generation;
        if stale || nonsense || outdated {
            return;
        }
        let before = known.clone();
        let mut alloc = (*before).clone();
        let at = self.stamp.at;
        alloc.status = report.status;
        alloc.health = report.health;
        alloc.message = truncate(&report.message, MESSAGE_BYTES_MAX).into();
        let spec = self.state.spec_of(&alloc).cloned();
        alloc.tasks = report
            .tasks
            .iter()
            .filter(|(name, _)| {
                spec.as_ref().is_none_or(|spec| spec.tasks.iter().any(|task| task.name == **name))
            })
            .map(|(name, task)| (name.clone(), truncate_task_state(task)))
            .collect();
        if before.status != alloc.status {
            alloc.changed_at = at;
        }
        if before.health != alloc.health {
            alloc.health_since = at;
        }
        alloc.ready = report.ready && alloc.status == AllocStatus::Running;
        if before.ready != alloc.ready {
            alloc.ready_since = at;
        }
        let cause = Box::new(alloc.message.clone());
        // Only changes that are visible to users are added to the history.
        let change = if before.status != alloc.status {
            self.add_note(&mut alloc, Reason::Status { status: report.status, cause });
            Some(AllocChange::Status)
        } else if before.restarts() != alloc.restarts() {
            self.add_note(&mut alloc, Reason::Restarted { cause });
            Some(AllocChange::Restarted)
        } else if before.health != alloc.health {
            self.add_note(&mut alloc, Reason::Health { health: report.health, cause });
            Some(AllocChange::Health)
        } else if before.ready != alloc.ready {
            let ready = alloc.ready;
            self.add_note(&mut alloc, Reason::Ready { ready, cause });
            Some(AllocChange::Health)
        } else if before.message != alloc.message {
            self.add_note(&mut alloc, *cause);
            Some(AllocChange::Message)
        } else if before.tasks != alloc.tasks {
            Some(AllocChange::Message)
        } else {
            None
        };
        let Some(change) = change else { return };
        let (id, job) = (alloc.id, alloc.job.clone());
        let message = match alloc.desired {
            Desired::Stop(why) if change == AllocChange::Health && !self.state.is_format_2() => {
                Reason::Stopping { cause: Box::new(why.into()) }
            }
            _ => alloc.message.clone(),
        };
        let status = alloc.status;
        let version = alloc.version;
        // It is ready for the first time: `ready_since` is still the time of its placement.
        let first_ready = alloc.ready && !before.ready && before.ready_since == before.created_at;
        let runs = status == AllocStatus::Running;
        if alloc.began_at.is_none()
            && (runs || alloc.tasks.values().any(|task| task.started_at.is_some()))
        {
            alloc.began_at = Some(at);
            self.record_home(&alloc);
            spec.iter().for_each(|spec| self.record_volume_node(&alloc, spec));
        }
        spec.iter().for_each(|spec| self.pin_images(&mut alloc, spec));
        self.record_exits(&before, &alloc);
        self.state.put_alloc(alloc);
        self.emit_alloc(id, change, &message);
        self.update_batch_outcome(id);
        if first_ready {
            self.record_deployment_progress(&job, version);
        }
    }

    /// Completes or fails a batch job: when enough runs have succeeded, or one has failed
    /// permanently.
    fn update_batch_outcome(&mut self, id: AllocId) {
        let Some(alloc) = self.state.allocs.get(&id).cloned() else { return };
        match alloc.grant.attempt {
            Some(_) if self.must_pause() => return self.defer(FollowUp::Attempt(alloc)),
            Some(_) => return self.handle_attempt_report(&alloc),
            None => {}
        }
        let Some(job) = self.state.jobs.get(&alloc.job) else { return };
        let JobKind::Batch { retries, .. } = job.spec().kind else { return };
        if !job.active() || !job.runs_current(alloc.version) {
            return;
        }
        let failed = match (alloc.status, &alloc.desired) {
            (AllocStatus::Complete, _) => return self.end_if_complete(&alloc.job),
            (AllocStatus::Failed, Desired::Run) => alloc.failures >= retries,
            // Runs that were stopped for another reason are placed again.
            (status, Desired::Stop(StopReason::TimedOut)) => status.ended(),
            _ => false,
        };
        if failed {
            self.end_job(&alloc.job, JobOutcome::Failed);
        }
    }

    /// Completes a batch job with enough successful runs.
    pub(super) fn end_if_complete(&mut self, id: &JobId) {
        let Some(job) = self.state.jobs.get(id).filter(|job| job.active()) else { return };
        let JobKind::Batch { completions, .. } = job.spec().kind else { return };
        // A cheap check, since most runs that end are not the last.
        if self.state.complete_of_job.get(id).copied().unwrap_or(0) < completions as usize {
            return;
        }
        if self.must_pause() {
            return self.defer(FollowUp::Jobs(vec![id.clone()], JobAction::EndIfComplete));
        }
        self.count_allocs_of(id);
        if self.state.complete_runs(id).range(..completions).count() >= completions as usize {
            self.end_job(id, JobOutcome::Complete);
        }
    }

    pub(super) fn collect_garbage(
        &mut self,
        allocs: &[AllocId],
        jobs: &[JobId],
        replies_before: Timestamp,
    ) -> Result<Reply, Rejected> {
        self.each_alloc(allocs, &AllocAction::Forget);
        self.each_job(jobs, &JobAction::Forget);
        // Not if it was planned before cluster time was set back.
        if !self.is_from_before_set_time(replies_before) {
            self.state.expire_replies_before(replies_before);
        }
        Ok(Reply::Done)
    }

    pub(super) fn expire_alloc(&mut self, id: AllocId) {
        if !self.state.allocs.contains_key(&id) {
            return;
        }
        self.emit_alloc(id, AllocChange::Removed, &Reason::NONE);
        self.state.remove_alloc(id);
    }

    /// An entry for the history of an allocation.
    pub(super) fn note(&self, reason: Reason) -> Note {
        Note { at: self.stamp.at, text: self.state.stored_reason(reason) }
    }

    pub(super) fn add_note(&self, alloc: &mut Allocation, reason: Reason) {
        if reason.is_empty() {
            return;
        }
        if alloc.notes.len() >= ALLOCATION_NOTES_KEPT {
            // The first entry, with the placement, is kept.
            alloc.notes.remove(1);
        }
        alloc.notes.reserve_exact(1);
        alloc.notes.push(self.note(reason));
    }

    pub(super) fn emit_alloc(&mut self, id: AllocId, change: AllocChange, message: &Reason) {
        let Some(alloc) = self.state.allocs.get(&id) else { return };
        let texts = alloc.tasks.values().map(|task| {
            let outputs = task.outputs.values().map(String::len).sum::<usize>();
            cost::LOOKUP as usize + task.error.len() + task.output_tail.len() + outputs
        });
        let texts = texts.chain(alloc.notes.iter().map(|note| note.text.bytes()));
        self.work.add(cost::ALLOCATION + texts.sum::<usize>() as u64);
        self.work.add_each(alloc.reserved_ports.len(), cost::LOOKUP);
        let event = alloc_event(alloc, change, message.clone());
        self.emit(event);
    }
}

pub(super) fn alloc_event(alloc: &Allocation, change: AllocChange, message: Reason) -> Event {
    Event::AllocChanged {
        alloc: alloc.id,
        job: alloc.job.clone(),
        index: alloc.index,
        node: alloc.node.clone(),
        change,
        status: alloc.status,
        health: alloc.health,
        message,
    }
}

fn truncate_task_state(task: &TaskState) -> TaskState {
    let outputs: usize = task.outputs.iter().map(|(name, value)| name.len() + value.len()).sum();
    let outputs =
        if outputs <= RUN_VALUES_BYTES_MAX { task.outputs.clone() } else { BTreeMap::new() };
    let mut exits = task.exits.clone();
    exits.iter_mut().for_each(|exits| exits.truncate());
    TaskState {
        outputs,
        exits,
        scrape_error: truncate(&task.scrape_error, EXIT_REASON_BYTES_MAX).into(),
        image: task.image.clone().map(|image| Box::new(image.bounded())),
        question: task.question.as_ref().map(|question| Box::new(question.bounded())),
        usage: task.usage.bounded(),
        error: truncate(&task.error, MESSAGE_BYTES_MAX),
        output_tail: truncate_front(&task.output_tail, OUTPUT_TAIL_BYTES_MAX),
        ..task.clone()
    }
}

/// The first `max` bytes at most, without splitting a character.
pub(super) fn truncate(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

/// The last `max` bytes at most, without splitting a character.
fn truncate_front(text: &str, max: usize) -> String {
    text[text.ceil_char_boundary(text.len().saturating_sub(max))..].to_owned()
}
