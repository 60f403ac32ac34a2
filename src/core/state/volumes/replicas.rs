//! Keeps the records current as replicas are placed and start, and as nodes come and go.

use std::collections::BTreeSet;

use super::binding::Replica;
use super::table::{CopyId, CopyStatus, RecordOrigin, VolumeWrite};
use crate::limits::VOLUME_JOBS_KEPT;
use crate::model::jobs::allocation::{Allocation, Desired, StopReason};
use crate::model::jobs::job::{JobKind, JobSpec, TaskSpec};
use crate::model::name::{JobId, NodeName, ProjectName};
use crate::model::reason::Reason;
use crate::model::volumes::volume::{VolumeEvent, VolumeGrant, VolumeId, VolumeUse};
use crate::state::machine::cost;
use crate::state::{AllocChange, ApplyContext, State};

fn copy_of(alloc: &Allocation, grant: &VolumeGrant) -> CopyId {
    CopyId { node: alloc.node.clone(), number: grant.number }
}

impl State {
    /// Whether no copy of a lost allocation was given up, or restored elsewhere, since.
    pub(crate) fn has_its_copies(&self, alloc: &Allocation) -> bool {
        alloc.grant.volumes.iter().filter(|grant| grant.expected.is_some()).all(|grant| {
            let volume = self.volumes.get(&grant.id);
            let copy = copy_of(alloc, grant);
            volume.is_some_and(|volume| {
                let own =
                    volume.users.get(&alloc.job).and_then(|user| user.replicas.get(&alloc.index));
                volume.copies.contains_key(&copy) && own.is_none_or(|own| own.node == copy.node)
            })
        })
    }

    /// Makes a copy that of a replica.
    pub(super) fn assign_copy(&mut self, replica: Replica<'_>, mount: &VolumeUse, copy: &CopyId) {
        let is_framework = self.frameworks.of_job(replica.job).is_some();
        let jobs = self.jobs.clone();
        let Some(volume) = self.volumes.get_mut(&mount.id) else { return };
        if replica.spec.kind == JobKind::System {
            // It runs on every node, so no copy decides where.
            return;
        }
        if volume.users.len() >= VOLUME_JOBS_KEPT {
            volume.users.retain(|id, _| jobs.contains_key(id));
        }
        let user = volume.users.entry(replica.job.clone()).or_default();
        user.is_service = matches!(replica.spec.kind, JobKind::Service { .. });
        user.writes = mount.writes;
        user.is_disposable = mount.is_disposable;
        user.has_many_writers = mount.has_many_writers;
        if is_framework {
            // A framework chooses its nodes, and numbers no replicas.
            return;
        }
        let before = user.replicas.insert(replica.slot, copy.clone());
        if let Some(before) = before.filter(|before| mount.writes && !user.has(before)) {
            // A backup has to read what is written now.
            volume.reassign(&before, copy, |user| !user.writes || !user.is_service);
            volume.copies.entry(before).and_modify(|left| left.is_restored = false);
        }
    }

    /// A service begins on a copy, as after a move under a new name. The ended ones that had
    /// another must not return to that without a choice, and neither must their backups.
    fn release_older_copies(&mut self, id: &VolumeId, current: &CopyId) {
        let Some(volume) = self.volumes.get(id) else { return };
        let mut older = BTreeSet::new();
        let mut in_use = BTreeSet::from([current]);
        for (job, user) in volume.users.iter().filter(|(_, user)| user.is_service && user.writes) {
            let is_active = self.job(job).is_some_and(|job| job.active());
            let set = if is_active || user.replicas.len() > 1 { &mut in_use } else { &mut older };
            set.extend(user.replicas.values());
        }
        for copy in older.difference(&in_use).map(|copy| (*copy).clone()).collect::<Vec<_>>() {
            self.volumes.get_mut(id).into_iter().for_each(|volume| volume.unassign(&copy));
        }
    }
}

impl ApplyContext<'_> {
    /// Counts the work of finding and changing the copies of a replica on a node.
    pub(crate) fn count_volumes(&self, spec: &JobSpec, node: &NodeName) {
        for mount in self.state.volume_uses(spec) {
            let on_node = self.state.alloc_ids_on(node).map_or(0, |ids| ids.len());
            let rows = self.state.volumes.get(&mount.id).map_or(0, |volume| {
                volume.copies.len()
                    + volume.users.values().map(|user| 1 + user.replicas.len()).sum::<usize>()
            });
            self.work.add(cost::ROW);
            self.work.add_each(on_node + rows + self.state.volumes.awaited.len(), 2 * cost::SCAN);
        }
    }

    /// Records the copies that a replica will have on a node, so that others can join it.
    pub(crate) fn reserve_volumes(
        &mut self,
        id: &JobId,
        spec: &JobSpec,
        index: u32,
        node: &NodeName,
    ) -> Vec<VolumeGrant> {
        self.prune_mounts(node);
        let replica = Replica::new(id, spec, index);
        let mut grants = self.state.grants_on(replica, node);
        for (mount, grant) in self.state.volume_uses(spec).iter().zip(&mut grants) {
            let copy = CopyId { node: node.clone(), number: grant.number };
            grant.shares_with = self.state.former_sharers(replica, &mount.id, &copy);
            grant.shares_with.extend(self.state.earlier_sharers(id, spec, &mount.id));
            grant.shares_with.sort();
            grant.shares_with.dedup();
            self.interrupt_reader(node, &mount.id.copy(grant.number));
            let is_substitute = !mount.is_per_replica
                && self.state.volumes.inactive_copy(node, &mount.id).is_some();
            let is_shared = self.state.holders(&mount.id, &copy).any(|alloc| alloc.job != *id);
            let volume = self.state.volumes.record(&mount.id, &id.project, RecordOrigin::Placement);
            let is_disposable = match volume.copies.get(&copy) {
                known if spec.kind == JobKind::System => {
                    known.is_none_or(|known| known.is_disposable)
                }
                // The other job is no user before it has started.
                Some(known) if is_shared && !known.is_disposable => false,
                _ => volume.is_disposable_for(id, mount),
            };
            let is_scattered = volume.is_scattered();
            let copy = self.state.volumes.add_copy(&mount.id, &id.project, &copy);
            // A copy that bound nothing may have been removed meanwhile.
            if copy.is_disposable || is_disposable || (is_scattered && copy.is_gone()) {
                copy.status = CopyStatus::New;
                copy.is_unrecovered = false;
            }
            copy.is_disposable = is_disposable;
            copy.is_substitute |= is_substitute;
        }
        self.state.guard_databases(spec, node, &mut grants);
        self.record_creation(&grants, node);
        self.state.expect_identities(&mut grants, node);
        grants
    }

    /// Follows the keys of a job's new version, which restart no replica.
    pub(crate) fn update_volume_keys(&mut self, id: &JobId, spec: &JobSpec) {
        for mount in self.state.volume_uses(spec) {
            let Some(volume) = self.state.volumes.get_mut(&mount.id) else { continue };
            self.work.add_each(volume.copies.len(), cost::LOOKUP);
            let is_disposable = volume.is_disposable_for(id, &mount);
            let Some(user) = volume.users.get_mut(id) else { continue };
            user.has_many_writers = mount.has_many_writers;
            if std::mem::replace(&mut user.is_disposable, mount.is_disposable)
                == mount.is_disposable
            {
                continue;
            }
            let own: BTreeSet<_> = user.replicas.values().cloned().collect();
            let copies =
                volume.copies.iter_mut().filter(|(id, _)| is_disposable || own.contains(id));
            copies.for_each(|(_, copy)| copy.is_disposable = is_disposable);
            own.iter().for_each(|copy| self.renew_volume_grants(&copy.node));
        }
    }

    /// Records the mounts of the tasks that have started since `before`.
    pub(crate) fn record_mounts(
        &mut self,
        before: &Allocation,
        alloc: &Allocation,
        spec: &JobSpec,
    ) {
        if alloc.grant.volumes.is_empty() {
            return;
        }
        let isolated = alloc.grant.isolated_as.map(|_| &spec.project);
        let has_started = |task: &&TaskSpec| {
            let start = |alloc: &Allocation| alloc.tasks.get(&task.name)?.started_at;
            start(alloc).is_some() && start(alloc) != start(before)
        };
        let mounted: Vec<VolumeId> = spec
            .tasks
            .iter()
            .filter(has_started)
            .flat_map(|task| {
                task.volumes.iter().filter_map(|mount| task.volume_of(mount, isolated))
            })
            .collect();
        if !mounted.is_empty() {
            self.count_volumes(spec, &alloc.node);
        }
        for grant in alloc.grant.volumes.iter().filter(|grant| mounted.contains(&grant.id)) {
            self.record_reuse(alloc, spec, grant);
            self.record_mount(alloc, spec, grant);
        }
    }

    pub(super) fn record_mount(&mut self, alloc: &Allocation, spec: &JobSpec, grant: &VolumeGrant) {
        let id = copy_of(alloc, grant);
        let is_listed = self.state.volumes.awaited.is_empty();
        let Some(volume) = self.state.volumes.get_mut(&grant.id) else { return };
        if is_listed {
            volume.end_upgrade();
        }
        let Some(copy) = volume.copies.get_mut(&id) else { return };
        copy.seen = self.stamp.index;
        // A system job starts on any copy, and so shows no choice.
        if grant.writes && spec.kind != JobKind::System {
            copy.settle_handover();
        }
        if copy.status == CopyStatus::New {
            copy.status = CopyStatus::Present;
            copy.identity = Default::default();
        }
        if grant.writes {
            copy.last_write =
                Some(VolumeWrite { job: alloc.job.clone(), index: alloc.index, at: self.stamp.at });
            copy.size = None;
            if volume.origin == RecordOrigin::Snapshot && alloc.desired == Desired::Run {
                volume.origin = RecordOrigin::Placement;
            }
        }
        self.assign_grant(alloc, spec, grant);
    }

    /// Records the copies of an allocation that may have started without a report.
    pub(crate) fn assign_volumes(&mut self, alloc: &Allocation) {
        if alloc.grant.volumes.is_empty() {
            return;
        }
        let Some(spec) = self.state.spec_of(alloc).cloned() else { return };
        self.count_volumes(&spec, &alloc.node);
        alloc.grant.volumes.iter().for_each(|grant| self.assign_grant(alloc, &spec, grant));
    }

    fn assign_grant(&mut self, alloc: &Allocation, spec: &JobSpec, grant: &VolumeGrant) {
        let uses = spec.volume_uses(alloc.grant.isolated_as.is_some());
        let Some(mount) = uses.iter().find(|mount| mount.id == grant.id) else { return };
        let replica = Replica::new(&alloc.job, spec, alloc.index);
        let copy = copy_of(alloc, grant);
        let Some(volume) = self.state.volumes.get(&grant.id) else { return };
        let own = volume.users.get(&alloc.job).and_then(|user| user.replicas.get(&replica.slot));
        let Some(known) = volume.copies.get(&copy) else { return };
        // The replacement of one that is being stopped may run elsewhere, or its copy was wiped.
        if alloc.desired == Desired::Run || (own.is_none() && !known.is_disposable) {
            let is_service = matches!(spec.kind, JobKind::Service { .. });
            let takes_over = own.is_none() && is_service && mount.writes && spec.runs_alone();
            if takes_over && !known.is_disposable {
                self.state.release_older_copies(&grant.id, &copy);
            }
            self.state.assign_copy(replica, mount, &copy);
        }
    }

    /// Sends the allocations of a node new orders if their agent has to find other copies now.
    pub(super) fn renew_volume_grants(&mut self, node: &NodeName) {
        let all = self.state.allocs_on(node).inspect(|_| self.work.add(cost::SCAN));
        let live = all.filter(|alloc| alloc.is_active() && !alloc.grant.volumes.is_empty());
        for known in live.cloned().collect::<Vec<_>>() {
            let mut grants = known.grant.volumes.to_vec();
            self.state.expect_identities(&mut grants, node);
            self.put_grants(&known, grants);
        }
    }

    pub(super) fn put_grants(&mut self, known: &Allocation, grants: Vec<VolumeGrant>) {
        if grants != *known.grant.volumes {
            let mut alloc = known.clone();
            alloc.grant.volumes = grants.into();
            alloc.grant.generation = self.stamp.index;
            self.state.put_alloc(alloc);
            self.emit_alloc(known.id, AllocChange::Message, &known.message);
        }
    }

    /// Stops the allocations that wait for a copy which is no longer theirs.
    pub(super) fn stop_holders(&mut self, id: &VolumeId, copy: &CopyId) {
        let holders: Vec<_> = self.state.holders(id, copy).map(|alloc| alloc.id).collect();
        let why = Reason::VolumeChanged { volume: id.copy_name(copy.number).into() };
        for alloc in holders {
            self.request_stop_with_message(alloc, StopReason::Moved, &why);
        }
    }

    /// Lets the replacement of an allocation start with new, empty copies. The old ones stay.
    pub(crate) fn wipe_volumes(&mut self, alloc: &Allocation) {
        for grant in alloc.grant.volumes.iter() {
            let id = copy_of(alloc, grant);
            let Some(volume) = self.state.volumes.get_mut(&grant.id) else { continue };
            self.work.add_each(volume.copies.len(), cost::LOOKUP);
            volume.unassign(&id);
            volume.copies.entry(id).and_modify(|copy| copy.is_disposable = true);
        }
    }

    /// Gives the replicas of a job other numbers, with their copies.
    pub(crate) fn renumber_volumes(
        &mut self,
        id: &JobId,
        spec: &JobSpec,
        now: &dyn Fn(u32) -> u32,
    ) {
        for mount in self.state.volume_uses(spec) {
            let volume = self.state.volumes.get_mut(&mount.id);
            if let Some(user) = volume.and_then(|volume| volume.users.get_mut(id)) {
                self.work.add_each(user.replicas.len(), cost::LOOKUP);
                let replicas = std::mem::take(&mut user.replicas).into_iter();
                user.replicas = replicas.map(|(index, copy)| (now(index), copy)).collect();
            }
        }
    }

    /// Lets the volumes of a preview that ends bind nothing.
    pub(crate) fn release_volumes(&mut self, project: &ProjectName) {
        let all = self.state.volumes.all().inspect(|_| self.work.add(cost::SCAN));
        let own = all.filter(|(_, volume)| {
            volume.project == *project && volume.users.keys().all(|job| job.project == *project)
        });
        for id in own.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            let Some(volume) = self.state.volumes.get_mut(&id) else { continue };
            self.work.add(cost::ROW);
            volume.users.clear();
            volume.copies.values_mut().for_each(|copy| copy.is_disposable = true);
        }
    }

    /// A node is removed, or has registered with another data directory: a copy that a replica may
    /// have made there must not be made again.
    pub(crate) fn doubt_volumes(&mut self, node: &NodeName) {
        for (id, copy) in self.state.volumes.copies_on(node) {
            self.work.add(cost::ROW);
            let is_assigned = self.state.volumes.get(&id).is_some_and(|one| one.is_assigned(&copy));
            if let Some(known) = self.state.volumes.copy_mut(&id, &copy)
                && known.status == CopyStatus::New
                && is_assigned
            {
                known.status = CopyStatus::Present;
            }
        }
    }

    /// Keeps the copies of a removed node that had data, so that their jobs wait.
    pub(crate) fn leave_volumes(&mut self, node: &NodeName) {
        self.state.volumes.awaited.remove(node);
        self.state.volumes.joined.remove(node);
        self.state.volumes.unlisted_ends.remove(node);
        self.doubt_volumes(node);
        self.prune_mounts(node);
        for (id, copy) in self.state.volumes.copies_on(node) {
            self.work.add(cost::ROW);
            let volume = self.state.volumes.get(&id).filter(|volume| !volume.is_scattered());
            if volume.is_some_and(|one| {
                one.copies.get(&copy).is_some_and(|known| one.is_kept(&copy, known))
            }) {
                self.remember_copy(&id, &copy, super::CopyEnd::Unreachable);
                self.emit_volume(&id, &copy, VolumeEvent::Missing);
            } else {
                self.state.volumes.remove_copy(&id, &copy);
            }
        }
    }
}
