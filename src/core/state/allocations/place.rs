//! Checks placements against the state, and creates their allocations.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::model::deployments::deployment::DeploymentStatus;
use crate::model::jobs::allocation::{AllocStatus, Allocation, Desired, Grant, Health};
use crate::model::jobs::job::{JobKind, JobSpec, Protocol};
use crate::model::name::{AllocId, JobId, NodeName, PortName};
use crate::model::nodes::node::Node;
use crate::model::reason::Reason;
use crate::model::values::resources::Resources;
use crate::model::values::small_map::SmallMap;
use crate::state::collections::chunk_set::ChunkSet;
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{AllocChange, ApplyContext, Job, Placement, Placements, Rejected, Reply, State};

/// Maximum number of a job's newest allocations that are searched for the last attempt at a
/// replacement. Internal.
const REPLACEMENT_SEARCH_MAX: usize = 256;

/// What an allocation reserves: resources, host ports, and those by name.
pub(crate) type AllocReservation = (Resources, Box<[(u16, Protocol)]>, SmallMap<PortName, u16>);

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
        let running_allows_overlap = || {
            !job.runs_current(version) && self.as_running(job).is_some_and(|it| it.allows_overlap())
        };
        let may_remain = |alloc: &Arc<Allocation>| {
            let other = !job.runs_alike(alloc.version, version);
            (job.allows_overlap() || running_allows_overlap())
                && (!alloc.is_active() || Some(alloc.id) == previous || other)
        };
        let on_node = || self.allocs_on(node).filter(|alloc| alloc.job == *id && !alloc.ended());
        self.live_in(id, index).all(may_remain)
            && (job.spec().kind != JobKind::System || on_node().all(may_remain))
    }

    /// Whether the capacity, ports and GPUs of a lost allocation are still free on its node, and in its
    /// project's quota.
    pub(crate) fn fits_again(&self, alloc: &Allocation) -> bool {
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
    pub(crate) fn is_still_needed(&self, alloc: &Allocation) -> bool {
        self.jobs.get(&alloc.job).is_some_and(|job| {
            let stays = self.latest_deployment(job).is_some_and(|latest| {
                latest.status != DeploymentStatus::Successful
                    && latest.from.is_some_and(|from| job.runs_alike(from, alloc.version))
            });
            job.active()
                && (stays || job.runs_current(alloc.version))
                && (job.spec().kind == JobKind::System || alloc.index < self.running_replicas(job))
        })
    }

    /// What an allocation reserves on a node: resources, host ports, and those by name; none if the
    /// node does not have all of it, or its project may not have it.
    pub(crate) fn fits_on(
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

    /// The user of a project's new replicas, if it is isolated.
    pub(crate) fn isolated_as(&self, job: &JobId) -> Option<u32> {
        self.projects.get(&job.project)?.isolated_as()
    }
}

impl ApplyContext<'_> {
    pub(crate) fn place(&mut self, placements: &Placements) -> Result<Reply, Rejected> {
        if self.state.has_placement_rules(placements) {
            return Ok(self.place_with_rules(placements));
        }
        let mut placed = 0;
        let mut refused = 0;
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
    pub(crate) fn place_one(&mut self, row: Placement) -> Option<AllocId> {
        self.work.add_each(1 + row.ports.len(), cost::LOOKUP);
        if let Some(cell) = row.step {
            return self.place_step(row, cell);
        }
        let job = self.state.jobs.get(&row.job)?.clone();
        let node = self.state.nodes.get(&row.node)?;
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
            || stands_in() == Some(true)
            || self.is_fallback(&row, &job);
        let is_open = node.is_schedulable()
            || self.state.resumes_on(&row.job, row.index, node)
            || job.version(row.version).is_some_and(|known| {
                self.state.takes_for_data(node, &row.job, &known.spec, row.index)
            });
        if !planned || !job.active() || !is_open {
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
        let home = self.state.data_node(&row.job, spec, row.index).ok()?;
        if home.is_some_and(|home| *home != row.node) {
            return None;
        }
        if spec.kind == JobKind::System
            && self.state.operation_wait_on(&row.job, spec, &row.node).is_some()
        {
            return None;
        }
        let group = self.state.group_node(&row.job, spec);
        if home.is_none() && group.is_some_and(|node| *node != row.node) {
            return None;
        }
        if job.image_needs(row.version).mismatch(node).is_some() {
            return None;
        }
        let reservation = self.state.fits_on(node, spec, &row)?;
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
        let images = self.state.image_choices(&job, row.version, &row.node);
        // The name in the table is shared by all its allocations.
        let row = Placement { node: node.name.clone(), ..row };
        let mut alloc = self.new_alloc(row, spec, reservation);
        alloc.grant.images = images;
        alloc.failures = failures;
        alloc.failing_since = failing_since.or(in_a_row.map(|_| at));
        let id = alloc.id;
        self.state.put_alloc(alloc);
        self.emit_alloc(id, AllocChange::Placed, &Reason::NONE);
        if let Some(failed) = previous.filter(|previous| previous.status == AllocStatus::Failed) {
            self.record_reschedule(&failed, job.runs_alike(failed.version, version.version));
        }
        Some(id)
    }

    /// Whether a row has the version that is placed while the current one waits. Only the planner
    /// knows whether it does.
    fn is_fallback(&self, row: &Placement, job: &Job) -> bool {
        if !self.state.has(Rule::Migrations) {
            return false;
        }
        self.count_allocs_of(&row.job);
        self.state.fallback_version(job, true) == Some(row.version)
    }

    /// The allocation of a placement that was checked, with its ID and address.
    pub(crate) fn new_alloc(
        &mut self,
        row: Placement,
        spec: &JobSpec,
        (reserved, reserved_ports, ports): AllocReservation,
    ) -> Allocation {
        let at = self.stamp.at;
        self.state.next_alloc += 1;
        let id = AllocId(self.state.next_alloc);
        let address = self.state.networks.lease(spec, &row.node, id);
        self.work.add_each(usize::from(address.is_some()), cost::JOB);
        let inactive = self.state.volumes.inactive_up_to(&row.job, row.index, &row.node);
        let volumes = self.reserve_volumes(&row.job, spec, row.index, &row.node).into();
        Allocation {
            id,
            job: row.job.clone(),
            version: row.version,
            index: row.index,
            node: row.node.clone(),
            grant: Grant {
                ports,
                gpus: row.gpus.into(),
                generation: self.stamp.index,
                isolated_as: self.state.isolated_as(&row.job),
                purged_up_to: self.state.purged_up_to(&row.job).max(inactive).into(),
                renews_anonymous: self.state.follows_purge(&row.job, row.previous),
                address,
                volumes,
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
            message: Reason::NONE.into(),
            previous: row.previous,
            failures: 0,
            failing_since: None,
            gave_up: false,
            moving: None,
            disconnected_at: None,
            created_at: at,
            changed_at: at,
            began_at: None,
            health_since: at,
            ready_since: at,
            notes: vec![self.note(Reason::Placed { node: row.node.clone() })],
        }
    }

    /// Counts the work of checking a placement, beyond that of its allocation.
    pub(crate) fn count_placement(&self, id: &JobId, spec: &JobSpec, node: &NodeName) {
        let state = &*self.state;
        let on_node = (spec.kind == JobKind::System).then(|| state.alloc_ids_on(node)).flatten();
        let group = spec.placement.together.iter().flat_map(|name| state.group(&id.project, name));
        let in_group = group.map(|(id, _)| 1 + state.live_count(id));
        self.work
            .add_each(on_node.map_or(0, ChunkSet::len) + in_group.sum::<usize>(), cost::LOOKUP);
        self.work.add_each(spec.tasks.iter().map(|task| 1 + task.volumes.len()).sum(), cost::SCAN);
        self.count_volumes(spec, node);
        let rules = state.projects.get(&id.project).map(|project| project.settings.nodes.len());
        self.work.add_each(rules.unwrap_or(0), cost::LOOKUP);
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
}
