//! The databases that agents have found in a job's volumes, and the order of updates that follows.
//!
//! An agent starts no replacement on a database while the old allocation writes to it. With
//! start-first, each would wait for the other.

use std::sync::Arc;

use crate::model::jobs::allocation::{AllocStatus, Allocation};
use crate::model::jobs::job::{JobKind, JobSpec, UpdateOrder, VolumeSource};
use crate::model::name::{JobId, NodeName};
use crate::model::volumes::volume::VolumeGrant;
use crate::model::volumes::writers::{DatabaseKind, WriteMount, WriterPolicy};
use crate::state::format::Rule;
use crate::state::machine::cost;
use crate::state::{ApplyContext, Job, State};

/// A writable mount that is read-only, since a service runs on the database in it.
#[derive(Debug)]
pub struct GuardedMount<'s> {
    pub mount: WriteMount<'s>,
    pub database: DatabaseKind,
    pub service: JobId,
}

impl Job {
    /// The database in the volume of a mount, whose name is that in the job file.
    pub fn database_in(&self, mount: &WriteMount<'_>) -> Option<DatabaseKind> {
        self.databases.get(&mount.directory.volume.name).copied()
    }

    /// Whether a volume allows only one writer, whatever the job's update policy says, or the policy
    /// leaves open whether two may write to a path of the host or an anonymous volume.
    pub fn must_stop_first(&self) -> bool {
        (self.guards_host_data && self.spec().stops_first_for_host_data())
            || self.stops_first_for_anonymous()
            || self.spec().write_mounts(None).iter().any(|mount| self.has_one_writer(mount))
    }

    pub(super) fn has_one_writer(&self, mount: &WriteMount<'_>) -> bool {
        match mount.policy {
            WriterPolicy::One => self.database_in(mount).is_some(),
            WriterPolicy::Many => false,
            WriterPolicy::Exclusive => true,
        }
    }

    /// Like [`JobSpec::order`], as far as the job's volumes allow it.
    pub fn order(&self) -> UpdateOrder {
        if self.must_stop_first() { UpdateOrder::StopFirst } else { self.spec().order() }
    }

    /// Like [`JobSpec::unavailable_and_surge`], as far as the job's volumes allow it.
    pub fn unavailable_and_surge(&self, replicas: u32) -> (u32, u32) {
        match self.spec().unavailable_and_surge(replicas) {
            (unavailable, 1..) if self.must_stop_first() => (unavailable.max(1), 0),
            limits => limits,
        }
    }

    /// How many of `replicas` are replaced at a time in the job's [order](Self::order).
    pub fn max_parallel(&self, replicas: u32) -> u32 {
        match self.unavailable_and_surge(replicas) {
            (unavailable, 0) => unavailable,
            (_, surge) => surge,
        }
    }

    /// Drops the databases of the volumes that a new version does not mount.
    pub(crate) fn retain_databases(&mut self, spec: &JobSpec) {
        let all = std::mem::take(&mut self.databases).into_iter();
        self.databases =
            all.filter(|(name, _)| spec.named_volumes().any(|own| own == name.as_str())).collect();
    }

    /// Whether a new version changes `writers` for the allocations that it keeps.
    pub(crate) fn changes_writers(&self, runs_as: u64, spec: &JobSpec) -> bool {
        let policies = |spec: &JobSpec| -> Vec<WriterPolicy> {
            spec.write_mounts(None).iter().map(|mount| mount.policy).collect()
        };
        let before = self.versions.iter().rev().find(|known| known.runs_as == runs_as);
        before.is_some_and(|before| policies(&before.spec) != policies(spec))
    }
}

fn reported(alloc: &Allocation, mount: &WriteMount<'_>) -> Option<DatabaseKind> {
    alloc.tasks.get(&mount.task.name)?.databases.get(&mount.position).copied()
}

impl State {
    /// Whether a node has listed a copy that lacks recorded writes, and writes to no other. Another
    /// host that claims to be this node can then take its place without interrupting a writer.
    pub fn has_only_older_data(&self, node: &NodeName) -> bool {
        let Some(mut has_older) = self.has_only_older_paths(node) else { return false };
        for (id, volume) in self.volumes.on(node) {
            for (copy, known) in volume.on(node).filter(|(_, known)| !known.is_disposable) {
                let writes = |alloc: &Allocation| {
                    alloc.status == AllocStatus::Running
                        && alloc.grant_of(id).is_some_and(|grant| grant.writes)
                };
                if known.is_rolled_back() {
                    has_older |= volume.is_assigned(copy);
                } else if self.holders(id, copy).any(writes) {
                    return false;
                }
            }
        }
        has_older
    }

    /// The mounts of containers that have files in common with a running database. `at` has the node
    /// and the copies that `spec` gets; without it, any copy counts.
    fn database_mounts<'s>(
        &self,
        spec: &'s JobSpec,
        at: Option<(&NodeName, &[VolumeGrant])>,
        is_exempt: impl Fn(&WriteMount<'_>, &WriteMount<'_>) -> bool,
    ) -> Vec<GuardedMount<'s>> {
        let isolated = |spec: &JobSpec| self.isolated_as(&spec.id()).is_some();
        let guarded = |mount: WriteMount<'s>| {
            let id = &mount.directory.volume;
            if id.is_process {
                // A process has no mounts that could be read-only.
                return None;
            }
            let volume = self.volumes.get(id)?;
            let copies = volume.copies.keys().filter(|copy| {
                at.is_none_or(|(node, grants)| {
                    copy.node == *node
                        && grants.iter().any(|it| it.id == *id && it.number == copy.number)
                })
            });
            let mut holders = copies.flat_map(|copy| self.holders(id, copy));
            let (database, service) = holders.find_map(|alloc| {
                let other = self.spec_of(alloc).filter(|other| other.is_long_running())?;
                let mut all = other.write_mounts(isolated(other).then_some(&other.project));
                all.retain(|own| {
                    own.directory.shared_with(&mount.directory).is_some()
                        && own.policy.max(mount.policy) != WriterPolicy::Many
                        && !is_exempt(own, &mount)
                });
                // The job's record outlasts a replica whose replacement has not been searched yet.
                let recorded = |own: &WriteMount<'_>| {
                    let VolumeSource::Named(name) = &own.task.volumes[own.position as usize].source
                    else {
                        return None;
                    };
                    let is_unsearched = alloc.tasks.values().all(|task| task.databases.is_empty());
                    if is_unsearched {
                        self.job(&alloc.job)?.databases.get(name).copied()
                    } else {
                        None
                    }
                };
                let kind =
                    all.iter().find_map(|own| reported(alloc, own).or_else(|| recorded(own)));
                Some((kind?, alloc.job.clone()))
            })?;
            Some(GuardedMount { mount, database, service })
        };
        let mounts = spec.write_mounts(isolated(spec).then_some(&spec.project));
        mounts.into_iter().filter_map(guarded).collect()
    }

    /// The mounts that a command in a new container of an allocation gets read-only.
    pub fn guarded_for_command<'s>(
        &self,
        spec: &'s JobSpec,
        alloc: &Allocation,
    ) -> Vec<GuardedMount<'s>> {
        self.database_mounts(spec, Some((&alloc.node, &alloc.grant.volumes)), |_, _| false)
    }

    /// The same for a batch job or a step, with these copies on a node or else with any. One that
    /// runs the database's own program is left to its agent, which lets it wait.
    pub fn guarded_for_run<'s>(
        &self,
        spec: &'s JobSpec,
        at: Option<(&NodeName, &[VolumeGrant])>,
    ) -> Vec<GuardedMount<'s>> {
        let is_run = matches!(spec.kind, JobKind::Batch { .. })
            && self.frameworks.of_job(&spec.id()).is_none();
        if !is_run || !self.has(Rule::GuardedDatabases) {
            return Vec::new();
        }
        self.database_mounts(spec, at, |server, own| server.task.has_same_command(own.task))
    }

    /// Records in the grants of a new allocation which of its mounts are read-only.
    pub(super) fn guard_databases(
        &self,
        spec: &JobSpec,
        node: &NodeName,
        grants: &mut [VolumeGrant],
    ) {
        if grants.is_empty() {
            return;
        }
        for GuardedMount { mount, .. } in self.guarded_for_run(spec, Some((node, grants))) {
            for grant in grants.iter_mut().filter(|grant| grant.id == mount.directory.volume) {
                grant.read_only.push((mount.task.name.clone(), mount.target.to_owned()));
            }
        }
    }
}

impl ApplyContext<'_> {
    /// Records the databases that an allocation reports, and drops those that it reported `before`
    /// and no longer does. They outlast the allocation, since its replacement gets the same copy.
    pub(crate) fn record_databases(
        &mut self,
        before: &Allocation,
        alloc: &Allocation,
        spec: &JobSpec,
    ) {
        let mut tasks = before.tasks.values().chain(alloc.tasks.values());
        // The last report may come from an agent that has lost its records.
        if alloc.ended() || tasks.all(|task| task.databases.is_empty()) {
            return;
        }
        let Some(known) = self.state.jobs.get(&alloc.job) else { return };
        let mut databases = known.databases.clone();
        let mounts = spec.write_mounts(None);
        self.work.add_each(mounts.len(), cost::LOOKUP);
        for mount in mounts.iter().filter(|mount| reported(before, mount).is_some()) {
            databases.remove(&mount.directory.volume.name);
        }
        for mount in &mounts {
            if let Some(kind) = reported(alloc, mount) {
                databases.insert(mount.directory.volume.name.clone(), kind);
            }
        }
        if databases != known.databases {
            let job = Job { databases, ..Job::clone(known) };
            self.work.add(cost::JOB);
            self.state.put_job(alloc.job.clone(), Arc::new(job));
        }
    }
}
